//! The role of the committer for a thread that collects the writes of many clients, as a server does.
//!
//! An ordinary writer evaluates its write first, and then waits for the group in progress. A collector that
//! did the same would miss all writes that arrive during this wait. So it waits first, and evaluates when it
//! has the role. Its groups include the work of all ordinary writers that wait.

use std::sync::Arc;

use crate::error::Result;
use crate::shard::Shard;
use crate::shard::commit::committer::{CommitOutcome, CommitWork};
use crate::shard::commit::write_queue::{WriteTicket, WriterRole};

/// The role of the committer. Dropping it passes the role on.
///
/// No other thread commits meanwhile. So the holder must not wait for locks, for background work or for the archive,
/// and must not call [`Shard::commit`].
pub struct CommitterRole<'a> {
    shard: &'a Shard,
    /// False after a panic in a group, which has passed the role on.
    has_role: bool,
}

impl<'a> CommitterRole<'a> {
    /// Waits until the group in progress has ended, and takes the role.
    pub fn new(shard: &'a Shard) -> Self {
        let ticket = shard.committer.queue.lock().add_collector();
        if let Some(ticket) = ticket {
            ticket.wait();
        }
        CommitterRole { shard, has_role: true }
    }

    /// Commits independent work items, together with the work of all waiting writers. Each has its own result, as from
    /// [`Shard::commit`].
    pub fn commit_each(&mut self, work_items: Vec<CommitWork>) -> Vec<Result<CommitOutcome>> {
        assert!(self.has_role, "a collector is dropped after a panic");
        let shard = self.shard;
        let tickets: Vec<Arc<WriteTicket>> = work_items.into_iter().map(WriteTicket::new).collect();
        let mut remaining_tickets = {
            let mut queue = shard.committer.queue.lock();
            queue.waiting.extend(tickets.iter().cloned());
            queue.waiting.len()
        };
        while remaining_tickets > 0 {
            self.has_role = false;
            let group = shard.commit_next_group();
            self.has_role = true;
            // The group can include writers that arrived after the count.
            remaining_tickets = remaining_tickets.saturating_sub(group.tickets.len());
            group.deliver_results();
        }
        tickets
            .iter()
            .map(|ticket| shard.wait_for_commit(ticket, WriterRole::AwaitResult))
            .collect()
    }

    /// Whether another collector waits for the role. It commits nothing until this one is dropped.
    pub fn has_waiters(&self) -> bool {
        !self.shard.committer.queue.lock().collectors.is_empty()
    }
}

impl Drop for CommitterRole<'_> {
    fn drop(&mut self) {
        if self.has_role {
            self.shard.pass_committer_role(&mut self.shard.committer.queue.lock());
        }
    }
}

#[cfg(feature = "internals")]
impl Shard {
    /// The number of work items and collectors that wait for the next group.
    pub fn waiting_writer_count(&self) -> usize {
        let queue = self.committer.queue.lock();
        queue.waiting.len() + queue.collectors.len()
    }
}
