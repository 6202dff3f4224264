//! Keys that follow from the values of a document: from several fields, or from all of them and the number of equal documents
//! before it in its file. So overlapping files share keys, and two equal payments in one file do not.

use std::collections::HashMap;

use blockdb::unstable::collections::FieldPath;
use blockdb::{Document, Error, Result};

use super::values::{ValueEquivalence, canonical_bytes, key_values};
use super::{KeyedHasher, RowComparison};
use crate::import::parse::{ImportBatch, ParseOptions};
use crate::import::rejected::InputLine;

/// Repeated keys of several fields are looked for among so many. This only serves a note.
const DUPLICATE_CHECK_KEYS_MAX: usize = 100_000;

/// The hash of some values, and how often they have occurred in their file.
#[derive(Clone, Copy, Debug)]
pub struct RowHash {
    pub hash: u128,
    pub occurrence: u32,
}

/// Makes the keys for one file.
pub struct ContentKeyGenerator {
    hasher: KeyedHasher,
    /// Empty if the whole document counts.
    fields: Vec<String>,
    /// The beginning of all keys. It differs for other fields, and in other collections.
    pub prefix: String,
    occurrence_counts: HashMap<[u8; 16], u32>,
    has_noted_duplicate: bool,
    has_noted_row_numbers: bool,
    has_noted_other_numbers: bool,
}

impl ContentKeyGenerator {
    /// `fields` has commas between the fields of the key.
    pub fn new(hasher: KeyedHasher, fields: Option<&str>) -> Self {
        let mut fields = fields.map(FieldPath::split_list).unwrap_or_default();
        fields.sort();
        let prefix = format!("r{}-", &hasher.short_hash(fields.join(",").as_bytes())[..6]);
        ContentKeyGenerator {
            hasher,
            fields,
            prefix,
            occurrence_counts: HashMap::new(),
            has_noted_duplicate: false,
            has_noted_row_numbers: false,
            has_noted_other_numbers: false,
        }
    }

    /// Returns `None` if a file that begins with `first` has a single key field, or gets generated keys.
    pub fn new_if_needed(
        parse_options: &ParseOptions,
        field: Option<&str>,
        first: &Document,
    ) -> Option<Self> {
        // The name of one field can contain a comma.
        let is_list = |field: &str| {
            FieldPath::split_list(field).len() > 1 && !matches!(first.get(field), Ok(Some(_)))
        };
        let hasher = parse_options
            .key_hasher
            .clone()
            .filter(|_| field.map_or(parse_options.derives_keys_from_rows, is_list))?;
        Some(ContentKeyGenerator::new(hasher, field))
    }

    /// The hash of the next document, which joins `batch`.
    pub fn next_hash_for_batch(
        &mut self,
        batch: &mut ImportBatch,
        line: &InputLine,
        document: &Document,
        comparison: &RowComparison,
    ) -> Result<RowHash> {
        batch.has_content_keys = true;
        if let Some(column) = comparison.ignored_column().filter(|_| self.fields.is_empty())
            && !std::mem::replace(&mut self.has_noted_row_numbers, true)
        {
            batch.add_note(format!(
                "the column {column:?} counts 1, 2, 3, so rows are compared without it"
            ));
        }
        if let Some([column, ..]) = comparison.columns()
            && self.fields.is_empty()
            && comparison.may_have_row_number()
            && comparison.ignored_column().is_none()
            && !std::mem::replace(&mut self.has_noted_other_numbers, true)
        {
            batch.add_note(format!(
                "from {line} on, the column {column:?} does not count 1, 2, 3, so it is compared; a stored row with another number is stored again"
            ));
        }
        let missing_fields_error = || Error::invalid("the document has none of the key fields");
        let hash =
            self.next_hash(document, comparison.columns())?.ok_or_else(missing_fields_error)?;
        if hash.occurrence > 1
            && !self.fields.is_empty()
            && !std::mem::replace(&mut self.has_noted_duplicate, true)
        {
            batch.add_note(format!(
                "{line} has the same {} as an earlier one, so both are one record",
                self.fields.join(", ")
            ));
        }
        Ok(hash)
    }

    /// Returns `None` if all fields of the key are missing. A whole row has
    /// these `columns`, or else all fields.
    pub fn next_hash(
        &mut self,
        document: &Document,
        columns: Option<&[String]>,
    ) -> Result<Option<RowHash>> {
        let hashes_whole_row = self.fields.is_empty();
        let values = match columns {
            _ if !hashes_whole_row => key_values(document, &self.fields)?,
            Some(columns) => document
                .decode_fields_matching(|name| columns.iter().any(|it| it.as_bytes() == name))?,
            None => document.try_to_object()?,
        };
        if values.is_empty() && !hashes_whole_row {
            return Ok(None);
        }
        let equivalence =
            if hashes_whole_row { ValueEquivalence::Row } else { ValueEquivalence::Key };
        let hash = self.hasher.hash(&canonical_bytes(&values, equivalence));
        if !hashes_whole_row && self.occurrence_counts.len() == DUPLICATE_CHECK_KEYS_MAX {
            self.occurrence_counts.clear();
        }
        let count = self.occurrence_counts.entry(hash.to_be_bytes()).or_default();
        *count += 1;
        Ok(Some(RowHash { hash, occurrence: *count }))
    }

    pub fn key_of(&self, RowHash { hash, occurrence }: RowHash) -> String {
        // A visible number would show that an erased row was equal to one that remains.
        let hash = match self.fields.is_empty() && occurrence > 1 {
            true => self.hasher.hash(format!("{hash:032x} {occurrence}").as_bytes()),
            false => hash,
        };
        format!("{}{hash:032x}", self.prefix)
    }
}
