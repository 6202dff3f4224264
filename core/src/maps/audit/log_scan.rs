//! Reads a log for an audit. It finds map commitments and erasures, and checks the rules without which a correct
//! map would give wrong answers. For example, two revisions that replace the same record would subtract its amount
//! from a sum twice.

use crate::disk::fields::impl_binary_field;
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::host::bugs::seeded_bug;
use crate::host::cancel::Cancellation;
use crate::ledger::{Ledger, LedgerReader, StoredLeaf};
use crate::proof::answer::{LogFacts, MapCommitment};
use crate::proof::{Erasure, Hash, LeafKind, Positions, root_at};

/// Leaves between two checks of `cancel`.
const CANCEL_CHECK_INTERVAL: u64 = 4096;

/// The stored summary of the leaves that an audit has read.
#[derive(Debug, Default)]
pub struct AuditProgress {
    /// The number of these leaves, and their root.
    tree_size: u64,
    root: Hash,
    /// The end of the last commitment among them.
    pub last_commitment_end_seq: u64,
    /// The positions of their erasures.
    erasure_seqs: Vec<u64>,
    /// One bit for each leaf: whether a later revision replaces it.
    replaced_bits: Vec<u64>,
    /// The first leaf that breaks a rule, and how. The text is empty if none does.
    fault_seq: u64,
    fault: String,
}

impl_binary_field!(AuditProgress {
    tree_size,
    root,
    last_commitment_end_seq,
    erasure_seqs,
    replaced_bits,
    fault_seq,
    fault
});

/// The state of a scan through the log.
#[derive(Debug, Default)]
pub struct LogScan {
    pub progress: AuditProgress,
    /// Its valid erasures, each with its position.
    pub erasures: Vec<(u64, Erasure)>,
    /// The records that they name.
    pub erased_positions: Positions,
    /// The running totals after each of these erasures that is an expiry.
    expiry_totals: Vec<ExpiryTotal>,
}

/// The combined effect of the first expiries of a log.
#[derive(Clone, Copy, Debug, Default)]
struct ExpiryTotal {
    /// The number of expired records.
    record_count: u64,
    /// The last leaf that one of the expiries names.
    last_seq: u64,
}

/// Returns the leaf that was read at `seq`, or `corrupt` if the ledger lacks it.
pub fn require_leaf(read: Option<StoredLeaf>, seq: u64) -> Result<StoredLeaf> {
    read.ok_or_else(|| Error::new(Code::Corrupt, format!("the ledger lacks leaf {seq}")))
}

impl LogScan {
    /// Reads the erasure at `seq`, and counts it if it is expiry. Each is read once, in order.
    fn read_erasure(&mut self, reader: &mut LedgerReader, seq: u64) -> Result<Option<Erasure>> {
        let leaf = require_leaf(reader.read(seq)?, seq)?;
        let body = leaf.body().and_then(|body| Document::from_canonical(body).ok());
        let erasure = body.and_then(|body| Erasure::from_document(&body, seq).ok());
        if let Some(expiry) =
            erasure.as_ref().filter(|erasure| LogFacts::is_expiry(erasure, leaf.actor.as_deref()))
        {
            let ExpiryTotal { record_count: records, last_seq } =
                self.expiry_totals.last().copied().unwrap_or_default();
            let last_seq = last_seq.max(expiry.positions.last().unwrap_or(0));
            self.expiry_totals.push(ExpiryTotal {
                record_count: records.saturating_add(expiry.records),
                last_seq,
            });
        }
        Ok(erasure)
    }

    /// Returns a fault if `claims` count more expired records than the log has. This would disguise erasures as
    /// expiry.
    fn check_expiry_claim(
        &self,
        claims: &LogFacts,
        reader: &mut LedgerReader,
    ) -> Result<Option<String>> {
        // The claim is that at least so many records have expired, none of them committed after this time.
        let Some((records, until_time)) = claims.expired else { return Ok(None) };
        let is_confirmed = match self
            .expiry_totals
            .get(self.expiry_totals.partition_point(|it| it.record_count < records))
        {
            Some(&ExpiryTotal { last_seq, .. }) => {
                require_leaf(reader.read_leaf_without_body(last_seq)?, last_seq)?.time_us
                    <= until_time.micros()
            }
            None => false,
        };
        Ok((!is_confirmed).then(|| {
            format!(
                "states that {records} records up to {until_time} have expired, but the log has fewer"
            )
        }))
    }

    /// Continues after `progress`, if `ledger` has these leaves.
    pub fn resume(ledger: &Ledger, progress: AuditProgress) -> Result<LogScan> {
        let tiles = ledger.tiles();
        let mut reader = ledger.reader();
        if progress.tree_size > tiles.size()
            || root_at(&tiles, progress.tree_size)? != progress.root
        {
            return Ok(LogScan::default());
        }
        let mut scan = LogScan::default();
        let mut erasures = Vec::new();
        for seq in &progress.erasure_seqs {
            erasures.extend(scan.read_erasure(&mut reader, *seq)?.map(|erasure| (*seq, erasure)));
        }
        let erased = Positions::from_runs(
            erasures.iter().flat_map(|(_, it)| it.positions.runs().iter().copied()),
        );
        Ok(LogScan { progress, erasures, erased_positions: erased, ..scan })
    }

