//! Period files: every revision and erasure of a period, written and checked as a stream. [`blockdb::proof::period::stream`] has the
//! format and decides what is valid.

mod files;
mod reading;
mod writing;

pub use files::{CheckPeriodOptions, PeriodOptions, PeriodReport, check_period, prove_period};
pub use reading::{CheckedPeriod, PeriodReader};
pub use writing::PeriodWriter;
