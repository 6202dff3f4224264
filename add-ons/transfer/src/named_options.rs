//! Import and export for the packages of other languages. Options arrive as an object with the names of the caller's
//! language, and reports leave as JSON. So all languages accept the same values, and give the same errors.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use blockdb::api::calls::run_blocking;
use blockdb::{Code, Db, Error, LogBound, Object, OnError, Result, Value};
use serde::Serialize;

use crate::input::{declarable_type_by_name, parse_separator};
use crate::option_names::{self, OptionName};
use crate::{
    Caller, DecimalSeparator, Encoding, ExportOptions, FileFormat, ImportOptions, InputFormat,
    Observer, OnExisting, PeriodBound,
};

/// Maximum number of characters of an invalid value in a message.
const SHOWN_CHARS_MAX: usize = 60;

/// A call of another language.
#[derive(Debug)]
pub struct TransferCall {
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
impl TransferCall {
    /// [`import_files`](crate::import_files)
    pub fn import_files(self, db: &Db, files: &[PathBuf]) -> Result<String> {
        let options = self.caller.run_as_caller(|| self.import_options())?;
        to_json(&run_blocking(|| crate::import_files(db, &self.collection, files, &options))?)
    }

    /// [`preview_import`](crate::preview_import)
    pub fn preview_import(self, db: &Db, files: &[PathBuf]) -> Result<String> {
        let options = self.caller.run_as_caller(|| self.import_options())?;
        to_json(&run_blocking(|| crate::preview_import(db, &self.collection, files, &options))?)
    }

    /// [`export_file`](crate::export_file)
    pub fn export_file(self, db: &Db, path: &Path) -> Result<String> {
        let options = self.caller.run_as_caller(|| self.export_options(path))?;
        to_json(&run_blocking(|| {
            crate::export_file(&db.collection(&self.collection), path, &options)
        })?)
    }

    fn import_options(&self) -> Result<ImportOptions> {
        let mut reader = OptionReader::new(&self.options);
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
            // The text format of PostgreSQL's `COPY`.
            ("copy", InputFormat::Copy),
        ];
        let decimals = [("point", DecimalSeparator::Point), ("comma", DecimalSeparator::Comma)];
        let parse_column_types = |value: &Value| {
            let declared = |(column, kind): (&str, &Value)| {
                Some((column.to_owned(), declarable_type_by_name(kind.as_str()?)?))
            };
            value.as_object()?.iter().map(declared).collect::<Option<Vec<_>>>()
        };
        let parse_added_fields = |value: &Value| {
            let field = |(name, text): (&str, &Value)| Some((name.into(), text.as_str()?.into()));
            value.as_object()?.iter().map(field).collect::<Option<Vec<_>>>()
        };
        let expected_types =
            r#"names of columns with "text", "int", "float", "debit", "bool" or "timestamp""#;
        let batch =
            reader.take_u64(option_names::BATCH)?.map(|it| it.try_into().unwrap_or(usize::MAX));
        let on_existing = reader.take_choice(option_names::ON_EXISTING_OPTION, &on_existing)?;
        let options = ImportOptions {
            key_field: reader.take_string(option_names::KEY_FIELD_OPTION)?,
            on_existing: on_existing.unwrap_or_default(),
            on_error: reader.take_choice(option_names::ON_ERROR, &on_error)?.unwrap_or_default(),
            mark_missing: reader.take_bool(option_names::MARK_MISSING_OPTION)?,
            missing_max: reader.take_u64(option_names::MISSING_MAX)?,
            state: reader.take_string(option_names::STATE)?.map(PathBuf::from),
            batch: batch.unwrap_or(defaults.batch),
            records_at: reader.take_string(option_names::RECORDS_AT_OPTION)?,
            records: reader.take_bool(option_names::RECORDS_OPTION)?,
            as_is: reader.take_bool(option_names::AS_IS_OPTION)?,
            round_decimals: reader.take_bool(option_names::ROUND_DECIMALS_OPTION)?,
            keep_all: reader.take_bool(option_names::KEEP_ALL_OPTION)?,
            expand_dots: reader.take_bool(option_names::EXPAND_DOTS_OPTION)?,
            unpack: reader.take_string(option_names::UNPACK_OPTION)?,
            add_fields: reader
                .take(
                    option_names::ADD_FIELDS_OPTION,
                    "names of fields with strings",
                    parse_added_fields,
                )?
                .unwrap_or_default(),
            encoding: reader.take_parsed(option_names::ENCODING, Encoding::parse)?,
            format: reader.take_choice(option_names::INPUT_FORMAT, &formats)?,
            types: reader
                .take(option_names::TYPES_OPTION, expected_types, parse_column_types)?
                .unwrap_or_default(),
            separator: reader.take_parsed(option_names::SEPARATOR, parse_separator)?,
            decimal: reader.take_choice(option_names::DECIMAL, &decimals)?,
            header: reader.take_u64(option_names::HEADER_OPTION)?,
            columns: reader
                .take(option_names::COLUMNS_OPTION, "a list of names", as_string_list)?
                .unwrap_or_default(),
            no_quotes: reader.take_bool(option_names::NO_QUOTES)?,
            time_field: reader.take_string(option_names::TIME_FIELD)?,
            time_format: reader.take_string(option_names::TIME_FORMAT)?,
            time_zone: reader.take_string(option_names::TIME_ZONE)?,
            is_on_existing_given: on_existing.is_some(),
            asks_about_known_rows: false,
            acks: false,
            observer: Some(self.observer.clone()),
            caller: self.caller,
        };
        reader.finish()?;
        Ok(options)
    }

