//! Inputs that can be read in several ways. Stored records cannot be taken back, so the user chooses before an import begins.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use blockdb::Error;

use crate::advice::{self, Caller};
use crate::input::type_option;
use crate::{ColumnType, Decimal, Encoding, ImportOptions};

/// A question about an input, and its possible answers.
#[derive(Clone, Debug)]
pub struct Doubt {
    /// What is unclear.
    pub cause: String,
    /// The ways to read the input.
    pub choices: Vec<Choice>,
}

/// One way to read an input. Formatting it gives its options as the caller has to write them.
#[derive(Clone, Debug)]
pub struct Choice {
    /// Its result, in words.
    pub meaning: String,
    settings: Vec<Setting>,
}

/// An option that decides a doubt.
#[derive(Clone, Debug)]
pub(crate) enum Setting {
    AsIs,
    Columns(Vec<String>),
    Decimal(Decimal),
    Encoding(Encoding),
    Header(u64),
    KeepAll,
    RecordsAt(String),
    Separator(u8),
    TimeFormat(String),
    Type(String, ColumnType),
}

impl Choice {
    pub(crate) fn new(meaning: impl Into<String>, settings: impl Into<Vec<Setting>>) -> Self {
        Choice { meaning: meaning.into(), settings: settings.into() }
    }

    /// Adds its options to those of an import.
    pub fn apply(&self, options: &mut ImportOptions) {
        for setting in self.settings.iter().cloned() {
            match setting {
                Setting::AsIs => options.as_is = true,
                Setting::Columns(names) => options.columns = names,
                Setting::Header(line) => options.header = Some(line),
                Setting::Decimal(decimal) => options.decimal = Some(decimal),
                Setting::Encoding(encoding) => options.encoding = Some(encoding),
                Setting::KeepAll => options.keep_all = true,
                Setting::RecordsAt(field) => options.records_at = Some(field),
                Setting::Separator(separator) => options.separator = Some(separator),
                Setting::TimeFormat(format) => options.time_format = Some(format),
                Setting::Type(column, kind) => options.types.push((column, kind)),
            }
        }
    }
}

impl fmt::Display for Choice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let written = self.settings.iter().map(|setting| match setting {
            Setting::AsIs => advice::AS_IS.to_string(),
            Setting::Columns(names) => advice::columns(names),
            Setting::Header(line) => advice::HEADER.with(line),
            Setting::Decimal(Decimal::Point) => advice::DECIMAL.with("point"),
            Setting::Decimal(Decimal::Comma) => advice::DECIMAL.with("comma"),
            Setting::Encoding(encoding) => advice::ENCODING.with(encoding.name()),
            Setting::KeepAll => advice::KEEP_ALL.to_string(),
            Setting::RecordsAt(field) => advice::RECORDS_AT.with(field),
            Setting::Separator(byte) => advice::SEPARATOR.with(char::from(*byte)),
            Setting::TimeFormat(format) => advice::TIME_FORMAT.with(format),
            Setting::Type(column, kind) => type_option(column, *kind),
        });
        let between = if Caller::here() == Caller::Command { " " } else { ", " };
        f.write_str(&written.collect::<Vec<_>>().join(between))
    }
}

impl Doubt {
    /// The error for a caller who cannot be asked.
    pub fn to_error(&self) -> Error {
        let choices: Vec<String> =
            self.choices.iter().map(|choice| format!("{choice} ({})", choice.meaning)).collect();
        Error::invalid(format!("{}; add {}", self.cause, choices.join(", or ")))
    }
}

/// Keeps the first doubt of an import, because its error has only a text. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Doubts(Arc<Raised>);

#[derive(Debug, Default)]
struct Raised {
    first: OnceLock<Doubt>,
    is_closed: AtomicBool,
}

impl Doubts {
    /// Keeps a doubt, and returns its error.
    pub(crate) fn raise(&self, cause: String, choices: impl Into<Vec<Choice>>) -> Error {
        let doubt = Doubt { cause, choices: choices.into() };
        let error = doubt.to_error();
        self.0.first.get_or_init(|| doubt);
        error
    }

    /// Notes that the import begins to write, so that it cannot simply be repeated with an answer.
    pub(crate) fn close(&self) {
        self.0.is_closed.store(true, Ordering::Relaxed);
    }

    /// The first doubt, unless the import has begun to write.
    pub fn first(&self) -> Option<Doubt> {
        self.0.first.get().filter(|_| !self.0.is_closed.load(Ordering::Relaxed)).cloned()
    }
}
