//! Reads the values of several columns from a record. One walk through the document finds all top-level fields.

use std::borrow::Cow;

use super::RowValues;
use crate::document::{DocumentRef, Value, compare_names};
use crate::error::Result;
use crate::query::{PathValues, RecordSource, Target};

/// Reads the same targets from many records. A target is a field, or metadata such as `$key`.
#[derive(Clone, Debug)]
pub struct RowReader {
    /// The names of the targets that are top-level fields, in canonical order.
    names: Vec<String>,
    /// The value for each of `names` in the current record.
    values: Vec<Value>,
    /// For each column, the position of its name in `names`.
    name_indexes: Vec<Option<usize>>,
    /// Whether `values` are those of the current record.
    has_values: bool,
}

impl RowReader {
    /// A column is named by its position in `targets`. Those without a target are not read.
    pub fn new<'t>(targets: impl Iterator<Item = Option<&'t Target>> + Clone) -> Self {
        let target_names = targets.map(|target| target.and_then(top_level_name));
        let mut names: Vec<String> = Vec::new();
        let search = |names: &[String], name: &str| {
            names.binary_search_by(|existing| compare_names(existing, name))
        };
        for name in target_names.clone().flatten() {
            if let Err(index) = search(&names, name) {
                names.insert(index, name.to_owned());
            }
        }
        let name_indexes = target_names.map(|name| search(&names, name?).ok()).collect();
        RowReader { values: vec![Value::Null; names.len()], names, name_indexes, has_values: false }
    }

    /// Moves to the record with this document.
    #[inline]
    pub fn load_record(&mut self, document: DocumentRef<'_>) {
        // In a damaged document, `values` searches each field alone, and returns the error for those that it affects.
        self.has_values = document.read_named_fields(&self.names, &mut self.values).is_ok();
    }

    /// The values of `column`, which has this `target`, in the current `record`.
    #[inline]
    pub fn values<'a>(
        &'a self,
        column: usize,
        target: &Target,
        record: &'a impl RecordSource,
    ) -> Result<RowValues<'a>> {
        match self.name_indexes[column].filter(|_| self.has_values) {
            Some(index) => Ok(PathValues::One(Cow::Borrowed(&self.values[index])).into()),
            None => RowValues::from_record(record, target),
        }
    }
}

/// The name of a target that can only mean one top-level field, as it is stored.
fn top_level_name(target: &Target) -> Option<&str> {
    // A path such as `$number(…)` or `$time(…)` has a conversion, so its values are not the stored ones.
    target.field().filter(|path| !path.is_nested() && path.conversion().is_none())?.names().next()
}
