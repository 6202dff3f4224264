//! A backup of all groups in a folder. It has the form of the backup of one group, so it is restored as one database.
//!
//! All groups end their blocks in one snapshot. The node that writes the backup then fetches the leaves that its
//! folder lacks, and hashes them again (`backup/mirror.rs`). A direct backup uses the same snapshot
//! (`direct_backup.rs`).

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Weak};

use super::gathering::Get;
use super::timestamps::RecordTimestamp;
use crate::backup::direct::run::send_with;
use crate::backup::direct::{Attempt, Sent};
use crate::backup::keep::Keep;
use crate::backup::mirror::Mirror;
use crate::backup::original::{Original, Originals};
use crate::backup::partial::not_further;
use crate::backup::references::{Pass, in_passes};
use crate::backup::{BackupReport, CUTS_MAX, erased_too_fast};
use crate::collection::descriptor::Tombstone;
use crate::collection::{CollectionId, Descriptor};
use crate::database::archive::unused::Uses;
use crate::database::others::{OtherGroups, Usage};
use crate::database::proofs::timestamps::KeptStamp;
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::host::supervision;
use crate::ledger::{ArchivedSource, Reference};
use crate::proof::LeafKind;
use crate::shard::entry::Actor;
use crate::shard::incarnation::Cut;
use crate::shard::placement::carried::CarriedLeaf;
use crate::shard::prepared::TxnId;
use crate::shard::restart_point::Partial;
use crate::sharding::messages::calls::{Call, CallContext, messages};
use crate::sharding::messages::hub::{Hub, running};
use crate::sharding::placement::mover::Leaves;
use crate::sharding::transactions::cut::ConsistentCut;

messages! {
    /// Takes step 2 of a snapshot: ends all blocks. Returns the time, and the collections that belong into a backup.
    struct EndBlocks { cut: TxnId, }
    /// Returns the number of the archived leaves of a collection, and the reference to the segment with leaf `seq`.
    struct Refer { id: CollectionId, seq: u64, }
}

impl Call for Refer {
    type Reply = (u64, Option<Reference>);

    fn answer(&self, at: &CallContext<'_>) -> Result<Self::Reply> {
        let ledger = &at.shard().collection(self.id)?.ledger;
        Ok((ledger.referable_end()?, ledger.newest_reference_at(self.seq)?))
    }
}

impl Call for EndBlocks {
    type Reply = (i64, Vec<Original>);

    fn answer(&self, at: &CallContext<'_>) -> Result<Self::Reply> {
        let shard = at.shard();
        let cut = at.take_held(self.cut, || Cut::everywhere(shard))?;
        Ok((cut.time_us, Original::all_of(shard, &cut)?))
    }
}

impl Hub {
    /// Ends the blocks of all groups that are not in `excluded`, in one snapshot.
    pub(super) fn end_blocks(self: &Arc<Self>, without: &[u32]) -> Result<Originals> {
        let directory = self.newest_directory()?;
        if let Some(group) = without.iter().find(|it| !directory.groups.contains_key(it)) {
            return Err(not_further(*group));
        }
        let cut =
            ConsistentCut::take(self, without, |cut| EndBlocks { cut }).map_err(
                |error| match error.code() == Code::Unavailable && !directory.groups.is_empty() {
                    true => error.note(
                        "scheduled backups can leave out a lost group: set backup.without_groups",
                    ),
                    false => error,
                },
            )?;
        let time_us = cut.taken.iter().map(|(time_us, _)| *time_us).max().unwrap_or_default();
        let lacking = cut.directory.places.iter().filter(|(_, it)| without.contains(&it.group));
        let names = lacking.map(|(name, _)| name.clone()).collect();
        let partial = Partial { groups: without.to_vec(), names, earlier: Vec::new() };
        let mut collections = Vec::new();
        for (group, (_, originals)) in cut.leaders.into_keys().zip(cut.taken) {
            collections.extend(originals.into_iter().map(|original| (group, original)));
        }
        Ok(Originals { time_us, collections, partial: (!without.is_empty()).then_some(partial) })
    }

    fn backup_once(
        self: &Arc<Self>,
        dir: &Path,
        keep: &Keep,
        without: &[u32],
    ) -> Result<(BackupReport, Pass)> {
        let mut mirror = Mirror::of_database(&self.root, dir)?;
        let refers = mirror.refers(&self.root.shard.env.archive)?;
        for _ in 0..CUTS_MAX {
            let state = self.end_blocks(without)?;
            let mut lacks_documents = false;
            let collections = state
                .collections
                .iter()
                .map(|(group, original)| BackedUpCollection { hub: self, group: *group, original });
            for collection in collections.clone() {
                lacks_documents |= collection.fetch(&mut mirror, refers)?;
            }
            // They may have been erased after the snapshot. The next snapshot contains the leaves that say so.
            if !lacks_documents {
                let mut sources = BTreeMap::new();
                for collection in collections {
                    let end_seq = if refers { collection.refer(u64::MAX)?.0 } else { 0 };
                    let reference_at = Box::new(move |seq| Ok(collection.refer(seq)?.1));
                    let id = collection.original.descriptor.id;
                    sources.insert(id, ArchivedSource { end_seq, reference_at });
                }
                return mirror.finish_backup(&state, keep, &sources);
            }
        }
        Err(erased_too_fast())
    }
}