    fn export_options(&self, path: &Path) -> Result<ExportOptions> {
        let mut reader = OptionReader::new(&self.options);
        let formats = [
            ("jsonl", FileFormat::Jsonl),
            ("csv", FileFormat::Csv),
            ("parquet", FileFormat::Parquet),
        ];
        // A text with a comma is a list in the notation of the command, and would become a single empty column.
        let parse_single_name =
            |value: &Value| value.as_str().filter(|it| !it.contains(',')).map(str::to_owned);
        let parse_names =
            |value: &Value| as_string_list(value).or_else(|| Some(vec![parse_single_name(value)?]));
        let filter = |value: &Value| value.as_object().cloned();
        let as_of = match (
            reader.take_log_bound(option_names::AS_OF)?,
            reader.take_u64(option_names::AS_OF_SEQ)?,
        ) {
            (Some(_), Some(_)) => {
                let time = option_names::AS_OF;
                let seq = option_names::AS_OF_SEQ;
                let detail = format!("{time} and {seq} are both given; use only one of them");
                return Err(Error::invalid(detail));
            }
            (time, seq) => time.or(seq.map(LogBound::from)),
        };
        let options = ExportOptions {
            format: reader
                .take_choice(option_names::EXPORT_FORMAT_OPTION, &formats)?
                .unwrap_or(FileFormat::from_file_name(path)),
            fields: reader
                .take(
                    option_names::FIELDS_OPTION,
                    "a list of names, or one name without a comma",
                    parse_names,
                )?
                .unwrap_or_default(),
            documents: reader.take_bool(option_names::DOCUMENTS)?,
            extended_json: reader.take_bool(option_names::EXTENDED_JSON)?,
            filter: reader
                .take(option_names::FILTER, "an object with conditions", filter)?
                .unwrap_or_default(),
            newest: reader.take_bool(option_names::NEWEST_OPTION)?,
            all_revisions: reader.take_bool(option_names::ALL_REVISIONS)?,
            as_of,
            after: reader.take_log_bound(option_names::AFTER)?,
            since: reader.take_time(option_names::SINCE)?,
            until: reader.take_time(option_names::UNTIL)?,
            time: reader.take_string(option_names::TIME)?,
            time_zone: reader.take_string(option_names::TIME_ZONE)?,
            skip_damaged: reader.take_bool(option_names::SKIP_DAMAGED)?,
            observer: Some(self.observer.clone()),
            caller: self.caller,
        };
        reader.finish()?;
        Ok(options)
    }
}

/// The options of a call, while they are read.
struct OptionReader<'a> {
    options: &'a Object,
    /// The names of all options that were asked for.
    known_names: Vec<String>,
}

impl<'a> OptionReader<'a> {
    fn new(options: &'a Object) -> Self {
        OptionReader { options, known_names: Vec::new() }
    }

