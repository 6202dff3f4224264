//! Checks a completeness proof (an *answer*), using only the keys that the caller configured. [`Checker`]
//! takes it page by page, so that a client need not keep all of a long one.
//!
//! A proof begins with its head: the query, the checkpoint and the map commitment. Each page then shows a part of the
//! query's window.

use std::collections::BTreeSet;
use std::ops::Range;

use super::as_of_time::verify_as_of_time;
use super::expected_receipt::{ExpectedReceipt, ReceiptOutcome};
use super::page::{SignedTree, check_runs, encode_map_value};
use super::{
    AnswerDecoder, AnswerHeader, AuditedCommitment, Auditor, Bound, CommittedMap, Entry,
    FoundRecord, LogFacts, MapCommitment, MapDefinition, Page, ProvenQuery, ResultForm, Totals,
    bound_after_prefix, is_answer, key_bound, select_result_entries,
};
use crate::document::Document;
use crate::error::{Code, Error, Reason, Result};
use crate::proof::check::{check_origin, check_since, check_witnesses, collection_of, part_error};
use crate::proof::{
    CheckOptions, Checkpoint, CheckpointRelation, Cosigner, LeafKind, Note, Replacement, Verdict,
    VerifiedCheckpoint, VerifierKeys, hash_leaf, integrity_error,
};
use crate::text::check_not_file_name;

/// Limit of the headers after the statement's end that a head shows.
const HEADERS_MAX: usize = 16;

/// How the error about a valid answer to another query begins. To recognise it, use [`Reason::OtherQuestion`].
pub const OTHER_QUESTION: &str = "it is for another query than the expected one";

/// Requirements of the caller in addition to a valid answer.
#[derive(Clone, Copy, Debug, Default)]
pub struct AnswerOptions<'a> {
    /// Those for the checkpoint. With `since`, the answer must be complete for all of its leaves. With `key`, it must
    /// be about this key.
    pub log: CheckOptions<'a>,
    /// The expected filter. Another spelling of the same conditions is accepted.
    pub filter: Option<&'a Document>,
    /// The expected form. If only a filter or a key is given, the answer can have any.
    pub form: Option<ResultForm>,
    /// The expected position in the log. If a filter or a key is given without it, the answer must have none.
    pub as_of_seq: Option<u64>,
    /// The field that must be summed up.
    pub sum: Option<&'a str>,
    /// An auditor who must have signed the statement.
    pub auditor: Option<Auditor<'a>>,
    /// A checked receipt. If its record matches the query, the answer must have its entry, and must not be older.
    pub expect: Option<&'a Verdict>,
}

/// What the head of an answer proves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompletenessClaim {
    /// The proven query. Compare it with yours.
    pub question: ProvenQuery,
    /// The map that answers it.
    pub definition: MapDefinition,
    /// The map commitment. The answer is complete for the leaves before its `end`.
    pub statement: AuditedCommitment,
    /// The position of the map in it.
    pub map: u64,
    /// The time of the last leaf before `covered`, in microseconds since 1970.
    pub time_us: i64,
    /// The time up to which an answer with `as_of_seq` is complete, if it proves one.
    pub as_of_us: Option<i64>,
    /// The leaves from the statement's end up to this position contain no record and no erasure.
    pub covered: u64,
    /// The number of erased records of the collection. Index maps and maps of personal keys leave them out.
    pub erased: u64,
    /// The soft-delete field and the expired records, if the answer states them.
    pub facts: LogFacts,
    /// Fields of the filter, each with a type of its values that the filter cannot match. The pages add them.
    pub other_types: BTreeSet<(String, &'static str)>,
}

/// The facts that an answer proves, if its statement is right.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AnswerVerdict {
    /// The query, and up to where the answer is complete.
    pub claim: CompletenessClaim,
    /// The collection, which is the last part of the origin. Compare it with the requested one.
    pub collection: String,
    /// The checkpoint.
    pub checkpoint: Checkpoint,
    /// The configured witnesses that cosigned it.
    pub witnesses: Vec<Cosigner>,
    /// Its relation to the checkpoint in [`CheckOptions::since`].
    pub since: Option<CheckpointRelation>,
    /// How the log began, if it is not the first one of its name.
    pub replaces: Option<Replacement>,
    /// The name of the auditor who has signed the statement. Without one, completeness is the operator's signed word.
    pub auditor: Option<String>,
    /// The records, in the order of the map.
    pub records: Vec<FoundRecord>,
    /// Count and sum, if the answer has this form.
    pub totals: Option<Totals>,
    /// What it says about the record of [`AnswerOptions::expect`].
    pub expected: Option<ReceiptOutcome>,
}

