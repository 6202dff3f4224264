//! The header with the warnings of a read whose body has no room for them: one record, lines of records, or a file.

use axum::http::{HeaderName, HeaderValue};
use blockdb::{LogBound, LogPosition, Result};

use crate::http::call::HttpCall;
use crate::http::route::HttpResult;

/// Its value is a list in JSON, like the field `left_out`.
const WARNINGS_HEADER: HeaderName = HeaderName::from_static("blockdb-warnings");

/// The warnings of one response.
#[derive(Default)]
pub struct HeaderWarnings(pub Vec<blockdb::Warning>);

impl HeaderWarnings {
    /// Warns if the captured history of a PostgreSQL table does not cover `as_of`. This must precede the read.
    pub async fn for_as_of(call: &HttpCall, as_of: LogBound) -> Result<HeaderWarnings> {
        // Only a position that is given as a time can have warnings.
        if !matches!(as_of, LogBound::Place(LogPosition::Time(_))) {
            return Ok(HeaderWarnings(Vec::new()));
        }
        let name = call.path_param("collection");
        call.run(move |app| app.db.collection(&name).warnings_at(as_of)).await.map(HeaderWarnings)
    }

    /// Returns the warnings of both.
    pub fn and(mut self, other: HeaderWarnings) -> HeaderWarnings {
        self.0.extend(other.0);
        self
    }

    /// Adds the messages to an error, such as that a key did not exist then.
    pub fn add_to_error(&self, error: blockdb::Error) -> blockdb::Error {
        self.0.iter().fold(error, |error, warning| error.note(&warning.message))
    }

    /// Adds the header to a response.
    pub fn add_to_response(&self, result: HttpResult) -> HttpResult {
        let mut response = result?;
        if !self.0.is_empty() {
            let list = HeaderValue::try_from(to_ascii(&serde_json::json!(self.0).to_string()));
            response
                .headers_mut()
                .insert(WARNINGS_HEADER, list.expect("the text is printable ASCII"));
        }
        Ok(response)
    }
}

/// Escapes the characters of a JSON text that a header cannot carry. The name of a field can have any.
fn to_ascii(json: &str) -> String {
    let escape = |unit: u16| match u8::try_from(unit) {
        Ok(byte @ b' '..=b'~') => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    json.encode_utf16().map(escape).collect()
}
