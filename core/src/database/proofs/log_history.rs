//! Finds out how a log began that is not the first one of its name, so that its receipts can say so
//! ([`crate::proof::Replacement`]).

use std::collections::{BTreeMap, BTreeSet};

use crate::collection::CollectionDescriptor;
use crate::database::handle::GroupHandle;
use crate::database::proofs::{LeafInclusion, Prover, encode_leaf};
use crate::database::restored::generation_start_seq;
use crate::document::{Document, Value};
use crate::error::{Code, Result};
use crate::ledger::LedgerBodySlot;
use crate::proof::replacement::{created_line, restored_line};
use crate::proof::{self, LeafKind, Note, NoteSignature, Opening};
use crate::shard::Shard;
use crate::shard::entry::signed::SignedNote;
use crate::shard::open_collection::GenerationStart;
use crate::shard::state::CollectionView;

impl Prover<'_> {
    /// Adds a signature line about the earlier log to the checkpoint of `inclusion`, if there was such a log.
    pub(super) fn with_replaced_log_note(&self, inclusion: LeafInclusion) -> Result<LeafInclusion> {
        if inclusion.view.descriptor.log_generation() == 1 {
            return Ok(inclusion);
        }
        let line = match LogHistory::new(self.handle, &inclusion.view)
            .history_line(inclusion.checkpoint.tree_head.size)
        {
            Ok(Some(line)) => line,
            Ok(None) => return Ok(inclusion),
            // Damage in other leaves must not prevent the receipt. Its check then reports that the statement is
            // missing.
            Err(error) if error.code() == Code::Corrupt => {
                self.shard.env.file_pool.damage_registry().report(&error);
                return Ok(inclusion);
            }
            Err(error) => return Err(error),
        };
        let mut note = Note::parse(&inclusion.checkpoint.text)?;
        note.add_or_replace_signature(line)?;
        let note = SignedNote { tree_head: inclusion.checkpoint.tree_head, text: note.to_string() };
        Ok(LeafInclusion { checkpoint: note.into(), ..inclusion })
    }
}

/// Reads how the log of a collection began, and which logs it continues.
pub(super) struct LogHistory<'a> {
    /// The shard of group 0.
    root_shard: &'a Shard,
    view: &'a CollectionView,
}

impl<'a> LogHistory<'a> {
    pub fn new(handle: GroupHandle<'a>, view: &'a CollectionView) -> Self {
        LogHistory { root_shard: handle.group_zero_shard(), view }
    }

    /// The line for a checkpoint of `size` leaves.
    fn history_line(&self, size: u64) -> Result<Option<NoteSignature>> {
        let view = self.view;
        let generation = self.view.descriptor.log_generation();
        let cached = *view.collection.generation_start.lock();
        let log_start =
            match cached.filter(|(cached_generation, _)| *cached_generation == generation) {
                Some((_, log_start)) => Some(log_start),
                None => self.find_log_start()?,
            };
        let Some(log_start) = log_start else { return Ok(None) };
        *view.collection.generation_start.lock() = Some((generation, log_start));
        let seq = match log_start {
            GenerationStart::Created { previous_generation } => {
                return Ok(Some(created_line(previous_generation)));
            }
            // The checkpoint is from before the restore.
            GenerationStart::Restored { seq } if seq >= size => return Ok(None),
            GenerationStart::Restored { seq } => seq,
        };
        let leaf = view.collection.read(seq)?;
        let LedgerBodySlot::Live { salt, body } = &leaf.body_slot else { return Ok(None) };
        let encoded = encode_leaf(view, &leaf)?;
        let path = proof::inclusion_path(&view.collection.ledger.tiles(), seq, size)?;
        Ok(Some(restored_line(&encoded, &Opening { salt: *salt, body: body.to_vec() }, &path)))
    }

    /// The names of the logs that this collection had before restores and recoveries, each with the number of its
    /// leaves that were kept.
    pub fn earlier_logs(&self) -> Result<Vec<(String, u64)>> {
        let view = self.view;
        let current_descriptor = &self.view.descriptor;
        let mut logs = BTreeMap::new();
        if current_descriptor.log_generation() == 1 {
            return Ok(Vec::new());
        }
        let mut start_seqs = BTreeSet::from_iter(current_descriptor.recovery_leaf_seq);
        let state = self.root_shard.snapshot();
        // The first descriptor of the system collection is not stored.
        let mut previous_log = (current_descriptor.id == state.system_collection_id)
            .then(|| current_descriptor.name.clone());
        for revision in state.collections[&state.system_collection_id]
            .history(current_descriptor.key().as_bytes())?
        {
            let LedgerBodySlot::Live { body, .. } = revision.body_slot else { continue };
            let descriptor = CollectionDescriptor::from_document(&Document::from_canonical(body)?)?;
            let log_name = descriptor.log_name();
            let Some(earlier_log_name) =
                previous_log.replace(log_name.clone()).filter(|it| *it != log_name)
            else {
                continue;
            };
            // The log of a dropped collection gets no leaf for a restore.
            let size = match self.find_restore_start(&descriptor, revision.time_us)? {
                Some(GenerationStart::Restored { seq }) => seq,
                _ => view.end_seq,
            };
            start_seqs.insert(size);
            logs.insert(earlier_log_name, size);
        }
        // Group 0 has no descriptors of the recoveries of other groups. But each new log names the log and the
        // recovery before it.
        start_seqs
            .retain(|seq| *seq < view.end_seq && !current_descriptor.status.is_data_deleted());
        while let Some(seq) = start_seqs.pop_last() {
            let leaf = view.collection.read(seq)?;
            let Some(body) = leaf.body().filter(|_| leaf.kind == LeafKind::Incarnation) else {
                continue;
            };
            let body = Document::from_canonical(body)?.try_to_object()?;
            logs.extend(
                body.get("continues").and_then(Value::as_str).map(|it| (it.to_owned(), seq)),
            );
            let recovered_seq =
                body.get("recovered").and_then(Value::as_i64).map(i64::unsigned_abs);
            start_seqs.extend(recovered_seq.filter(|earlier_seq| *earlier_seq < seq));
        }
        Ok(logs.into_iter().collect())
    }

