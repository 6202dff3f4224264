//! Errors with two codes: the SQLSTATE for PostgreSQL clients, and the code of BlockDB for the command line.

use std::fmt;

use blockdb::Code;
use datafusion::arrow::error::ArrowError;
use datafusion::common::{DataFusionError, SchemaError};
use datafusion::sql::sqlparser::parser::ParserError;
use pgwire::error::PgWireError;

/// SQLSTATE codes (PostgreSQL manual, appendix A).
pub mod sqlstate {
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

pub type SqlResult<T> = Result<T, SqlError>;

/// Why a statement, a login or the program failed.
#[derive(Clone, Debug)]
pub struct SqlError {
    pub sqlstate: &'static str,
    pub code: Code,
    pub message: String,
    /// The reader of the output has left.
    pub is_closed_pipe: bool,
    /// The function in which PostgreSQL reports this error, if drivers decide by it.
    pub routine: Option<&'static str>,
}

impl SqlError {
    pub fn new(sqlstate_code: &'static str, message: impl Into<String>) -> SqlError {
        let code = match sqlstate_code {
            sqlstate::UNKNOWN_TABLE => Code::CollectionNotFound,
            sqlstate::READ_ONLY => Code::ReadOnly,
            sqlstate::NOT_SUPPORTED => Code::Unsupported,
            sqlstate::CANCELED => Code::Timeout,
            sqlstate::OUT_OF_MEMORY | sqlstate::LIMIT_EXCEEDED | sqlstate::TOO_COMPLEX => {
                Code::TooLarge
            }
            sqlstate::IO => Code::Unavailable,
            sqlstate::INTERNAL => Code::Internal,
            _ => Code::InvalidArgument,
        };
        SqlError {
            sqlstate: sqlstate_code,
            code,
            message: message.into(),
            is_closed_pipe: false,
            routine: None,
        }
    }

    /// For a prepared statement whose columns have changed. Some drivers compare PostgreSQL's message, and JDBC the routine.
    pub fn result_type_changed_error() -> SqlError {
        let failure =
            SqlError::new(sqlstate::NOT_SUPPORTED, "cached plan must not change result type");
        SqlError { routine: Some("RevalidateCachedQuery"), ..failure }
    }

