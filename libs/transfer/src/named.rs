//! Import and export for the packages of other languages. Options arrive as an object with the names of the caller's
//! language, and reports leave as JSON. So all languages accept the same values, and give the same errors.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use blockdb::api::calls::blocking;
use blockdb::{Code, Db, Error, LogBound, Object, OnError, Result, Value};
use serde::Serialize;

use crate::advice::{self, Opt};
use crate::input::{parse_separator, type_named};
use crate::{
    Caller, Decimal, Encoding, ExportOptions, FileFormat, ImportOptions, InputFormat, Observer,
    OnExisting, When,
};

/// Maximum number of characters of an invalid value in a message.
const SHOWN_CHARS_MAX: usize = 60;

/// A call of another language.
#[derive(Debug)]
pub struct Call {
    /// The language.
    pub caller: Caller,
    /// The name of the collection.
    pub collection: String,
    /// The options by their names in this language. Null stands for the default.
    pub options: Object,
    /// Cancels the call.
    pub observer: Arc<dyn Observer>,
}

// The packages make calls on threads that repeat a call after it has waited for a lock or a server. These calls consist
// of many operations, so they must block instead.
impl Call {
    /// [`import_files`](crate::import_files)
    pub fn import_files(self, db: &Db, files: &[PathBuf]) -> Result<String> {
        let options = self.caller.within(|| self.import_options())?;
        to_json(&blocking(|| crate::import_files(db, &self.collection, files, &options))?)
    }

    /// [`preview_import`](crate::preview_import)
    pub fn preview_import(self, db: &Db, files: &[PathBuf]) -> Result<String> {
        let options = self.caller.within(|| self.import_options())?;
        to_json(&blocking(|| crate::preview_import(db, &self.collection, files, &options))?)
    }

    /// [`export_file`](crate::export_file)
    pub fn export_file(self, db: &Db, path: &Path) -> Result<String> {
        let options = self.caller.within(|| self.export_options(path))?;
        to_json(&blocking(|| crate::export_file(&db.collection(&self.collection), path, &options))?)
    }

    fn import_options(&self) -> Result<ImportOptions> {
        let mut given = Given::new(&self.options);
        let defaults = ImportOptions::default();
        let on_existing = [
            ("reject", OnExisting::Reject),
            ("skip", OnExisting::Skip),
            ("revise", OnExisting::Revise),
        ];
        let on_error = [("stop", OnError::Stop), ("skip", OnError::Skip)];
        let formats = [
            ("json", InputFormat::Json),
            ("csv", InputFormat::Csv),
            ("tsv", InputFormat::Tsv),
            ("copy", InputFormat::Copy),
        ];
        let decimals = [("point", Decimal::Point), ("comma", Decimal::Comma)];
        let types = |value: &Value| {
            let declared = |(column, kind): (&str, &Value)| {
                Some((column.to_owned(), type_named(kind.as_str()?)?))
            };
            value.as_object()?.iter().map(declared).collect::<Option<Vec<_>>>()
        };
        let expected_types =
            r#"names of columns with "text", "int", "float", "bool" or "timestamp""#;
        let batch = given.whole(advice::BATCH)?.map(|it| it.try_into().unwrap_or(usize::MAX));
        let on_existing = given.choice(advice::ON_EXISTING, &on_existing)?;
        let options = ImportOptions {
            key_field: given.text(advice::KEY_FIELD)?,
            on_existing: on_existing.unwrap_or_default(),
            on_error: given.choice(advice::ON_ERROR, &on_error)?.unwrap_or_default(),
            mark_missing: given.switch(advice::MARK_MISSING)?,
            missing_max: given.whole(advice::MISSING_MAX)?,
            state: given.text(advice::STATE)?.map(PathBuf::from),
            batch: batch.unwrap_or(defaults.batch),
            records_at: given.text(advice::RECORDS_AT)?,
            records: given.switch(advice::RECORDS)?,
            as_is: given.switch(advice::AS_IS)?,
            round_decimals: given.switch(advice::ROUND_DECIMALS)?,
            keep_all: given.switch(advice::KEEP_ALL)?,
            expand_dots: given.switch(advice::EXPAND_DOTS)?,
            unpack: given.text(advice::UNPACK)?,
            encoding: given.parsed(advice::ENCODING, Encoding::parse)?,
            format: given.choice(advice::FORMAT, &formats)?,
            types: given.take(advice::TYPES, expected_types, types)?.unwrap_or_default(),
            separator: given.parsed(advice::SEPARATOR, parse_separator)?,
            decimal: given.choice(advice::DECIMAL, &decimals)?,
            header: given.whole(advice::HEADER)?,
            columns: given.take(advice::COLUMNS, "a list of names", texts)?.unwrap_or_default(),
            no_quotes: given.switch(advice::NO_QUOTES)?,
            time_field: given.text(advice::TIME_FIELD)?,
            time_format: given.text(advice::TIME_FORMAT)?,
            time_zone: given.text(advice::TIME_ZONE)?,
            is_on_existing_given: on_existing.is_some(),
            acks: false,
            observer: Some(self.observer.clone()),
            caller: self.caller,
        };
        given.finish()?;
        Ok(options)
    }