/// Checks an answer with the keys that the caller trusts.
///
/// Errors: `integrity_violation` names the part that failed. `unverified` means that `keys` is empty, or that only
/// something is missing: the last pages, signatures of witnesses or of the auditor, or leaves of the caller's
/// checkpoint.
pub fn check_answer(
    answer: &[u8],
    keys: &VerifierKeys,
    options: AnswerOptions<'_>,
) -> Result<AnswerVerdict> {
    if !is_answer(answer) {
        check_not_file_name("the completeness proof", answer)?;
        return Err(Error::invalid(
            "this is not a completeness proof; `prove_find` makes one, and `check` takes receipts",
        ));
    }
    let mut decoder = AnswerDecoder(answer);
    let decoded_head = decoder.read_header()?;
    // Verify the checkpoint and the head, and compare both with the caller's expectations.
    let checkpoint_error = |error: Error| {
        let reason = error.reason().unwrap_or(Reason::InvalidCheckpoint);
        part_error("checkpoint", error).with_reason(reason)
    };
    let verified =
        VerifiedCheckpoint::verify(&decoded_head.checkpoint, keys).map_err(checkpoint_error)?;
    let checkpoint = verified.checkpoint();
    check_origin(checkpoint, options.log).map_err(checkpoint_error)?;
    let mut checker = Checker::new(&decoded_head, checkpoint)?;
    options.compare(&checker)?;
    let replaces =
        Replacement::from_note(&decoded_head.checkpoint, checkpoint).map_err(checkpoint_error)?;
    let since =
        check_since(options.log, decoded_head.since.as_ref(), checkpoint, replaces.as_ref(), keys);
    let since = since.map_err(|error| part_error("since", error))?;
    let expected = options.expect.map(|receipt| ExpectedReceipt { receipt, checkpoint, keys });
    if let Some(expected) = expected {
        expected.check_log_can_contain_record(replaces.as_ref())?;
        checker.expect_receipt(expected.receipt)?;
    }
    // Check the pages in order, and that none is missing.
    let mut records = Vec::new();
    for page in decoder {
        records.extend(checker.verify_page(&page?)?);
    }
    let receipt_outcome = expected
        .map(|it| it.find_outcome(&checker.claim, &records, checker.superseded_by))
        .transpose()?;
    let lost_receipt =
        expected.filter(|it| checker.is_expected_entry_missing && it.is_log_replaced());
    let totals = checker.finish().map_err(|error| match lost_receipt {
        Some(expected) if error.code() == Code::IntegrityViolation => expected.log_replaced_error(),
        _ => error,
    })?;
    // Check the remaining requirements: freshness, witnesses and the auditor.
    if let Some(known_note) = options.log.since {
        let size = Checkpoint::parse_text(Note::parse(known_note)?.text())?.size;
        checker.claim.require_for(size, options.as_of_seq)?;
    }
    check_witnesses(&verified, options.log.witnesses_min.max(keys.witnesses_min()))?;
    Ok(AnswerVerdict {
        auditor: options
            .auditor
            .map(|auditor| auditor.require_signature(&checker.claim))
            .transpose()?,
        claim: checker.claim,
        collection: collection_of(&checkpoint.origin).to_owned(),
        checkpoint: checkpoint.clone(),
        witnesses: verified.witnesses().to_vec(),
        since,
        replaces,
        records,
        totals,
        expected: receipt_outcome,
    })
}

