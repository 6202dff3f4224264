//! Makes a period file (`proof/answer/period/stream.rs`) chunk by chunk. It proves all records of a range of time.
//! A *run* is a series of consecutive leaves with one range proof. The caller keeps the cursor, so a slow caller
//! holds no resources here.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::period_range::{PeriodTimes, leaf_with_body};
use super::{LeafInclusion, Prover};
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::host::supervision;
use crate::ledger::{LedgerBodySlot, StoredLeaf, encode_leaves};
use crate::limits::PERIOD_PROOF_BYTES_MAX;
use crate::proof::answer::{AnswerHeader, LogFacts, ProvenQuery, ResultForm};
use crate::proof::batch::LeafBatch;
use crate::proof::multi::multi_path;
use crate::proof::period::stream::{RUN_LEAVES_MAX, RunLeaf, write_earlier_revisions, write_run};
use crate::proof::{LeafKind, range_proof};
use crate::shard::state::CollectionView;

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
    /// The leaf that states what the history of a followed table covers.
    #[serde(default)]
    pub coverage_seq: Option<u64>,
}

impl Prover<'_> {
    /// Chooses the range and the checkpoint of a period file. With `uses_last_checkpoint`, the log ends at the last
    /// checkpoint that witnesses have cosigned, and nothing is written.
    pub fn begin_period_file(
        &self,
        name: &str,
        filter: &Document,
        uses_last_checkpoint: bool,
    ) -> Result<(AnswerHeader, PeriodCursor)> {
        self.handle.check_open()?;
        let period_times = PeriodTimes::from_filter(filter)?;
        let (view, note) =
            self.checkpoint_for_period(name, &period_times, None, uses_last_checkpoint)?;
        let signed_view = view.clone().truncated_to(note.tree_head.size.min(view.end_seq));
        let range = period_times.leaf_range(&signed_view)?;
        let coverage_seq = period_times.coverage_seq(&signed_view)?;
        let first_seq = coverage_seq
            .filter(|_| period_times.is_source_time)
            .map_or(range.start, |seq| seq.min(range.start));
        let mut cursor = PeriodCursor {
            origin: self.keys.origin(&view)?,
            size: signed_view.end_seq,
            first_seq,
            end_seq: range.end,
            coverage_seq,
            next_seq: first_seq,
        };
        let last_seq =
            supporting_seqs(&view, &cursor)?.last().copied().unwrap_or(0).max(cursor.end_seq - 1);
        let inclusion = LeafInclusion::new(view.clone(), view.collection.read(last_seq)?, note)?;
        let note = self
            .with_replaced_log_note(self.prefer_cosigned(self.verify_inclusion(inclusion)?)?)?
            .checkpoint;
        cursor.size = note.tree_head.size;
        let head = AnswerHeader {
            question: ProvenQuery {
                filter: filter.clone(),
                form: ResultForm::History,
                as_of_seq: None,
            },
            map: 0,
            checkpoint: note.text.clone(),
            leaves: Vec::new(),
            path: Vec::new(),
            since: None,
        };
        Ok((head, cursor))
    }

    /// Returns the next frames of a period file, and advances `cursor`. There are none after the last leaf.
    pub fn continue_period_file(
        &self,
        name: &str,
        filter: &Document,
        cursor: &mut PeriodCursor,
        stop_seq: Option<u64>,
    ) -> Result<Vec<u8>> {
        self.handle.check_open()?;
        let period_times = PeriodTimes::from_filter(filter)?;
        let view = self.shard.snapshot().by_name(name)?.clone();
        let ledger = &view.collection.ledger;
        if cursor.origin != self.keys.origin(&view)?
            || cursor.size > ledger.tiles().size()
            || cursor.end_seq > cursor.size
        {
            return Err(concurrent_change_error("the collection has got another log"));
        }
        let supporting_leaf_seqs = supporting_seqs(&view, cursor)?;
        let PeriodCursor { first_seq, coverage_seq, .. } = *cursor;
        let includes_body = |leaf: &StoredLeaf| match leaf.kind {
            LeafKind::Record | LeafKind::Erasure if period_times.is_source_time => {
                leaf.seq > first_seq
            }
            LeafKind::Record | LeafKind::Erasure => {
                period_times.range_us.contains(&leaf.time_us)
                    || supporting_leaf_seqs.binary_search(&leaf.seq).is_ok()
            }
            LeafKind::Settings => {
                Some(leaf.seq) == coverage_seq
                    && leaf.body().is_some_and(|it| LogFacts::is_marked_in_leaf(leaf.kind, &it))
            }
            _ => false,
        };
        let mut frames = Vec::new();
        if cursor.next_seq < cursor.end_seq {
            let stop_seq = stop_seq.unwrap_or(u64::MAX).clamp(cursor.next_seq + 1, cursor.end_seq);
            let mut run = read_run(&view, cursor.next_seq, stop_seq)?;
            if period_times.is_source_time {
                append_previous_revisions(
                    &view,
                    &period_times,
                    &mut run,
                    cursor.size,
                    &mut frames,
                )?;
            }
            check_no_later_erasure(&view, &run, &period_times, cursor.size)?;
            append_run(&view, &run, cursor.size, &includes_body, &mut frames)?;
            cursor.next_seq += run.len() as u64;
            return Ok(frames);
        }
        for &seq in &supporting_leaf_seqs
            [supporting_leaf_seqs.partition_point(|seq| *seq < cursor.next_seq)..]
        {
            append_run(
                &view,
                &read_run(&view, seq, seq + 1)?,
                cursor.size,
                &includes_body,
                &mut frames,
            )?;
            cursor.next_seq = seq + 1;
            if frames.len() >= PERIOD_PROOF_BYTES_MAX {
                break;
            }
        }
        Ok(frames)
    }
}

