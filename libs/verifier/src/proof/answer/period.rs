//! The proof of all records of a period. Commit times never decrease, so a period is a range of the log. The proof has
//! each leaf of this range and its two neighbours, and so needs no map, no statement and no audit.
//!
//! For a followed table, a period can be one of the commits in its source. Its range begins in the same way, and extends to
//! the first revision with a later commit, or to a leaf that states how far the follower has come. It shows the
//! document of each record that it leaves out.
//!
//! The form in this file is for pages. It has no documents, because receipts carry them. For a record without
//! a receipt, it has the leaf that erases or replaces it. [`stream`] has the form of any size.

mod accumulator;
pub mod stream;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};

use self::accumulator::PeriodAccumulator;
use super::followed::messages::{COMMITTED_IN_SOURCE, HAS_EVERY_CHANGE, STORED_LATER_WARNING};
use super::followed::{self, Coverage, CoverageWarning, Gap};
use super::page::SignedTree;
use super::{
    ANSWER_MARK, AnswerDecoder, AnswerHeader, AnswerOptions, OTHER_QUESTION, ProvenQuery,
    ResultForm,
};
use crate::document::{Document, Timestamp, Value};
use crate::error::{Code, Error, Reason, Result};
use crate::proof::assessment::count_with_noun;
use crate::proof::check::{check_origin, check_witnesses, collection_of, part_error};
use crate::proof::{
    Assessment, CheckStatus, Checkpoint, Cosigner, Leaf, LeafKind, LeafRef, RemovalKind, Removals,
    Replacement, VerifiedCheckpoint, VerifierKeys, integrity_error,
};

const DAY_US: i64 = 86_400_000_000;

/// The first bytes of the proof: the text `blockdb/period@1`.
const PERIOD_MAGIC: &[u8] = b"\x70blockdb/period@1";

/// Whether these bytes begin like the proof of a period.
pub fn is_period(bytes: &[u8]) -> bool {
    bytes.starts_with(PERIOD_MAGIC)
}

/// The bytes of the proof. It is a head without pages, whose leaves are those of the period.
pub fn encode(header: &AnswerHeader) -> Vec<u8> {
    [PERIOD_MAGIC, &header.encode()[ANSWER_MARK.len()..]].concat()
}

/// Reads the proof. Nothing is verified.
pub fn decode(bytes: &[u8]) -> Result<AnswerHeader> {
    let mut decoder = AnswerDecoder(bytes.strip_prefix(PERIOD_MAGIC).unwrap_or_default());
    let header = decoder.decode_head_after_magic()?;
    if decoder.0.is_empty() && header.map == 0 && header.question.form != ResultForm::Totals {
        Ok(header)
    } else {
        Err(integrity_error("not the proof of a period"))
    }
}

/// The commit times that a filter selects, in microseconds since 1970. `None` unless it is a range of `$time` and
/// nothing else.
pub fn times_of(filter: &Document) -> Option<RangeInclusive<i64>> {
    time_range(filter, "$time", |_| None)
}

/// [`times_of`] for a range of commit times in the source, which a followed collection can prove.
pub fn source_time_range(filter: &Document) -> Option<RangeInclusive<i64>> {
    [followed::COMMIT_TIME_FIELD, "$time(_change.time)"]
        .into_iter()
        .find_map(|field| time_range(filter, field, |_| None))
}

/// The times of a period of either kind.
pub fn period_time_range(filter: &Document) -> Option<RangeInclusive<i64>> {
    times_of(filter).or_else(|| source_time_range(filter))
}

/// [`times_of`] for any field, which also takes the operands in text that `parse_time` accepts.
fn time_range(
    filter: &Document,
    field: &str,
    parse_time: fn(&str) -> Option<Timestamp>,
) -> Option<RangeInclusive<i64>> {
    let filter = filter.to_object();
    let mut first = i64::MIN;
    let mut last = i64::MAX;
    for (operator, operand) in filter.get(field).filter(|_| filter.len() == 1)?.as_object()?.iter()
    {
        let time = match operand {
            Value::Timestamp(time) => *time,
            other => parse_time(other.as_str()?)?,
        };
        match operator {
            "$gte" => first = first.max(time.micros()),
            "$gt" => first = first.max(time.micros().saturating_add(1)),
            "$lte" => last = last.min(time.micros()),
            "$lt" => last = last.min(time.micros().saturating_sub(1)),
            _ => return None,
        }
    }
    Some(first..=last)
}

