//! The names that methods had in earlier versions. Programs for these versions still call them; new code must not.

use std::fmt;
use std::ops::Range;
use std::path::Path;

use bytes::Bytes;
use serde::Deserializer;

use crate::document::fields::decimal::{Decimal, NumberBuffer};
use crate::document::fields::{Coercion, FieldPath, Target};
use crate::document::{Document, DocumentRef, Object, Route, Timestamp, Unescaped, Value};
use crate::error::{BulkStop, Error, Reason, Result};
use crate::proof::answer::followed::Gap;
use crate::proof::answer::hashes::Masks;
use crate::proof::answer::{
    Amount, AnswerDecoder, AnswerHeader, AnswerOptions, AnswerVerdict, AuditedCommitment, Bound,
    Checker, CompletenessClaim, FoundRecord, LogFacts, MapCommitment, MapDefinition, Page,
    ProvenQuery, Totals,
};
use crate::proof::period::Period;
use crate::proof::timestamp::EarlierStamp;
use crate::proof::tlog_tiles::TilePath;
use crate::proof::{
    Assessment, CheckOptions, CheckStatus, Checkpoint, Erasures, KeptCheckpoint, LeafKind, LogName,
    Note, NoteSignature, Positions, Reader, Verdict, VerifierKey, VerifierKeys,
};

#[doc(hidden)]
impl<'a> Decimal<'a> {
    pub fn of_sum(text: &'a str) -> Option<Self> {
        Self::parse_sum(text)
    }

    pub fn of(value: &'a Value, buffer: &'a mut NumberBuffer) -> Option<Self> {
        Self::from_value(value, buffer)
    }

    pub fn last(&self) -> i32 {
        self.last_digit_exponent()
    }

    pub fn text(&self, scale: u16) -> String {
        self.to_plain_text(scale)
    }

    pub fn closest(&self) -> Option<Value> {
        self.to_closest_number()
    }

    pub fn exact(&self) -> Option<Value> {
        self.to_exact_number()
    }
}

#[doc(hidden)]
impl FieldPath {
    pub fn can_begin_with(&self, name: &[u8]) -> bool {
        self.can_lead_to_top_level_field(name)
    }

    pub fn likely_names(&self) -> Vec<&str> {
        self.split_keeping_abbreviations()
    }

    pub fn reading(&self) -> Option<Coercion> {
        self.conversion()
    }

    pub fn as_in_earlier_versions(&self) -> Self {
        self.with_legacy_semantics()
    }

    pub fn is_or_passes(&self, other: &FieldPath) -> bool {
        self.is_same_or_nested_in(other)
    }
}

#[doc(hidden)]
impl Document {
    pub fn fields_named(&self, is_wanted: impl Fn(&[u8]) -> bool) -> Result<Object> {
        self.decode_fields_matching(is_wanted)
    }
}

#[doc(hidden)]
impl<'p> Route<'p> {
    pub fn steps(self) -> impl Iterator<Item = (&'p str, Option<Route<'p>>)> {
        self.next_name_splits()
    }

    pub fn as_written(text: &'p str) -> Self {
        Self::from_literal_path(text)
    }

    pub fn cut_at_every_dot(text: &'p str) -> Self {
        Self::split_at_every_dot(text)
    }

    pub fn inside(self, name: &[u8]) -> Option<Route<'p>> {
        self.descend_into(name)
    }
}

#[doc(hidden)]
impl MapCommitment {
    pub fn of_leaf(kind: LeafKind, seq: u64, body: &Bytes) -> Result<Option<MapCommitment>> {
        Self::from_leaf(kind, seq, body)
    }

    pub fn is_claimed(kind: LeafKind, body: &Bytes) -> bool {
        Self::is_marked_in_leaf(kind, body)
    }
}

#[doc(hidden)]
impl LogFacts {
    pub fn is_claimed(kind: LeafKind, body: &Bytes) -> bool {
        Self::is_marked_in_leaf(kind, body)
    }

    pub fn of_leaf(kind: LeafKind, body: &Bytes) -> Option<LogFacts> {
        Self::from_leaf(kind, body)
    }
}

