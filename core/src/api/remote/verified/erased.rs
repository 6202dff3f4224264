//! Searches a server's log for the erasure leaves of missing documents, before a scan returns the records after them.
//!
//! The search reads and verifies the leaves after the first missing document. The client remembers the result, so scans
//! that follow each other through a log read each leaf at most twice.

use std::ops::Range;

use super::{Opened, Scan, newest};
use crate::api::omissions::{ProvenErasures, refuse_withheld};
use crate::error::Result;
use crate::proof::{LeafKind, Positions};

/// Leaves of one request of a search.
const SEARCHED_AT_ONCE: u64 = 16_384;
/// Checkpoints that are requested before a missing document counts as withheld. In a cluster, the node that signs can
/// apply an erasure a moment after the node that was read.
const CHECKPOINTS_MAX: usize = 3;

/// The erasures in a range of one log.
#[derive(Debug)]
pub struct Searched {
    origin: String,
    leaves: Range<u64>,
    erasures: ProvenErasures,
}

impl Searched {
    fn add(&mut self, leaves: &[Opened<'_>]) -> Result<()> {
        for (leaf, opening) in leaves {
            if let (LeafKind::Erasure, Some((_, body))) = (leaf.kind, opening) {
                self.erasures.add(leaf.seq, (*body).clone())?;
            }
        }
        Ok(())
    }
}

impl Scan {
    /// Fails unless an erasure leaf names each of the verified `leaves` that has no document.
    pub(super) fn explain(&mut self, leaves: &[Opened<'_>]) -> Result<()> {
        let lacking = leaves
            .iter()
            .filter(|(leaf, opening)| opening.is_none() && leaf.kind != LeafKind::BlockHeader);
        let mut missing = Positions::from_runs(lacking.map(|(leaf, _)| (leaf.seq, leaf.seq)));
        if missing.is_empty() {
            return Ok(());
        }
        let origin = &self.checkpoint.origin;
        let known = self.remote.searched.lock().take().filter(|known| known.origin == *origin);
        let mut searched = known.unwrap_or_else(|| Searched {
            origin: origin.clone(),
            leaves: 0..0,
            erasures: ProvenErasures::default(),
        });
        if !searched.leaves.contains(&self.next_seq) {
            searched.leaves = self.next_seq..self.next_seq;
        }
        searched.add(leaves)?;
        searched.erasures.explain(&mut missing);
        for _ in 0..CHECKPOINTS_MAX {
            if !missing.is_empty() {
                self.search(&mut searched, &mut missing)?;
            }
        }
        *self.remote.searched.lock() = Some(searched);
        refuse_withheld(&self.name, &missing)
    }

    /// Continues a search until nothing is `missing`, or up to the current end of the log.
    fn search(&mut self, searched: &mut Searched, missing: &mut Positions) -> Result<()> {
        // The search can take longer than a server waits for a client that does not read.
        (self.stream, self.is_paused) = (None, true);
        let verified = newest(&self.remote, &self.name, &self.trust)?;
        self.check_same_log(verified.checkpoint())?;
        let size = verified.checkpoint().size;
        while !missing.is_empty() && searched.leaves.end < size {
            let end_seq = size.min(searched.leaves.end + SEARCHED_AT_ONCE);
            let mut ahead = self.again(searched.leaves.end, end_seq)?;
            while let Some(message) = ahead.fetch()? {
                searched.add(&ahead.verify(&message)?)?;
            }
            searched.leaves.end = end_seq;
            searched.erasures.explain(missing);
        }
        Ok(())
    }
}
