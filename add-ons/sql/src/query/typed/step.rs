//! What `lowering` asks the binder to do.

use datafusion::logical_expr::Operator;
use datafusion::sql::sqlparser::ast::DataType as SqlType;

use crate::failure::SqlResult;
use crate::query::typed::unsupported_error;
use crate::values::ValueType;

#[derive(Debug)]
pub enum BindStep {
    /// A literal.
    NumberLiteral(String),
    /// A function or an operator.
    Call(String),
    /// An aggregate or a window function. Its clauses arrive as a call of `array_agg`.
    Aggregate(String),
    /// With the numbers in parentheses after the type.
    Cast(ValueType, Vec<i64>),
    Compare(Operator),
    Not,
    And,
    Or(ConditionPosition),
    /// The arguments are the value and the items.
    InList {
        is_negated: bool,
        position: ConditionPosition,
    },
    /// `IN` with a subquery, as a condition that every row must meet.
    SemiJoin,
    /// `ANY` or `ALL` with an array or a subquery.
    Quantified {
        operator: Operator,
        is_all: bool,
        is_subquery: bool,
    },
    /// The arguments are the operand if there is one, pairs of conditions and results, and the last result.
    Case {
        has_operand: bool,
    },
    /// The elements have this type, if a cast names it.
    Array(Option<ValueType>),
    Subscript,
    /// A value in the numbered column of a union or of `VALUES`. `keeps_name` is for a column without an alias.
    UnionColumn {
        column: usize,
        keeps_name: bool,
    },
    /// The arguments are a value of `generate_series`, and its bounds.
    GenerateSeriesValue,
    /// The condition of `WHERE`, `HAVING` or `ON`.
    Condition,
}

/// Where a condition is.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ConditionPosition {
    /// Each row of the result meets it.
    RequiredConjunct,
    /// In `AND` and `OR` of a filter, where null has the same effect as false.
    Filter,
    /// Its value is used, so null and false differ.
    Value,
}

impl BindStep {
    pub fn cast_to(to: &SqlType) -> SqlResult<BindStep> {
        let unsupported_type_error =
            |advice| unsupported_error(format_args!("the type {to}"), advice);
        let type_text = to.to_string().to_lowercase();
        let (name, is_array) =
            type_text.strip_suffix("[]").map_or((&*type_text, false), |it| (it, true));
        let (name_prefix, rest) = name.split_once('(').unwrap_or((name, ")"));
        let (numbers, name_suffix) = rest.split_once(')').unwrap_or(("", rest));
        let numbers = numbers.split_terminator(',').map(|number| number.trim().parse());
        let numbers: Vec<i64> =
            numbers.collect::<Result<_, _>>().map_err(|_| unsupported_type_error("check it"))?;
        let name = format!(
            "{}{name_suffix}",
            name_prefix.strip_prefix("pg_catalog.").unwrap_or(name_prefix)
        );
        let (sql_type, numbers) = match (name.as_str(), &numbers[..]) {
            ("bool" | "boolean", []) => (ValueType::Boolean, numbers),
            ("smallint" | "int2", []) => (ValueType::Smallint, numbers),
            ("int" | "integer" | "int4", []) => (ValueType::Integer, numbers),
            ("bigint" | "int8" | "oid", []) => (ValueType::Bigint, numbers),
            ("numeric" | "decimal", _) if !is_array || numbers.is_empty() => {
                (ValueType::Numeric, numbers)
            }
            ("float" | "float8" | "double" | "double precision", [] | [25..=53]) => {
                (ValueType::Float, vec![])
            }
            ("text" | "name", []) => (ValueType::Text, numbers),
            ("varchar" | "character varying", _) if !is_array || numbers.is_empty() => {
                (ValueType::Text, numbers)
            }
            ("bytea", []) => (ValueType::Bytes, numbers),
            ("date", []) => (ValueType::Date, numbers),
            ("time" | "time without time zone", [] | [6]) => (ValueType::Time, vec![]),
            ("timestamp" | "timestamp without time zone", [] | [6]) => {
                (ValueType::Timestamp, vec![])
            }
            ("timestamptz" | "timestamp with time zone", [] | [6]) => {
                (ValueType::TimestampTz, vec![])
            }
            ("interval", []) => (ValueType::Interval, numbers),
            ("jsonb", []) => (ValueType::Json, numbers),
            ("json", _) => return Err(unsupported_type_error("use jsonb")),
            ("real" | "float4" | "float", _) => {
                return Err(unsupported_type_error("use double precision"));
            }
            _ => {
                return Err(unsupported_type_error(
                    "use text, numeric, timestamptz or another one that docs/guides/sql.md lists",
                ));
            }
        };
        Ok(BindStep::Cast(sql_type.array_type().filter(|_| is_array).unwrap_or(sql_type), numbers))
    }
}
