//! Reads a log for an audit. It finds map commitments and erasures, and checks the rules without which a correct
//! map would give wrong answers. For example, two revisions that replace the same record would subtract its amount
//! from a sum twice.

use crate::disk::fields::fields;
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::host::bugs::bug;
use crate::host::cancel::Cancel;
use crate::ledger::{Ledger, LedgerReader, StoredLeaf};
use crate::proof::answer::{LogFacts, Statement};
use crate::proof::{Erasure, Hash, LeafKind, Positions, root_at};

/// Leaves between two checks of `cancel`.
const STEP: u64 = 4096;

/// The stored summary of the leaves that an audit has read.
#[derive(Debug, Default)]
pub struct Seen {
    /// The number of these leaves, and their root.
    size: u64,
    root: Hash,
    /// The end of the last commitment among them.
    pub stated_end: u64,
    /// The positions of their erasures.
    erasure_seqs: Vec<u64>,
    /// One bit for each leaf: whether a later revision replaces it.
    replaced: Vec<u64>,
    /// The first leaf that breaks a rule, and how. The text is empty if none does.
    fault_seq: u64,
    fault: String,
}

fields!(Seen { size, root, stated_end, erasure_seqs, replaced, fault_seq, fault });

/// The state of a scan through the log.
#[derive(Debug, Default)]
pub struct Log {
    pub seen: Seen,
    /// Its valid erasures, each with its position.
    pub erasures: Vec<(u64, Erasure)>,
    /// The records that they name.
    pub erased: Positions,
    /// The running totals after each of these erasures that is an expiry.
    expiries: Vec<ExpiryTotal>,
}

/// The combined effect of the first expiries of a log.
#[derive(Clone, Copy, Debug, Default)]
struct ExpiryTotal {
    /// The number of expired records.
    records: u64,
    /// The last leaf that one of the expiries names.
    last_seq: u64,
}

/// Returns the leaf that was read at `seq`, or `corrupt` if the ledger lacks it.
pub fn leaf(read: Option<StoredLeaf>, seq: u64) -> Result<StoredLeaf> {
    read.ok_or_else(|| Error::new(Code::Corrupt, format!("the ledger lacks leaf {seq}")))
}

impl Log {
    /// Reads the erasure at `seq`, and counts it if it is expiry. Each is read once, in order.
    fn erasure_at(&mut self, reader: &mut LedgerReader, seq: u64) -> Result<Option<Erasure>> {
        let leaf = leaf(reader.read(seq)?, seq)?;
        let body = leaf.body().and_then(|body| Document::from_canonical(body).ok());
        let erasure = body.and_then(|body| Erasure::from_document(&body, seq).ok());
        if let Some(it) =
            erasure.as_ref().filter(|it| LogFacts::is_expiry(it, leaf.actor.as_deref()))
        {
            let ExpiryTotal { records, last_seq } =
                self.expiries.last().copied().unwrap_or_default();
            let last_seq = last_seq.max(it.positions.last().unwrap_or(0));
            self.expiries
                .push(ExpiryTotal { records: records.saturating_add(it.records), last_seq });
        }
        Ok(erasure)
    }

    /// Returns a fault if `claims` count more expired records than the log has. This would disguise erasures as
    /// expiry.
    fn check_facts(&self, facts: &LogFacts, reader: &mut LedgerReader) -> Result<Option<String>> {
        let Some((records, until)) = facts.expired else { return Ok(None) };
        let is_true =
            match self.expiries.get(self.expiries.partition_point(|it| it.records < records)) {
                Some(&ExpiryTotal { last_seq, .. }) => {
                    leaf(reader.read_leaf(last_seq)?, last_seq)?.time_us <= until.micros()
                }
                None => false,
            };
        Ok((!is_true).then(|| {
            format!(
                "states that {records} records up to {until} have expired, but the log has fewer"
            )
        }))
    }

    /// Continues after `seen`, if `ledger` has these leaves.
    pub fn resume(ledger: &Ledger, seen: Seen) -> Result<Log> {
        let tiles = ledger.tiles();
        let mut reader = ledger.reader();
        if seen.size > tiles.size() || root_at(&tiles, seen.size)? != seen.root {
            return Ok(Log::default());
        }
        let mut log = Log::default();
        let mut erasures = Vec::new();
        for seq in &seen.erasure_seqs {
            erasures.extend(log.erasure_at(&mut reader, *seq)?.map(|erasure| (*seq, erasure)));
        }
        let erased = Positions::from_runs(
            erasures.iter().flat_map(|(_, it)| it.positions.runs().iter().copied()),
        );
        Ok(Log { seen, erasures, erased, ..log })
    }

