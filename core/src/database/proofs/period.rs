//! The proof of all records of a period (`proof/answer/period.rs`). It is checked as a client does before it is
//! returned.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::answers::{AnswerRequest, cannot_refresh};
use super::period_range::{PeriodTimes, opening_of, stated_coverage};
use super::{Proven, Prover, damaged, encoded};
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::host::supervision;
use crate::ledger::{Slot, StoredLeaf};
use crate::limits::{FRESH_US, PERIOD_BYTES_MAX};
use crate::proof::answer::period::{self, Period};
use crate::proof::answer::{Form, Head, Question, ShownLeaf};
use crate::proof::multi::multi_path;
use crate::proof::{Checkpoint, Erasure, LeafKind, Opening, Positions};
use crate::shard::derived::maps::stating::StatementWriter;
use crate::shard::entry::signed::SignedNote;
use crate::shard::environment::Durability;
use crate::shard::state::View;
use crate::shard::two_phase::Reach;

impl Prover<'_> {
    /// Returns the proof of all records whose commit times match the filter. If the request is for the last
    /// commitment, the log ends at the last checkpoint that witnesses have cosigned, and nothing is written.
    pub fn prove_period(&self, name: &str, request: &AnswerRequest<'_>) -> Result<Vec<u8>> {
        self.scope.check_open()?;
        let question = &request.question;
        let asked = PeriodTimes::of(&question.filter)?;
        if question.form == Form::Totals || request.since.or(request.cursor).is_some() {
            return Err(Error::invalid("the proof of a period takes no totals, since or cursor"));
        }
        if asked.is_of_source && (question.form != Form::History || question.as_of_seq.is_some()) {
            return Err(Error::invalid(
                "a period of PostgreSQL's commits has all revisions, and takes no earlier state",
            ));
        }
        let (view, note) =
            self.signed_after(name, *asked.times.end(), question.as_of_seq, request.last)?;
        let end_seq = note.signed.size.min(view.end_seq);
        let shown = Shown::of(&view.clone().before(end_seq), question, &asked)?.leaves;
        let positions: Vec<u64> = shown.keys().copied().collect();
        let last_seq = positions.last().copied().unwrap_or(0);
        let proven = Proven::new(view.clone(), view.collection.read(last_seq)?, note)?;
        let note = self.with_replacement(self.below_cosigned(proven)?)?.note;
        let size = note.signed.size;
        let root = note.signed.root;
        let head = Head {
            question: question.clone(),
            map: 0,
            checkpoint: note.text.clone(),
            leaves: shown.into_values().collect(),
            path: multi_path(&view.collection.ledger.tiles().path(), &positions, size)?,
            since: None,
        };
        let checkpoint = Checkpoint { origin: String::new(), size, root, extensions: Vec::new() };
        Period::of(&head, &checkpoint)
            .map_err(|error| damaged(&view, last_seq).note(error.detail()))?;
        Ok(period::encode(&head))
    }

    /// The checkpoint for a period that ends at `end_us`. A quiet log gets a leaf with the present time first, which
    /// shows that no record is missing up to it. The log of a followed table gets one with its coverage.
    pub(super) fn signed_after(
        &self,
        name: &str,
        end_us: i64,
        as_of_seq: Option<u64>,
        last: bool,
    ) -> Result<(View, Arc<SignedNote>)> {
        let env = &self.shard.env;
        let settled = || self.shard.readers().settled_view(name, Reach::Collection);
        let coverage = self.scope.coverage(name)?.filter(|_| !last);
        let view = settled()?;
        if let Some(coverage) = coverage
            && !stated_coverage(&view)?.is_some_and(|it| it.serves(&coverage, end_us))
        {
            self.scope.check_writable()?;
            StatementWriter::new(self.shard, &view).state_coverage(coverage)?;
        }
        let is_current = as_of_seq.is_none_or(|seq| seq.saturating_add(2) >= view.end_seq);
        if is_current && !last && !env.read_only && env.durability != Durability::None {
            let now_us = env.times.now_us();
            let since_us = if end_us < now_us { end_us + 1 } else { now_us - FRESH_US };
            match StatementWriter::new(self.shard, &view).mark_time(since_us) {
                Err(error) if cannot_refresh(&error) => {}
                marked => marked?,
            }
        }
        let witnessed = if last { self.last_witnessed(name)? } else { None };
        let view = settled()?;
        match witnessed {
            Some(note) => Ok((view, note)),
            None => self.signed_beyond(&view, view.end_seq - 1),
        }
    }
}

