//! Searches a server's log for the erasure leaves of missing documents, before a scan returns the records after them.
//!
//! The search reads and verifies the leaves after the first missing document. The client remembers the result, so scans
//! that follow each other through a log read each leaf at most twice.

use std::ops::Range;

use super::{RemoteLeafScan, VerifiedLeafRef, fetch_checkpoint};
use crate::api::leaves::ERASURE_SEARCH_LEAVES_MAX;
use crate::api::trust::missing_documents::{ProvenErasures, check_no_documents_withheld};
use crate::error::Result;
use crate::proof::{LeafKind, Positions};

/// Checkpoints that are requested before a missing document counts as withheld. In a cluster, the node that signs can
/// apply an erasure a moment after the node that was read.
const EXTRA_CHECKPOINTS_MAX: usize = 3;

/// The erasures in a range of one log.
/// A scan takes them out of `RemoteEngine::erasure_cache`, so it does not hold that lock while it searches.
#[derive(Debug)]
pub struct SearchedErasureRange {
    /// The origin of the log. A scan of another log discards this result.
    origin: String,
    /// The sequence numbers that were searched. The search resumes at the end of this range.
    seqs: Range<u64>,
    /// The verified erasure leaves that were found so far.
    erasures: ProvenErasures,
}

impl SearchedErasureRange {
    fn add_erasures(&mut self, leaves: &[VerifiedLeafRef<'_>]) -> Result<()> {
        // The opening of a leaf is the salt and the body that it commits to. An erased leaf has none.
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
    searched: SearchedErasureRange,
    /// The size of the last checkpoint that was requested.
    log_size: u64,
    checkpoint_request_count: usize,
}

impl RemoteLeafScan {
    /// Whether an erasure leaf names each of the verified `leaves` that has no document. Returns false after one step of
    /// a search, which the next call with the same leaves continues. Fails if the log has no such leaf.
    pub(super) fn step_erasure_search(&mut self, leaves: &[VerifiedLeafRef<'_>]) -> Result<bool> {
        let without_body = leaves
            .iter()
            .filter(|(leaf, opening)| opening.is_none() && leaf.kind != LeafKind::BlockHeader);
        let mut missing_seqs =
            Positions::from_runs(without_body.map(|(leaf, _)| (leaf.seq, leaf.seq)));
        if missing_seqs.is_empty() {
            return Ok(true);
        }
        let mut search = match self.erasure_search.take() {
            Some(search) => search,
            None => self.begin_search(leaves)?,
        };
        search.searched.erasures.remove_erased(&mut missing_seqs);
        if missing_seqs.is_empty() {
            *self.remote.erasure_cache.lock() = Some(search.searched);
            return Ok(true);
        }
        // The search can take longer than a server waits for a client that does not read.
        self.stream = None;
        self.is_paused_for_search = true;
        while search.searched.seqs.end >= search.log_size {
            if search.checkpoint_request_count == EXTRA_CHECKPOINTS_MAX {
                return check_no_documents_withheld(&self.collection_name, &missing_seqs)
                    .map(|()| true);
            }
            let verified = fetch_checkpoint(&self.remote, &self.collection_name, &self.trust)?;
            self.check_same_log(verified.checkpoint())?;
            search.log_size = verified.checkpoint().size;
            search.checkpoint_request_count += 1;
        }
        let first_seq = search.searched.seqs.end;
        let end_seq = search.log_size.min(first_seq + ERASURE_SEARCH_LEAVES_MAX);
        let mut lookahead = self.open_range(first_seq, end_seq)?;
        while let Some(message) = lookahead.fetch_message()? {
            search.searched.add_erasures(&lookahead.verify(&message)?)?;
        }
        search.searched.seqs.end = end_seq;
        self.erasure_search = Some(search);
        Ok(false)
    }

    /// Begins after `leaves`, or where the last search in this log has ended.
    fn begin_search(&self, leaves: &[VerifiedLeafRef<'_>]) -> Result<ErasureSearch> {
        let origin = &self.checkpoint.origin;
        let cached =
            self.remote.erasure_cache.lock().take().filter(|cached| cached.origin == *origin);
        let mut searched = cached.unwrap_or_else(|| SearchedErasureRange {
            origin: origin.clone(),
            seqs: 0..0,
            erasures: ProvenErasures::default(),
        });
        if !searched.seqs.contains(&self.next_seq) {
            searched.seqs = self.next_seq..self.next_seq;
        }
        searched.add_erasures(leaves)?;
        Ok(ErasureSearch { searched, log_size: 0, checkpoint_request_count: 0 })
    }
}