    /// Why no commitment of the first `end` leaves can be valid.
    pub fn fault_before(&self, end: u64) -> Option<&str> {
        Some(&*self.seen.fault).filter(|fault| !fault.is_empty() && self.seen.fault_seq < end)
    }

    /// Reads the new leaves. Returns the positions of those that are commitments, or can be.
    pub fn read(&mut self, ledger: &Ledger, cancel: &dyn Cancel) -> Result<Vec<u64>> {
        let leaves = ledger.iter(self.seen.size, false);
        let mut statements = Vec::new();
        // In this order, so that the reader has all of these leaves.
        let mut reader = ledger.reader();
        for next in leaves {
            let next = next?;
            let seq = next.seq;
            if seq.is_multiple_of(STEP) {
                cancel.check()?;
            }
            let fault = match next.kind {
                LeafKind::Record => self.add_record(&next, &mut reader)?,
                LeafKind::Erasure => self.add_erasure(seq, &mut reader, cancel)?,
                LeafKind::Settings => {
                    let body = leaf(reader.read(seq)?, seq)?.body();
                    let facts = body.as_ref().and_then(|body| LogFacts::of_leaf(next.kind, body));
                    statements.extend(
                        body.is_none_or(|body| Statement::is_claimed(next.kind, &body))
                            .then_some(seq),
                    );
                    self.check_facts(&facts.unwrap_or_default(), &mut reader)?
                }
                _ => None,
            };
            if let Some(fault) = fault.filter(|_| self.seen.fault.is_empty()) {
                self.seen.fault_seq = seq;
                self.seen.fault = format!("leaf {seq} {fault}");
            }
            self.seen.size = seq + 1;
        }
        self.seen.root = root_at(&ledger.tiles(), self.seen.size)?;
        Ok(statements)
    }

    fn add_record(
        &mut self,
        record: &StoredLeaf,
        reader: &mut LedgerReader,
    ) -> Result<Option<String>> {
        let Some(prev_seq) = record.prev_seq else { return Ok(None) };
        let previous = if prev_seq < record.seq { reader.read_leaf(prev_seq)? } else { None };
        // An erasure can have removed a personal key.
        let has_key =
            |it: &StoredLeaf| it.key.as_ref().zip(record.key.as_ref()).is_none_or(|(a, b)| a == b);
        if !previous.is_some_and(|it| it.kind == LeafKind::Record && has_key(&it)) {
            return Ok(Some(format!(
                "replaces leaf {prev_seq}, which is not an earlier record of its key"
            )));
        }
        let replaced = &mut self.seen.replaced;
        let word = (prev_seq / 64) as usize;
        let bit = 1 << (prev_seq % 64);
        replaced.resize(replaced.len().max(word + 1), 0);
        let is_second = replaced[word] & bit != 0 && !bug!("audit_allows_two_endings");
        replaced[word] |= bit;
        Ok(is_second.then(|| format!("replaces leaf {prev_seq}, which was replaced before")))
    }

    fn add_erasure(
        &mut self,
        seq: u64,
        reader: &mut LedgerReader,
        cancel: &dyn Cancel,
    ) -> Result<Option<String>> {
        let Some(erasure) = self.erasure_at(reader, seq)? else {
            return Ok(Some("is not a valid erasure".to_owned()));
        };
        let mut new = erasure.positions.clone();
        new.remove(&self.erased);
        self.erased.add(&new);
        let mut records = 0;
        let mut fault = None;
        for (done, named_seq) in (1_u64..).zip(new.iter()) {
            if done.is_multiple_of(STEP) {
                cancel.check()?;
            }
            let named = leaf(reader.read_leaf(named_seq)?, named_seq)?;
            let is_personal = named.key.is_none() || named.is_key_in_body;
            match named.kind {
                LeafKind::Record
                    if is_personal
                        && named.prev_seq.is_some_and(|it| !self.erased.contains(it)) =>
                {
                    fault = Some(format!(
                        "erases the personal key of leaf {named_seq}, but not its earlier revision"
                    ));
                }
                LeafKind::Record => records += 1,
                LeafKind::BlockHeader => {}
                _ => fault = Some(format!("erases leaf {named_seq}, which is not a record")),
            }
        }
        let miscounts = (records > erasure.records)
            .then(|| format!("erases {records} records, but counts {}", erasure.records));
        self.seen.erasure_seqs.push(seq);
        self.erasures.push((seq, erasure));
        Ok(fault.or(miscounts))
    }
}
