//! Keys that follow from the values of a document: from several fields, or from all of them and the number of equal documents
//! before it in its file. So overlapping files share keys, and two equal payments in one file do not.

use std::collections::HashMap;

use blockdb::hosting::collections::FieldPath;
use blockdb::{Document, Error, Object, Result};

use super::KeyedHasher;
use super::values::{ValueEquivalence, canonical_bytes};
use crate::import::parse::{ImportBatch, ParseOptions};
use crate::import::rejected::InputLine;
use crate::input::has_payment_columns;

/// Repeated keys of several fields are looked for among so many. This only serves a note.
const DUPLICATE_CHECK_KEYS_MAX: usize = 100_000;

/// Names of a column that numbers the rows of a file.
const ROW_NUMBER_COLUMN_NAMES: &str =
    "# row rowno rownumber lineno srno sno slno serialno item# lfdnr zeile radnummer lp 序号";

/// Makes the keys for one file.
pub struct ContentKeyGenerator {
    hasher: KeyedHasher,
    /// Empty if the whole document counts.
    fields: Vec<String>,
    /// The beginning of all keys. It differs for other fields, and in other collections.
    pub prefix: String,
    occurrence_counts: HashMap<[u8; 16], u32>,
    has_noted_duplicate: bool,
    /// The columns that count as the whole document. `None` for all fields.
    columns: Option<Vec<String>>,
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
            columns: None,
        }
    }

    /// Compares whole rows only by these columns.
    pub fn with_columns(self, columns: Option<Vec<String>>) -> Self {
        ContentKeyGenerator { columns, ..self }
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

    /// The key of the next document, which joins `batch`.
    pub fn next_key_for_batch(
        &mut self,
        batch: &mut ImportBatch,
        line: &InputLine,
        document: &Document,
    ) -> Result<String> {
        batch.has_content_keys = true;
        let missing_fields_error = || Error::invalid("the document has none of the key fields");
        let (key, occurrence) = self.next_key(document)?.ok_or_else(missing_fields_error)?;
        if occurrence > 1
            && !self.fields.is_empty()
            && !std::mem::replace(&mut self.has_noted_duplicate, true)
        {
            batch.add_note(format!(
                "{line} has the same {} as an earlier one, so both are one record",
                self.fields.join(", ")
            ));
        }
        Ok(key)
    }

    /// The key, and how often its values have occurred. Returns `None` if all of its fields are missing.
    pub(super) fn next_key(&mut self, document: &Document) -> Result<Option<(String, u32)>> {
        let hashes_whole_row = self.fields.is_empty();
        let mut values = match &self.columns {
            _ if !hashes_whole_row => Object::new(),
            Some(columns) => document
                .decode_fields_matching(|name| columns.iter().any(|it| it.as_bytes() == name))?,
            None => document.try_to_object()?,
        };
        for field in &self.fields {
            values.extend(document.get(field)?.map(|value| (field.as_str(), value)));
        }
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
        // A visible number would show that an erased row was equal to one that remains.
        let hash = match hashes_whole_row && *count > 1 {
            true => self.hasher.hash(format!("{hash:032x} {count}").as_bytes()),
            false => hash,
        };
        Ok(Some((format!("{}{hash:032x}", self.prefix), *count)))
    }
}

/// The columns of the first of the `earlier_headers` tables that has no others than these.
pub fn common_columns<'e>(
    earlier_headers: &'e [Vec<String>],
    columns: &[String],
) -> Option<&'e Vec<String>> {
    earlier_headers
        .iter()
        .find(|names| !names.is_empty() && names.iter().all(|it| columns.contains(it)))
}

/// The columns by which the rows of a table are compared. The row numbers of a bank statement are left out,
/// because they differ in each download.
pub fn compared_columns(earlier_headers: &[Vec<String>], columns: &[String]) -> Vec<String> {
    let columns = common_columns(earlier_headers, columns).map_or(columns, Vec::as_slice);
    let is_row_number_column = |name: &str| {
        let letters = name.to_lowercase().replace([' ', '.', '_'], "");
        ROW_NUMBER_COLUMN_NAMES.split(' ').any(|it| it == letters)
    };
    match columns {
        [first, rest @ ..]
            if is_row_number_column(first)
                && rest.len() > 2
                && has_payment_columns(rest.iter()) =>
        {
            rest.to_vec()
        }
        all => all.to_vec(),
    }
}