    /// Why no commitment of the first `end` leaves can be valid.
    pub fn fault_before(&self, end: u64) -> Option<&str> {
        Some(&*self.progress.fault)
            .filter(|fault| !fault.is_empty() && self.progress.fault_seq < end)
    }

    /// Reads the new leaves. Returns the positions of those that are commitments, or can be.
    pub fn read_new_leaves(
        &mut self,
        ledger: &Ledger,
        cancel: &dyn Cancellation,
    ) -> Result<Vec<u64>> {
        let leaves = ledger.iter_without_bodies(self.progress.tree_size);
        let mut commitment_seqs = Vec::new();
        // In this order, so that the reader has all of these leaves.
        let mut reader = ledger.reader();
        for leaf in leaves {
            let leaf = leaf?;
            let seq = leaf.seq;
            if seq.is_multiple_of(CANCEL_CHECK_INTERVAL) {
                cancel.check()?;
            }
            let fault = match leaf.kind {
                LeafKind::Record => self.add_record(&leaf, &mut reader)?,
                LeafKind::Erasure => self.add_erasure(seq, &mut reader, cancel)?,
                LeafKind::Settings => {
                    let body = require_leaf(reader.read(seq)?, seq)?.body();
                    let claims =
                        body.as_ref().and_then(|body| LogFacts::from_leaf(leaf.kind, body));
                    commitment_seqs.extend(
                        body.is_none_or(|body| MapCommitment::is_marked_in_leaf(leaf.kind, &body))
                            .then_some(seq),
                    );
                    self.check_expiry_claim(&claims.unwrap_or_default(), &mut reader)?
                }
                _ => None,
            };
            if let Some(fault) = fault.filter(|_| self.progress.fault.is_empty()) {
                self.progress.fault_seq = seq;
                self.progress.fault = format!("leaf {seq} {fault}");
            }
            self.progress.tree_size = seq + 1;
        }
        self.progress.root = root_at(&ledger.tiles(), self.progress.tree_size)?;
        Ok(commitment_seqs)
    }

    fn add_record(
        &mut self,
        record: &StoredLeaf,
        reader: &mut LedgerReader,
    ) -> Result<Option<String>> {
        let Some(prev_seq) = record.prev_seq else { return Ok(None) };
        let previous =
            if prev_seq < record.seq { reader.read_leaf_without_body(prev_seq)? } else { None };
        // An erasure can have removed a personal key.
        let has_same_key =
            |it: &StoredLeaf| it.key.as_ref().zip(record.key.as_ref()).is_none_or(|(a, b)| a == b);
        if !previous.is_some_and(|it| it.kind == LeafKind::Record && has_same_key(&it)) {
            return Ok(Some(format!(
                "replaces leaf {prev_seq}, which is not an earlier record of its key"
            )));
        }
        let replaced = &mut self.progress.replaced_bits;
        let word = (prev_seq / 64) as usize;
        let bit = 1 << (prev_seq % 64);
        replaced.resize(replaced.len().max(word + 1), 0);
        let was_replaced = replaced[word] & bit != 0 && !seeded_bug!("audit_allows_two_endings");
        replaced[word] |= bit;
        Ok(was_replaced.then(|| format!("replaces leaf {prev_seq}, which was replaced before")))
    }

    fn add_erasure(
        &mut self,
        seq: u64,
        reader: &mut LedgerReader,
        cancel: &dyn Cancellation,
    ) -> Result<Option<String>> {
        let Some(erasure) = self.read_erasure(reader, seq)? else {
            return Ok(Some("is not a valid erasure".to_owned()));
        };
        let mut newly_erased = erasure.positions.clone();
        newly_erased.remove(&self.erased_positions);
        self.erased_positions.add(&newly_erased);
        let mut record_count = 0;
        let mut fault = None;
        for (processed, erased_seq) in (1_u64..).zip(newly_erased.iter()) {
            if processed.is_multiple_of(CANCEL_CHECK_INTERVAL) {
                cancel.check()?;
            }
            let erased_leaf = require_leaf(reader.read_leaf_without_body(erased_seq)?, erased_seq)?;
            let has_personal_key = erased_leaf.key.is_none() || erased_leaf.is_key_in_body;
            match erased_leaf.kind {
                LeafKind::Record
                    if has_personal_key
                        && erased_leaf
                            .prev_seq
                            .is_some_and(|it| !self.erased_positions.contains(it)) =>
                {
                    fault = Some(format!(
                        "erases the personal key of leaf {erased_seq}, but not its earlier revision"
                    ));
                }
                LeafKind::Record => record_count += 1,
                LeafKind::BlockHeader => {}
                _ => fault = Some(format!("erases leaf {erased_seq}, which is not a record")),
            }
        }
        let count_fault = (record_count > erasure.records)
            .then(|| format!("erases {record_count} records, but counts {}", erasure.records));
        self.progress.erasure_seqs.push(seq);
        self.erasures.push((seq, erasure));
        Ok(fault.or(count_fault))
    }
}
