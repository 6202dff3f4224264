//! Keys that follow from the values of a document: from several fields, or from all of them and the number of equal documents
//! before it in its file. So overlapping files share keys, and two equal payments in one file do not.

use std::collections::HashMap;

use blockdb::hosting::collections::FieldPath;
use blockdb::{Document, Error, Object, Result};

use super::Hasher;
use super::values::{Sameness, spell};
use crate::import::parse::{Batch, Parse};
use crate::import::rejected::InputLine;
use crate::input::names_payments;

/// Repeated keys of several fields are looked for among so many. This only serves a note.
const WATCHED_KEYS_MAX: usize = 100_000;

/// Names of a column that numbers the rows of a file.
const COUNTERS: &str =
    "# row rowno rownumber lineno srno sno slno serialno item# lfdnr zeile radnummer lp 序号";

/// Makes the keys for one file.
pub struct ContentKeys {
    hasher: Hasher,
    /// Empty if the whole document counts.
    fields: Vec<String>,
    /// The beginning of all keys. It differs for other fields, and in other collections.
    pub prefix: String,
    occurrences: HashMap<[u8; 16], u32>,
    has_noted: bool,
    /// The columns that count as the whole document. `None` for all fields.
    columns: Option<Vec<String>>,
}

impl ContentKeys {
    /// `fields` has commas between the fields of the key.
    pub fn new(hasher: Hasher, fields: Option<&str>) -> Self {
        let mut fields = fields.map(FieldPath::split_list).unwrap_or_default();
        fields.sort();
        let prefix = format!("r{}-", &hasher.short(fields.join(",").as_bytes())[..6]);
        ContentKeys {
            hasher,
            fields,
            prefix,
            occurrences: HashMap::new(),
            has_noted: false,
            columns: None,
        }
    }

    /// Compares whole rows only by these columns.
    pub fn within(self, columns: Option<Vec<String>>) -> Self {
        ContentKeys { columns, ..self }
    }

    /// Returns `None` if a file that begins with `first` has a single key field, or gets generated keys.
    pub fn wanted(parse: &Parse, field: Option<&str>, first: &Document) -> Option<Self> {
        // The name of one field can contain a comma.
        let is_list = |field: &str| {
            FieldPath::split_list(field).len() > 1 && !matches!(first.get(field), Ok(Some(_)))
        };
        let hasher = parse.hasher.clone().filter(|_| field.map_or(parse.compares_rows, is_list))?;
        Some(ContentKeys::new(hasher, field))
    }

    /// The key of the next document, which joins `batch`.
    pub fn key_in(
        &mut self,
        batch: &mut Batch,
        line: &InputLine,
        document: &Document,
    ) -> Result<String> {
        batch.has_content_keys = true;
        let lacking = || Error::invalid("the document has none of the key fields");
        let (key, occurrence) = self.next(document)?.ok_or_else(lacking)?;
        if occurrence > 1
            && !self.fields.is_empty()
            && !std::mem::replace(&mut self.has_noted, true)
        {
            batch.note(format!(
                "{line} has the same {} as an earlier one, so both are one record",
                self.fields.join(", ")
            ));
        }
        Ok(key)
    }

    /// The key, and how often its values have occurred. Returns `None` if all of its fields are missing.
    pub(super) fn next(&mut self, document: &Document) -> Result<Option<(String, u32)>> {
        let is_whole = self.fields.is_empty();
        let mut values = match &self.columns {
            _ if !is_whole => Object::new(),
            Some(columns) => {
                document.fields_named(|name| columns.iter().any(|it| it.as_bytes() == name))?
            }
            None => document.try_to_object()?,
        };
        for field in &self.fields {
            values.extend(document.get(field)?.map(|value| (field.as_str(), value)));
        }
        if values.is_empty() && !is_whole {
            return Ok(None);
        }
        let sameness = if is_whole { Sameness::Row } else { Sameness::Key };
        let hash = self.hasher.hash(&spell(&values, sameness));
        if !is_whole && self.occurrences.len() == WATCHED_KEYS_MAX {
            self.occurrences.clear();
        }
        let count = self.occurrences.entry(hash.to_be_bytes()).or_default();
        *count += 1;
        // A visible number would show that an erased row was equal to one that remains.
        let hash = match is_whole && *count > 1 {
            true => self.hasher.hash(format!("{hash:032x} {count}").as_bytes()),
            false => hash,
        };
        Ok(Some((format!("{}{hash:032x}", self.prefix), *count)))
    }
}

/// The columns of the first of the `earlier` tables that has no others than these.
pub fn common_columns<'e>(
    earlier: &'e [Vec<String>],
    columns: &[String],
) -> Option<&'e Vec<String>> {
    earlier.iter().find(|names| !names.is_empty() && names.iter().all(|it| columns.contains(it)))
}

/// The columns by which the rows of a table are compared. The numbers of a statement's rows differ in each download.
pub fn compared_columns(earlier: &[Vec<String>], columns: &[String]) -> Vec<String> {
    let columns = common_columns(earlier, columns).map_or(columns, Vec::as_slice);
    let is_counter = |name: &str| {
        let letters = name.to_lowercase().replace([' ', '.', '_'], "");
        COUNTERS.split(' ').any(|it| it == letters)
    };
    match columns {
        [first, rest @ ..]
            if is_counter(first) && rest.len() > 2 && names_payments(rest.iter()) =>
        {
            rest.to_vec()
        }
        all => all.to_vec(),
    }
}