/// The document in the verified body of a record.
fn record_document(record: &LeafRef<'_>, body: &[u8]) -> Result<Document> {
    Document::from_canonical(record.key_and_document(body)?.1.to_vec().into())
}

/// Reads a time, or a day as its beginning in UTC.
fn parse_time_or_day(text: &str) -> Option<Timestamp> {
    Timestamp::parse_loosely(text)
        .or_else(|| Timestamp::parse_loosely(&format!("{text}T00:00:00Z")))
}

/// What the leaves of a period prove.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Period {
    /// The query. Compare it with yours. The form `history` has all revisions.
    pub question: ProvenQuery,
    /// The positions of the leaves that are shown without a gap.
    pub seqs: Range<u64>,
    /// The proof has all records of the period up to this time, in microseconds since 1970.
    pub time_us: i64,
    /// Whether the log continues after the period, so that no record can be added to it.
    pub is_closed: bool,
    /// The positions of the records whose documents the reader must get. Empty for a period file, which has the
    /// documents.
    pub records: BTreeSet<u64>,
    /// The number of records with a document.
    pub count: u64,
    /// The erasures of earlier records that were made in the period.
    pub erased_earlier: Removals,
    /// The number of erasures in the period that the proof does not describe.
    pub unopened_erasures: u64,
    /// The records of the period that are erased.
    pub erased: Removals,
    /// The number of its records that are left out because a later revision replaces them.
    pub replaced: u64,
    /// The number of these whose next revision is not in the period, so that the file shows nothing of them.
    pub replaced_later: u64,
    /// The time of the first leaf of the log, if the period begins before it.
    pub began_us: Option<i64>,
    /// The time of the first restore or recovery that has cut the log in the period.
    pub cut_us: Option<i64>,
    /// The gaps of a followed collection that overlap the period.
    pub gaps: Vec<Gap>,
    /// What the history covers, if the collection follows a table.
    pub coverage: Option<Coverage>,
    /// The documents that the first changes of a followed table in the period replace, by position. Empty for a period
    /// file.
    pub earlier: BTreeMap<u64, Document>,
}

/// The facts that the proof of a period proves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeriodVerdict {
    /// The period.
    pub period: Period,
    /// The collection, which is the last part of the origin. Compare it with the requested one.
    pub collection: String,
    /// The checkpoint.
    pub checkpoint: Checkpoint,
    /// The configured witnesses that cosigned it.
    pub witnesses: Vec<Cosigner>,
    /// How the log began, if it is not the first one of its name.
    pub replaces: Option<Replacement>,
}

/// Checks the proof of a period with the keys that the caller trusts. It needs no auditor, and ignores
/// `options.log.since`.
///
/// Errors: `integrity_violation` names the part that failed. `unverified` means that `keys` is empty, that signatures
/// of witnesses are missing, or that the proof is older than the expected receipt.
pub fn check_period(
    bytes: &[u8],
    keys: &VerifierKeys,
    options: AnswerOptions<'_>,
) -> Result<PeriodVerdict> {
    let header = decode(bytes)?;
    let checkpoint_error = |error: Error| part_error("checkpoint", error);
    let verified =
        VerifiedCheckpoint::verify(&header.checkpoint, keys).map_err(checkpoint_error)?;
    let checkpoint = verified.checkpoint();
    check_origin(checkpoint, options.log).map_err(checkpoint_error)?;
    let period =
        Period::verify(&header, checkpoint).map_err(|error| part_error("period", error))?;
    period.check_matches_query(options)?;
    options
        .expect
        .into_iter()
        .try_for_each(|receipt| period.require_receipt(&header, &receipt.leaf))?;
    check_witnesses(&verified, options.log.witnesses_min.max(keys.witnesses_min()))?;
    Ok(PeriodVerdict {
        period,
        collection: collection_of(&checkpoint.origin).to_owned(),
        checkpoint: checkpoint.clone(),
        witnesses: verified.witnesses().to_vec(),
        replaces: Replacement::from_note(&header.checkpoint, checkpoint)
            .map_err(checkpoint_error)?,
    })
}

