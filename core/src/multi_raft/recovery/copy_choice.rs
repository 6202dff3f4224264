//! Decides which copy of a collection continues after a recovery of group 0. Its directory (the map from
//! collection names to groups) may be older than the other groups, so the copies themselves are compared.
//! This is a pure function.
//!
//! - All copies of one collection have the same leaves up to the loss. So the longest one has all records, and
//!   continues.
//! - A drop in any group applies to all copies.
//! - Of several collections with one name, the one that was created last before the loss continues. The others were
//!   dropped before that, or were created after the recovery.

use std::collections::BTreeMap;

use crate::collection::name::is_reserved_name;
use crate::collection::{CollectionId, CollectionStatus};
use crate::multi_raft::rpc::calls::define_rpc_messages;
use crate::shard::state::ShardState;
use crate::shard::state::directory::Placement;

/// A recovery adds the leaf that begins the new log, and the header of its block.
const RECOVERY_LEAF_COUNT: u64 = 2;

define_rpc_messages! {
    /// The copy that a group has of a collection.
    struct CollectionCopy {
        /// The group.
        group: u32,
        /// The id of the collection.
        id: CollectionId,
        /// Its name.
        name: String,
        /// The time of its creation, in microseconds since 1970.
        created_us: i64,
        /// The number of its log.
        log_generation: u64,
        /// The position of the leaf with which a recovery has begun this log.
        recovered_seq: Option<u64>,
        /// Whether its keys are personal.
        has_personal_keys: bool,
        /// Whether it was dropped.
        is_dropped: bool,
        /// Whether it was stopped for a move.
        is_moving_out: bool,
        /// The number of its leaves.
        leaf_count: u64,
        /// The number of its records.
        record_count: u64,
    }
}

impl CollectionCopy {
    /// The copies in the state of `group`, without reserved collections and those that are still arriving.
    pub(super) fn list(group: u32, state: &ShardState) -> Vec<CollectionCopy> {
        let copies = state.collections.values().filter_map(|view| {
            let descriptor = &view.descriptor;
            (descriptor.status.has_all_leaves() && !is_reserved_name(&descriptor.name)).then(|| {
                CollectionCopy {
                    group,
                    id: descriptor.id,
                    name: descriptor.name.clone(),
                    created_us: descriptor.created_us,
                    log_generation: descriptor.log_generation(),
                    recovered_seq: descriptor.recovery_leaf_seq,
                    has_personal_keys: descriptor.settings.personal_keys,
                    is_dropped: descriptor.tombstone.is_some(),
                    is_moving_out: descriptor.status == CollectionStatus::MovingOut,
                    leaf_count: view.end_seq,
                    record_count: view.record_count,
                }
            })
        });
        copies.collect()
    }

    /// Whether `placement` sends requests to this copy.
    pub(super) fn matches_placement(&self, placement: Option<&Placement>) -> bool {
        match placement.filter(|placement| placement.group != 0) {
            Some(placement) => (placement.id, placement.group) == (self.id, self.group),
            None => self.group == 0,
        }
    }
}

/// A copy, and what has happened to it since the recovery of group 0.
#[derive(Clone, Debug)]
pub(super) struct CopyCandidate {
    pub copy: CollectionCopy,
    /// Whether its group runs. Otherwise this group waits for its recovery.
    pub is_group_running: bool,
    /// The number of its leaves at the loss. 0 if it was created later.
    leaf_count_at_loss: u64,
    /// Whether it has leaves from after the recovery.
    has_changed: bool,
}

impl CopyCandidate {
    /// `generation` is that of group 0. The logs of the running groups have got at least this one.
    pub fn new(copy: CollectionCopy, is_group_running: bool, generation: u64) -> CopyCandidate {
        let recovery_seq = copy.recovered_seq.filter(|_| copy.log_generation >= generation);
        let (leaf_count_at_loss, has_changed) = match recovery_seq {
            Some(seq) => (seq, copy.leaf_count > seq + RECOVERY_LEAF_COUNT),
            None if is_group_running && !copy.is_dropped => (0, copy.record_count > 0),
            None => (copy.leaf_count, false),
        };
        CopyCandidate { copy, is_group_running, leaf_count_at_loss, has_changed }
    }
}

/// A copy that is deleted.
#[derive(Clone, Debug)]
pub(super) struct DeletedCopy {
    pub candidate: CopyCandidate,
    /// Whether it has changes that the kept copy lacks.
    pub has_unique_changes: bool,
    reason: String,
}

