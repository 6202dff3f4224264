//! Samples the recent records of a collection to choose fields for columns before any query needs them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::demand::COLUMN_FIELDS_MAX;
use crate::collection::column_policy::ColumnPolicy;
use crate::document::Value;
use crate::error::Result;
use crate::query::{FieldPath, Target};
use crate::shard::state::CollectionView;
use crate::sorting::SizeOptimizedSort;

/// The newest `1 / RECENT_DIVISOR` of a log is recent. A new column needs a pass over the whole log, so a longer log
/// needs more records with a new field.
const RECENT_DIVISOR: u64 = 8;
/// The number of evenly spaced positions that are sampled.
const SAMPLE_POINTS: u64 = 40;
/// The number of records that are read at each position.
const RECORDS_PER_SAMPLE_POINT: u64 = 5;
/// A larger document is not examined, because its values could fill the memory.
const DOCUMENT_BYTES_MAX: usize = 64 << 10;
/// A field must be in one of this many records. Rarer names are often values, such as the keys of a map.
const FIELD_FREQUENCY_DIVISOR: usize = 10;
/// Longer texts are rarely compared as a whole.
const TEXT_BYTES_MAX: usize = 200;
/// A text with this many spaces is a sentence. Its column would be a copy of the documents, unless it repeats.
const SENTENCE_SPACES_MIN: usize = 3;

/// The first recent leaf of a log. At least the length of a stripe is recent.
pub(super) fn first_recent_seq(end_seq: u64, stripe_rows: u64) -> u64 {
    end_seq.saturating_sub(stripe_rows.max(end_seq / RECENT_DIVISOR))
}

/// The fields of the sampled records.
#[derive(Default)]
struct Sample {
    record_count: usize,
    /// For each path, the number of records in which it has a value that is worth a column.
    counts: BTreeMap<String, usize>,
    has_actors: bool,
    seen_sentences: BTreeSet<String>,
}

impl CollectionView {
    /// The most frequent fields with short values in the leaves `seqs`, and those that each query may need. Leaves out
    /// the fields that `policy` names or forbids.
    pub(super) fn common_fields(
        &self,
        seqs: Range<u64>,
        policy: &ColumnPolicy,
    ) -> Result<Vec<Target>> {
        let sample = self.sample(seqs)?;
        if sample.record_count == 0 {
            return Ok(Vec::new());
        }
        let settings = &self.descriptor.settings;
        let mut fields: Vec<_> = sample.counts.into_iter().collect();
        // The key needs no column, because the primary tables index it.
        fields.retain(|(path, count)| {
            count * FIELD_FREQUENCY_DIVISOR >= sample.record_count
                && Some(path) != settings.key_field.as_ref()
                && Some(path) != settings.ended_field.as_ref()
        });
        fields.size_optimized_sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        // Each query reads the field that marks a soft delete, however rare it is.
        let paths = settings.ended_field.iter().chain(fields.iter().map(|(path, _)| path));
        let fields = paths.filter_map(|path| FieldPath::parse(path).ok()).map(Target::Field);
        let metadata = [Target::Time].into_iter().chain(sample.has_actors.then_some(Target::Actor));
        let allowed = metadata.chain(fields).filter(|it| policy.allows_automatic_column(it));
        Ok(allowed.take(COLUMN_FIELDS_MAX).collect())
    }

    fn sample(&self, seqs: Range<u64>) -> Result<Sample> {
        let mut sample = Sample::default();
        let step =
            (seqs.end.saturating_sub(seqs.start) / SAMPLE_POINTS).max(RECORDS_PER_SAMPLE_POINT);
        for first_seq in seqs.step_by(step as usize) {
            let leaves = self.collection.ledger.iter(first_seq);
            for leaf in leaves.take(RECORDS_PER_SAMPLE_POINT as usize) {
                let leaf = leaf?;
                if let Some(document) = leaf.record_document()
                    && document.as_bytes().len() <= DOCUMENT_BYTES_MAX
                {
                    sample.has_actors |= leaf.actor.is_some();
                    sample.add_document(&document.try_to_object()?.into());
                }
            }
        }
        Ok(sample)
    }
}

impl Sample {
    fn add_document(&mut self, document: &Value) {
        let mut paths = BTreeSet::new();
        for_each_scalar(document, &mut Vec::new(), &mut |names, value| {
            if self.is_worth_a_column(value) {
                paths.insert(names.join("."));
            }
        });
        paths.into_iter().for_each(|path| *self.counts.entry(path).or_default() += 1);
        self.record_count += 1;
    }

    fn is_worth_a_column(&mut self, value: &Value) -> bool {
        match value {
            Value::String(text) if text.len() > TEXT_BYTES_MAX => false,
            Value::String(text) if text.matches(' ').count() >= SENTENCE_SPACES_MIN => {
                !self.seen_sentences.insert(text.clone())
            }
            _ => !matches!(value, Value::Null | Value::Binary(_)),
        }
    }
}

/// Passes each value in `value` other than arrays and objects to `visit`, with the `names` that lead to it.
fn for_each_scalar<'v>(
    value: &'v Value,
    names: &mut Vec<&'v str>,
    visit: &mut impl FnMut(&[&str], &Value),
) {
    match value {
        Value::Object(object) => {
            for (name, inner) in object.iter() {
                names.push(name);
                for_each_scalar(inner, names, visit);
                names.pop();
            }
        }
        Value::Array(items) => items.iter().for_each(|item| for_each_scalar(item, names, visit)),
        _ => visit(names, value),
    }
}