    /// Reads the revisions of the descriptor. Collections are created and restored in group 0, so its system
    /// collection has them, also after a move. `None` if it does not.
    fn find_log_start(&self) -> Result<Option<GenerationStart>> {
        let current_descriptor = &self.view.descriptor;
        if let Some(seq) = current_descriptor.recovery_leaf_seq {
            return Ok(Some(GenerationStart::Restored { seq }));
        }
        let state = self.root_shard.snapshot();
        let revisions = state.collections[&state.system_collection_id]
            .history(current_descriptor.key().as_bytes())?;
        for (index, revision) in revisions.into_iter().enumerate() {
            let LedgerBodySlot::Live { body, .. } = revision.body_slot else { continue };
            let descriptor = CollectionDescriptor::from_document(&Document::from_canonical(body)?)?;
            if descriptor.log_generation() != current_descriptor.log_generation() {
                continue;
            }
            // The first descriptor of the system collection is not stored.
            if index > 0 || current_descriptor.id == state.system_collection_id {
                return self.find_restore_start(&descriptor, revision.time_us);
            }
            let descriptors = state.collections.values().map(|other| &other.descriptor);
            let same_name_descriptors = descriptors.filter(|other| {
                other.name == current_descriptor.name && other.id != current_descriptor.id
            });
            let generations = same_name_descriptors.map(|other| other.log_generation());
            let earlier_generation =
                generations.filter(|number| *number < current_descriptor.log_generation()).max();
            return Ok(Some(GenerationStart::Created { previous_generation: earlier_generation }));
        }
        Ok(None)
    }

    /// Finds the leaf of the restore whose `descriptor` was committed at `time_us`.
    fn find_restore_start(
        &self,
        descriptor: &CollectionDescriptor,
        time_us: i64,
    ) -> Result<Option<GenerationStart>> {
        match generation_start_seq(self.root_shard, self.view, descriptor.log_generation())? {
            Some(seq) => Ok(Some(GenerationStart::Restored { seq })),
            None => find_restore_leaf(self.view, time_us),
        }
    }
}

/// Finds the leaf that a restore has committed at `time_us`, together with the descriptor. Leaves of the backup can
/// have the same time if the clock was behind.
fn find_restore_leaf(view: &CollectionView, time_us: i64) -> Result<Option<GenerationStart>> {
    let mut log_start = None;
    for leaf in view.collection.ledger.iter_without_bodies(view.seq_at_time(time_us)?) {
        let leaf = leaf?;
        if leaf.time_us > time_us {
            break;
        }
        if leaf.kind == LeafKind::Incarnation {
            log_start = Some(GenerationStart::Restored { seq: leaf.seq });
        }
    }
    Ok(log_start)
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use std::sync::Arc;

    use crate::disk::simulated::SimDisk;
    use crate::host::Host;
    use crate::host::simulated::SimClock;
    use crate::proof::Positions;
    use crate::shard::log_generation::forced_recovery::begin_new_generation;
    use crate::shard::state::directory::ShardDirectory;
    use crate::{Db, Options};

    #[test]
    fn the_earlier_logs_of_a_secondary_group_include_those_before_each_recovery() {
        let host = Host::simulated(Arc::new(SimDisk::new()), SimClock::new(0), 1);
        let db = Options::new().host(host).share_resources().open("/db").unwrap();
        let group = Db::of_database(db.database().create_group(1).unwrap()).unwrap();
        group.create_collection("a", Default::default()).unwrap();
        let shard = &group.database().shard;
        let id = shard.snapshot().by_name("a").unwrap().collection.id;
        let view = || shard.snapshot().collections[&id].clone();
        let [first_recovery_seq, second_recovery_seq] = [5, 9].map(|generation| {
            begin_new_generation(shard, generation, &ShardDirectory::default(), &mut |_| {
                Ok(Positions::default())
            })
            .unwrap();
            view().descriptor.recovery_leaf_seq.unwrap()
        });
        let expected =
            [("a".to_owned(), first_recovery_seq), ("a~5".to_owned(), second_recovery_seq)];
        assert_eq!(
            super::LogHistory::new(db.database().group_handle(), &view()).earlier_logs().unwrap(),
            expected
        );
    }
}