/// What happens to the copies with one name.
#[derive(Clone, Debug)]
pub(super) struct CopyChoice {
    pub name: String,
    /// The placement of the name when the copies were compared.
    pub placement: Option<Placement>,
    /// The copy that continues.
    pub winner: Option<CopyCandidate>,
    pub deleted_copies: Vec<DeletedCopy>,
    /// Whether the collection that the placement names was dropped in another group.
    is_dropped_elsewhere: bool,
}

impl CopyChoice {
    /// Compares all `candidates` with the name `name`.
    pub fn new(
        name: &str,
        placement: Option<&Placement>,
        candidates: &[CopyCandidate],
    ) -> CopyChoice {
        let preference = |it: &CopyCandidate| {
            (
                it.copy.is_dropped,
                it.leaf_count_at_loss,
                !it.copy.is_moving_out,
                it.copy.matches_placement(placement),
            )
        };
        let mut best_by_id = BTreeMap::<CollectionId, &CopyCandidate>::new();
        for candidate in candidates {
            let best_so_far = best_by_id.entry(candidate.copy.id).or_insert(candidate);
            if preference(candidate) > preference(best_so_far) {
                *best_so_far = candidate;
            }
        }
        let live = best_by_id.values().copied().filter(|it| !it.copy.is_dropped);
        let winner = live.max_by_key(|it| (it.leaf_count_at_loss > 0, it.copy.created_us));
        let is_winner = |it: &CopyCandidate| winner.is_some_and(|winner| std::ptr::eq(winner, it));
        let others = candidates.iter().filter(|it| !it.copy.is_dropped && !is_winner(it));
        let deleted = others.map(|it| {
            let best_copy = best_by_id[&it.copy.id];
            let group = best_copy.copy.group;
            let records = best_copy.copy.record_count;
            let reason = match winner.filter(|winner| winner.copy.id != it.copy.id) {
                _ if best_copy.copy.is_dropped => format!("it was dropped in group {group}"),
                Some(winner) => {
                    format!("another collection has this name in group {}", winner.copy.group)
                }
                None => format!("group {group} continues it with {records} records"),
            };
            let has_unique_changes =
                it.has_changed || it.leaf_count_at_loss > best_copy.leaf_count_at_loss;
            DeletedCopy { candidate: it.clone(), has_unique_changes, reason }
        });
        let dropped = placement
            .and_then(|placement| best_by_id.get(&placement.id))
            .filter(|it| it.copy.is_dropped);
        CopyChoice {
            name: name.to_owned(),
            placement: placement.cloned(),
            winner: winner.cloned(),
            deleted_copies: deleted.collect(),
            is_dropped_elsewhere: dropped.is_some_and(|it| !it.copy.matches_placement(placement)),
        }
    }

    /// The placement that the directory needs. `None` if it is right.
    pub fn next_placement(&self) -> Option<Placement> {
        let placement = self.placement.as_ref();
        let Some(CopyCandidate { copy, .. }) = &self.winner else {
            let dropped = placement.filter(|it| self.is_dropped_elsewhere && it.group != 0);
            return dropped.map(|it| Placement { group: 0, active_move: None, ..it.clone() });
        };
        (!copy.matches_placement(placement)).then(|| Placement {
            id: copy.id,
            log_generation: placement.map_or(0, |it| it.log_generation).max(copy.log_generation),
            has_personal_keys: copy.has_personal_keys,
            group: copy.group,
            fencing_token: 0,
            active_move: None,
            failure: None,
        })
    }

    /// Whether the directory and all copies stay as they are.
    pub fn changes_nothing(&self) -> bool {
        self.deleted_copies.is_empty() && self.next_placement().is_none()
    }