impl Period {
    /// Checks the leaves of `header` against `checkpoint`, which the caller has verified.
    pub fn verify(header: &AnswerHeader, checkpoint: &Checkpoint) -> Result<Period> {
        let question = &header.question;
        let mut accumulator = PeriodAccumulator::new(question)?;
        let log = SignedTree { size: checkpoint.size, root: checkpoint.root };
        let (leaves, _) = log.verify_leaves(&header.leaves, &header.path)?;
        let mut period_leaves: BTreeMap<u64, &LeafRef<'_>> = BTreeMap::new();
        let mut earlier_documents = BTreeMap::new();
        for (leaf, disclosed) in leaves.iter().zip(&header.leaves) {
            if accumulator.add(leaf, disclosed.opening.as_ref().map(|it| &it.body[..]))? {
                accumulator.add_undisclosed(leaf);
                period_leaves.insert(leaf.seq, leaf);
            } else if let (LeafKind::Record, Some(opening)) = (leaf.kind, &disclosed.opening) {
                earlier_documents.insert(leaf.seq, record_document(leaf, &opening.body)?);
            }
        }
        let records = accumulator.undisclosed_seqs().collect();
        let mut period = Period { records, earlier: earlier_documents, ..accumulator.finish()? };

        // Earlier versions have left out the records that a later revision replaces.
        let last_seq = question.as_of_seq.unwrap_or(u64::MAX);
        for later_revision in
            leaves.iter().filter(|it| it.kind == LeafKind::Record && it.seq <= last_seq)
        {
            let replaces = |seq: &u64| {
                *seq < later_revision.seq
                    && period_leaves.get(seq).is_some_and(|it| it.key == later_revision.key)
            };
            if let Some(seq) = later_revision.prev_seq.filter(replaces)
                && question.form == ResultForm::Records
                && period.records.remove(&seq)
            {
                period.count -= 1;
                period.replaced += 1;
                period.replaced_later +=
                    u64::from(!period_leaves.contains_key(&later_revision.seq));
            }
        }
        Ok(period)
    }

    /// Refuses the proof of another period or query than the one in `options`, with [`Reason::OtherQuestion`].
    pub fn check_matches_query(&self, options: AnswerOptions<'_>) -> Result<()> {
        let ProvenQuery { filter, as_of_seq, .. } = &self.question;
        let has_expectation = options.filter.is_some() || options.as_of_seq.is_some();
        let source_time_range = |it| {
            time_range(it, followed::COMMIT_TIME_FIELD, parse_time_or_day)
                .filter(|_| self.uses_source_times())
        };
        let expected_times = options
            .filter
            .map(|it| time_range(it, "$time", parse_time_or_day).or_else(|| source_time_range(it)));
        let is_other_period =
            expected_times.as_ref().is_some_and(|it| *it != period_time_range(filter));
        if is_other_period
            || options.log.key.is_some()
            || options.sum.is_some()
            || options.form == Some(ResultForm::Totals)
            || has_expectation && options.as_of_seq != *as_of_seq
        {
            let mut detail = format!("{OTHER_QUESTION}: it has {}", self.asked());
            if let Some(times) = expected_times.flatten().filter(|_| is_other_period) {
                detail += &format!(
                    ", and you have asked for those {}{}",
                    self.commit_verb(),
                    describe_times(&times)
                );
            }
            return Err(Error::because(Reason::OtherQuestion, detail));
        }
        Ok(())
    }

