//! Continues a further group that has lost half of its replicas or more for good, while the other groups go on. Only
//! an operator orders this, because writes can be lost.
//!
//! ```text
//!   examine ──▶ the directory names one successor ──▶ its node makes it the only voter ──▶ reconcile ──▶ done
//!               (with the best data, or with none)    (`placement/local_replicas.rs`)
//! ```
//!
//! The successor has a new id. So it refuses the messages of the lost replicas, which are meant for its old one. All
//! other replicas are deleted like those that have left, but only when the recovery is done: until then, another one
//! can continue from them. The plan then adds new ones. The logs of the successor get new origins
//! (`shard/incarnation/renewal.rs`).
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

pub(super) mod adopting;
pub(super) mod copies;
pub(super) mod erasures;
pub(super) mod loss;
pub(super) mod reconciling;

use std::sync::Arc;

use self::erasures::RecoveryErasures;
use self::loss::RecoveryPlan;
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::shard::environment::level::Level;
use crate::shard::incarnation::incarnation_after;
use crate::shard::state::directory::{Group, Recovery};
use crate::sharding::messages::hub::Hub;

impl RecoveryPlan {
    /// Records that the group continues from its best replica. This node must lead group 0.
    ///
    /// `accept_loss` is needed if the group has no replica, and begins again without collections, and if the recovery
    /// [deletes records](Self::deletes_records). `erasures` is a file of erasures, whose records the group erases
    /// again.
    pub fn execute(&self, hub: &Arc<Hub>, gives_up: bool, erasures: Option<&str>) -> Result<()> {
        let levels = &hub.root.shard.env.levels;
        levels.check_remaining_read(Level::Archives, "the recovery of a group")?;
        let number = self.group;
        let best = self.best();
        let refused = |detail: String| Err(Error::new(Code::PreconditionFailed, detail));
        // Choose the node that continues the group. The operator must have accepted any loss.
        let node = match (best, gives_up) {
            (Some((node, _)), _) if gives_up == self.deletes_records() => node,
            (Some(_), false) => {
                return refused(format!(
                    "the recovery of group {number} would delete records that only one copy of a collection has: `blockdb cluster recover --group {number}` lists them. Export them, and then add --give-up --yes"
                ));
            }
            (None, true) => self.founder,
            (Some((node, _)), true) => {
                return refused(format!(
                    "node {node} has a replica of group {number}: run this without --give-up, and drop the collections that you do not want"
                ));
            }
            (None, false) => {
                return refused(format!(
                    "no running node has a replica of group {number}: start one that has, or add --give-up to lose all its collections"
                ));
            }
        };
        // Build the new record of the group, with one replica and a new generation.
        let best = best.map(|(_, best)| best);
        let (replicas, leaving) = Default::default();
        let is_founded = best.is_some();
        let listed = Group::clone(&self.listed);
        let mut next = Group { replicas, leaving, is_founded, is_waiting: false, ..listed };
        // A recovered directory may lack the records that have added some of the replicas.
        let remains = || self.nodes.values().flatten();
        next.assigned = remains().map(|it| (it.id >> 32) as u32 + 1).fold(next.assigned, u32::max);
        next.add_replica(node);
        let directory = hub.directory();
        let known = directory.incarnations().chain(remains().map(|it| it.incarnation));
        let known = known.chain([hub.root.incarnation()]);
        next.recovery = Some(Recovery {
            node,
            kept_until: best.map(|best| Timestamp::from_micros(best.time_us).to_string()),
            from: best.map(|best| best.id),
            to: next.replicas[0],
            term: best.map_or(0, |best| best.term),
            entry: best.map_or(0, |best| best.entry),
            incarnation: incarnation_after(known, hub.root.shard.env.times.now_us()),
            has_erasures: erasures.is_some(),
            is_done: false,
        });
        erasures.map_or(Ok(()), |text| RecoveryErasures(&hub.root).record(text))?;
        self.choices.iter().try_for_each(|choice| choice.adopt(hub, gives_up))?;
        // The moves come before the group. Otherwise one could take a step with the successor, whose data may be
        // older.
        hub.cancel_moves_of(number)?;
        hub.replace_group(number, Some(&self.listed), next)
    }
}