/// The leaves of a proof.
#[derive(Default)]
struct Shown {
    leaves: BTreeMap<u64, ShownLeaf>,
    bytes: usize,
    /// The records that the erasures among them name.
    explained: Positions,
}

impl Shown {
    /// Reads the range of the period, and the leaves that erase or replace its records. All leaves of `view` are in
    /// the ledger.
    fn of(view: &View, question: &Question, asked: &PeriodTimes) -> Result<Shown> {
        let asked_end = question.as_of_seq.map_or(u64::MAX, |seq| seq.saturating_add(1));
        let then = view.clone().before(asked_end.min(view.end_seq));
        let range = asked.range(view)?;
        let first_seq = range.start.min(then.end_seq.saturating_sub(1));
        let mut shown = Shown::default();
        for leaf in
            view.collection.ledger.iter(first_seq, true).take((range.end - first_seq) as usize)
        {
            supervision::check()?;
            let leaf = leaf?;
            let is_record = leaf.kind == LeafKind::Record;
            if is_record && leaf.seq >= asked_end {
                break;
            }
            let is_opened = match leaf.kind {
                LeafKind::Erasure => asked.times.contains(&leaf.time_us),
                _ => is_record && asked.needs_document(&leaf, first_seq)?,
            };
            shown.add(view, &leaf, if is_opened { opening_of(&leaf) } else { None })?;
            if !is_record || leaf.seq == first_seq || !asked.has(&leaf)? {
                continue;
            }
            if leaf.is_erased() {
                shown.add_erasure(view, leaf.seq)?;
            } else if let Some(seq) =
                leaf.prev_seq.filter(|seq| asked.is_of_source && *seq <= first_seq)
            {
                shown.open(view, seq)?;
            } else if question.form == Form::Records && view.descriptor.settings.revisions {
                let key = leaf.key.as_deref().unwrap_or_default();
                let next = then.get(key, Some(leaf.revision.unwrap_or(1) + 1))?;
                next.map(|next| shown.add(view, &next, None)).transpose()?;
            }
        }
        // A record from before the range lists no later gap.
        let gaps_seq = view.gaps()?.map(|(leaf, _)| leaf.seq);
        for seq in gaps_seq.into_iter().chain(asked.coverage_seq(view)?) {
            if seq >= first_seq || asked.is_of_source {
                shown.open(view, seq)?;
            }
        }
        Ok(shown)
    }

    /// Adds the leaf at `seq` with its body, unless that is erased.
    fn open(&mut self, view: &View, seq: u64) -> Result<()> {
        let leaf = view.collection.read(seq)?;
        self.add(view, &leaf, opening_of(&leaf))
    }

    /// Adds the leaf that erases the record at `seq`.
    fn add_erasure(&mut self, view: &View, seq: u64) -> Result<()> {
        let erasures = view.collection.erasures_for_table();
        let mut about = erasures.leaves_about(seq).filter(|leaf| *leaf < view.end_seq);
        while !self.explained.contains(seq) {
            let leaf = view.collection.read(about.next().ok_or_else(|| {
                let detail = format!("the record of leaf {seq} was erased a moment ago; ask again");
                Error::new(Code::PreconditionFailed, detail)
            })?)?;
            let Slot::Live { salt, body } = &leaf.slot else { continue };
            let erasure = Erasure::from_document(&Document::from_trusted(body.clone()), leaf.seq)?;
            if erasure.positions.contains(seq) {
                self.explained.add(&erasure.positions);
                self.add(view, &leaf, Some(Opening { salt: *salt, body: body.to_vec() }))?;
            }
        }
        Ok(())
    }

    fn add(&mut self, view: &View, leaf: &StoredLeaf, opening: Option<Opening>) -> Result<()> {
        if opening.is_none() && self.leaves.contains_key(&leaf.seq) {
            return Ok(());
        }
        let shown = ShownLeaf { leaf: encoded(view, leaf)?, opening };
        self.bytes += shown.leaf.len() + shown.opening.as_ref().map_or(0, |it| it.body.len());
        self.leaves.insert(leaf.seq, shown);
        if self.bytes <= PERIOD_BYTES_MAX {
            return Ok(());
        }
        let detail = format!(
            "the leaves of the period exceed {} MiB, the limit of a page",
            PERIOD_BYTES_MAX >> 20
        );
        Err(Error::new(Code::TooLarge, detail))
    }
}
