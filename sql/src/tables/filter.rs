//! Translates conditions of SQL to filters of BlockDB (docs/guides/queries.md).
//!
//! A filter matches exactly the rows for which its condition is true, if the values fit their columns. SQL has a third
//! truth value for null, so `NOT` is never translated to `$not`: each negative condition also requires a value.

use blockdb::{Object, Timestamp, Value};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::{BinaryExpr, Expr, Like, Operator};

use crate::tables::columns::{Column, Kind, Origin};

/// The filter for `condition`, if BlockDB has one with the same meaning.
pub fn translate(condition: &Expr, columns: &[Column]) -> Option<Object> {
    let column = |expr: &Expr| {
        let Expr::Column(named) = expr else { return None };
        columns.iter().find(|it| it.name == named.name && it.compared_path().is_some())
    };
    match condition {
        Expr::BinaryExpr(BinaryExpr { left, op: op @ (Operator::And | Operator::Or), right }) => {
            let name = if *op == Operator::And { "$and" } else { "$or" };
            let mut parts = Vec::new();
            for side in [left, right] {
                // A chain becomes one list, because filters have few levels.
                let mut part = translate(side, columns)?;
                match part.remove(name) {
                    Some(Value::Array(inner)) => parts.extend(inner),
                    _ => parts.push(Value::Object(part)),
                }
            }
            Some(object(name, Value::Array(parts)))
        }
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => {
            let (column, op, operand) = match column(left) {
                Some(column) => (column, *op, right),
                None => (column(right)?, op.swap()?, left),
            };
            let name = match op {
                Operator::Eq => "$eq",
                Operator::NotEq => "$ne",
                Operator::Lt => "$lt",
                Operator::LtEq => "$lte",
                Operator::Gt => "$gt",
                Operator::GtEq => "$gte",
                _ => return None,
            };
            let operand = value(operand, column)?;
            // SQL compares such a text by its characters, but the range of a filter compares moments.
            let is_time = operand.as_str().and_then(Timestamp::parse_loosely).is_some();
            compare(column, name, operand).filter(|_| !is_time || matches!(name, "$eq" | "$ne"))
        }
        Expr::InList(list) => {
            let column = column(&list.expr)?;
            let values = list.list.iter().map(|item| value(item, column)).collect::<Option<_>>()?;
            compare(column, if list.negated { "$nin" } else { "$in" }, Value::Array(values))
        }
        Expr::IsNull(inner) => compare(column(inner)?, "$exists", Value::Bool(false)),
        Expr::IsNotNull(inner) => compare(column(inner)?, "$exists", Value::Bool(true)),
        Expr::Column(_) => compare(column(condition)?, "$eq", Value::Bool(true)),
        Expr::Not(inner) => compare(column(inner)?, "$eq", Value::Bool(false)),
        Expr::Like(Like {
            negated: false,
            case_insensitive: false,
            escape_char: None,
            expr,
            pattern,
        }) => {
            let column = column(expr)?;
            let Value::String(pattern) = value(pattern, column)? else { return None };
            let start = pattern.strip_suffix('%')?;
            let (name, text) =
                start.strip_prefix('%').map_or(("$prefix", start), |text| ("$contains", text));
            let is_plain = !text.is_empty() && !text.contains(['%', '_', '\\']);
            compare(column, name, Value::from(text)).filter(|_| is_plain)
        }
        _ => None,
    }
}

/// A filter that matches at least the rows of a limit on the event time. It also matches the elements of arrays, and
/// compares nanoseconds, so DataFusion must check the condition again.
pub fn of_event_time(condition: &Expr, columns: &[Column]) -> Option<Object> {
    let Expr::BinaryExpr(BinaryExpr { left, op, right }) = condition else { return None };
    let Expr::Column(named) = left.as_ref() else { return None };
    let column =
        columns.iter().find(|it| it.origin == Origin::EventTime && it.name == named.name)?;
    let micros = value(right, column)?.as_timestamp()?.micros();
    let (operator, micros) = match op {
        Operator::Gt | Operator::GtEq => ("$gte", micros),
        Operator::Lt | Operator::LtEq => ("$lt", micros + 1),
        _ => return None,
    };
    let limit = Some(Timestamp::from_micros(micros)).filter(|it| it.has_text())?;
    let range = object(operator, Value::Timestamp(limit));
    Some(object(column.time.as_ref()?.field().as_str(), Value::Object(range)))
}

/// The filter that matches if all of `filters` do.
pub fn all(mut filters: Vec<Object>) -> Object {
    match filters.len() {
        0 | 1 => filters.pop().unwrap_or_default(),
        _ => object("$and", Value::Array(filters.into_iter().map(Value::Object).collect())),
    }
}

/// The filter for records without a value at `path`.
pub fn is_missing(path: &str) -> Object {
    object(path, Value::Object(object("$exists", Value::Bool(false))))
}

/// The filter for rows in which the column is null, or is not.
pub fn is_null(column: &Column, is_null: bool) -> Option<Object> {
    match is_null {
        // Unlike `$exists`, an equality selects a range of an index.
        true => compare(column, "$eq", Value::Null),
        false => compare(column, "$exists", Value::Bool(true)),
    }
}

fn compare(column: &Column, operator: &str, operand: Value) -> Option<Object> {
    let mut operators = object(operator, operand);
    if matches!(operator, "$ne" | "$nin") && column.is_nullable() {
        operators.insert("$exists", true);
    }
    Some(object(&column.compared_path()?, Value::Object(operators)))
}

/// The value of a literal of the column's type. Null is left to DataFusion, because it equals nothing in SQL.
fn value(expr: &Expr, column: &Column) -> Option<Value> {
    let Expr::Literal(literal, _) = expr else { return None };
    Some(match (column.kind, literal) {
        (Kind::Boolean, ScalarValue::Boolean(Some(flag))) => Value::Bool(*flag),
        (Kind::Integer { .. }, ScalarValue::Int64(Some(number))) => Value::Int(*number),
        (Kind::Float, ScalarValue::Float64(Some(number))) if number.is_finite() => {
            Value::Float(*number)
        }
        (Kind::Null | Kind::Text, _) => Value::from(literal.try_as_str()??),
        (Kind::Binary, ScalarValue::Binary(Some(bytes))) => Value::Binary(bytes.clone()),
        (Kind::Timestamp, ScalarValue::TimestampMicrosecond(Some(micros), Some(_))) => {
            Value::Timestamp(Some(Timestamp::from_micros(*micros)).filter(|it| it.has_text())?)
        }
        _ => return None,
    })
}

fn object(name: &str, value: Value) -> Object {
    let mut object = Object::new();
    object.insert(name, value);
    object
}
