//! What `lowering` asks the binder to do.

use datafusion::logical_expr::Operator;
use datafusion::sql::sqlparser::ast::DataType as SqlType;

use crate::failure::Outcome;
use crate::query::typed::unsupported;
use crate::values::Type;

#[derive(Debug)]
pub enum Step {
    /// A literal.
    Number(String),
    /// A function or an operator.
    Call(String),
    /// An aggregate or a window function. Its clauses arrive as a call of `array_agg`.
    Aggregate(String),
    /// With the numbers in parentheses after the type.
    Cast(Type, Vec<i64>),
    Compare(Operator),
    Not,
    And,
    Or(Place),
    /// The arguments are the value and the items.
    InList {
        is_negated: bool,
        place: Place,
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
    Array(Option<Type>),
    Element,
    /// A value in the numbered column of a union or of `VALUES`. `keeps_name` is for a column without an alias.
    Branch {
        column: usize,
        keeps_name: bool,
    },
    /// The arguments are a value of `generate_series`, and its bounds.
    Series,
    /// The condition of `WHERE`, `HAVING` or `ON`.
    Condition,
}

/// Where a condition is.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Place {
    /// Each row of the result meets it.
    Required,
    /// In `AND` and `OR` of a filter, where null has the same effect as false.
    Filter,
    Value,
}

impl Step {
    pub fn cast(to: &SqlType) -> Outcome<Step> {
        let refusal = |advice| unsupported(format_args!("the type {to}"), advice);
        let written = to.to_string().to_lowercase();
        let (name, is_array) =
            written.strip_suffix("[]").map_or((&*written, false), |it| (it, true));
        let (start, rest) = name.split_once('(').unwrap_or((name, ")"));
        let (numbers, end) = rest.split_once(')').unwrap_or(("", rest));
        let numbers = numbers.split_terminator(',').map(|number| number.trim().parse());
        let numbers: Vec<i64> =
            numbers.collect::<Result<_, _>>().map_err(|_| refusal("check it"))?;
        let name = format!("{}{end}", start.strip_prefix("pg_catalog.").unwrap_or(start));
        let (of, numbers) = match (name.as_str(), &numbers[..]) {
            ("bool" | "boolean", []) => (Type::Boolean, numbers),
            ("smallint" | "int2", []) => (Type::Smallint, numbers),
            ("int" | "integer" | "int4", []) => (Type::Integer, numbers),
            ("bigint" | "int8" | "oid", []) => (Type::Bigint, numbers),
            ("numeric" | "decimal", _) if !is_array || numbers.is_empty() => {
                (Type::Numeric, numbers)
            }
            ("float" | "float8" | "double" | "double precision", [] | [25..=53]) => {
                (Type::Float, vec![])
            }
            ("text" | "name", []) => (Type::Text, numbers),
            ("varchar" | "character varying", _) if !is_array || numbers.is_empty() => {
                (Type::Text, numbers)
            }
            ("bytea", []) => (Type::Bytes, numbers),
            ("date", []) => (Type::Date, numbers),
            ("time" | "time without time zone", [] | [6]) => (Type::Time, vec![]),
            ("timestamp" | "timestamp without time zone", [] | [6]) => (Type::Local, vec![]),
            ("timestamptz" | "timestamp with time zone", [] | [6]) => (Type::Moment, vec![]),
            ("interval", []) => (Type::Interval, numbers),
            ("jsonb", []) => (Type::Json, numbers),
            ("json", _) => return Err(refusal("use jsonb")),
            ("real" | "float4" | "float", _) => return Err(refusal("use double precision")),
            _ => {
                return Err(refusal(
                    "use text, numeric, timestamptz or another one that docs/guides/sql.md lists",
                ));
            }
        };
        Ok(Step::Cast(of.array().filter(|_| is_array).unwrap_or(of), numbers))
    }
}