impl AnswerOptions<'_> {
    /// Sets `form` from a caller's two flags. A sum implies totals. A filter or a key without a flag expects records,
    /// because totals have none, and could pass for a proof of absence.
    pub fn with_form(self, history: bool, totals: bool) -> Result<Self> {
        let form = ResultForm::of(history, totals || self.sum.is_some())?;
        let has_expectation =
            form != ResultForm::Records || self.filter.is_some() || self.log.key.is_some();
        Ok(AnswerOptions { form: has_expectation.then_some(form), ..self })
    }

    /// Refuses the answer to another query.
    pub fn compare(&self, checker: &Checker) -> Result<()> {
        let claim = &checker.claim;
        let CommittedMap { definition, kinds: value_kinds, .. } = &checker.map;
        let ProvenQuery { filter, form, as_of_seq } = &claim.question;
        // Filters such as `17` and `{"$eq": 17.0}` have the same window, and so the same result.
        let windows = |filter: &Document, with_days: bool| -> Vec<Range<Bound>> {
            let query = ProvenQuery { filter: filter.clone(), ..claim.question };
            let in_timestamps = query.spelled_for(definition, &[]);
            let in_days = query.spelled_for(definition, value_kinds).filter(|_| with_days);
            let spellings = [Some(query), in_timestamps, in_days].into_iter().flatten();
            spellings.filter_map(|it| it.window(definition, value_kinds).ok()).collect()
        };
        let proven_windows = windows(filter, false);
        let is_other_filter = |expected: &Document| {
            !windows(expected, true).iter().any(|window| proven_windows.contains(window))
        };
        let has_expectation =
            self.filter.is_some() || self.log.key.is_some() || self.as_of_seq.is_some();
        let difference = if self.filter.is_some_and(is_other_filter)
            || self.log.key.is_some_and(|key| claim.question.key().as_deref() != Some(key))
        {
            format!("the filter {filter}")
        } else if let Some(expected) = self.form.filter(|expected| expected != form) {
            format!("the form {}, and not {}", form.as_str(), expected.as_str())
        } else if has_expectation && self.as_of_seq != *as_of_seq {
            as_of_seq.map_or("no as_of_seq".to_owned(), |seq| format!("as_of_seq {seq}"))
        } else if self.sum.is_some()
            && (*form != ResultForm::Totals || self.sum != claim.definition.sum())
        {
            let sum = claim.definition.sum().filter(|_| *form == ResultForm::Totals);
            sum.map_or("no sum".to_owned(), |field| format!("the sum of {field}"))
        } else {
            return Ok(());
        };
        Err(Error::because(Reason::OtherQuestion, format!("{OTHER_QUESTION}: it has {difference}")))
    }
}

impl CompletenessClaim {
    /// Fails with `unverified` unless the answer is complete for the first `size` leaves.
    pub fn require(&self, size: u64) -> Result<()> {
        self.require_for(size, self.question.as_of_seq)
    }

    /// Like [`CompletenessClaim::require`], for a reader who has requested the state at `requested_seq`. An answer as of another
    /// position ends there.
    pub fn require_for(&self, size: u64, requested_seq: Option<u64>) -> Result<()> {
        let position = self.earlier_position().filter(|seq| Some(*seq) != requested_seq);
        let end = position.map_or(self.covered, |seq| seq + 1);
        if end >= size {
            return Ok(());
        }
        let detail = format!(
            "the result is complete only for {end} entries of the log, and you need it for {size}; request a new one"
        );
        Err(Error::new(Code::Unverified, detail))
    }

    /// The position after which the answer ignores leaves, unless these can only be the header of the statement's last
    /// block. Such an answer is complete up to this position, and not up to the time of the statement.
    pub fn earlier_position(&self) -> Option<u64> {
        self.question.as_of_seq.filter(|seq| seq.saturating_add(2) < self.statement.end)
    }
}

/// The check of an answer whose head is valid. It verifies no signatures.
#[derive(Debug)]
pub struct Checker {
    /// What the head proves.
    pub claim: CompletenessClaim,
    signed_tree: SignedTree,
    collection: [u8; 16],
    map: CommittedMap,
    /// The part of the query's window that no page has shown yet.
    remaining_window: Range<Bound>,
    totals: Totals,
    /// The entry of the caller's receipt, if it is in the window.
    expected_entry: Option<ExpectedEntry>,
    /// Whether a page has covered the position of this entry without containing it.
    is_expected_entry_missing: bool,
    /// The position of the revision that has replaced this entry in an index.
    superseded_by: Option<u64>,
}

/// The map entry that the record of a receipt must have.
#[derive(Debug)]
struct ExpectedEntry {
    /// Its value and its position in the log.
    bound: Bound,
    /// Whether an erasure of the record would have removed the entry.
    is_erasable: bool,
}

impl Checker {
    /// Checks the head against `checkpoint`, which the caller has verified.
    pub fn new(head: &AnswerHeader, checkpoint: &Checkpoint) -> Result<Checker> {
        Checker::check_head(head, checkpoint).map_err(|error| part_error("head", error))
    }

    /// Reads the head of an answer without its signatures. Nothing in the result is proven before [`check_answer`] has
    /// accepted the same bytes.
    pub fn unverified(answer: &[u8]) -> Result<Checker> {
        let head = AnswerDecoder(answer).read_header()?;
        Checker::new(&head, &Checkpoint::parse_text(Note::parse(&head.checkpoint)?.text())?)
    }

