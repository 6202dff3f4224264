//! Makes a period file (`proof/answer/period/stream.rs`) piece by piece. The caller keeps the cursor, so a slow one holds nothing here.

use std::ops::RangeInclusive;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Proven, Prover};
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::host::supervision;
use crate::ledger::{Slot, StoredLeaf, encode_leaves};
use crate::limits::PERIOD_BYTES_MAX;
use crate::proof::answer::{Form, Head, Question};
use crate::proof::batch::LeafBatch;
use crate::proof::period::stream::{RUN_LEAVES_MAX, RunLeaf, write_run};
use crate::proof::{LeafKind, period, range_proof};
use crate::shard::state::View;

/// Where a period file continues.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct PeriodCursor {
    /// The log.
    pub origin: String,
    /// The size of the file's checkpoint.
    pub size: u64,
    /// The leaf before the period, or the first one of the log.
    pub first_seq: u64,
    /// The end of the range, which includes the first leaf after the period.
    pub end_seq: u64,
    /// The leaves before this one are written.
    pub next_seq: u64,
}

impl Prover<'_> {
    /// Chooses the range and the checkpoint of a period file. `last` is as for [`Prover::prove_period`].
    pub fn begin_period(
        &self,
        name: &str,
        filter: &Document,
        last: bool,
    ) -> Result<(Head, PeriodCursor)> {
        self.scope.check_open()?;
        let times = times_of(filter)?;
        let (view, note) = self.signed_after(name, *times.end(), None, last)?;
        let signed = view.clone().before(note.signed.size.min(view.end_seq));
        let first_seq = signed.seq_at(*times.start())?.saturating_sub(1);
        let after_seq = signed.seq_at(times.end().saturating_add(1))?.max(first_seq);
        let mut cursor = PeriodCursor {
            origin: self.keys.origin(&view)?,
            size: signed.end_seq,
            first_seq,
            end_seq: signed.end_seq.min(after_seq + 1),
            next_seq: first_seq,
        };
        let last_seq =
            explaining(&view, &cursor)?.last().copied().unwrap_or(0).max(cursor.end_seq - 1);
        let proven = Proven::new(view.clone(), view.collection.read(last_seq)?, note)?;
        let note = self.with_replacement(self.below_cosigned(self.checked(proven)?)?)?.note;
        cursor.size = note.signed.size;
        let head = Head {
            question: Question { filter: filter.clone(), form: Form::History, as_of_seq: None },
            map: 0,
            checkpoint: note.text.clone(),
            leaves: Vec::new(),
            path: Vec::new(),
            since: None,
        };
        Ok((head, cursor))
    }

    /// Returns the next frames of a period file, and advances `cursor`. There are none after the last leaf.
    pub fn continue_period(
        &self,
        name: &str,
        filter: &Document,
        cursor: &mut PeriodCursor,
        stop_seq: Option<u64>,
    ) -> Result<Vec<u8>> {
        self.scope.check_open()?;
        let times = times_of(filter)?;
        let view = self.shard.snapshot().by_name(name)?.clone();
        let ledger = &view.collection.ledger;
        if cursor.origin != self.keys.origin(&view)?
            || cursor.size > ledger.tiles().size()
            || cursor.end_seq > cursor.size
        {
            return Err(changed("the collection has got another log"));
        }
        let explaining = explaining(&view, cursor)?;
        let is_opened = |leaf: &StoredLeaf| match leaf.kind {
            LeafKind::Record | LeafKind::Erasure => {
                times.contains(&leaf.time_us) || explaining.binary_search(&leaf.seq).is_ok()
            }
            _ => false,
        };
        let mut frames = Vec::new();
        if cursor.next_seq < cursor.end_seq {
            let stop_seq = stop_seq.unwrap_or(u64::MAX).clamp(cursor.next_seq + 1, cursor.end_seq);
            let run = read_run(&view, cursor.next_seq, stop_seq)?;
            refuse_later_erasure(&view, &run, &times, cursor.size)?;
            append(&view, &run, cursor.size, &is_opened, &mut frames)?;
            cursor.next_seq += run.len() as u64;
            return Ok(frames);
        }
        for &seq in &explaining[explaining.partition_point(|seq| *seq < cursor.next_seq)..] {
            append(&view, &read_run(&view, seq, seq + 1)?, cursor.size, &is_opened, &mut frames)?;
            cursor.next_seq = seq + 1;
            if frames.len() >= PERIOD_BYTES_MAX {
                break;
            }
        }
        Ok(frames)
    }
}

