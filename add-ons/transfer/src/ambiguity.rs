//! Inputs that can be read in several ways. Stored records cannot be taken back, so the user chooses before an import begins.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use blockdb::Error;

use crate::input::format_type_option;
use crate::option_names::{self, Caller};
use crate::{ColumnType, DecimalSeparator, Encoding, ImportOptions, OnExisting};

/// A question about an input, and its possible answers.
#[derive(Clone, Debug)]
pub struct Ambiguity {
    /// What is unclear.
    pub cause: String,
    /// The ways to read the input.
    pub choices: Vec<AmbiguityChoice>,
}

/// One way to read an input. Formatting it gives its options as the caller has to write them.
#[derive(Clone, Debug)]
pub struct AmbiguityChoice {
    /// Its result, in words.
    pub meaning: String,
    settings: Vec<ImportSetting>,
}

/// An option that resolves an ambiguity.
#[derive(Clone, Debug)]
pub(crate) enum ImportSetting {
    /// The name and the value of a constant field.
    AddField(String, String),
    /// Stores documents unchanged, even if the input is a known export format.
    AsIs,
    Columns(Vec<String>),
    Decimal(DecimalSeparator),
    Encoding(Encoding),
    Header(u64),
    /// Stores values that would be rejected in another form, mostly as text.
    KeepAll,
    /// The field whose array has the documents.
    RecordsAt(String),
    Separator(u8),
    /// Leaves out the rows that are stored already.
    SkipExisting,
    /// Stores known rows again, as an import does that cannot ask. It needs no option.
    StoreKnownRows,
    TimeField(String),
    TimeFormat(String),
    Type(String, ColumnType),
}

impl AmbiguityChoice {
    pub(crate) fn new(meaning: impl Into<String>, settings: impl Into<Vec<ImportSetting>>) -> Self {
        AmbiguityChoice { meaning: meaning.into(), settings: settings.into() }
    }

    /// Adds its options to those of an import.
    pub fn apply(&self, options: &mut ImportOptions) {
        for setting in self.settings.iter().cloned() {
            match setting {
                ImportSetting::AddField(name, value) => {
                    options.add_fields.retain(|it| it.0 != name);
                    options.add_fields.push((name, value));
                }
                ImportSetting::SkipExisting => options.on_existing = OnExisting::Skip,
                ImportSetting::StoreKnownRows => options.asks_about_known_rows = false,
                ImportSetting::AsIs => options.as_is = true,
                ImportSetting::Columns(names) => options.columns = names,
                ImportSetting::Header(line) => options.header = Some(line),
                ImportSetting::Decimal(decimal) => options.decimal = Some(decimal),
                ImportSetting::Encoding(encoding) => options.encoding = Some(encoding),
                ImportSetting::KeepAll => options.keep_all = true,
                ImportSetting::RecordsAt(field) => options.records_at = Some(field),
                ImportSetting::Separator(separator) => options.separator = Some(separator),
                ImportSetting::TimeField(field) => options.time_field = Some(field),
                ImportSetting::TimeFormat(format) => options.time_format = Some(format),
                ImportSetting::Type(column, kind) => options.types.push((column, kind)),
            }
        }
    }
}

impl fmt::Display for AmbiguityChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let option_texts = self.settings.iter().map(|setting| match setting {
            ImportSetting::AddField(name, value) => option_names::added_field_option(name, value),
            ImportSetting::SkipExisting => option_names::ON_EXISTING_OPTION.with_value("skip"),
            ImportSetting::StoreKnownRows => String::new(),
            ImportSetting::AsIs => option_names::AS_IS_OPTION.to_string(),
            ImportSetting::Columns(names) => option_names::columns_option(names),
            ImportSetting::Header(line) => option_names::HEADER_OPTION.with_value(line),
            ImportSetting::Decimal(decimal) => option_names::DECIMAL.with_value(decimal.name()),
            ImportSetting::Encoding(encoding) => option_names::ENCODING.with_value(encoding.name()),
            ImportSetting::KeepAll => option_names::KEEP_ALL_OPTION.to_string(),
            ImportSetting::RecordsAt(field) => option_names::RECORDS_AT_OPTION.with_value(field),
            ImportSetting::Separator(byte) => option_names::SEPARATOR.with_value(char::from(*byte)),
            ImportSetting::TimeField(field) => option_names::TIME_FIELD.with_value(field),
            ImportSetting::TimeFormat(format) => option_names::TIME_FORMAT.with_value(format),
            ImportSetting::Type(column, kind) => format_type_option(column, *kind),
        });
        let separator = if Caller::current() == Caller::Command { " " } else { ", " };
        f.write_str(&option_texts.collect::<Vec<_>>().join(separator))
    }
}

impl Ambiguity {
    /// The error for a caller who cannot be asked.
    pub fn to_error(&self) -> Error {
        let choices: Vec<String> =
            self.choices.iter().map(|choice| format!("{choice} ({})", choice.meaning)).collect();
        Error::invalid(format!("{}; add {}", self.cause, choices.join(", or ")))
    }
}

/// Keeps the first ambiguity of an import, because its error has only a text. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct AmbiguityRecorder(Arc<RecorderState>);

#[derive(Debug, Default)]
struct RecorderState {
    first_ambiguity: OnceLock<Ambiguity>,
    has_begun_writing: AtomicBool,
}

impl AmbiguityRecorder {
    /// Records an ambiguity, and returns its error.
    pub(crate) fn record_and_make_error(
        &self,
        cause: String,
        choices: impl Into<Vec<AmbiguityChoice>>,
    ) -> Error {
        let ambiguity = Ambiguity { cause, choices: choices.into() };
        let error = ambiguity.to_error();
        self.0.first_ambiguity.get_or_init(|| ambiguity);
        error
    }

    /// Notes that the import begins to write, so that it cannot simply be repeated with an answer.
    pub(crate) fn mark_writing_begun(&self) {
        self.0.has_begun_writing.store(true, Ordering::Relaxed);
    }

    /// The first ambiguity, unless the import has begun to write.
    pub fn first(&self) -> Option<Ambiguity> {
        self.0
            .first_ambiguity
            .get()
            .filter(|_| !self.0.has_begun_writing.load(Ordering::Relaxed))
            .cloned()
    }
}
