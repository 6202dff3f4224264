//! A backup of all groups. It has the form of the backup of one group, so it is restored as one database.
//!
//! All groups end their blocks in one cut. The node that writes the backup then fetches the leaves that its folder lacks, and hashes
//! them again (`database/backup/mirror.rs`).

use std::path::Path;
use std::sync::{Arc, Weak};

use super::timestamps::RecordTimestamp;
use crate::collection::descriptor::Tombstone;
use crate::collection::{CollectionId, Descriptor, Status};
use crate::database::backup::keep::Keep;
use crate::database::backup::mirror::{Mirror, Original};
use crate::database::backup::{BackupReport, CUTS_MAX, erased_too_fast};
use crate::database::others::{OtherGroups, Usage};
use crate::database::proofs::timestamps::KeptStamp;
use crate::disk::fields::fields;
use crate::error::{Code, Error, Result};
use crate::groups::messages::calls::{At, Call, messages};
use crate::groups::messages::hub::Hub;
use crate::groups::placement::mover::Leaves;
use crate::host::supervision;
use crate::proof::LeafKind;
use crate::shard::commit::entry::Actor;
use crate::shard::incarnation::Cut;
use crate::shard::two_phase::TxnId;

messages! {
    /// Takes step 2 of a cut: ends all blocks. Returns the time, and the collections that belong into a backup.
    struct EndBlocks { cut: TxnId, }
}

fields!(Original { descriptor, end_seq, head, last_note });

impl Call for EndBlocks {
    type Reply = (i64, Vec<Original>);

    fn answer(&self, at: &At<'_>) -> Result<Self::Reply> {
        let shard = at.shard();
        let cut = at.take_held(self.cut, || Cut::everywhere(shard))?;
        let mut originals = Vec::new();
        for (id, end_seq) in cut.ends {
            let view = &cut.state.collections[&id];
            // The system collections of other groups only describe their collections.
            if !view.descriptor.status.is_own() || (cut.state.is_part && id == cut.state.system) {
                continue;
            }
            let head = view.core.ledger.chained_head(end_seq)?;
            // The log of a dropped collection does not grow, so its last checkpoint stays valid.
            let note = match view.descriptor.status {
                Status::Live => None,
                _ => shard.signing.note_of(shard, view)?,
            };
            let last_note = note.map(|note| (note.signed, note.text.clone()));
            originals.push(Original {
                descriptor: Descriptor::clone(&view.descriptor),
                end_seq,
                head,
                last_note,
            });
        }
        Ok((cut.time_us, originals))
    }
}

impl Hub {
    fn backup(self: &Arc<Self>, dir: &Path, keep: &Keep) -> Result<BackupReport> {
        let mut mirror = Mirror::of_database(&self.root, dir)?;
        for _ in 0..CUTS_MAX {
            let cut = self.cut(|cut| EndBlocks { cut })?;
            let time_us = cut.taken.iter().map(|(time_us, _)| *time_us).max().unwrap_or_default();
            let (mut originals, mut described, mut lacks_documents) =
                (Vec::new(), Vec::new(), false);
            for (group, (_, of_group)) in cut.leaders.into_keys().zip(cut.taken) {
                for original in of_group {
                    lacks_documents |= self.fetch(&mut mirror, group, &original)?;
                    described.extend((group != 0).then(|| original.descriptor.clone()));
                    originals.push(original);
                }
            }
            // They may have been erased after the cut. The next cut contains the leaves that say so.
            if !lacks_documents {
                return mirror.finish_backup(&originals, described, time_us, keep);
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
    fn backup(&self, dir: &Path, keep: &Keep) -> Result<BackupReport> {
        self.upgrade()
            .ok_or_else(|| Error::new(Code::Closed, "the node has stopped"))?
            .backup(dir, keep)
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
