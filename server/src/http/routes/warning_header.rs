//! The header with the warnings of a read whose body has no room for them: one record, lines of records, or a file.

use axum::http::{HeaderName, HeaderValue};
use blockdb::{LogBound, LogPosition, Result};

use crate::http::call::HttpCall;
use crate::http::route::HttpResult;

/// Its value is a list in JSON, like the field `left_out`.
pub const WARNINGS_HEADER: HeaderName = HeaderName::from_static("blockdb-warnings");

/// Warns that the captured history of a PostgreSQL table does not cover the requested time.
pub(super) struct AsOfWarnings(Vec<blockdb::Warning>);

impl AsOfWarnings {
    /// Finds the warnings for `as_of`. This must precede the read.
    pub async fn fetch(call: &HttpCall, as_of: LogBound) -> Result<AsOfWarnings> {
        // Only a position that is given as a time can have warnings.
        if !matches!(as_of, LogBound::Place(LogPosition::Time(_))) {
            return Ok(AsOfWarnings(Vec::new()));
        }
        let name = call.path_param("collection");
        call.run(move |app| app.db.collection(&name).warnings_at(as_of)).await.map(AsOfWarnings)
    }

    /// Adds the messages to an error, such as that a key did not exist then.
    pub fn add_to_error(&self, error: blockdb::Error) -> blockdb::Error {
        self.0.iter().fold(error, |error, warning| error.note(&warning.message))
    }

    /// Adds the header to a response.
    pub fn add_to_response(&self, result: HttpResult) -> HttpResult {
        let mut response = result?;
        if !self.0.is_empty() {
            let list = HeaderValue::try_from(serde_json::json!(self.0).to_string());
            response.headers_mut().insert(
                WARNINGS_HEADER,
                list.expect("names of collections and times are printable"),
            );
        }
        Ok(response)
    }
}