    /// Requires the leaf of a receipt, if its time is in the period.
    fn require_receipt(&self, header: &AnswerHeader, leaf: &Leaf) -> Result<()> {
        let first = Leaf::decode(&header.leaves[0].leaf)?;
        if leaf.collection != first.collection {
            return Err(Error::invalid("the receipt is of another collection than this period"));
        }
        let has_its_seq =
            |it: &&super::DisclosedLeaf| Leaf::decode(&it.leaf).is_ok_and(|it| it.seq == leaf.seq);
        let disclosed =
            header.leaves.iter().find(has_its_seq).filter(|_| self.seqs.contains(&leaf.seq));
        let is_in_scope = self.times().contains(&leaf.time_us)
            && !(self.uses_source_times() && self.earlier.contains_key(&leaf.seq))
            && self.question.as_of_seq.is_none_or(|seq| leaf.seq <= seq);
        let missing_text = format!("the period lacks the record of the receipt, seq {}", leaf.seq);
        match disclosed {
            Some(disclosed) if disclosed.leaf == leaf.encode() => {
                if self.records.contains(&leaf.seq) || !is_in_scope {
                    Ok(())
                } else {
                    Err(Error::new(
                        Code::Unverified,
                        format!(
                            "{missing_text}, because it is erased, or a later revision replaces it"
                        ),
                    ))
                }
            }
            None if !is_in_scope => Ok(()),
            None if leaf.time_us > self.time_us => Err(Error::new(
                Code::Unverified,
                format!("{missing_text}, which is newer; request a new file"),
            )),
            _ => Err(integrity_error(format!(
                "{missing_text}; keep both files, which contradict each other"
            ))),
        }
    }

    /// The commit times of the query.
    pub fn times(&self) -> RangeInclusive<i64> {
        period_time_range(&self.question.filter).unwrap_or(i64::MIN..=i64::MAX)
    }

    /// Whether these are the times of the commits in the source.
    pub fn uses_source_times(&self) -> bool {
        source_time_range(&self.question.filter).is_some()
    }

