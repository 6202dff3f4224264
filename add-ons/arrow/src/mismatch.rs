//! Reasons why a document does not fit into the columns, and their messages.

use blockdb::{Code, Error, Violation};
use minicbor::decode::Error as Malformed;

use crate::columns::BUILT_IN_COLUMNS;

/// Why a field does not fit into its column.
#[derive(Debug)]
pub(crate) enum ColumnMismatch {
    /// The column has another type.
    Type { expected: &'static str, found: &'static str },
    /// Floats and an integer that no float represents.
    InexactFloat,
    /// A nested value that is not like those of other records.
    IrregularNesting,
    /// The field has no column, and none can be added: it has the name of a built-in column, or the types are already
    /// known. Contains the type of the value.
    NoColumn(&'static str),
    /// The limit of columns.
    TooManyColumns(usize),
    /// The stored document is damaged.
    DamagedDocument(Malformed),
    /// Another error.
    Other(Error),
}

impl From<Malformed> for ColumnMismatch {
    fn from(error: Malformed) -> Self {
        ColumnMismatch::DamagedDocument(error)
    }
}

impl ColumnMismatch {
    /// The error for the array or object that contains the value.
    pub fn into_parent_mismatch(self) -> ColumnMismatch {
        match self {
            ColumnMismatch::Type { .. }
            | ColumnMismatch::InexactFloat
            | ColumnMismatch::NoColumn(_) => ColumnMismatch::IrregularNesting,
            other => other,
        }
    }

    /// The error for the caller. `field` is the field of the document, and `key` that of the record.
    pub fn into_error(self, key: &str, field: &str) -> Error {
        let subject = format!("the field {field} of key '{key}'");
        let exclude_advice = "exclude it with find(..., fields=[...])";
        let choose_type_advice = |type_name: &str| {
            format!("use schema={{{field:?}: {type_name:?}}}, or {exclude_advice}")
        };
        let is_reserved = BUILT_IN_COLUMNS.contains(&field);
        // Describe the cause, with advice on how to avoid it.
        let (rule, detail) = match self {
            ColumnMismatch::NoColumn(_) if is_reserved => {
                ("name", format!("{subject} has the name of a built-in column; {exclude_advice}"))
            }
            ColumnMismatch::Type { expected: "null", found } => (
                "type",
                format!(
                    "{subject} has the type {found}, but the first records only have null; {}",
                    choose_type_advice(suggested_type(found))
                ),
            ),
            ColumnMismatch::Type { expected, found } => (
                "type",
                format!(
                    "{subject} has the type {found}, but its column has the type {expected}; {}",
                    choose_type_advice("json")
                ),
            ),
            ColumnMismatch::InexactFloat => (
                "type",
                format!(
                    "{subject} has floats and integers that no float represents exactly; {}",
                    choose_type_advice("json")
                ),
            ),
            ColumnMismatch::IrregularNesting => (
                "type",
                format!(
                    "{subject} contains values that do not fit into one column with those of \
                     other records; {}",
                    choose_type_advice("json")
                ),
            ),
            ColumnMismatch::NoColumn(found) => (
                "type",
                format!(
                    "{subject} has no column, because the first records do not have this field; {}",
                    choose_type_advice(suggested_type(found))
                ),
            ),
            ColumnMismatch::TooManyColumns(limit) => (
                "columns",
                format!(
                    "{subject} needs a column, but there are already {limit}; choose fields with \
                     find(..., fields=[...])"
                ),
            ),
            ColumnMismatch::DamagedDocument(error) => {
                let detail =
                    format!("the stored document of key '{key}' is not canonical: {error}");
                return Error::new(Code::Corrupt, detail);
            }
            ColumnMismatch::Other(error) => return error,
        };
        // Add the cause as a violation, which programs can read.
        let found = match rule {
            "name" => "reserved",
            "columns" => "too many",
            _ => "mixed",
        };
        let violation =
            Violation { path: field.to_owned(), rule: rule.to_owned(), found: found.to_owned() };
        Error::invalid(detail).with_errors(vec![violation])
    }
}

/// The type to suggest for values like this one.
fn suggested_type(found: &'static str) -> &'static str {
    if matches!(found, "array" | "object") { "json" } else { found }
}
