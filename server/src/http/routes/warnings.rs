//! The header with the warnings of a read whose body has no room for them: one record, or lines of records.

use axum::http::{HeaderName, HeaderValue};
use blockdb::{LogBound, Place, Result};

use crate::http::call::Call;
use crate::http::route::Answer;

/// Its value is a list in JSON, like the field `left_out`.
pub const WARNINGS: HeaderName = HeaderName::from_static("blockdb-warnings");

/// Warns that the history of the call's collection does not cover the requested time.
pub(super) struct Uncovered(Vec<blockdb::Warning>);

impl Uncovered {
    /// Finds the warnings for `as_of`. This must precede the read.
    pub async fn at(call: &Call, as_of: LogBound) -> Result<Uncovered> {
        if !matches!(as_of, LogBound::Place(Place::Time(_))) {
            return Ok(Uncovered(Vec::new()));
        }
        let name = call.path("collection");
        call.run(move |app| app.db.collection(&name).warnings_at(as_of)).await.map(Uncovered)
    }

    /// Adds the messages to an error, such as that a key did not exist then.
    pub fn explain(&self, error: blockdb::Error) -> blockdb::Error {
        self.0.iter().fold(error, |error, warning| error.note(&warning.message))
    }

    /// Adds the header to a response.
    pub fn add_to(&self, answer: Answer) -> Answer {
        let mut response = answer?;
        if !self.0.is_empty() {
            let list = HeaderValue::try_from(serde_json::json!(self.0).to_string());
            response
                .headers_mut()
                .insert(WARNINGS, list.expect("names of collections and times are printable"));
        }
        Ok(response)
    }
}