/// Appends the frame with the revisions that the changes in `run` replace. It shortens `run` if they are too large for
/// one frame.
fn append_previous_revisions(
    view: &CollectionView,
    period_times: &PeriodTimes,
    run: &mut Vec<StoredLeaf>,
    tree_size: u64,
    frames: &mut Vec<u8>,
) -> Result<()> {
    let mut previous_revisions = BTreeMap::new();
    let mut total_bytes = 0;
    let mut kept_leaf_count = 0;
    for leaf in run.iter() {
        if total_bytes > PERIOD_PROOF_BYTES_MAX {
            break;
        }
        kept_leaf_count += 1;
        // The leaves of a run keep a personal key in the body, so the record is read again.
        if let Some(seq) = leaf.prev_seq
            && !leaf.is_erased()
            && period_times.contains(&view.collection.read(leaf.seq)?)?
            && let Some(proof_leaf) = leaf_with_body(view, seq)?
        {
            total_bytes +=
                proof_leaf.leaf.len() + proof_leaf.opening.as_ref().map_or(0, |it| it.body.len());
            previous_revisions.insert(seq, proof_leaf);
        }
    }
    run.truncate(kept_leaf_count);
    if !previous_revisions.is_empty() {
        let seqs = Vec::from_iter(previous_revisions.keys().copied());
        let path = multi_path(&view.collection.ledger.tiles().proof_source(), &seqs, tree_size)?;
        write_earlier_revisions(&Vec::from_iter(previous_revisions.into_values()), &path, frames);
    }
    Ok(())
}

