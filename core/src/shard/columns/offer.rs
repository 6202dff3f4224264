//! The fields that get columns after an import, before a query has asked for them. A command that only reads cannot make any.

use std::collections::BTreeMap;
use std::ops::Range;

use super::demand::FIELDS_MAX;
use crate::collection::query::{FieldPath, Target};
use crate::document::Value;
use crate::error::Result;
use crate::shard::state::View;
use crate::sorting::ColdSort;

/// The records that are examined at each end of the imported ones.
const SAMPLE_RECORDS: u64 = 100;
/// A larger document is not examined, because its values could fill the memory.
const DOCUMENT_BYTES_MAX: usize = 64 << 10;
/// A field must be in one of so many records. Rarer names are often values, such as the keys of a map.
const RECORDS_PER_FIELD: usize = 10;
/// Longer texts are rarely compared as a whole.
const TEXT_BYTES_MAX: usize = 200;

impl View {
    /// The most frequent fields with short values in the leaves `seqs`, and those that each query may need.
    pub(super) fn usual_fields(&self, seqs: Range<u64>) -> Result<Vec<Target>> {
        let (mut counts, mut records) = (BTreeMap::<String, usize>::new(), 0);
        for first_seq in [seqs.start, seqs.end.saturating_sub(SAMPLE_RECORDS)] {
            for leaf in self.collection.ledger.iter(first_seq, true).take(SAMPLE_RECORDS as usize) {
                let document = leaf?.record_document();
                let Some(document) =
                    document.filter(|it| it.as_bytes().len() <= DOCUMENT_BYTES_MAX)
                else {
                    continue;
                };
                let mut paths = Vec::new();
                add_paths(&Value::Object(document.try_to_object()?), &mut Vec::new(), &mut paths);
                paths.cold_sort_by_key(String::clone);
                paths.dedup();
                paths.into_iter().for_each(|path| *counts.entry(path).or_default() += 1);
                records += 1;
            }
        }
        let mut fields: Vec<_> = counts.into_iter().collect();
        fields.retain(|(_, count)| count * RECORDS_PER_FIELD >= records);
        fields.cold_sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        let ended = self.descriptor.settings.ended_field.clone();
        let paths = ended.into_iter().chain(fields.into_iter().map(|(path, _)| path));
        let fields = paths.filter_map(|path| FieldPath::parse(&path).ok()).map(Target::Field);
        Ok(std::iter::once(Target::Time).chain(fields).take(FIELDS_MAX).collect())
    }
}

/// Appends the paths to the short values in `value`, as users write them. `names` lead to it.
fn add_paths<'v>(value: &'v Value, names: &mut Vec<&'v str>, paths: &mut Vec<String>) {
    match value {
        Value::Object(object) => {
            for (name, inner) in object.iter() {
                names.push(name);
                add_paths(inner, names, paths);
                names.pop();
            }
        }
        Value::Array(items) => items.iter().for_each(|item| add_paths(item, names, paths)),
        Value::Null | Value::Binary(_) => {}
        Value::String(text) if text.len() > TEXT_BYTES_MAX => {}
        _ => paths.push(names.join(".")),
    }
}
