//! The options that choose the records of an export.

use blockdb::{LogBound, Result};
use blockdb_transfer::ExportOptions;
use clap::Args;

use crate::args::{AsOfArgs, option_parser};
use crate::commands::records::find::parse_filter;
use crate::period::LogPeriodArgs;

/// The options that choose records.
#[derive(Args, Debug)]
pub struct ExportSelectionArgs {
    /// Only records that match this JSON object
    #[arg(long, value_name = "JSON")]
    filter: Option<String>,
    /// Only the newest revision of each key, without soft-deleted records
    #[arg(long, conflicts_with = "skip_damaged")]
    newest: bool,
    #[command(flatten)]
    as_of: AsOfArgs,
    /// Only records after this sequence number, time or SEQ@TIME
    #[arg(
        long,
        value_name = "X",
        value_parser = option_parser(LogBound::parse),
        conflicts_with_all = ["newest", "as_of", "as_of_seq"]
    )]
    after: Option<LogBound>,
    #[command(flatten)]
    period: LogPeriodArgs,
}

impl ExportSelectionArgs {
    /// Adds these options to `base`.
    pub fn add_to(&self, base: ExportOptions) -> Result<ExportOptions> {
        Ok(ExportOptions {
            filter: self.filter.as_deref().map(parse_filter).transpose()?.unwrap_or_default(),
            newest: self.newest,
            as_of: Some(self.as_of.to_bound()?).filter(|moment| *moment != LogBound::Open),
            after: self.after,
            since: self.period.since,
            until: self.period.until,
            time_zone: self.period.time_zone.clone(),
            time: self.period.time.clone(),
            ..base
        })
    }
}
