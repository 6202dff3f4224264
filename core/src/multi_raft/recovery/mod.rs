//! Continues a group other than 0 (a *further* group) that has lost half of its replicas or more for good,
//! while the other groups go on. Only an operator orders this, because writes can be lost.
//!
//! ```text
//!   examine ──▶ the directory names one successor ──▶ its node makes it the only voter ──▶ reconcile ──▶ done
//!               (with the best data, or with none)    (`placement/local_replicas.rs`)
//! ```
//!
//! The successor has a new id. So it refuses the messages of the lost replicas, which are meant for its old one. All
//! other replicas are deleted like those that have left, but only when the recovery is done: until then, another one
//! can continue from them. The plan then adds new ones. The logs of the successor get new origins
//! (`shard/log_generation/forced_recovery.rs`).
//!
//! After a recovery of group 0, all further groups wait for these steps. The nodes that rejoin keep their old replicas
//! for them. These can be newer than the directory, so it is corrected first.
//!
//! | file | purpose |
//! |---|---|
//! | `loss_assessment.rs` | what is left of the group, and what a recovery would lose |
//! | `copy_choice.rs` | decides which copy of a collection continues after a recovery of group 0 |
//! | `directory_repair.rs` | corrects the recovered directory by these choices |
//! | `erasures.rs` | carries a file of erasures to the successor |
//! | `reconcile.rs` | makes the successor and the directory agree about its collections |

pub(super) mod copy_choice;
pub(super) mod directory_repair;
pub(super) mod erasures;
pub(super) mod loss_assessment;
pub(super) mod reconcile;

use std::sync::Arc;

use self::erasures::RecoveryErasureFile;
use self::loss_assessment::RecoveryPlan;
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::multi_raft::rpc::router::GroupRouter;
use crate::shard::log_generation::next_generation;
use crate::shard::state::directory::{GroupRecord, GroupRecoveryRecord};

impl RecoveryPlan {
    /// Records that the group continues from its best replica. This node must lead group 0.
    ///
    /// `accepts_loss` is needed if the group has no replica, and begins again without collections, and if the recovery
    /// [deletes records](Self::deletes_records). `erasures` is a file of erasures, whose records the group erases
    /// again.
    pub fn execute(
        &self,
        router: &Arc<GroupRouter>,
        accepts_loss: bool,
        erasures: Option<&str>,
    ) -> Result<()> {
        let group_id = self.group;
        let best = self.best_replica();
        let refuse = |detail: String| Err(Error::new(Code::PreconditionFailed, detail));
        // Choose the node that continues the group. The operator must have accepted any loss.
        let node = match (best, accepts_loss) {
            (Some((node, _)), _) if accepts_loss == self.deletes_records() => node,
            (Some(_), false) => {
                return refuse(format!(
                    "the recovery of group {group_id} would delete records that only one copy of a collection has: `blockdb cluster recover --group {group_id}` lists them. Export them, and then add --give-up --yes"
                ));
            }
            (None, true) => self.bootstrap_node,
            (Some((node, _)), true) => {
                return refuse(format!(
                    "node {node} has a replica of group {group_id}: run this without --give-up, and drop the collections that you do not want"
                ));
            }
            (None, false) => {
                return refuse(format!(
                    "no running node has a replica of group {group_id}: start one that has, or add --give-up to lose all its collections"
                ));
            }
        };
        // Build the new record of the group, with one replica and a new generation.
        let best = best.map(|(_, best)| best);
        let (replicas, leaving_replicas) = Default::default();
        // A group that is not founded is bootstrapped anew, without collections.
        let is_bootstrapped = best.is_some();
        let old_record = GroupRecord::clone(&self.group_record);
        let mut new_record = GroupRecord {
            replicas,
            leaving_replicas,
            is_bootstrapped,
            awaits_recovery: false,
            ..old_record
        };
        // A recovered directory may lack the records that have added some of the replicas. The high half of an id is
        // its serial number.
        let survivors = || self.nodes.values().flatten();
        new_record.assigned_id_count = survivors()
            .map(|it| (it.id >> 32) as u32 + 1)
            .fold(new_record.assigned_id_count, u32::max);
        new_record.add_replica(node);
        let directory = router.directory();
        let used_generations =
            directory.generations().chain(survivors().map(|it| it.log_generation));
        let used_generations =
            used_generations.chain([router.group_zero_database.restore_generation()]);
        new_record.recovery = Some(GroupRecoveryRecord {
            node,
            kept_until: best.map(|best| Timestamp::from_micros(best.time_us).to_string()),
            kept_replica: best.map(|best| best.id),
            successor_replica: new_record.replicas[0],
            last_kept_term: best.map_or(0, |best| best.term),
            last_kept_index: best.map_or(0, |best| best.last_index),
            log_generation: next_generation(
                used_generations,
                router.group_zero_database.shard.env.commit_clock.now_us(),
            ),
            has_erasures: erasures.is_some(),
            is_done: false,
        });
        erasures.map_or(Ok(()), |text| {
            RecoveryErasureFile(&router.group_zero_database).store_file(text)
        })?;
        self.copy_choices.iter().try_for_each(|choice| choice.execute(router, accepts_loss))?;
        // The moves come before the group. Otherwise one could take a step with the successor, whose data may be
        // older.
        router.cancel_moves_of(group_id)?;
        router.replace_group(group_id, Some(&self.group_record), new_record)
    }
}