/// The signed leaves that the reader needs wherever they are, in order: the erasures of records of the period, the
/// gaps and the coverage.
fn supporting_seqs(view: &CollectionView, cursor: &PeriodCursor) -> Result<Vec<u64>> {
    // Reading each erasure pays only for the last frames. The leaves of the period are opened anyway.
    let is_near_end = cursor.end_seq.saturating_sub(cursor.next_seq) <= RUN_LEAVES_MAX as u64;
    if cursor.next_seq > cursor.first_seq && !is_near_end {
        return Ok(Vec::new());
    }
    let first_seq = cursor.first_seq.saturating_add(1);
    let mut seqs = Vec::new();
    for erasure_leaf in &view.collection.erasures_including_pending().leaves {
        let is_after_range = (cursor.next_seq.max(cursor.end_seq.saturating_sub(1))..cursor.size)
            .contains(&erasure_leaf.seq);
        if is_after_range && erasure_leaf.first < cursor.end_seq && erasure_leaf.last >= first_seq {
            supervision::check_cancelled()?;
            let erasure = view.collection.erasure_at(erasure_leaf.seq)?;
            seqs.extend(
                erasure.positions.overlaps(first_seq, cursor.end_seq).then_some(erasure_leaf.seq),
            );
        }
    }
    if let Some((leaf, _)) =
        view.clone().truncated_to(cursor.size.min(view.end_seq)).latest_gaps_record()?
        && leaf.seq >= cursor.first_seq
    {
        seqs.insert(seqs.partition_point(|seq| *seq < leaf.seq), leaf.seq);
    }
    if let Some(coverage_seq) =
        cursor.coverage_seq.filter(|seq| (cursor.first_seq..cursor.size).contains(seq))
    {
        seqs.insert(seqs.partition_point(|seq| *seq < coverage_seq), coverage_seq);
    }
    Ok(seqs)
}

/// Reads leaves from `first_seq` on, until the run is full or has reached `end_seq`.
fn read_run(view: &CollectionView, first_seq: u64, end_seq: u64) -> Result<Vec<StoredLeaf>> {
    supervision::check_cancelled()?;
    let count = (end_seq - first_seq).min(RUN_LEAVES_MAX as u64) as usize;
    let mut run = Vec::with_capacity(count);
    let mut total_bytes = 0;
    for leaf in view.collection.ledger.iter(first_seq).leaving_keys_in_bodies().take(count) {
        let leaf = leaf?;
        total_bytes += super::range::message_bytes_upper_bound(&leaf);
        if total_bytes > PERIOD_PROOF_BYTES_MAX && !run.is_empty() {
            break;
        }
        run.push(leaf);
    }
    if run.is_empty() {
        return Err(Error::new(Code::Corrupt, format!("leaf {first_seq} is not in the ledger")));
    }
    Ok(run)
}

/// Fails if a document of the period is gone, and the checkpoint of `tree_size` leaves does not have its erasure.
fn check_no_later_erasure(
    view: &CollectionView,
    run: &[StoredLeaf],
    period_times: &PeriodTimes,
    tree_size: u64,
) -> Result<()> {
    let erased_records = || run.iter().filter(|it| it.is_erased() && period_times.may_contain(it));
    let erasures = view.collection.erasures_including_pending();
    for later_erasure in erasures.leaves.iter().rev().take_while(|it| it.seq >= tree_size) {
        if erased_records().any(|it| (later_erasure.first..=later_erasure.last).contains(&it.seq)) {
            return Err(concurrent_change_error("a record of the period was erased"));
        }
    }
    Ok(())
}

fn append_run(
    view: &CollectionView,
    run: &[StoredLeaf],
    tree_size: u64,
    includes_body: &dyn Fn(&StoredLeaf) -> bool,
    frames: &mut Vec<u8>,
) -> Result<()> {
    let mut encoded_leaves = LeafBatch::default();
    encode_leaves(view.collection.id.0, run, &mut encoded_leaves)?;
    let leaves = encoded_leaves.leaves().zip(run).map(|(leaf, stored_leaf)| RunLeaf {
        leaf,
        opening: match &stored_leaf.body_slot {
            LedgerBodySlot::Live { salt, body } if includes_body(stored_leaf) => {
                Some((*salt, &body[..]))
            }
            _ => None,
        },
    });
    let first_seq = run[0].seq;
    let proof = range_proof(
        &view.collection.ledger.tiles().proof_source(),
        first_seq,
        first_seq + run.len() as u64,
        tree_size,
    )?;
    frames.reserve(run.iter().map(super::range::message_bytes_upper_bound).sum());
    write_run(&leaves.collect::<Vec<_>>(), &proof, frames);
    Ok(())
}

fn concurrent_change_error(change: &str) -> Error {
    Error::new(Code::Conflict, format!("{change} while the file was made; try again"))
}