    /// Reads an option. If `read` returns `None`, the error says what is `expected`.
    fn take<T>(
        &mut self,
        option: OptionName,
        expected: &str,
        read: impl FnOnce(&Value) -> Option<T>,
    ) -> Result<Option<T>> {
        let name_in_caller_language = option.name();
        self.known_names.push(name_in_caller_language.clone());
        let value = self.options.get(&name_in_caller_language).filter(|value| !value.is_null());
        let invalid_error = |value| {
            Error::invalid(format!(
                "{name_in_caller_language} must be {expected}, got {}",
                truncate_for_message(value)
            ))
        };
        value.map(|value| read(value).ok_or_else(|| invalid_error(value))).transpose()
    }

    fn take_bool(&mut self, option: OptionName) -> Result<bool> {
        let expected =
            if Caller::current() == Caller::Python { "True or False" } else { "true or false" };
        Ok(self.take(option, expected, Value::as_bool)?.unwrap_or_default())
    }

    fn take_u64(&mut self, option: OptionName) -> Result<Option<u64>> {
        self.take(option, "a whole number from 0", as_u64)
    }

    fn take_string(&mut self, option: OptionName) -> Result<Option<String>> {
        self.take(option, "a string", |value| value.as_str().map(str::to_owned))
    }

    fn take_choice<T: Copy>(
        &mut self,
        option: OptionName,
        choices: &[(&str, T)],
    ) -> Result<Option<T>> {
        let words: Vec<String> = choices.iter().map(|(word, _)| format!("{word:?}")).collect();
        self.take(option, &format!("one of {}", words.join(", ")), |value| {
            choices.iter().find(|(word, _)| value.as_str() == Some(word)).map(|(_, it)| *it)
        })
    }

    fn take_parsed<T>(
        &mut self,
        option: OptionName,
        parse: fn(&str) -> Result<T, String>,
    ) -> Result<Option<T>> {
        let Some(text) = self.take_string(option)? else { return Ok(None) };
        let invalid_error = |why| Error::invalid(format!("invalid {option} {text:?}: {why}"));
        parse(&text).map(Some).map_err(invalid_error)
    }

    fn take_log_bound(&mut self, option: OptionName) -> Result<Option<LogBound>> {
        let expected =
            "a sequence number, a time such as 2026-03-03T12:00:00Z, or both as SEQ@TIME";
        self.take(option, expected, |value| match value {
            Value::Timestamp(time) => Some(LogBound::from(*time)),
            Value::String(text) => LogBound::parse(text).ok(),
            other => as_u64(other).map(LogBound::from),
        })
    }

    fn take_time(&mut self, option: OptionName) -> Result<Option<PeriodBound>> {
        let expected =
            r#"a time, a day such as "2026-03-03" or "today", or a time ago such as "2h""#;
        self.take(option, expected, |value| match value {
            Value::Timestamp(time) => Some(PeriodBound::from(*time)),
            Value::String(text) => PeriodBound::parse(text).ok(),
            other => as_u64(other).map(PeriodBound::from),
        })
    }

    /// Returns an error if the call has an option that was not asked for.
    fn finish(mut self) -> Result<()> {
        self.known_names.sort();
        let is_known = |name: &str| self.known_names.iter().any(|known| known == name);
        match self.options.iter().find(|(name, _)| !is_known(name)) {
            None => Ok(()),
            Some((name, _)) => Err(Error::invalid(format!(
                "there is no option {name:?}; options are {}",
                self.known_names.join(", ")
            ))),
        }
    }
}

fn as_u64(value: &Value) -> Option<u64> {
    value.as_i64()?.try_into().ok()
}

fn as_string_list(value: &Value) -> Option<Vec<String>> {
    value.as_array()?.iter().map(|item| item.as_str().map(str::to_owned)).collect()
}

fn truncate_for_message(value: &Value) -> String {
    let mut text = serde_json::json!(value).to_string();
    if let Some((end, _)) = text.char_indices().nth(SHOWN_CHARS_MAX) {
        text.replace_range(end.., "…");
    }
    text
}

fn to_json(report: &impl Serialize) -> Result<String> {
    serde_json::to_string(report).map_err(|error| Error::new(Code::Internal, error.to_string()))
}
