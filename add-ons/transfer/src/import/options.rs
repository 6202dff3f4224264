//! The options of an import.

use std::path::PathBuf;
use std::sync::Arc;

use blockdb::unstable::collections::EventTime;
use blockdb::{Error, InsertMany, OnError, Result};

use super::existing_keys::OnExisting;
use super::identity::added_fields;
use crate::input::{RecordsLocation, TableOptions, check_separator};
use crate::option_names::{
    ADD_FIELDS_OPTION, AS_IS_OPTION, BATCH, MARK_MISSING_OPTION, MISSING_MAX, ON_EXISTING_OPTION,
    RECORDS_AT_OPTION, RECORDS_OPTION, SEPARATOR, STATE,
};
use crate::{Caller, ColumnType, DecimalSeparator, Encoding, InputFormat, Observer};

/// Maximum number of documents in a batch.
const BATCH_MAX: usize = 100_000;

/// The options of [`import_files`](crate::import_files). Set them with `..Default::default()`, because later versions can
/// have more.
#[derive(Clone, Debug)]
pub struct ImportOptions {
    /// The field that contains the key. Documents without it are rejected. By default it is the key field of the
    /// collection, or else keys are generated. A key can have several fields, with commas between them.
    pub key_field: Option<String>,
    /// What to do with a document whose key exists. Without keys, [`OnExisting::Skip`] compares whole documents, and the
    /// collection remembers this.
    pub on_existing: OnExisting,
    /// Whether [`OnExisting::Reject`] is meant even if the collection remembers to skip.
    pub is_on_existing_given: bool,
    /// Whether known rows without keys are a question. Otherwise they are stored again, with a note.
    #[doc(hidden)]
    pub asks_about_known_rows: bool,
    /// The field with the time of the events, or `$time` for none. By default a new collection gets the one that is recognised.
    /// A day and its time of day can be two fields, with a comma between them.
    pub time_field: Option<String>,
    /// The notation of these times, as for `strftime`.
    pub time_format: Option<String>,
    /// The zone of those times that have no offset.
    pub time_zone: Option<String>,
    /// What to do with a rejected document. By default the first one ends the import, and nothing of its batch is stored.
    pub on_error: OnError,
    /// Soft-deletes the records whose keys are not in the input. Needs [`OnExisting::Revise`].
    pub mark_missing: bool,
    /// Number of records that `mark_missing` may soft-delete. By default half of them, and none if a file is
    /// empty.
    pub missing_max: Option<u64>,
    /// A file that remembers how far each input is stored. The next import with it continues there.
    pub state: Option<PathBuf>,
    /// Number of documents per commit, from 1 to 100,000 (default: 1,000). A batch also ends at 8 MiB.
    pub batch: usize,
    /// The field with the list of documents, if the input is an object around it. For a dump or a workbook, the name of a table or sheet.
    pub records_at: Option<String>,
    /// Reads the input as an export of BlockDB, even if it is not detected as one.
    pub records: bool,
    /// Stores every document unchanged, even if the input is a known export format.
    pub as_is: bool,
    /// Rounds decimals that a 64-bit float cannot represent, instead of rejecting them.
    pub round_decimals: bool,
    /// Stores values that would be rejected in another form, mostly as text: numbers with too many digits, a name that is
    /// given twice, and cells that do not fit the type of their column.
    pub keep_all: bool,
    /// Converts field names that contain a dot to nested objects.
    pub expand_dots: bool,
    /// A top-level field whose text is a JSON object, such as `log` of Docker. It is stored as an object.
    pub unpack: Option<String>,
    /// The names and values of text fields that each document gets, such as its account. An empty value adds nothing. Later
    /// imports into the collection have to name these fields too.
    pub add_fields: Vec<(String, String)>,
    /// The encoding of the input, if it is neither UTF-8 nor UTF-16.
    pub encoding: Option<Encoding>,
    /// The format of the input, if it is not detected.
    pub format: Option<InputFormat>,
    /// For tables: the types of columns. The name `*` stands for all others.
    pub types: Vec<(String, ColumnType)>,
    /// For tables: the character between the fields.
    pub separator: Option<u8>,
    /// For tables: the character before the decimals of a number.
    pub decimal: Option<DecimalSeparator>,
    /// For tables: the line of the header, if it is not the first row. 0 if there is none.
    pub header: Option<u64>,
    /// For tables: the names of the columns. With `header`, they replace those of the header.
    pub columns: Vec<String>,
    /// For tables: reads quotes as part of the values.
    pub no_quotes: bool,
    /// Calls [`Observer::committed`] after each batch. Needs a single file.
    pub acks: bool,
    /// Receives progress and notes, and can cancel the import.
    pub observer: Option<Arc<dyn Observer>>,
    /// The interface whose options the messages name.
    pub caller: Caller,
}

