//! Errors with two codes: the SQLSTATE for the port, and the code of BlockDB for the command.

use std::fmt;

use blockdb::Code;
use datafusion::arrow::error::ArrowError;
use datafusion::common::{DataFusionError, SchemaError};
use datafusion::sql::sqlparser::parser::ParserError;
use pgwire::error::PgWireError;

/// SQLSTATE codes (PostgreSQL manual, appendix A).
pub mod state {
    pub const CONNECTION_FAILURE: &str = "08006";
    pub const PROTOCOL_VIOLATION: &str = "08P01";
    pub const NOT_SUPPORTED: &str = "0A000";
    pub const DATA_EXCEPTION: &str = "22000";
    pub const OUT_OF_RANGE: &str = "22003";
    pub const DIVISION_BY_ZERO: &str = "22012";
    pub const INVALID_CHARACTER: &str = "22021";
    pub const INVALID_PARAMETER: &str = "22023";
    pub const INVALID_TEXT: &str = "22P02";
    pub const READ_ONLY: &str = "25006";
    pub const NO_TRANSACTION: &str = "25P01";
    pub const FAILED_TRANSACTION: &str = "25P02";
    pub const UNKNOWN_STATEMENT: &str = "26000";
    pub const INVALID_AUTHORIZATION: &str = "28000";
    pub const INVALID_PASSWORD: &str = "28P01";
    pub const UNKNOWN_PORTAL: &str = "34000";
    pub const UNKNOWN_SAVEPOINT: &str = "3B001";
    pub const INVALID_STATEMENT: &str = "42000";
    pub const NO_PRIVILEGE: &str = "42501";
    pub const SYNTAX: &str = "42601";
    pub const AMBIGUOUS_COLUMN: &str = "42702";
    pub const UNKNOWN_COLUMN: &str = "42703";
    pub const UNKNOWN_OBJECT: &str = "42704";
    pub const TYPE_MISMATCH: &str = "42804";
    pub const UNKNOWN_FUNCTION: &str = "42883";
    pub const UNKNOWN_TABLE: &str = "42P01";
    pub const UNKNOWN_PARAMETER: &str = "42P02";
    pub const DUPLICATE_PORTAL: &str = "42P03";
    pub const DUPLICATE_STATEMENT: &str = "42P05";
    pub const NO_RESOURCES: &str = "53000";
    pub const OUT_OF_MEMORY: &str = "53200";
    pub const TOO_MANY_CONNECTIONS: &str = "53300";
    pub const LIMIT_EXCEEDED: &str = "54000";
    pub const TOO_COMPLEX: &str = "54001";
    pub const CANCELED: &str = "57014";
    pub const SYSTEM: &str = "58000";
    pub const IO: &str = "58030";
    pub const INTERNAL: &str = "XX000";
    pub const CORRUPT: &str = "XX001";
}

pub type Outcome<T> = Result<T, Failure>;

/// Why a statement, a login or the program failed.
#[derive(Clone, Debug)]
pub struct Failure {
    pub state: &'static str,
    pub code: Code,
    pub message: String,
    /// The reader of the output has left.
    pub is_closed_pipe: bool,
    /// The function in which PostgreSQL reports this error, if drivers decide by it.
    pub routine: Option<&'static str>,
}

impl Failure {
    pub fn new(state: &'static str, message: impl Into<String>) -> Failure {
        let code = match state {
            state::UNKNOWN_TABLE => Code::CollectionNotFound,
            state::READ_ONLY => Code::ReadOnly,
            state::NOT_SUPPORTED => Code::Unsupported,
            state::CANCELED => Code::Timeout,
            state::OUT_OF_MEMORY | state::LIMIT_EXCEEDED | state::TOO_COMPLEX => Code::TooLarge,
            state::IO => Code::Unavailable,
            state::INTERNAL => Code::Internal,
            _ => Code::InvalidArgument,
        };
        Failure { state, code, message: message.into(), is_closed_pipe: false, routine: None }
    }

    /// For a prepared statement whose columns have changed. Some drivers compare PostgreSQL's message, and JDBC the routine.
    pub fn of_changed_result() -> Failure {
        let failure = Failure::new(state::NOT_SUPPORTED, "cached plan must not change result type");
        Failure { routine: Some("RevalidateCachedQuery"), ..failure }
    }

