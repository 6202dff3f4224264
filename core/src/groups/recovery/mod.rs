//! Continues a further group that has lost half of its replicas or more for good, while the other groups go on. Only an operator
//! orders this, because writes can be lost.
//!
//! ```text
//!   examine ──▶ the directory names one successor ──▶ its node makes it the only voter ──▶ reconcile ──▶ done
//!               (with the best data, or with none)    (`placement/replicas.rs`)
//! ```
//!
//! The successor has a new id. So it refuses the messages of the lost replicas, which are meant for its old one. All other
//! replicas are deleted like those that have left, but only when the recovery is done: until then, another one can
//! continue from them. The plan then adds new ones.
//!
//! | file | purpose |
//! |---|---|
//! | `loss.rs` | what is left of the group, and what a recovery would lose |
//! | `reconciling.rs` | makes the successor and the directory agree about its collections |

pub(super) mod loss;
pub(super) mod reconciling;

use std::sync::Arc;

use self::loss::Loss;
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::groups::messages::hub::Hub;
use crate::shard::placement::directory::{Group, Recovery, node_of};

impl Hub {
    /// Records that a group continues from its best replica, as `loss` has found it. If `gives_up`, it must have none, and begins again
    /// without collections. This node must lead group 0.
    pub fn recover_group(self: &Arc<Self>, loss: &Loss, gives_up: bool) -> Result<()> {
        let (number, best) = (loss.group, loss.best());
        let refused = |detail: String| Err(Error::new(Code::PreconditionFailed, detail));
        let node = match (best, gives_up) {
            (Some(best), false) => node_of(best.id),
            (None, true) => loss.founder,
            (Some(best), true) => {
                let node = node_of(best.id);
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
        let (replicas, leaving) = Default::default();
        let mut next =
            Group { replicas, leaving, is_founded: best.is_some(), ..Group::clone(&loss.listed) };
        next.add_replica(node);
        next.recovery = Some(Recovery {
            node,
            kept_until: best.map(|best| Timestamp::from_micros(best.time_us).to_string()),
            from: best.map(|best| best.id),
            to: next.replicas[0],
            term: best.map_or(0, |best| best.term),
            entry: best.map_or(0, |best| best.entry),
            is_done: false,
        });
        // The moves come first. Otherwise one could take a step with the successor, whose data may be older.
        self.cancel_moves_of(number)?;
        self.replace_group(number, Some(&loss.listed), next)
    }
}
