//! The errors of the ledger, and their HTTP responses.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use blockdb::Code;
use serde_json::json;

/// Why a request has failed.
#[derive(Debug)]
pub enum LedgerError {
    MissingFunds,
    UnknownAccount(String),
    Database(blockdb::Error),
}

impl From<blockdb::Error> for LedgerError {
    fn from(error: blockdb::Error) -> Self {
        LedgerError::Database(error)
    }
}

impl IntoResponse for LedgerError {
    fn into_response(self) -> Response {
        let (status, body) = match self {
            LedgerError::MissingFunds => {
                let message = "the payer has too little money";
                (StatusCode::UNPROCESSABLE_ENTITY, json!({ "error": message }))
            }
            LedgerError::UnknownAccount(name) => {
                (StatusCode::NOT_FOUND, json!({ "error": format!("there is no account {name:?}") }))
            }
            LedgerError::Database(error) if error.code() == Code::DuplicateKey => {
                // A unique index names its field. Otherwise the key is taken, which is the name.
                let field = error.errors().first().map_or("name", |violation| &violation.path);
                let message = format!("the {field} is taken");
                (StatusCode::CONFLICT, json!({ "error": message, "field": field }))
            }
            LedgerError::Database(error) => {
                match StatusCode::from_u16(error.code().http_status()) {
                    Ok(status) if status.is_client_error() => {
                        (status, json!({ "error": error.detail() }))
                    }
                    // Such an error can name files and servers, so only the log gets its text.
                    _ => {
                        eprintln!("{error}");
                        let message = "the database has failed";
                        (StatusCode::INTERNAL_SERVER_ERROR, json!({ "error": message }))
                    }
                }
            }
        };
        (status, Json(body)).into_response()
    }
}