    /// For a subquery that cannot become a join.
    pub fn of_subquery() -> Failure {
        let message = "a subquery of this form is not supported; write it as a join, with GROUP BY \
                       or a window function if needed";
        Failure::new(state::NOT_SUPPORTED, message)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Failure {}

impl From<blockdb::Error> for Failure {
    fn from(error: blockdb::Error) -> Failure {
        let state = match error.code() {
            Code::Unauthenticated => state::INVALID_AUTHORIZATION,
            Code::PermissionDenied => state::NO_PRIVILEGE,
            Code::CollectionNotFound => state::UNKNOWN_TABLE,
            Code::InvalidArgument => state::INVALID_PARAMETER,
            Code::TooLarge => state::LIMIT_EXCEEDED,
            Code::RateLimited => state::NO_RESOURCES,
            Code::Timeout => state::CANCELED,
            Code::Unavailable | Code::NotLeader | Code::Closed => state::CONNECTION_FAILURE,
            Code::Corrupt | Code::IntegrityViolation => state::CORRUPT,
            Code::Unsupported => state::NOT_SUPPORTED,
            Code::Internal => state::INTERNAL,
            _ => state::SYSTEM,
        };
        Failure { code: error.code(), ..Failure::new(state, error.detail_with_place()) }
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Failure {
        let is_closed_pipe = error.kind() == std::io::ErrorKind::BrokenPipe;
        Failure { is_closed_pipe, ..Failure::new(state::IO, error.to_string()) }
    }
}

impl From<tokio::task::JoinError> for Failure {
    fn from(error: tokio::task::JoinError) -> Failure {
        Failure::new(state::INTERNAL, format!("the statement failed: {error}"))
    }
}

impl From<ParserError> for Failure {
    fn from(error: ParserError) -> Failure {
        match error {
            ParserError::TokenizerError(text) | ParserError::ParserError(text) => {
                Failure::new(state::SYNTAX, format!("syntax error: {text}"))
            }
            ParserError::RecursionLimitExceeded => {
                Failure::new(state::TOO_COMPLEX, "the statement is nested too deeply")
            }
        }
    }
}

impl From<PgWireError> for Failure {
    fn from(error: PgWireError) -> Failure {
        match error {
            PgWireError::IoError(error) => error.into(),
            PgWireError::UserError(info) => Failure::new(state::DATA_EXCEPTION, info.message),
            PgWireError::FailedToParseParameter(error) => {
                Failure::new(state::INVALID_TEXT, format!("invalid parameter: {error}"))
            }
            other => Failure::new(state::PROTOCOL_VIOLATION, other.to_string()),
        }
    }
}

impl From<ArrowError> for Failure {
    fn from(error: ArrowError) -> Failure {
        DataFusionError::from(error).into()
    }
}

impl From<Failure> for DataFusionError {
    fn from(failure: Failure) -> DataFusionError {
        DataFusionError::External(Box::new(failure))
    }
}

impl From<DataFusionError> for Failure {
    fn from(error: DataFusionError) -> Failure {
        let root = error.find_root();
        let state = match root {
            DataFusionError::External(inner) => match inner.downcast_ref::<Failure>() {
                Some(own) => return own.clone(),
                None => state::DATA_EXCEPTION,
            },
            DataFusionError::ResourcesExhausted(_) => {
                let message = "the statement needs more memory than --memory-mb allows; \
                               narrow it with WHERE, or add LIMIT";
                return Failure::new(state::OUT_OF_MEMORY, message);
            }
            DataFusionError::SQL(..) => state::SYNTAX,
            DataFusionError::NotImplemented(text)
                if text.contains("<subquery>") || text.contains("OuterReferenceColumn") =>
            {
                return Failure::of_subquery();
            }
            DataFusionError::NotImplemented(_) => state::NOT_SUPPORTED,
            DataFusionError::SchemaError(error, _) => match **error {
                SchemaError::FieldNotFound { .. } => state::UNKNOWN_COLUMN,
                _ => state::AMBIGUOUS_COLUMN,
            },
            // DataFusion has no codes for these, only texts.
            DataFusionError::Plan(text) if text.starts_with("Invalid function") => {
                state::UNKNOWN_FUNCTION
            }
            DataFusionError::Plan(text)
                if text.starts_with("table '") && text.ends_with("not found") =>
            {
                state::UNKNOWN_TABLE
            }
            DataFusionError::Plan(_) => state::INVALID_STATEMENT,
            DataFusionError::ArrowError(error, _) => match **error {
                ArrowError::DivideByZero => state::DIVISION_BY_ZERO,
                ArrowError::ArithmeticOverflow(_) => state::OUT_OF_RANGE,
                ArrowError::CastError(_) | ArrowError::ParseError(_) => state::INVALID_TEXT,
                _ => state::DATA_EXCEPTION,
            },
            DataFusionError::Execution(_) => state::DATA_EXCEPTION,
            _ => state::INTERNAL,
        };
        Failure::new(state, root.message())
    }
}
