//! Period files: every revision and erasure of a period, written and checked as a stream. [`blockdb::proof::period::stream`] has the
//! format and decides what is valid. The period of a time field is a completeness proof instead.

mod files;
mod indexed;
mod reading;
mod writing;

pub use files::{CheckPeriodOptions, PeriodOptions, PeriodReport, check_period, prove_period};
pub use reading::{CheckedPeriod, PeriodReader};
pub use writing::PeriodWriter;