    fn export_options(&self, path: &Path) -> Result<ExportOptions> {
        let mut given = Given::new(&self.options);
        let formats = [
            ("jsonl", FileFormat::Jsonl),
            ("csv", FileFormat::Csv),
            ("parquet", FileFormat::Parquet),
        ];
        // A text with a comma is a list in the notation of the command, and would become a single empty column.
        let single =
            |value: &Value| value.as_str().filter(|it| !it.contains(',')).map(str::to_owned);
        let names = |value: &Value| texts(value).or_else(|| Some(vec![single(value)?]));
        let filter = |value: &Value| value.as_object().cloned();
        let as_of = match (given.place(advice::AS_OF)?, given.whole(advice::AS_OF_SEQ)?) {
            (Some(_), Some(_)) => {
                let time = advice::AS_OF;
                let seq = advice::AS_OF_SEQ;
                let detail = format!("{time} and {seq} are both given; use only one of them");
                return Err(Error::invalid(detail));
            }
            (time, seq) => time.or(seq.map(LogBound::from)),
        };
        let options = ExportOptions {
            format: given
                .choice(advice::FILE_FORMAT, &formats)?
                .unwrap_or(FileFormat::of_file(path)),
            fields: given
                .take(advice::FIELDS, "a list of names, or one name without a comma", names)?
                .unwrap_or_default(),
            documents: given.switch(advice::DOCUMENTS)?,
            extended_json: given.switch(advice::EXTENDED_JSON)?,
            filter: given
                .take(advice::FILTER, "an object with conditions", filter)?
                .unwrap_or_default(),
            newest: given.switch(advice::NEWEST)?,
            as_of,
            after: given.place(advice::AFTER)?,
            since: given.when(advice::SINCE)?,
            until: given.when(advice::UNTIL)?,
            time: None,
            time_zone: given.text(advice::TIME_ZONE)?,
            skip_damaged: given.switch(advice::SKIP_DAMAGED)?,
            observer: Some(self.observer.clone()),
            caller: self.caller,
        };
        given.finish()?;
        Ok(options)
    }
}

/// The options of a call, while they are read.
struct Given<'a> {
    options: &'a Object,
    /// The names of all options that were asked for.
    known: Vec<String>,
}

impl<'a> Given<'a> {
    fn new(options: &'a Object) -> Self {
        Given { options, known: Vec::new() }
    }

    /// Reads an option. If `read` returns `None`, the error says what is `expected`.
    fn take<T>(
        &mut self,
        option: Opt,
        expected: &str,
        read: impl FnOnce(&Value) -> Option<T>,
    ) -> Result<Option<T>> {
        let name = option.name();
        self.known.push(name.clone());
        let value = self.options.get(&name).filter(|value| !value.is_null());
        let refused =
            |value| Error::invalid(format!("{name} must be {expected}, got {}", shown(value)));
        value.map(|value| read(value).ok_or_else(|| refused(value))).transpose()
    }

    fn switch(&mut self, option: Opt) -> Result<bool> {
        let expected =
            if Caller::here() == Caller::Python { "True or False" } else { "true or false" };
        Ok(self.take(option, expected, Value::as_bool)?.unwrap_or_default())
    }

    fn whole(&mut self, option: Opt) -> Result<Option<u64>> {
        self.take(option, "a whole number from 0", whole)
    }

    fn text(&mut self, option: Opt) -> Result<Option<String>> {
        self.take(option, "a string", |value| value.as_str().map(str::to_owned))
    }

    fn choice<T: Copy>(&mut self, option: Opt, choices: &[(&str, T)]) -> Result<Option<T>> {
        let words: Vec<String> = choices.iter().map(|(word, _)| format!("{word:?}")).collect();
        self.take(option, &format!("one of {}", words.join(", ")), |value| {
            choices.iter().find(|(word, _)| value.as_str() == Some(word)).map(|(_, it)| *it)
        })
    }

    fn parsed<T>(
        &mut self,
        option: Opt,
        parse: fn(&str) -> Result<T, String>,
    ) -> Result<Option<T>> {
        let Some(text) = self.text(option)? else { return Ok(None) };
        let refused = |why| Error::invalid(format!("invalid {option} {text:?}: {why}"));
        parse(&text).map(Some).map_err(refused)
    }

    fn place(&mut self, option: Opt) -> Result<Option<LogBound>> {
        let expected =
            "a sequence number, a time such as 2026-03-03T12:00:00Z, or both as SEQ@TIME";
        self.take(option, expected, |value| match value {
            Value::Timestamp(time) => Some(LogBound::from(*time)),
            Value::String(text) => LogBound::parse(text).ok(),
            other => whole(other).map(LogBound::from),
        })
    }

    fn when(&mut self, option: Opt) -> Result<Option<When>> {
        let expected =
            r#"a time, a day such as "2026-03-03" or "today", or a time ago such as "2h""#;
        self.take(option, expected, |value| match value {
            Value::Timestamp(time) => Some(When::from(*time)),
            Value::String(text) => When::parse(text).ok(),
            other => whole(other).map(When::from),
        })
    }

    /// Returns an error if the call has an option that was not asked for.
    fn finish(mut self) -> Result<()> {
        self.known.sort();
        let is_known = |name: &str| self.known.iter().any(|known| known == name);
        match self.options.iter().find(|(name, _)| !is_known(name)) {
            None => Ok(()),
            Some((name, _)) => Err(Error::invalid(format!(
                "there is no option {name:?}; options are {}",
                self.known.join(", ")
            ))),
        }
    }
}

fn whole(value: &Value) -> Option<u64> {
    value.as_i64()?.try_into().ok()
}

fn texts(value: &Value) -> Option<Vec<String>> {
    value.as_array()?.iter().map(|item| item.as_str().map(str::to_owned)).collect()
}

fn shown(value: &Value) -> String {
    let mut text = serde_json::json!(value).to_string();
    if let Some((end, _)) = text.char_indices().nth(SHOWN_CHARS_MAX) {
        text.replace_range(end.., "…");
    }
    text
}

fn to_json(report: &impl Serialize) -> Result<String> {
    serde_json::to_string(report).map_err(|error| Error::new(Code::Internal, error.to_string()))
}