#[doc(hidden)]
impl Gap {
    pub fn of_list(list: Option<&Value>) -> Vec<Gap> {
        Self::list_from_value(list)
    }

    pub fn of_record(record: &Document) -> Result<Vec<Gap>> {
        Self::list_from_record(record)
    }
}

#[doc(hidden)]
impl Assessment {
    pub fn add_notice(&mut self, topic: &str, standing: CheckStatus, text: impl Into<String>) {
        self.add_warning(topic, standing, text)
    }

    pub fn add_caveat(&mut self, topic: &str, standing: CheckStatus, text: impl Into<String>) {
        self.add_note(topic, standing, text)
    }

    pub fn add_required(&mut self, topic: &str, standing: CheckStatus, text: impl Into<String>) {
        self.add_requirement(topic, standing, text)
    }

    pub fn demand(&mut self, topic: &str, text: String) {
        self.add_unmet_requirement(topic, text)
    }

    pub fn predecessor(&mut self, keys: &VerifierKeys, note: &str) {
        self.warn_if_log_may_replace_earlier(keys, note)
    }

    pub fn witnesses(&mut self, keys: &VerifierKeys, requested_min: usize, cosigner_count: usize) {
        self.assess_witnesses(keys, requested_min, cosigner_count)
    }

    pub fn limit(&mut self, topic: &str, standing: CheckStatus, text: impl Into<String>) {
        self.add_note(topic, standing, text)
    }

    pub fn require(&mut self, topic: &str, standing: CheckStatus, text: impl Into<String>) {
        self.add_requirement(topic, standing, text)
    }

    pub fn mention(&mut self, topic: &str, standing: CheckStatus, text: impl Into<String>) {
        self.add_warning(topic, standing, text)
    }

    pub fn stamped(&mut self, time: Timestamp, authority: &str) {
        self.add_time_stamp(time, authority)
    }

    pub fn dated(&mut self, pairs: impl IntoIterator<Item = (Timestamp, Timestamp)>) {
        self.check_commit_times(pairs)
    }

    pub fn signers(&mut self, keys: &VerifierKeys, note: &str) {
        self.warn_if_signers_revoked(keys, note)
    }

    pub fn own_clock(&mut self) {
        self.add_clock_caveat()
    }

    pub fn records(&mut self, records: &[Verdict]) {
        self.add_proven_records(records)
    }
}

#[doc(hidden)]
impl EarlierStamp {
    pub fn of_line(line: &NoteSignature) -> Result<Option<Self>> {
        Self::from_signature_line(line)
    }
}

#[doc(hidden)]
impl Error {
    pub fn again(&self) -> Self {
        self.duplicate()
    }

    pub fn place(&self) -> Option<(&Path, Option<u64>)> {
        self.file_and_offset()
    }

    pub fn within(&self, context: impl fmt::Display) -> Self {
        self.with_context(context)
    }

    pub fn ending_bulk(self, stop: BulkStop) -> Self {
        self.with_bulk_stop_and_remark(stop)
    }

    pub fn reduced_to(&self, detail: &str) -> Self {
        self.with_redacted_detail(detail)
    }

    pub fn shows(&self, value: &str) -> bool {
        self.detail_contains(value)
    }

    pub fn reworded(&self, detail: impl Into<String>) -> Self {
        self.with_detail(detail)
    }
}

#[doc(hidden)]
impl ProvenQuery {
    pub fn counts_ended(&self, field: &str) -> bool {
        self.counts_soft_deleted(field)
    }
}

#[doc(hidden)]
impl Masks {
    pub fn mask(&self, position: u64) -> [u8; 49] {
        self.mask_message(position)
    }

    pub fn first_totals(&self) -> Totals {
        self.initial_totals()
    }
}

#[doc(hidden)]
impl Totals {
    pub fn with(self, amount: Amount, is_tombstone: bool) -> Totals {
        self.with_entry(amount, is_tombstone)
    }
}

#[doc(hidden)]
impl MapDefinition {
    pub fn is_of_keys(&self) -> bool {
        self.is_key_map()
    }