    fn commit_verb(&self) -> &'static str {
        if self.uses_source_times() { COMMITTED_IN_SOURCE } else { "stored" }
    }

    /// The beginning of the period, if it has one.
    fn start_time(&self) -> Option<Timestamp> {
        Some(*self.times().start()).filter(|it| *it > i64::MIN).map(Timestamp::from_micros)
    }

    /// Whether the query has an end that the proof does not reach.
    pub fn is_unfinished(&self) -> bool {
        !self.is_closed && *self.times().end() < i64::MAX
    }

    /// Describes the query in words.
    pub fn asked(&self) -> String {
        let as_of = self.question.as_of_seq.map(|seq| format!(", as of seq {seq}"));
        format!(
            "the records {}{}{}",
            self.commit_verb(),
            describe_times(&self.times()),
            as_of.unwrap_or_default()
        )
    }

    /// Adds these facts to a verdict.
    pub fn assess(&self, assessment: &mut Assessment) {
        // State the times for which the proof is complete, and warn if it ends early.
        let time = Timestamp::from_micros(self.time_us);
        let source_coverage = self.coverage.as_ref().filter(|_| self.uses_source_times());
        let coverage_start_us =
            source_coverage.map_or(i64::MIN, |it| it.since.map_or(i64::MAX, |it| it.micros()));
        let covered_times = coverage_start_us.max(*self.times().start())..=self.time_us;
        if !covered_times.is_empty() {
            let mut text = match source_coverage {
                Some(_) => format!("{HAS_EVERY_CHANGE}{}", describe_times(&covered_times)),
                None => {
                    format!(
                        "the file has every record and revision stored{}",
                        describe_times(&covered_times)
                    )
                }
            };
            if source_coverage.is_some() && !self.gaps.is_empty() {
                text += ", outside of the gaps";
            }
            if !self.erased.0.is_empty() {
                text += ", except the erased ones";
            }
            assessment.add_requirement("completeness", CheckStatus::Proven, text);
        }
        if self.is_unfinished() || self.time_us < *self.times().start() {
            assessment.add_warning("completeness", CheckStatus::Open, self.early_end_warning());
        } else if !self.is_closed && self.question.as_of_seq.is_some() {
            let text =
                format!("the file shows the earlier state of {time}, and ignores later records");
            assessment.add_warning("completeness", CheckStatus::Open, text);
        } else if !self.is_closed {
            assessment.add_note(
                "coverage",
                CheckStatus::Open,
                format!("the file ends at {time}, and says nothing about later records"),
            );
        }
        // Add the caveats of a followed table.
        match source_coverage {
            Some(coverage) => coverage.assess(
                assessment,
                self.start_time(),
                Timestamp::from_micros(*self.times().end()),
            ),
            None => self.gaps.iter().for_each(|gap| gap.assess(assessment, true)),
        }
        if source_coverage.is_none() && self.coverage.is_some() {
            assessment.add_warning("completeness", CheckStatus::Open, STORED_LATER_WARNING);
        }
        // Add the records that were skipped or erased.
        if self.replaced > 0 {
            assessment.add_warning("completeness", CheckStatus::Open, self.skipped_warning());
        }
        for removal in &self.erased.0 {
            let caveat = match removal.kind {
                RemovalKind::Expired => {
                    "; only `verify` shows whether the collection had this rule"
                }
                _ => "",
            };
            assessment.add_warning(
                "erasures",
                CheckStatus::Open,
                format!("the period lacks the content of {removal}{caveat}"),
            );
        }
        for removal in &self.erased_earlier.0 {
            let caveat = match removal.kind {
                RemovalKind::Expired => {
                    "; only `verify` shows whether the collection had this rule, and the records this age"
                }
                _ => "",
            };
            assessment.add_note(
                "erasures",
                CheckStatus::Proven,
                format!("from before the period, {removal}{caveat}"),
            );
        }
        if self.unopened_erasures > 0 {
            let text = format!(
                "the file does not describe {} made in the period",
                count_with_noun(self.unopened_erasures, "erasure")
            );
            assessment.add_note("erasures", CheckStatus::Open, text);
        }
    }

    /// Adds the requirements of `options` that the proof does not meet.
    pub fn add_unmet_requirements(&self, assessment: &mut Assessment, options: AnswerOptions<'_>) {
        let ends_early = self.is_unfinished() || self.time_us < *self.times().start();
        if options.filter.is_some() && options.as_of_seq.is_none() && ends_early {
            assessment.add_unmet_requirement("completeness", self.early_end_warning());
        }
        if let Some(coverage) = self.coverage.as_ref().filter(|_| options.filter.is_some()) {
            if !self.uses_source_times() {
                assessment.add_unmet_requirement("completeness", STORED_LATER_WARNING.to_owned());
            } else if let Some(early @ CoverageWarning::Early(_)) = coverage
                .warnings_between(
                    self.start_time(),
                    Some(Timestamp::from_micros(*self.times().end())),
                )
                .first()
            {
                assessment
                    .add_unmet_requirement("completeness", early.message_for("the collection"));
            }
        }
        if options.form == Some(ResultForm::History) && self.replaced > 0 {
            assessment.add_unmet_requirement("completeness", self.skipped_warning());
        }
    }

    fn early_end_warning(&self) -> String {
        let when = if self.uses_source_times() {
            "the follower has passed it, or for a period up to this time if the table was dropped"
        } else {
            "the period is over"
        };
        format!(
            "the file ends at {}, before the end of the period, so later records of the period can be missing; ask for a new file when {when}",
            Timestamp::from_micros(self.time_us)
        )
    }

    fn skipped_warning(&self) -> String {
        format!(
            "the file leaves out {} of the period, because later revisions replace them; a new file has them",
            count_with_noun(self.replaced, "record")
        )
    }
}

/// The ends of a period, each after a space. Whole days in UTC are written without a time.
fn describe_times(times: &RangeInclusive<i64>) -> String {
    let mut words = String::new();
    let mut has_day = false;
    for (word, time_us, day_boundary_us) in
        [("from", *times.start(), 0), ("through", *times.end(), DAY_US - 1)]
    {
        if time_us == i64::MIN || time_us == i64::MAX {
            continue;
        }
        let time = Timestamp::from_micros(time_us).to_string();
        let day = time.split_once('T').filter(|_| time_us.rem_euclid(DAY_US) == day_boundary_us);
        has_day = day.is_some();
        words += &format!(" {word} {}", day.map_or(&time[..], |(day, _)| day));
    }
    if has_day { words + " (UTC)" } else { words }
}
