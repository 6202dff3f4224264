//! The ways in which an import or an export fails. The command treats them differently; programs get an error.

use std::path::Path;

use blockdb::Error;

/// The end of the error of an import that has not begun to write.
pub const NOTHING_STORED: &str = "nothing was stored";

/// The reason why an import or an export has failed.
#[derive(Debug)]
pub enum Failure {
    /// An error of the database, the input or the options.
    Error(Error),
    /// The output of an export could not be written.
    Output(std::io::Error),
    /// Each of several files was rejected as a whole, so nothing was created.
    Rejected,
}

/// The result of a step of an import or an export.
pub type Outcome<T> = Result<T, Failure>;

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Failure::Error(error)
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Failure::Output(error)
    }
}

impl From<csv::Error> for Failure {
    /// The CSV writer only passes on errors of its output, because all rows have the same length.
    fn from(error: csv::Error) -> Self {
        Failure::Output(match error.into_kind() {
            csv::ErrorKind::Io(error) => error,
            other => std::io::Error::other(format!("{other:?}")),
        })
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Error(error) => error,
            Failure::Output(error) => Error::storage("write", Path::new("the export"), error),
            Failure::Rejected => Error::invalid("none of the files has a readable document"),
        }
    }
}
