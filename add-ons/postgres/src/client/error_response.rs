//! An error that the server sends, and its code in BlockDB. PostgreSQL's codes:
//! <https://www.postgresql.org/docs/current/errcodes-appendix.html>.

use blockdb::{Code, Error};

/// The fields of an `ErrorResponse`.
#[derive(Default)]
pub(super) struct ErrorResponse {
    pub sqlstate: String,
    /// Whether the server closes the connection after it.
    pub is_fatal: bool,
    message_parts: Vec<String>,
}

impl ErrorResponse {
    pub fn parse(body: &[u8]) -> ErrorResponse {
        let mut response = ErrorResponse::default();
        for (kind, text) in body.split(|byte| *byte == 0).filter_map(<[u8]>::split_first) {
            // Before the login ends, messages have the server's encoding.
            let text = String::from_utf8_lossy(text);
            match kind {
                b'C' => response.sqlstate = text.into_owned(),
                b'V' => response.is_fatal = text != "ERROR",
                b'M' | b'D' | b'H' => {
                    response.message_parts.push(text.trim_end_matches('.').to_owned())
                }
                _ => {}
            }
        }
        response
    }

    pub fn to_error(&self) -> Error {
        let code = match self.sqlstate.as_str() {
            "28000" | "28P01" => Code::Unauthenticated,
            "42501" => Code::PermissionDenied,
            // The database does not exist, or was dropped.
            "3D000" | "57P04" => Code::NotFound,
            // A violation of the protocol, and a configured limit such as the number of slots.
            "08P01" | "53400" => Code::InvalidArgument,
            "0A000" => Code::Unsupported,
            // Another process uses the slot or holds a lock, or the session was idle for too long.
            "55006" | "55P03" | "25P03" => Code::Unavailable,
            // Connections, conflicts of transactions, resources, and actions of the operator.
            state if matches!(state.get(..2), Some("08" | "40" | "53" | "57")) => Code::Unavailable,
            _ => Code::InvalidArgument,
        };
        let text = self.message_parts.join(". ");
        let state = &self.sqlstate;
        Error::new(code, format!("PostgreSQL reports: {text} (SQLSTATE {state})"))
    }
}
