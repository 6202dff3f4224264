//! Searches a server's log for the erasure leaves of missing documents, before a scan returns the records after them.
//!
//! The search reads and verifies the leaves after the first missing document. The client remembers the result, so scans
//! that follow each other through a log read each leaf at most twice.

use std::ops::Range;

use super::{RemoteLeafScan, VerifiedLeafRef, fetch_checkpoint};
use crate::api::leaves::SEARCHED_AT_ONCE;
use crate::api::trust::omissions::{ProvenErasures, refuse_withheld};
use crate::error::Result;
use crate::proof::{LeafKind, Positions};

/// Checkpoints that are requested before a missing document counts as withheld. In a cluster, the node that signs can
/// apply an erasure a moment after the node that was read.
const EXTRA_CHECKPOINTS_MAX: usize = 3;

/// The erasures in a range of one log.
/// A scan takes them out of `Remote::erasure_cache`, so it does not hold that lock while it searches.
#[derive(Debug)]
pub struct SearchedRange {
    /// The origin of the log. A scan of another log discards this result.
    origin: String,
    /// The sequence numbers that were searched. The search resumes at the end of this range.
    leaves: Range<u64>,
    /// The verified erasure leaves that were found so far.
    erasures: ProvenErasures,
}

impl SearchedRange {
    fn add(&mut self, leaves: &[VerifiedLeafRef<'_>]) -> Result<()> {
        for (leaf, opening) in leaves {
            if let (LeafKind::Erasure, Some((_, body))) = (leaf.kind, opening) {
                self.erasures.add(leaf.seq, (*body).clone())?;
            }
        }
        Ok(())
    }
}

/// A search that has not found all erasures of a message yet.
pub(super) struct ErasureSearch {
    searched: SearchedRange,
    /// The size of the last checkpoint that was requested.
    log_size: u64,
    checkpoint_requests: usize,
}

impl RemoteLeafScan {
    /// Whether an erasure leaf names each of the verified `leaves` that has no document. Returns false after one step of
    /// a search, which the next call with the same leaves continues. Fails if the log has no such leaf.
    pub(super) fn check_missing_documents(
        &mut self,
        leaves: &[VerifiedLeafRef<'_>],
    ) -> Result<bool> {
        let without_body = leaves
            .iter()
            .filter(|(leaf, opening)| opening.is_none() && leaf.kind != LeafKind::BlockHeader);
        let mut missing = Positions::from_runs(without_body.map(|(leaf, _)| (leaf.seq, leaf.seq)));
        if missing.is_empty() {
            return Ok(true);
        }
        let mut search = match self.search.take() {
            Some(search) => search,
            None => self.begin_search(leaves)?,
        };
        search.searched.erasures.remove_erased(&mut missing);
        if missing.is_empty() {
            *self.remote.erasure_cache.lock() = Some(search.searched);
            return Ok(true);
        }
        // The search can take longer than a server waits for a client that does not read.
        self.stream = None;
        self.is_paused = true;
        while search.searched.leaves.end >= search.log_size {
            if search.checkpoint_requests == EXTRA_CHECKPOINTS_MAX {
                return refuse_withheld(&self.name, &missing).map(|()| true);
            }
            let verified = fetch_checkpoint(&self.remote, &self.name, &self.trust)?;
            self.check_same_log(verified.checkpoint())?;
            search.log_size = verified.checkpoint().size;
            search.checkpoint_requests += 1;
        }
        let first_seq = search.searched.leaves.end;
        let end_seq = search.log_size.min(first_seq + SEARCHED_AT_ONCE);
        let mut lookahead = self.reopen(first_seq, end_seq)?;
        while let Some(message) = lookahead.fetch()? {
            search.searched.add(&lookahead.verify(&message)?)?;
        }
        search.searched.leaves.end = end_seq;
        self.search = Some(search);
        Ok(false)
    }

    /// Begins after `leaves`, or where the last search in this log has ended.
    fn begin_search(&self, leaves: &[VerifiedLeafRef<'_>]) -> Result<ErasureSearch> {
        let origin = &self.checkpoint.origin;
        let cached =
            self.remote.erasure_cache.lock().take().filter(|cached| cached.origin == *origin);
        let mut searched = cached.unwrap_or_else(|| SearchedRange {
            origin: origin.clone(),
            leaves: 0..0,
            erasures: ProvenErasures::default(),
        });
        if !searched.leaves.contains(&self.next_seq) {
            searched.leaves = self.next_seq..self.next_seq;
        }
        searched.add(leaves)?;
        Ok(ErasureSearch { searched, log_size: 0, checkpoint_requests: 0 })
    }
}
