//! A backup of all groups in a folder. It has the form of the backup of one group, so it is restored as one database.
//!
//! All groups end their blocks in one cut. The node that writes the backup then fetches the leaves that its folder lacks, and hashes
//! them again (`database/backup/mirror.rs`). A direct backup uses the same cut (`sending.rs`).

use std::path::Path;
use std::sync::{Arc, Weak};

use super::timestamps::RecordTimestamp;
use crate::collection::descriptor::Tombstone;
use crate::collection::{CollectionId, Descriptor};
use crate::database::backup::direct::run::send_with;
use crate::database::backup::direct::{Attempt, Sent};
use crate::database::backup::keep::Keep;
use crate::database::backup::mirror::Mirror;
use crate::database::backup::original::{Original, Originals};
use crate::database::backup::partial::not_further;
use crate::database::backup::{BackupReport, CUTS_MAX, erased_too_fast};
use crate::database::others::{OtherGroups, Usage};
use crate::database::proofs::timestamps::KeptStamp;
use crate::error::{Code, Error, Result};
use crate::groups::messages::calls::{At, Call, messages};
use crate::groups::messages::hub::Hub;
use crate::groups::placement::mover::Leaves;
use crate::host::supervision;
use crate::proof::LeafKind;
use crate::shard::background::restart::Partial;
use crate::shard::commit::entry::Actor;
use crate::shard::incarnation::Cut;
use crate::shard::two_phase::TxnId;

messages! {
    /// Takes step 2 of a cut: ends all blocks. Returns the time, and the collections that belong into a backup.
    struct EndBlocks { cut: TxnId, }
}

impl Call for EndBlocks {
    type Reply = (i64, Vec<Original>);

    fn answer(&self, at: &At<'_>) -> Result<Self::Reply> {
        let shard = at.shard();
        let cut = at.take_held(self.cut, || Cut::everywhere(shard))?;
        Ok((cut.time_us, Original::all_of(shard, &cut)?))
    }
}

impl Hub {
    /// Ends the blocks of all groups that are not in `without`, in one cut.
    pub(super) fn end_blocks(self: &Arc<Self>, without: &[u32]) -> Result<Originals> {
        let directory = self.newest_directory()?;
        if let Some(group) = without.iter().find(|it| !directory.groups.contains_key(it)) {
            return Err(not_further(*group));
        }
        let cut = self.cut(without, |cut| EndBlocks { cut }).map_err(|error| {
            match error.code() == Code::Unavailable && !directory.groups.is_empty() {
                true => error.note(
                    "scheduled backups can leave out a lost group: set backup.without_groups",
                ),
                false => error,
            }
        })?;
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

    fn backup(self: &Arc<Self>, dir: &Path, keep: &Keep, without: &[u32]) -> Result<BackupReport> {
        let mut mirror = Mirror::of_database(&self.root, dir)?;
        for _ in 0..CUTS_MAX {
            let (state, mut lacks_documents) = (self.end_blocks(without)?, false);
            for (group, original) in &state.collections {
                lacks_documents |= self.fetch(&mut mirror, *group, original)?;
            }
            // They may have been erased after the cut. The next cut contains the leaves that say so.
            if !lacks_documents {
                return mirror.finish_backup(&state, keep);
            }
        }
        Err(erased_too_fast())
    }

    /// Adds the leaves of a collection that the backup lacks. Returns whether some of them are records without a document.
    fn fetch(
        self: &Arc<Self>,
        mirror: &mut Mirror,
        group: u32,
        original: &Original,
    ) -> Result<bool> {
        let Descriptor { id, name, .. } = &original.descriptor;
        let mut lacks_documents = false;
        while mirror.size(*id) < original.end_seq {
            supervision::check_rights()?;
            let call = Leaves { id: *id, first_seq: mirror.size(*id) };
            let leaves = match self.call(group, &call) {
                // It has moved since the cut. Its leaves are the same in every group.
                Err(error) if error.code() == Code::CollectionNotFound => {
                    self.in_group_of(name, |group| self.call(group, &call))?
                }
                leaves => leaves?,
            };
            if leaves.is_empty() {
                let detail =
                    format!("the leader of its group lacks leaf {} of {name:?}", call.first_seq);
                return Err(Error::new(Code::Unavailable, detail));
            }
            for carried in leaves.into_iter().take((original.end_seq - call.first_seq) as usize) {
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
        self.upgrade()
            .ok_or_else(|| Error::new(Code::Closed, "the node has stopped"))?
            .backup(dir, keep, without)
    }

    fn send_backup(&self, attempt: &Attempt<'_>) -> Result<Sent> {
        let hub = self.upgrade().ok_or_else(|| Error::new(Code::Closed, "the node has stopped"))?;
        send_with(&hub.root, &hub, attempt)
    }

    fn purge_dropped(&self, name: &str, actor: &Actor) -> Result<Vec<Tombstone>> {
        self.upgrade()
            .ok_or_else(|| Error::new(Code::Closed, "the node has stopped"))?
            .purge_dropped(name, actor)
    }

    fn record_timestamp(&self, id: CollectionId, stamp: KeptStamp) -> Result<()> {
        let hub = self.upgrade().ok_or_else(|| Error::new(Code::Closed, "the node has stopped"))?;
        let KeptStamp { text, authority, token } = stamp;
        hub.call(0, &RecordTimestamp { id, text, authority, token: token.into() })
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
        self.upgrade()
            .ok_or_else(|| Error::new(Code::Closed, "the node has stopped"))?
            .unconfirmed_nodes(group, applied, ids)
    }
}