    pub fn put_value(
        &self,
        document: DocumentRef<'_>,
        actor: Option<&str>,
        out: &mut Vec<u8>,
    ) -> Result<()> {
        self.encode_value(document, actor, out)
    }

    pub fn check(&self, document: DocumentRef<'_>, actor: Option<&str>) -> Result<()> {
        self.check_record_fits(document, actor)
    }
}

#[doc(hidden)]
impl Target {
    pub fn is_always_there(&self) -> bool {
        self.is_present_in_every_record()
    }
}

#[doc(hidden)]
impl AnswerDecoder<'_> {
    pub fn head(&mut self) -> Result<AnswerHeader> {
        self.read_header()
    }
}

#[doc(hidden)]
impl TilePath {
    pub fn hash_bytes(&self) -> usize {
        self.hash_file_bytes()
    }
}

#[doc(hidden)]
impl Unescaped {
    pub fn of(path: &str) -> Option<Self> {
        Self::from_escaped_path(path)
    }
}

#[doc(hidden)]
impl Checker {
    pub fn rest(&self) -> &Range<Bound> {
        self.remaining_range()
    }

    pub fn page(&mut self, page: &Page) -> Result<Vec<FoundRecord>> {
        self.verify_page(page)
    }
}

#[doc(hidden)]
impl Coercion {
    pub fn read(self, value: &Value) -> Value {
        self.coerce(value)
    }
}

#[doc(hidden)]
impl Reason {
    pub fn if_known<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Reason>, D::Error> {
        Self::deserialize_if_known(deserializer)
    }
}

#[doc(hidden)]
impl Positions {
    pub fn meets(&self, first: u64, end: u64) -> bool {
        self.overlaps(first, end)
    }

    pub fn within(&self, first: u64, end: u64) -> Positions {
        self.restricted_to(first, end)
    }
}

#[doc(hidden)]
impl VerifierKeys {
    pub fn separates(&self, one: LogName<'_>, other: LogName<'_>) -> bool {
        self.accepts_as_separate_histories(one, other)
    }

    pub fn logs(&self, origin: &str) -> Vec<VerifierKey> {
        self.log_keys_for(origin)
    }

    pub fn cose(&self, origin: &str) -> Vec<VerifierKey> {
        self.cose_keys_for(origin)
    }

    pub fn checkpoint_for(&self, origin: &str) -> Option<&KeptCheckpoint> {
        self.kept_checkpoint_for(origin)
    }

    pub fn keep(&mut self, note: &str) -> Result<()> {
        self.keep_checkpoint(note)
    }

    pub fn skipped(&self) -> &[String] {
        self.unsupported_keys()
    }
}

#[doc(hidden)]
impl VerifierKey {
    pub fn until(&self) -> Option<u64> {
        self.trusted_until_size()
    }
}

#[doc(hidden)]
impl Erasures {
    pub fn leaves_about(&self, seq: u64) -> impl Iterator<Item = u64> + '_ {
        self.candidate_leaves_for(seq)
    }
}

#[doc(hidden)]
impl Note {
    pub fn put(&mut self, signature: NoteSignature) -> Result<()> {
        self.add_or_replace_signature(signature)
    }
}

#[doc(hidden)]
impl Period {
    pub fn of(header: &AnswerHeader, checkpoint: &Checkpoint) -> Result<Period> {
        Self::verify(header, checkpoint)
    }
}

#[doc(hidden)]
impl Reader<'_> {
    pub fn answer(
        &self,
        bytes: &[u8],
        options: AnswerOptions<'_>,
    ) -> Result<(AnswerVerdict, Assessment)> {
        self.check_answer(bytes, options)
    }

    pub fn receipt(
        &self,
        bytes: &[u8],
        options: CheckOptions<'_>,
    ) -> Result<(Verdict, Assessment)> {
        self.check_receipt(bytes, options)
    }
}

#[doc(hidden)]
impl AuditedCommitment {
    pub fn vouches_for(&self, claim: &CompletenessClaim) -> bool {
        self.covers_map_of(claim)
    }
}