    /// For a subquery that cannot become a join.
    pub fn unsupported_subquery_error() -> SqlError {
        let message = "a subquery of this form is not supported; write it as a join, with GROUP BY \
                       or a window function if needed";
        SqlError::new(sqlstate::NOT_SUPPORTED, message)
    }
}

impl fmt::Display for SqlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for SqlError {}

impl From<blockdb::Error> for SqlError {
    fn from(error: blockdb::Error) -> SqlError {
        let sqlstate_code = match error.code() {
            Code::Unauthenticated => sqlstate::INVALID_AUTHORIZATION,
            Code::PermissionDenied => sqlstate::NO_PRIVILEGE,
            Code::CollectionNotFound => sqlstate::UNKNOWN_TABLE,
            Code::InvalidArgument => sqlstate::INVALID_PARAMETER,
            Code::TooLarge => sqlstate::LIMIT_EXCEEDED,
            Code::RateLimited => sqlstate::NO_RESOURCES,
            Code::Timeout => sqlstate::CANCELED,
            Code::Unavailable | Code::NotLeader | Code::Closed => sqlstate::CONNECTION_FAILURE,
            Code::Corrupt | Code::IntegrityViolation => sqlstate::CORRUPT,
            Code::Unsupported => sqlstate::NOT_SUPPORTED,
            Code::Internal => sqlstate::INTERNAL,
            _ => sqlstate::SYSTEM,
        };
        SqlError { code: error.code(), ..SqlError::new(sqlstate_code, error.detail_with_place()) }
    }
}

impl From<std::io::Error> for SqlError {
    fn from(error: std::io::Error) -> SqlError {
        let is_closed_pipe = error.kind() == std::io::ErrorKind::BrokenPipe;
        SqlError { is_closed_pipe, ..SqlError::new(sqlstate::IO, error.to_string()) }
    }
}

impl From<tokio::task::JoinError> for SqlError {
    fn from(error: tokio::task::JoinError) -> SqlError {
        SqlError::new(sqlstate::INTERNAL, format!("the statement failed: {error}"))
    }
}

impl From<ParserError> for SqlError {
    fn from(error: ParserError) -> SqlError {
        match error {
            ParserError::TokenizerError(text) | ParserError::ParserError(text) => {
                SqlError::new(sqlstate::SYNTAX, format!("syntax error: {text}"))
            }
            ParserError::RecursionLimitExceeded => {
                SqlError::new(sqlstate::TOO_COMPLEX, "the statement is nested too deeply")
            }
        }
    }
}

impl From<PgWireError> for SqlError {
    fn from(error: PgWireError) -> SqlError {
        match error {
            PgWireError::IoError(error) => error.into(),
            PgWireError::UserError(info) => SqlError::new(sqlstate::DATA_EXCEPTION, info.message),
            PgWireError::FailedToParseParameter(error) => {
                SqlError::new(sqlstate::INVALID_TEXT, format!("invalid parameter: {error}"))
            }
            other => SqlError::new(sqlstate::PROTOCOL_VIOLATION, other.to_string()),
        }
    }
}

impl From<ArrowError> for SqlError {
    fn from(error: ArrowError) -> SqlError {
        DataFusionError::from(error).into()
    }
}

impl From<SqlError> for DataFusionError {
    fn from(failure: SqlError) -> DataFusionError {
        DataFusionError::External(Box::new(failure))
    }
}

impl From<DataFusionError> for SqlError {
    fn from(error: DataFusionError) -> SqlError {
        let root = error.find_root();
        let sqlstate_code = match root {
            DataFusionError::External(inner) => match inner.downcast_ref::<SqlError>() {
                Some(sql_error) => return sql_error.clone(),
                None => sqlstate::DATA_EXCEPTION,
            },
            DataFusionError::ResourcesExhausted(_) => {
                let message = "the statement needs more memory than --memory-mb allows; \
                               narrow it with WHERE, or add LIMIT";
                return SqlError::new(sqlstate::OUT_OF_MEMORY, message);
            }
            DataFusionError::SQL(..) => sqlstate::SYNTAX,
            DataFusionError::NotImplemented(text)
                if text.contains("<subquery>") || text.contains("OuterReferenceColumn") =>
            {
                return SqlError::unsupported_subquery_error();
            }
            DataFusionError::NotImplemented(_) => sqlstate::NOT_SUPPORTED,
            DataFusionError::SchemaError(error, _) => match **error {
                SchemaError::FieldNotFound { .. } => sqlstate::UNKNOWN_COLUMN,
                _ => sqlstate::AMBIGUOUS_COLUMN,
            },
            // DataFusion has no codes for these, only texts.
            DataFusionError::Plan(text) if text.starts_with("Invalid function") => {
                sqlstate::UNKNOWN_FUNCTION
            }
            DataFusionError::Plan(text)
                if text.starts_with("table '") && text.ends_with("not found") =>
            {
                sqlstate::UNKNOWN_TABLE
            }
            DataFusionError::Plan(_) => sqlstate::INVALID_STATEMENT,
            DataFusionError::ArrowError(error, _) => match **error {
                ArrowError::DivideByZero => sqlstate::DIVISION_BY_ZERO,
                ArrowError::ArithmeticOverflow(_) => sqlstate::OUT_OF_RANGE,
                ArrowError::CastError(_) | ArrowError::ParseError(_) => sqlstate::INVALID_TEXT,
                _ => sqlstate::DATA_EXCEPTION,
            },
            DataFusionError::Execution(_) => sqlstate::DATA_EXCEPTION,
            _ => sqlstate::INTERNAL,
        };
        SqlError::new(sqlstate_code, root.message())
    }
}
