//! Samples the recent records of a collection to choose fields for columns before any query needs them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use xxhash_rust::xxh3::xxh3_64;

use super::demand::{COLUMN_FIELDS_MAX, CommonField};
use crate::collection::column_policy::ColumnPolicy;
use crate::document::Value;
use crate::error::Result;
use crate::query::{FieldPath, Target};
use crate::shard::state::CollectionView;
use crate::sorting::SizeOptimizedSort;

/// The newest `1 / RECENT_DIVISOR` of a log is recent. A new column needs a pass over the whole log, so a longer log
/// needs more records with a new field.
const RECENT_DIVISOR: u64 = 8;
/// The number of positions that are sampled, one in each of as many equal parts.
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
/// Sentences repeat if one of this many equals an earlier one. A sample shows that for up to about 5,000 sentences.
const REPEAT_FREQUENCY_DIVISOR: usize = 50;
/// The estimated size of a row in a column, without the different values.
const ROW_BYTES: f64 = 2.0;

/// The first recent leaf of a log. At least the length of a stripe is recent.
pub(super) fn first_recent_seq(end_seq: u64, stripe_rows: u64) -> u64 {
    end_seq.saturating_sub(stripe_rows.max(end_seq / RECENT_DIVISOR))
}

/// The fields of the sampled records.
#[derive(Default)]
struct Sample {
    record_count: usize,
    fields: BTreeMap<String, FieldSample>,
    has_actors: bool,
}

/// The short values of one field in a sample.
#[derive(Default)]
struct FieldSample {
    /// The positions in the sample of the records that have one.
    records: BTreeSet<usize>,
    value_count: usize,
    sentence_count: usize,
    distinct_hashes: BTreeSet<u64>,
    distinct_bytes: usize,
}

impl CollectionView {
    /// The fields of the leaves `seqs` that are frequent and small, or new, and those that each query may need. Leaves
    /// out the fields that `policy` names or forbids.
    pub(super) fn common_fields(
        &self,
        seqs: Range<u64>,
        policy: &ColumnPolicy,
    ) -> Result<Vec<CommonField>> {
        let sample = self.sample(seqs)?;
        if sample.record_count == 0 {
            return Ok(Vec::new());
        }
        let settings = &self.descriptor.settings;
        let mut fields: Vec<_> = sample.fields.iter().collect();
        // The key needs no column, because the primary tables index it.
        fields.retain(|&(path, field)| {
            field.records.len() * FIELD_FREQUENCY_DIVISOR >= sample.record_count
                && !field.is_free_text()
                && Some(path) != settings.key_field.as_ref()
                && Some(path) != settings.ended_field.as_ref()
        });
        let cost = |field: &FieldSample| field.column_bytes_per_record(sample.record_count);
        fields.size_optimized_sort_by(|(_, a), (_, b)| cost(a).total_cmp(&cost(b)));
        let paths = fields.iter().map(|(path, field)| (*path, field.is_new(sample.record_count)));
        // Each query reads the field that marks a soft delete, however rare it is.
        let paths = settings.ended_field.iter().map(|path| (path, false)).chain(paths);
        let fields = paths.filter_map(|(path, is_new)| {
            Some(CommonField { target: Target::Field(FieldPath::parse(path).ok()?), is_new })
        });
        let metadata = [Target::Time].into_iter().chain(sample.has_actors.then_some(Target::Actor));
        let metadata = metadata.map(|target| CommonField { target, is_new: false });
        let mut allowed =
            metadata.chain(fields).filter(|it| policy.allows_automatic_column(&it.target));
        let mut common: Vec<CommonField> = allowed.by_ref().take(COLUMN_FIELDS_MAX).collect();
        common.extend(allowed.filter(|it| it.is_new).take(COLUMN_FIELDS_MAX));
        Ok(common)
    }

    fn sample(&self, seqs: Range<u64>) -> Result<Sample> {
        let mut sample = Sample::default();
        let step =
            (seqs.end.saturating_sub(seqs.start) / SAMPLE_POINTS).max(RECORDS_PER_SAMPLE_POINT);
        for first_seq in seqs.clone().step_by(step as usize) {
            // Even steps could miss the repeats of values that come in a cycle.
            let offset = xxh3_64(&first_seq.to_le_bytes()) % (step - RECORDS_PER_SAMPLE_POINT + 1);
            let leaves = self.collection.ledger.iter((first_seq + offset).min(seqs.end - 1));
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
        for_each_scalar(document, &mut Vec::new(), &mut |names, value| {
            if is_worth_a_column(value) {
                self.fields.entry(names.join(".")).or_default().add(self.record_count, value);
            }
        });
        self.record_count += 1;
    }
}

impl FieldSample {
    fn add(&mut self, record: usize, value: &Value) {
        self.records.insert(record);
        self.value_count += 1;
        let (hash, bytes) = if let Value::String(text) = value {
            self.sentence_count += usize::from(text.matches(' ').count() >= SENTENCE_SPACES_MIN);
            (xxh3_64(text.as_bytes()), text.len())
        } else {
            (xxh3_64(format!("{value:?}").as_bytes()), size_of::<u64>())
        };
        if self.distinct_hashes.insert(hash) {
            self.distinct_bytes += bytes;
        }
    }

    fn repeat_count(&self) -> usize {
        self.value_count - self.distinct_hashes.len()
    }

    fn is_free_text(&self) -> bool {
        2 * self.sentence_count > self.value_count
            && self.repeat_count() * REPEAT_FREQUENCY_DIVISOR < self.value_count
    }

    /// Estimates the size of the column for each record that has the field. A stripe stores each value once, and twice
    /// as many repeats in a sample mean about half as many different values in the stripe.
    fn column_bytes_per_record(&self, sampled_count: usize) -> f64 {
        let value_bytes = self.distinct_bytes as f64 / (1 + self.repeat_count()) as f64;
        (ROW_BYTES * sampled_count as f64 + value_bytes) / self.records.len() as f64
    }

    /// Whether the oldest sampled records lack the field, and all later ones have it.
    fn is_new(&self, sampled_count: usize) -> bool {
        self.records.first().is_some_and(|first| {
            first * FIELD_FREQUENCY_DIVISOR >= sampled_count
                && first + self.records.len() == sampled_count
        })
    }
}

fn is_worth_a_column(value: &Value) -> bool {
    match value {
        Value::String(text) => text.len() <= TEXT_BYTES_MAX,
        _ => !matches!(value, Value::Null | Value::Binary(_)),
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
