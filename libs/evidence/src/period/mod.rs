//! Period files: every revision and erasure of a period, written and checked as a stream. [`blockdb::proof::period::stream`] has the
//! format and decides what is valid.

mod reading;
mod writing;

pub use reading::{CheckedPeriod, PeriodReader};
pub use writing::PeriodWriter;
