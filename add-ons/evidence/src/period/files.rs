//! Makes and checks a period file in one call each, for programs in all languages.

use std::path::{Path, PathBuf};

use blockdb::api::calls::run_blocking;
use blockdb::api::witnessed::ProofRecipient;
use blockdb::proof::period::Period;
use blockdb::proof::{Assessment, Reader};
use blockdb::unstable::system::Host;
use blockdb::{AnswerOptions, Collection, Document, Error, Object, Result, Timestamp, Trust};
use blockdb_transfer::files::{open, replace_file_with};
use blockdb_transfer::period;
use blockdb_transfer::steps::write_records;
use serde::Serialize;

use super::{PeriodReader, PeriodWriter};

/// A period of commit times and its reader. The same options make a file and require it.
#[derive(Clone, Debug, Default)]
pub struct PeriodOptions {
    /// Its first moment: a day such as `2026-03-01`, or a time in RFC 3339.
    pub since: Option<String>,
    /// Its last moment. A day counts to its end.
    pub until: Option<String>,
    /// The time zone in which days begin, such as `Europe/Zurich`. The default is UTC.
    pub time_zone: Option<String>,
    /// The reader's keys, or the name of their file. A check needs them, and takes `BLOCKDB_VERIFIER_KEY` by default.
    pub verifier_key: Option<String>,
}

/// Options of [`check_period`].
#[derive(Clone, Debug, Default)]
pub struct CheckPeriodOptions {
    /// The required period, and the trusted keys.
    pub period: PeriodOptions,
    /// The required collection.
    pub collection: Option<String>,
    /// A file that gets the proven records: JSON lines, or CSV or Parquet by its name.
    pub export: Option<PathBuf>,
}

/// What a period file contains.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct PeriodReport {
    /// The collection.
    pub collection: String,
    /// The number of revisions with a document.
    pub records: u64,
    /// The number of erased ones.
    pub erased: u64,
    /// The file is complete up to this time, in RFC 3339.
    pub time: String,
    /// What limits the file, such as an erasure or an early end. Show these sentences to the user.
    pub warnings: Vec<String>,
    /// The verdict of a check. `None` for a file that was only made.
    pub assessment: Option<Assessment>,
}

impl PeriodOptions {
    /// `None` without `since` and `until`.
    fn time_filter(&self) -> Result<Option<Document>> {
        let period = period::Period::parse(
            self.since.as_deref(),
            self.until.as_deref(),
            self.time_zone.as_deref(),
        )?;
        (!period.is_unbounded())
            .then(|| Document::from_value(&period.add_to_filter(Object::new())?))
            .transpose()
    }

    fn load_trust(&self) -> Result<Trust> {
        Trust::from_config(&Host::real().vfs, self.verifier_key.as_deref(), None)
    }
}

impl PeriodReport {
    fn new(collection: &str, period: &Period, findings: &Assessment) -> PeriodReport {
        PeriodReport {
            collection: collection.to_owned(),
            records: period.count,
            erased: period.erased.records(),
            time: Timestamp::from_micros(period.time_us).to_string(),
            warnings: findings.warnings().map(|it| it.text.clone()).collect(),
            assessment: None,
        }
    }
}

/// Writes every revision and erasure of a period to `path`, with the proof that none is missing. After an error, an earlier file of
/// this name is unchanged. Errors are those of [`PeriodWriter::begin`].
pub fn prove_period(
    collection: &Collection,
    path: impl AsRef<Path>,
    options: &PeriodOptions,
) -> Result<PeriodReport> {
    let path = path.as_ref();
    let filter = options
        .time_filter()?
        .ok_or_else(|| Error::invalid("the period is missing; give `since`, `until` or both"))?;
    let trust = options.verifier_key.is_some().then(|| options.load_trust()).transpose()?;
    let db = collection.db();
    let recipient =
        ProofRecipient { keys: trust.as_ref().map(Trust::keys), has_server: !db.is_embedded() };
    let evidence = run_blocking(|| {
        // For a table that is captured from PostgreSQL, the period refers to the commit times there.
        let filter = crate::to_source_time_filter(collection, filter)?;
        let writer = PeriodWriter::begin(&db, collection.name(), &filter, recipient)?;
        replace_file_with(path, |file| writer.write(file, path, &|_, _| {}))
    })?;

    let period = evidence.period.expect("a period file has a period");
    let mut findings = Assessment::default();
    period.assess(&mut findings);
    let mut report = PeriodReport::new(collection.name(), &period, &findings);
    if evidence.lacks_witnesses {
        report.warnings.push(format!(
            "the witnesses have not signed this file; {}",
            recipient.missing_witnesses_advice()
        ));
    }
    Ok(report)
}

/// Checks the period file at `path` offline.
///
/// Errors: `unverified` if it is of another period or collection, ends before the required period does, or lacks a proof that the keys
/// require; `integrity_violation` if it was changed, or is of another history.
pub fn check_period(path: impl AsRef<Path>, options: &CheckPeriodOptions) -> Result<PeriodReport> {
    let path = path.as_ref();
    let canonical = |path: &Path| path.canonicalize().ok();
    if options.export.as_deref().and_then(canonical).is_some_and(|it| Some(it) == canonical(path)) {
        return Err(Error::invalid("`export` needs the name of another file than the checked one"));
    }
    let filter = options.period.time_filter()?;
    let trust = options.period.load_trust()?;
    trust.require_key()?;
    let reader = Reader {
        now_us: Some(Host::real().clock.wall_us()),
        collection: options.collection.as_deref(),
        ..Reader::new(trust.keys())
    };

    let open_period_file = || PeriodReader::open(open(path)?, reader.keys);
    let required_query = AnswerOptions { filter: filter.as_ref(), ..AnswerOptions::default() };
    let checked = open_period_file()?.assess(&reader, required_query).map_err(|error| {
        Assessment::from_other_query_error(&error)
            .and_then(|it| it.to_result().err())
            .unwrap_or(error)
    })?;
    checked.assessment.to_result()?;
    if let Some(export) = &options.export {
        write_records(export, || Ok(open_period_file()?.records(&checked.verdict)))?;
    }
    let report = PeriodReport::new(
        &checked.verdict.collection,
        &checked.verdict.period,
        &checked.assessment,
    );
    Ok(PeriodReport { assessment: Some(checked.assessment), ..report })
}