    fn check_head(head: &AnswerHeader, checkpoint: &Checkpoint) -> Result<Checker> {
        let signed_tree = SignedTree { size: checkpoint.size, root: checkpoint.root };
        if head.leaves.len() > HEADERS_MAX + 2 {
            return Err(integrity_error("it has too many leaves"));
        }
        // Prove the leaves, and find the one statement among them.
        let (leaves, covered_root) = signed_tree.verify_leaves(&head.leaves, &head.path)?;
        let mut non_header_leaves = leaves.iter().zip(&head.leaves).filter(|(leaf, disclosed)| {
            leaf.kind != LeafKind::BlockHeader || disclosed.opening.is_some()
        });
        let (Some((leaf, disclosed)), None) = (non_header_leaves.next(), non_header_leaves.next())
        else {
            return Err(integrity_error("its leaves are not one statement and headers of blocks"));
        };
        let body =
            disclosed.opening.as_ref().map(|opening| opening.body.clone()).unwrap_or_default();
        let statement = MapCommitment::from_leaf(leaf.kind, leaf.seq, &body.into())?;
        let Some(MapCommitment { end, erased, maps }) = statement else {
            return Err(integrity_error(format!("leaf {} is not a statement", leaf.seq)));
        };
        if leaves[0].seq + 1 != end {
            return Err(integrity_error(format!(
                "its first leaf is not the header of a block that ends at {end}"
            )));
        }
        // The leaves that directly follow the statement's end add no record, so they extend its coverage.
        let covered = end
            + leaves[1..].iter().zip(end..).take_while(|(it, seq)| it.seq == *seq).count() as u64;
        if leaves.iter().any(|other| other.seq >= covered && other.seq != leaf.seq) {
            return Err(integrity_error("it has an unused header"));
        }
        // Find the window of the query in its map.
        let map = usize::try_from(head.map).ok().and_then(|index| maps.into_iter().nth(index));
        let map = map.ok_or_else(|| integrity_error("the statement does not have its map"))?;
        let remaining_window = head.question.window(&map.definition, &map.kinds)?;
        let mut claim = CompletenessClaim {
            question: head.question.clone(),
            definition: map.definition.clone(),
            statement: AuditedCommitment {
                seq: leaf.seq,
                leaf_hash: hash_leaf(&disclosed.leaf),
                end,
                root: covered_root,
                map: None,
            },
            map: head.map,
            time_us: leaves[(covered - end) as usize].time_us,
            as_of_us: verify_as_of_time(&head.checkpoint, &signed_tree, head.question.as_of_seq)?,
            covered,
            erased,
            facts: LogFacts::from_note(&head.checkpoint, &signed_tree, end)?,
            other_types: BTreeSet::new(),
        };
        claim.question.check_time_operands()?;
        claim.check_log_facts()?;
        claim.add_claimed_types(&head.checkpoint)?;
        claim.require(head.question.as_of_seq.map_or(0, |seq| seq.saturating_add(1)))?;
        let collection = leaf.collection;
        let totals = Totals::default();
        Ok(Checker {
            claim,
            signed_tree,
            collection,
            map,
            remaining_window,
            totals,
            expected_entry: None,
            is_expected_entry_missing: false,
            superseded_by: None,
        })
    }

    /// The part of the query's window that no page has shown yet.
    pub fn remaining_range(&self) -> &Range<Bound> {
        &self.remaining_window
    }

    /// Leaves out the pages before `from`, for a server that checks one of its own. Fails if `from` is outside the
    /// window.
    pub fn skip_to(&mut self, from: Bound) -> Result<()> {
        if !self.remaining_window.contains(&from) {
            return Err(Error::invalid("the cursor belongs to another query"));
        }
        self.remaining_window.start = from;
        Ok(())
    }

    fn expect_receipt(&mut self, receipt: &Verdict) -> Result<()> {
        let leaf = &receipt.leaf;
        let definition = &self.map.definition;
        let is_erasable = !definition.is_key_map() || leaf.key.is_none();
        let reason = if leaf.collection != self.collection {
            "it is of another collection"
        } else if self.claim.question.form == ResultForm::Totals {
            "totals show no records"
        } else if is_erasable && receipt.body.is_none() {
            "it has no document"
        } else {
            let body = receipt.body.clone().map(|body| Document::from_canonical(body.into()));
            let value = encode_map_value(
                definition,
                &receipt.key,
                body.transpose()?.as_ref(),
                leaf.actor.as_deref(),
            );
            // A record that the map cannot contain was erased before, or the audit reports it.
            let bound = value.ok().map(|bytes| Bound { bytes, seq: leaf.seq });
            let is_in_scope = self.claim.question.as_of_seq.is_none_or(|seq| leaf.seq <= seq);
            let bound = bound.filter(|bound| self.remaining_window.contains(bound));
            if bound.is_some() && is_in_scope && leaf.seq >= self.claim.statement.end {
                let detail = format!(
                    "the completeness proof is older than the record of the receipt, seq {}, and so lacks it; request a new one",
                    leaf.seq
                );
                return Err(Error::new(Code::Unverified, detail));
            }
            let bound = bound.filter(|_| leaf.seq < self.claim.statement.end);
            self.expected_entry = bound.map(|bound| ExpectedEntry { bound, is_erasable });
            return Ok(());
        };
        Err(Error::invalid(format!(
            "the receipt cannot be compared with this completeness proof: {reason}"
        )))
    }