fn times_of(filter: &Document) -> Result<RangeInclusive<i64>> {
    period::times_of(filter)
        .ok_or_else(|| Error::invalid("a period file takes a filter with only a range of $time"))
}

/// The signed leaves that the reader needs wherever they are, in order: the erasures of records of the period, and the list of gaps.
fn explaining(view: &View, cursor: &PeriodCursor) -> Result<Vec<u64>> {
    // Reading each erasure pays only for the last frames. The leaves of the period are opened anyway.
    let is_near_end = cursor.end_seq.saturating_sub(cursor.next_seq) <= RUN_LEAVES_MAX as u64;
    if cursor.next_seq > cursor.first_seq && !is_near_end {
        return Ok(Vec::new());
    }
    let first_seq = cursor.first_seq.saturating_add(1);
    let mut seqs = Vec::new();
    for leaf in &view.collection.erasures_for_table().leaves {
        let is_after = (cursor.next_seq.max(cursor.end_seq.saturating_sub(1))..cursor.size)
            .contains(&leaf.seq);
        if is_after && leaf.first < cursor.end_seq && leaf.last >= first_seq {
            supervision::check()?;
            let erasure = view.collection.erasure_at(leaf.seq)?;
            seqs.extend(erasure.positions.meets(first_seq, cursor.end_seq).then_some(leaf.seq));
        }
    }
    if let Some((leaf, _)) = view.clone().before(cursor.size.min(view.end_seq)).gaps()?
        && leaf.seq >= cursor.first_seq
    {
        seqs.insert(seqs.partition_point(|seq| *seq < leaf.seq), leaf.seq);
    }
    Ok(seqs)
}

/// Reads leaves from `first_seq` on, until the run is full or has reached `end_seq`.
fn read_run(view: &View, first_seq: u64, end_seq: u64) -> Result<Vec<StoredLeaf>> {
    supervision::check()?;
    let count = (end_seq - first_seq).min(RUN_LEAVES_MAX as u64) as usize;
    let mut run = Vec::with_capacity(count);
    let mut bytes = 0;
    for leaf in view.collection.ledger.iter(first_seq, true).for_hashing().take(count) {
        let leaf = leaf?;
        bytes += super::range::message_bytes(&leaf);
        if bytes > PERIOD_BYTES_MAX && !run.is_empty() {
            break;
        }
        run.push(leaf);
    }
    if run.is_empty() {
        return Err(Error::new(Code::Corrupt, format!("leaf {first_seq} is not in the ledger")));
    }
    Ok(run)
}

/// Fails if a document of the period is gone, and the checkpoint of `size` leaves does not have its erasure.
fn refuse_later_erasure(
    view: &View,
    run: &[StoredLeaf],
    times: &RangeInclusive<i64>,
    size: u64,
) -> Result<()> {
    let gone = || run.iter().filter(|it| it.is_erased() && times.contains(&it.time_us));
    let erasures = view.collection.erasures_for_table();
    for later in erasures.leaves.iter().rev().take_while(|it| it.seq >= size) {
        if gone().any(|it| (later.first..=later.last).contains(&it.seq)) {
            return Err(changed("a record of the period was erased"));
        }
    }
    Ok(())
}

fn append(
    view: &View,
    run: &[StoredLeaf],
    size: u64,
    is_opened: &dyn Fn(&StoredLeaf) -> bool,
    frames: &mut Vec<u8>,
) -> Result<()> {
    let mut encoded = LeafBatch::default();
    encode_leaves(view.collection.id.0, run, &mut encoded)?;
    let leaves = encoded.leaves().zip(run).map(|(leaf, stored)| RunLeaf {
        leaf,
        opening: match &stored.slot {
            Slot::Live { salt, body } if is_opened(stored) => Some((*salt, &body[..])),
            _ => None,
        },
    });
    let first_seq = run[0].seq;
    let proof = range_proof(
        &view.collection.ledger.tiles().path(),
        first_seq,
        first_seq + run.len() as u64,
        size,
    )?;
    frames.reserve(run.iter().map(super::range::message_bytes).sum());
    write_run(&leaves.collect::<Vec<_>>(), &proof, frames);
    Ok(())
}

fn changed(what: &str) -> Error {
    Error::new(Code::Conflict, format!("{what} while the file was made; try again"))
}
