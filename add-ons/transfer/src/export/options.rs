//! The options of an export.

use std::sync::Arc;

use blockdb::{Error, LogBound, Object, Result};

use super::format::FileFormat;
use crate::option_names::{
    self, AFTER, ALL_REVISIONS, AS_OF, DOCUMENTS, EXPORT_FORMAT_OPTION, EXTENDED_JSON,
    FIELDS_OPTION, NEWEST_OPTION, SKIP_DAMAGED,
};
use crate::period::COMMIT_TIME_FIELD;
use crate::{Caller, Observer, PeriodBound};

/// The options of [`export_file`](crate::export_file). By default, the whole log is written as JSON lines. A table, plain
/// documents and a filter have the records of a query. Set options with `..Default::default()`, because later versions can have more.
#[derive(Clone, Debug, Default)]
pub struct ExportOptions {
    /// The format of the file. [`FileFormat::from_file_name`] returns the one that fits its name.
    pub format: FileFormat,
    /// The columns of a table: fields of the documents, `$key`, `$seq`, `$revision`, `$time`, `$actor` and `$transaction`.
    /// By default each field has a column.
    pub fields: Vec<String>,
    /// Writes only the documents, without key, revision and time.
    pub documents: bool,
    /// Writes only the documents, as MongoDB Extended JSON.
    pub extended_json: bool,
    /// Writes only records that match this filter.
    pub filter: Object,
    /// Writes only the newest revision of each key, without soft-deleted records.
    pub newest: bool,
    /// Writes all revisions, also to a table or with a filter.
    pub all_revisions: bool,
    /// Like `newest`, for the state at this time or after this sequence number.
    pub as_of: Option<LogBound>,
    /// Writes only records after this position, such as the [`ExportReport::next`](crate::ExportReport::next) of an earlier
    /// export.
    pub after: Option<LogBound>,
    /// Writes only records at or after this time.
    pub since: Option<PeriodBound>,
    /// Writes only records up to this time, to the end of this day, or up to this sequence number.
    pub until: Option<PeriodBound>,
    /// The time zone in which the days of `since` and `until` begin, such as `Europe/Zurich` (default: UTC).
    pub time_zone: Option<String>,
    /// The field whose times `since` and `until` limit, or `$time` for the commit time. A collection with an event time
    /// needs it for a period.
    pub time: Option<String>,
    /// Leaves out damaged records. If there are any, the export writes all others, and then fails with `corrupt`.
    pub skip_damaged: bool,
    /// Receives progress and notes, and can cancel the export.
    pub observer: Option<Arc<dyn Observer>>,
    /// The interface whose options the messages name.
    pub caller: Caller,
}

impl ExportOptions {
    /// Returns `invalid_argument` if options contradict each other. An export checks this itself.
    pub fn check(&self) -> Result<()> {
        let conflict =
            // Within the closure, options are printed with the names of the caller's interface.
            self.caller.run_as_caller(|| self.option_conflict().or_else(|| self.format_conflict()));
        conflict.map_or(Ok(()), |detail| Err(Error::invalid(detail)))
    }

    /// Whether the export has all revisions. Otherwise it has the records of a query, because a reader who sees no
    /// revision numbers, or only the matching revisions, would take a replaced one for current.
    pub(super) fn reads_log(&self) -> bool {
        let has_field_period = self.time.as_deref().is_some_and(|it| it != COMMIT_TIME_FIELD)
            && (self.since.is_some() || self.until.is_some());
        let is_copy = self.format == FileFormat::Jsonl
            && !(self.documents || self.extended_json || has_field_period)
            && self.filter.is_empty();
        self.all_revisions || self.after.is_some() || is_copy && !self.names_a_state()
    }

    /// Whether the caller has asked for the state of one moment.
    pub(super) fn names_a_state(&self) -> bool {
        self.newest || self.as_of.is_some_and(|moment| moment != LogBound::Open)
    }

    fn option_conflict(&self) -> Option<String> {
        let after = (AFTER, self.after.is_some());
        let as_of = (AS_OF, self.as_of.is_some());
        let newest = (NEWEST_OPTION, self.newest);
        let skip_damaged = (SKIP_DAMAGED, self.skip_damaged);
        let output_forms = ((DOCUMENTS, self.documents), (EXTENDED_JSON, self.extended_json));
        let all_revisions = (ALL_REVISIONS, self.all_revisions);
        let pairs = [
            (all_revisions, newest),
            (all_revisions, as_of),
            (after, newest),
            (after, as_of),
            (skip_damaged, newest),
            (skip_damaged, as_of),
            output_forms,
        ];
        let ((one, _), (other, _)) = pairs.into_iter().find(|(one, other)| one.1 && other.1)?;
        Some(format!("{one} cannot be combined with {other}"))
    }

    fn format_conflict(&self) -> Option<String> {
        let format = |name: &str| EXPORT_FORMAT_OPTION.with_value(name);
        let either = |one: &str, other: &str| match self.caller {
            Caller::Command => format!("{} or {other}", format(one)),
            _ => format!("{} or {}", format(one), format(other)),
        };
        Some(match self.format {
            FileFormat::Jsonl if !self.fields.is_empty() => format!(
                "{FIELDS_OPTION} needs {}; for JSON, use {}",
                either("csv", "parquet"),
                option_names::cli_or_library_text(
                    "blockdb find NAME '{}' --fields",
                    "find with fields"
                )
            ),
            FileFormat::Csv | FileFormat::Parquet if self.extended_json => {
                format!("{EXTENDED_JSON} needs {}", format("jsonl"))
            }
            FileFormat::Csv if self.skip_damaged && self.fields.is_empty() => {
                format!("{SKIP_DAMAGED} with {} needs {FIELDS_OPTION}", format("csv"))
            }
            FileFormat::Parquet if self.skip_damaged => {
                format!("{SKIP_DAMAGED} needs {}", either("jsonl", "csv"))
            }
            _ if self.skip_damaged && !self.reads_log() => {
                format!(
                    "{SKIP_DAMAGED} cannot tell which revision is the newest; add {ALL_REVISIONS}"
                )
            }
            _ => return None,
        })
    }
}
