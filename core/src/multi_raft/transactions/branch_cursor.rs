//! Fetches the further pages of a search that a transaction has begun in one of its branches.

use std::sync::Arc;

use super::branch_calls::{NextPageCall, SearchPage};
use super::coordinator::conflict_if_branch_lost;
use crate::api::record::Record;
use crate::error::{Code, Error, Result};
use crate::multi_raft::rpc::router::GroupRouter;

/// The records of a search in a branch.
pub(super) struct BranchCursor {
    router: Arc<GroupRouter>,
    node: u64,
    group: u32,
    records: std::vec::IntoIter<Record>,
    cursor: Option<u64>,
}

impl BranchCursor {
    /// Continues after the first page, which `node` has returned for `group`.
    pub fn new(router: Arc<GroupRouter>, node: u64, group: u32, page: SearchPage) -> Self {
        BranchCursor { router, node, group, records: page.records.into_iter(), cursor: page.cursor }
    }
}

impl Iterator for BranchCursor {
    type Item = Result<Record>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(record) = self.records.next() {
                return Some(Ok(record));
            }
            let call = NextPageCall { cursor: self.cursor.take()?, should_fetch_more: true };
            match self.router.call_node(self.node, self.group, &call) {
                Ok(page) => (self.records, self.cursor) = (page.records.into_iter(), page.cursor),
                Err(error) if error.code() == Code::CollectionNotFound => {
                    return Some(Err(Error::new(Code::Conflict, error.detail())));
                }
                Err(error) => return Some(Err(conflict_if_branch_lost(error))),
            }
        }
    }
}

impl Drop for BranchCursor {
    fn drop(&mut self) {
        if let Some(cursor) = self.cursor {
            self.router.send_one_way(
                self.node,
                self.group,
                &NextPageCall { cursor, should_fetch_more: false },
            );
        }
    }
}