    /// Sentences for the operator.
    pub fn operator_messages(&self) -> Vec<String> {
        let name = &self.name;
        let relocated = self.winner.iter().filter(|it| !it.copy.matches_placement(self.placement.as_ref())).map(|it| {
            let CollectionCopy { group, record_count: records, .. } = it.copy;
            format!(
                "Collection {name:?} continues in group {group} with {records} records. The recovered group 0 had another group for \
                 it, or lacked it."
            )
        });
        let deleted = self.deleted_copies.iter().map(|DeletedCopy { candidate, has_unique_changes, reason }| {
            let CollectionCopy { group, record_count: records, .. } = candidate.copy;
            let loss = match (has_unique_changes, candidate.is_group_running) {
                (false, _) => String::new(),
                (true, false) => " Only this copy has some of them.".to_owned(),
                (true, true) => format!(
                    " Only this copy has the changes since the recovery. To keep them, stop its writers, and run `blockdb export \
                     {name} FILE --after {}`.",
                    candidate.leaf_count_at_loss
                ),
            };
            format!("Group {group} deletes its copy of {name:?} with {records} records, because {reason}.{loss}")
        });
        relocated.chain(deleted).collect()
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    const RECOVERED_GENERATION: u64 = 1_000;

    /// A copy of the collection `id`. Those with a higher id were created later.
    fn copy(group: u32, id: u8, leaf_count: u64) -> CollectionCopy {
        CollectionCopy {
            group,
            id: CollectionId([id; 16]),
            name: "a".to_owned(),
            created_us: id.into(),
            log_generation: 1,
            recovered_seq: None,
            has_personal_keys: false,
            is_dropped: false,
            is_moving_out: false,
            leaf_count,
            record_count: leaf_count,
        }
    }

    /// The same in group 0, with `added_leaves` leaves since the recovery.
    fn recovered_copy(id: u8, leaf_count_at_loss: u64, added_leaves: u64) -> CollectionCopy {
        let copy = copy(0, id, leaf_count_at_loss + RECOVERY_LEAF_COUNT + added_leaves);
        CollectionCopy {
            log_generation: RECOVERED_GENERATION,
            recovered_seq: Some(leaf_count_at_loss),
            ..copy
        }
    }

    fn dropped(copy: CollectionCopy) -> CollectionCopy {
        CollectionCopy { is_dropped: true, ..copy }
    }

    /// The directory has the collection 1 in `group`. Returns the group of the next placement, and those that delete
    /// their copies.
    fn choose(group: u32, copies: &[CollectionCopy]) -> (Option<u32>, Vec<(u32, bool)>) {
        let placement = Placement {
            id: CollectionId([1; 16]),
            log_generation: 1,
            has_personal_keys: false,
            group,
            fencing_token: 3,
            active_move: None,
            failure: None,
        };
        let candidates = copies
            .iter()
            .map(|it| CopyCandidate::new(it.clone(), it.group == 0, RECOVERED_GENERATION));
        let choice = CopyChoice::new("a", Some(&placement), &Vec::from_iter(candidates));
        let deleted =
            choice.deleted_copies.iter().map(|it| (it.candidate.copy.group, it.has_unique_changes));
        (choice.next_placement().map(|it| it.group), deleted.collect())
    }

    #[test]
    fn the_longest_copy_at_the_loss_continues_and_the_directory_decides_between_equal_ones() {
        assert_eq!(choose(0, &[copy(2, 7, 5)]), (Some(2), vec![]));
        assert_eq!(choose(1, &[copy(1, 1, 5), copy(2, 1, 9)]), (Some(2), vec![(1, false)]));
        assert_eq!(choose(1, &[copy(1, 1, 9), copy(2, 1, 5)]), (None, vec![(2, false)]));
        assert_eq!(choose(2, &[copy(1, 1, 5), copy(2, 1, 5)]), (None, vec![(1, false)]));
        assert_eq!(
            choose(0, &[recovered_copy(1, 5, 0), copy(2, 1, 6)]),
            (Some(2), vec![(0, false)])
        );
        assert_eq!(choose(0, &[recovered_copy(1, 5, 9), copy(2, 1, 5)]), (None, vec![(2, false)]));
        let source = CollectionCopy { is_moving_out: true, ..copy(1, 1, 5) };
        assert_eq!(choose(1, &[source, copy(2, 1, 5)]), (Some(2), vec![(1, false)]));
    }

    #[test]
    fn a_deleted_copy_is_unique_if_it_has_changed_since_the_recovery() {
        assert_eq!(
            choose(0, &[recovered_copy(1, 5, 9), copy(2, 1, 6)]),
            (Some(2), vec![(0, true)])
        );
        // A client has created the name again, because group 0 lacked it.
        assert_eq!(choose(0, &[copy(0, 8, 3), copy(2, 7, 6)]), (Some(2), vec![(0, true)]));
    }

    #[test]
    fn a_drop_applies_to_all_copies_and_a_later_collection_takes_the_name() {
        assert_eq!(
            choose(1, &[copy(1, 1, 5), dropped(copy(2, 1, 9))]),
            (Some(0), vec![(1, false)])
        );
        assert_eq!(choose(1, &[dropped(copy(2, 1, 9))]), (Some(0), vec![]));
        assert_eq!(
            choose(0, &[dropped(recovered_copy(1, 5, 0)), copy(2, 1, 9)]),
            (None, vec![(2, true)])
        );
        assert_eq!(choose(1, &[dropped(copy(1, 1, 9)), copy(2, 7, 2)]), (Some(2), vec![]));
        assert_eq!(
            choose(0, &[recovered_copy(1, 5, 0), copy(2, 7, 2)]),
            (Some(2), vec![(0, false)])
        );
        assert_eq!(choose(1, &[copy(1, 1, 5), dropped(copy(2, 0, 9))]), (None, vec![]));
    }
}
