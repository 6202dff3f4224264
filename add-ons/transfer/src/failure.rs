//! The ways in which an import or an export fails. The command treats them differently; programs get an error.

use std::path::Path;

use blockdb::Error;

/// The end of the error of an import that has not begun to write.
pub const NOTHING_STORED_NOTE: &str = "nothing was stored";

/// The reason why an import or an export has failed.
#[derive(Debug)]
pub enum TransferError {
    /// An error of the database, the input or the options.
    Error(Error),
    /// The output of an export could not be written.
    Output(std::io::Error),
    /// Each of several files was rejected as a whole, so nothing was created.
    AllFilesRejected,
}

/// The result of a step of an import or an export.
pub type TransferResult<T> = Result<T, TransferError>;

impl From<Error> for TransferError {
    fn from(error: Error) -> Self {
        TransferError::Error(error)
    }
}

impl From<std::io::Error> for TransferError {
    fn from(error: std::io::Error) -> Self {
        TransferError::Output(error)
    }
}

impl From<csv::Error> for TransferError {
    /// The CSV writer only passes on errors of its output, because all rows have the same length.
    fn from(error: csv::Error) -> Self {
        TransferError::Output(match error.into_kind() {
            csv::ErrorKind::Io(error) => error,
            other => std::io::Error::other(format!("{other:?}")),
        })
    }
}

impl From<TransferError> for Error {
    fn from(failure: TransferError) -> Self {
        match failure {
            TransferError::Error(error) => error,
            TransferError::Output(error) => Error::storage("write", Path::new("the export"), error),
            TransferError::AllFilesRejected => {
                Error::invalid("none of the files has a readable document")
            }
        }
    }
}
