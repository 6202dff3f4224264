//! Samples imported records to choose fields for columns before any query needs them. A read-only process cannot build
//! columns later.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::demand::COLUMN_FIELDS_MAX;
use crate::document::Value;
use crate::error::Result;
use crate::query::{FieldPath, Target};
use crate::shard::state::CollectionView;
use crate::sorting::SizeOptimizedSort;

/// The number of evenly spaced positions that are sampled.
const SAMPLE_POINTS: u64 = 40;
// The number of records that are read at each position.
const RECORDS_PER_SAMPLE_POINT: u64 = 5;
/// A larger document is not examined, because its values could fill the memory.
const DOCUMENT_BYTES_MAX: usize = 64 << 10;
/// A field must be in one of this many records. Rarer names are often values, such as the keys of a map.
const FIELD_FREQUENCY_DIVISOR: usize = 10;
/// Longer texts are rarely compared as a whole.
const TEXT_BYTES_MAX: usize = 200;
/// A text with this many spaces is a sentence. Its column would be a copy of the documents, unless it repeats.
const SENTENCE_SPACES_MIN: usize = 3;

impl CollectionView {
    /// The most frequent fields with short values in the leaves `seqs`, and those that each query may need.
    pub(super) fn frequent_fields(&self, seqs: Range<u64>) -> Result<Vec<Target>> {
        let mut counts = BTreeMap::<String, usize>::new();
        let mut record_count = 0;
        let mut seen_sentences = BTreeSet::new();
        let step = ((seqs.end - seqs.start) / SAMPLE_POINTS).max(RECORDS_PER_SAMPLE_POINT);
        for first_seq in seqs.step_by(step as usize) {
            for leaf in
                self.collection.ledger.iter(first_seq).take(RECORDS_PER_SAMPLE_POINT as usize)
            {
                let document = leaf?.record_document();
                let Some(document) =
                    document.filter(|it| it.as_bytes().len() <= DOCUMENT_BYTES_MAX)
                else {
                    continue;
                };
                let mut paths = Vec::new();
                for_each_scalar(
                    &document.try_to_object()?.into(),
                    &mut Vec::new(),
                    &mut |names, value| {
                        let is_useful = match value {
                            Value::String(text) if text.len() > TEXT_BYTES_MAX => false,
                            Value::String(text)
                                if text.matches(' ').count() >= SENTENCE_SPACES_MIN =>
                            {
                                !seen_sentences.insert(text.clone())
                            }
                            _ => !matches!(value, Value::Null | Value::Binary(_)),
                        };
                        paths.extend(is_useful.then(|| names.join(".")));
                    },
                );
                paths.size_optimized_sort_by_key(String::clone);
                paths.dedup();
                paths.into_iter().for_each(|path| *counts.entry(path).or_default() += 1);
                record_count += 1;
            }
        }
        let mut fields: Vec<_> = counts.into_iter().collect();
        // The key needs no column, because the primary tables index it.
        let key_field = self.descriptor.settings.key_field.as_ref();
        fields.retain(|(path, count)| {
            count * FIELD_FREQUENCY_DIVISOR >= record_count && Some(path) != key_field
        });
        fields.size_optimized_sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        let soft_delete_field = self.descriptor.settings.ended_field.clone();
        let paths = soft_delete_field.into_iter().chain(fields.into_iter().map(|(path, _)| path));
        let fields = paths.filter_map(|path| FieldPath::parse(&path).ok()).map(Target::Field);
        Ok(std::iter::once(Target::Time).chain(fields).take(COLUMN_FIELDS_MAX).collect())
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