    /// Checks the next page, and returns its records.
    pub fn verify_page(&mut self, page: &Page) -> Result<Vec<FoundRecord>> {
        self.check_page(page).map_err(|error| part_error("page", error))
    }

    fn check_page(&mut self, page: &Page) -> Result<Vec<FoundRecord>> {
        let question = &self.claim.question;
        let definition = &self.map.definition;
        let (entries, totals) = check_runs(page, &self.map, question.form)?;
        let next_page_start = self.check_page_bounds(page, &entries)?;
        let result_entries = select_result_entries(question, definition, &entries)?;
        let records =
            self.signed_tree.verify_records(page, &result_entries, definition, self.collection)?;
        if let Some(ExpectedEntry { bound, .. }) = &self.expected_entry {
            // Older revisions of a key may be skipped, but a newer one must not.
            let entry = Entry { value: &bound.bytes, seq: bound.seq, by: 0 };
            self.is_expected_entry_missing |=
                (&page.from..&page.to).contains(&bound) && entries.binary_search(&entry).is_err();
            let tombstone = entries.iter().find(|it| it.seq == bound.seq && it.is_tombstone());
            self.superseded_by = self.superseded_by.or(tombstone.map(|it| it.by));
        }
        self.claim.add_proven_types(&self.map, page);
        self.remaining_window.start = next_page_start;
        self.totals = totals;
        Ok(records)
    }

    /// Checks that a page begins where the previous one ended. Returns where the next one must begin.
    fn check_page_bounds(&self, page: &Page, entries: &[Entry<'_>]) -> Result<Bound> {
        let Page { from, to, .. } = page;
        let Range { start, end } = &self.remaining_window;
        let ProvenQuery { form, as_of_seq, .. } = &self.claim.question;
        let wants_newest = *form == ResultForm::Records && self.map.definition.is_key_map();
        // So the proof of the newest revision does not grow with the history.
        let skips_older = wants_newest
            && (&from.bytes, 0) == (&start.bytes, start.seq)
            && from.seq <= as_of_seq.unwrap_or(u64::MAX)
            && entries
                .first()
                .is_some_and(|first| (first.value, first.seq) == (&from.bytes[..], from.seq));
        if from != start && !skips_older || from >= to || to > end {
            return Err(integrity_error("its bounds do not continue the range of the query"));
        }
        if *form == ResultForm::Totals && to != end {
            return Err(integrity_error("totals have only one page"));
        }
        if !wants_newest || to.seq == 0 {
            return Ok(to.clone());
        }
        // No other key begins with the value of a whole key.
        let is_whole_key = to.bytes.last() == key_bound("").bytes.last();
        if is_whole_key && *as_of_seq == Some(to.seq - 1) {
            Ok(bound_after_prefix(&to.bytes))
        } else {
            Err(integrity_error("it ends between the revisions of a key"))
        }
    }

    /// Whether the last page was checked.
    pub fn is_complete(&self) -> bool {
        self.remaining_window.start >= self.remaining_window.end
    }

    /// Fails if pages are missing. Returns the totals, if the answer has this form.
    pub fn finish(&self) -> Result<Option<Totals>> {
        if let Some(ExpectedEntry { bound: Bound { seq, .. }, is_erasable }) =
            self.expected_entry.as_ref().filter(|_| self.is_expected_entry_missing)
        {
            let message = format!(
                "the record of the receipt, seq {seq}, belongs in the result and is missing"
            );
            return Err(if *is_erasable && self.claim.erased > 0 {
                Error::new(
                    Code::Unverified,
                    format!("{message}; it can be among the {} erased ones", self.claim.erased),
                )
            } else {
                integrity_error(format!(
                    "{message}; keep both files, which prove that the operator has signed a false statement"
                ))
            });
        }
        if !self.is_complete() {
            return Err(Error::new(
                Code::Unverified,
                "the last pages of the completeness proof are missing; request it again",
            ));
        }
        if self.totals.count > self.claim.statement.end {
            return Err(integrity_error("the totals count more records than the log has"));
        }
        Ok((self.claim.question.form == ResultForm::Totals).then_some(self.totals))
    }
}