impl Default for ImportOptions {
    fn default() -> Self {
        ImportOptions {
            key_field: None,
            is_on_existing_given: false,
            asks_about_known_rows: false,
            time_field: None,
            time_format: None,
            time_zone: None,
            on_existing: OnExisting::default(),
            on_error: OnError::default(),
            mark_missing: false,
            missing_max: None,
            state: None,
            batch: InsertMany::default().batch,
            records_at: None,
            records: false,
            as_is: false,
            round_decimals: false,
            keep_all: false,
            expand_dots: false,
            unpack: None,
            add_fields: Vec::new(),
            encoding: None,
            format: None,
            types: Vec::new(),
            separator: None,
            decimal: None,
            header: None,
            columns: Vec::new(),
            no_quotes: false,
            acks: false,
            observer: None,
            caller: Caller::default(),
        }
    }
}

impl ImportOptions {
    /// Returns `invalid_argument` if a value is invalid, or if options contradict each other.
    pub(super) fn check(&self) -> Result<()> {
        EventTime::new("time", self.time_format.as_deref(), self.time_zone.as_deref())?;
        added_fields::check_names(&self.add_fields)?;
        Err(Error::invalid(if self.mark_missing && self.on_existing != OnExisting::Revise {
            format!("{MARK_MISSING_OPTION} needs {}", ON_EXISTING_OPTION.with_value("revise"))
        } else if self.missing_max.is_some() && !self.mark_missing {
            format!("{MISSING_MAX} needs {MARK_MISSING_OPTION}")
        } else if self.mark_missing && self.state.is_some() {
            format!(
                "{MARK_MISSING_OPTION} needs the whole input, so it cannot be combined with {STATE}"
            )
        } else if self.mark_missing && !self.add_fields.is_empty() {
            format!(
                "{MARK_MISSING_OPTION} would also end the records with other values of {ADD_FIELDS_OPTION}; import each source into its own collection"
            )
        } else if self.as_is && self.records {
            format!("{AS_IS_OPTION} cannot be combined with {RECORDS_OPTION}")
        } else if self.as_is && self.records_at.is_some() {
            format!("{AS_IS_OPTION} cannot be combined with {RECORDS_AT_OPTION}")
        } else if !(1..=BATCH_MAX).contains(&self.batch) {
            format!("{BATCH} must be from 1 to {BATCH_MAX}, got {}", self.batch)
        } else if let Some((byte, Err(reason))) = self.separator.map(|it| (it, check_separator(it)))
        {
            format!("invalid {SEPARATOR} {:?}: {reason}", char::from(byte))
        } else {
            return Ok(());
        }))
    }

    /// Whether an option describes the event time.
    pub(super) fn has_time_options(&self) -> bool {
        self.time_field.is_some() || self.time_format.is_some() || self.time_zone.is_some()
    }

    pub(super) fn adds_fields(&self) -> bool {
        self.add_fields.iter().any(|(_, value)| !value.is_empty())
    }

    /// Whether an option can read rows of a file that an import without it leaves out.
    pub(super) fn may_select_other_rows(&self) -> bool {
        self.as_is || self.header.is_some()
    }

    /// The place of the documents in the input.
    pub(super) fn records_location(&self) -> RecordsLocation {
        match &self.records_at {
            Some(path) => RecordsLocation::List(path.split('.').map(str::to_owned).collect()),
            None if self.as_is || self.records => RecordsLocation::TopLevel,
            None => RecordsLocation::AutoDetect,
        }
    }

    /// The options for the reader of tables.
    pub(super) fn table_options(&self) -> TableOptions {
        TableOptions {
            format: self.format,
            types: self.types.clone(),
            separator: self.separator,
            decimal: self.decimal,
            header_line: self.header,
            columns: self.columns.clone(),
            no_quotes: self.no_quotes,
            is_plain: self.as_is,
            keeps_all: self.keep_all,
            ..TableOptions::default()
        }
    }
}