/// A collection as of the snapshot of a backup, and the group that had it then.
#[derive(Clone, Copy)]
struct BackedUpCollection<'a> {
    hub: &'a Arc<Hub>,
    group: u32,
    original: &'a Original,
}

impl BackedUpCollection<'_> {
    /// Calls [`Refer`], if this node has an archive. Nodes of earlier versions do not know the call, and have no
    /// archived segments.
    fn refer(self, seq: u64) -> Result<(u64, Option<Reference>)> {
        let BackedUpCollection { hub, group, original: Original { descriptor: of, .. } } = self;
        if !hub.root.shard.env.archive.settings().moves_segments() {
            return Ok((0, None));
        }
        let call = Refer { id: of.id, seq };
        match hub.call(group, &call) {
            Err(error) if error.code() == Code::CollectionNotFound => {
                hub.in_group_of(&of.name, |group| hub.call(group, &call))
            }
            Err(error) if error.code() == Code::Unsupported => Ok((0, None)),
            answer => answer,
        }
    }

    /// Adds the leaves of a collection that the backup lacks. Returns whether some of them are records without a
    /// document.
    fn fetch(self, mirror: &mut Mirror, refers: bool) -> Result<bool> {
        let BackedUpCollection { hub, group, original } = self;
        let Descriptor { id, name, .. } = &original.descriptor;
        let mut lacks_documents = false;
        // The end of the archived segment whose leaves are being copied. `None` after the last such segment.
        let mut segment_end = refers.then_some(0);
        while mirror.size(*id) < original.end_seq {
            supervision::check_rights()?;
            let call = Leaves { id: *id, first_seq: mirror.size(*id) };
            if segment_end.is_some_and(|end_seq| end_seq <= call.first_seq) {
                let (_, reference) = self.refer(call.first_seq)?;
                let reference = reference.filter(|it| it.end_seq() < original.end_seq);
                segment_end = reference.as_ref().map(Reference::end_seq);
                if reference.map_or(Ok(false), |it| mirror.put_reference(*id, &it))? {
                    continue;
                }
            }
            let leaves = match hub.call(group, &call) {
                // It has moved since the snapshot. Its leaves are the same in every group.
                Err(error) if error.code() == Code::CollectionNotFound => {
                    hub.in_group_of(name, |group| hub.call(group, &call))?
                }
                leaves => leaves?,
            };
            if leaves.is_empty() {
                let detail =
                    format!("the leader of its group lacks leaf {} of {name:?}", call.first_seq);
                return Err(Error::new(Code::Unavailable, detail));
            }
            let wanted = segment_end.unwrap_or(original.end_seq) - call.first_seq;
            for carried in leaves.into_iter().take(wanted as usize) {
                let leaf = carried.decode()?;
                lacks_documents |= leaf.kind == LeafKind::Record && carried.opening.is_none();
                mirror
                    .put(&leaf, carried.opening)
                    .map_err(|error| error.note(format!("in collection {name:?}")))?;
            }
        }
        Ok(lacks_documents)
    }
}

impl OtherGroups for Weak<Hub> {
    fn backup(&self, dir: &Path, keep: &Keep, without: &[u32]) -> Result<BackupReport> {
        let hub = running(self)?;
        in_passes(|| hub.backup_once(dir, keep, without))
    }

    fn send_backup(&self, attempt: &Attempt<'_>) -> Result<Sent> {
        let hub = running(self)?;
        send_with(&hub.root.shard, &hub, attempt)
    }

    fn leaves(&self, id: CollectionId, first_seq: u64) -> Result<Vec<CarriedLeaf>> {
        let hub = running(self)?;
        // The directory does not name the groups of dropped collections. A lost group matters only if no other one has
        // the leaves.
        let mut outcome = Ok(Vec::new());
        for group in hub.newest_directory()?.groups.keys() {
            match hub.call(*group, &Leaves { id, first_seq }) {
                Ok(leaves) if !leaves.is_empty() => return Ok(leaves),
                Err(error) if error.code() != Code::CollectionNotFound => outcome = Err(error),
                _ => {}
            }
        }
        outcome
    }

    fn document(&self, collection: &str, key: &str) -> Result<Option<Document>> {
        let hub = running(self)?;
        let get = Get { collection: collection.to_owned(), key: key.to_owned(), revision: None };
        Ok(hub
            .in_group_of(collection, |group| hub.call(group, &get))?
            .map(|record| record.document))
    }

    fn purge_dropped(&self, name: &str, actor: &Actor) -> Result<Vec<Tombstone>> {
        running(self)?.purge_dropped(name, actor)
    }

    fn record_timestamp(&self, id: CollectionId, stamp: KeptStamp) -> Result<()> {
        let hub = running(self)?;
        let KeptStamp { text, authority, token } = stamp;
        hub.call(0, &RecordTimestamp { id, text, authority, token: token.into() })
    }

    fn archive_uses(&self, checks: Option<bool>) -> Result<Uses> {
        running(self)?.archive_uses(checks)
    }

    fn usage(&self, tenant: &str, except: Option<u32>) -> Usage {
        self.upgrade().map(|hub| hub.counted.of(tenant, except)).unwrap_or_default()
    }

    fn unconfirmed_nodes(
        &self,
        group: u32,
        applied: u64,
        ids: &[CollectionId],
    ) -> Result<Vec<u64>> {
        running(self)?.unconfirmed_nodes(group, applied, ids)
    }
}
