//! Makes and checks period files, which have every revision and erasure of a time range, with the proof that
//! none is missing.

use crate::database::NativeDatabase;
use crate::error::Result;

/// A period of commit times and its reader.
#[derive(Clone, Debug, uniffi::Record)]
pub struct NativePeriod {
    /// Its first day or moment.
    pub since: Option<String>,
    /// Its last day or moment.
    pub until: Option<String>,
    /// The time zone in which days begin.
    pub time_zone: Option<String>,
    /// The reader's keys, or the name of their file.
    pub verifier_key: Option<String>,
}

#[uniffi::export]
impl NativeDatabase {
    /// Writes the period file to `path`, and returns its report.
    pub fn prove_period(
        &self,
        collection: &str,
        path: &str,
        period: NativePeriod,
    ) -> Result<String> {
        files::prove(&self.0.collection(collection), path, period)
    }
}

/// Checks a period file offline, and returns its report. The file `export_path` gets the proven records.
#[uniffi::export]
pub fn check_period_offline(
    path: &str,
    period: NativePeriod,
    collection: Option<String>,
    export_path: Option<String>,
) -> Result<String> {
    files::check(path, period, collection, export_path)
}

#[cfg(feature = "periods")]
mod files {
    use blockdb_evidence::{CheckPeriodOptions, PeriodOptions, PeriodReport};

    use super::{NativePeriod, Result};

    pub fn prove(
        collection: &blockdb::Collection,
        path: &str,
        period: NativePeriod,
    ) -> Result<String> {
        report_warnings_and_encode(&blockdb_evidence::prove_period(
            collection,
            path,
            &to_period_options(period),
        )?)
    }

    pub fn check(
        path: &str,
        period: NativePeriod,
        collection: Option<String>,
        export: Option<String>,
    ) -> Result<String> {
        let options = CheckPeriodOptions {
            period: to_period_options(period),
            collection,
            export: export.map(Into::into),
        };
        report_warnings_and_encode(&blockdb_evidence::check_period(path, &options)?)
    }

    fn to_period_options(period: NativePeriod) -> PeriodOptions {
        let NativePeriod { since, until, time_zone, verifier_key } = period;
        PeriodOptions { since, until, time_zone, verifier_key }
    }

    fn report_warnings_and_encode(report: &PeriodReport) -> Result<String> {
        report.warnings.iter().cloned().for_each(crate::warning::warn);
        crate::database::to_json(report)
    }
}

#[cfg(not(feature = "periods"))]
mod files {
    use super::{NativePeriod, Result};

    pub fn prove(_: &blockdb::Collection, _: &str, _: NativePeriod) -> Result<String> {
        unsupported()
    }

    pub fn check(_: &str, _: NativePeriod, _: Option<String>, _: Option<String>) -> Result<String> {
        unsupported()
    }

    fn unsupported() -> Result<String> {
        let detail = "this library was built without the feature `periods`, as for phones; use `blockdb evidence` and `blockdb check`";
        Err(blockdb::Error::new(blockdb::Code::Unsupported, detail).into())
    }
}
