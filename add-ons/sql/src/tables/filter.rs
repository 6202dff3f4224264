//! Translates conditions of SQL to filters of BlockDB (docs/guides/queries.md).
//!
//! A filter matches exactly the rows for which its condition is true, if the values fit their columns. SQL has a third
//! truth value for null, so `NOT` is never translated to `$not`: each negative condition also requires a value.

use blockdb::{Object, Timestamp, Value};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::{BinaryExpr, Expr, Like, Operator};

use crate::tables::columns::{ColumnSource, ColumnType, TableColumn};

/// The filter for `condition`, if BlockDB has one with the same meaning.
pub fn translate_condition(condition: &Expr, columns: &[TableColumn]) -> Option<Object> {
    let column = |expr: &Expr| {
        let Expr::Column(column_ref) = expr else { return None };
        columns.iter().find(|it| it.name == column_ref.name && it.pushdown_path().is_some())
    };
    match condition {
        Expr::BinaryExpr(BinaryExpr { left, op: op @ (Operator::And | Operator::Or), right }) => {
            let name = if *op == Operator::And { "$and" } else { "$or" };
            let mut parts = Vec::new();
            for side in [left, right] {
                // A chain becomes one list, because filters have few levels.
                let mut part = translate_condition(side, columns)?;
                match part.remove(name) {
                    Some(Value::Array(inner)) => parts.extend(inner),
                    _ => parts.push(Value::Object(part)),
                }
            }
            Some(single_field_object(name, Value::Array(parts)))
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
            comparison_filter(column, name, literal_value(operand, column)?)
        }
        Expr::InList(list) => {
            let column = column(&list.expr)?;
            let values =
                list.list.iter().map(|item| literal_value(item, column)).collect::<Option<_>>()?;
            comparison_filter(
                column,
                if list.negated { "$nin" } else { "$in" },
                Value::Array(values),
            )
        }
        Expr::IsNull(inner) => comparison_filter(column(inner)?, "$exists", Value::Bool(false)),
        Expr::IsNotNull(inner) => comparison_filter(column(inner)?, "$exists", Value::Bool(true)),
        Expr::Column(_) => comparison_filter(column(condition)?, "$eq", Value::Bool(true)),
        Expr::Not(inner) => comparison_filter(column(inner)?, "$eq", Value::Bool(false)),
        Expr::Like(Like {
            negated: false,
            case_insensitive: false,
            escape_char: None,
            expr,
            pattern,
        }) => {
            let column = column(expr)?;
            let Value::String(pattern) = literal_value(pattern, column)? else { return None };
            let start = pattern.strip_suffix('%')?;
            let (name, text) =
                start.strip_prefix('%').map_or(("$prefix", start), |text| ("$contains", text));
            let is_literal_text = !text.is_empty() && !text.contains(['%', '_', '\\']);
            comparison_filter(column, name, Value::from(text)).filter(|_| is_literal_text)
        }
        _ => None,
    }
}

/// A filter that matches at least the rows of a limit on the event time. It also matches the elements of arrays, and
/// compares nanoseconds, so DataFusion must check the condition again.
pub fn event_time_filter(condition: &Expr, columns: &[TableColumn]) -> Option<Object> {
    let Expr::BinaryExpr(BinaryExpr { left, op, right }) = condition else { return None };
    let Expr::Column(column_ref) = left.as_ref() else { return None };
    let column = columns
        .iter()
        .find(|it| it.source == ColumnSource::EventTime && it.name == column_ref.name)?;
    let micros = literal_value(right, column)?.as_timestamp()?.micros();
    let (operator, micros) = match op {
        Operator::Gt | Operator::GtEq => ("$gte", micros),
        Operator::Lt | Operator::LtEq => ("$lt", micros + 1),
        _ => return None,
    };
    // A document can only contain a time in the range of RFC 3339.
    let bound = Some(Timestamp::from_micros(micros)).filter(|it| it.has_text())?;
    let range = single_field_object(operator, Value::Timestamp(bound));
    Some(single_field_object(column.event_time.as_ref()?.field().as_str(), Value::Object(range)))
}

/// The filter that matches if all of `filters` do.
pub fn all_of(mut filters: Vec<Object>) -> Object {
    match filters.len() {
        0 | 1 => filters.pop().unwrap_or_default(),
        _ => single_field_object(
            "$and",
            Value::Array(filters.into_iter().map(Value::Object).collect()),
        ),
    }
}

/// The filter for the records that the field at `path` does not mark as soft-deleted.
pub fn not_soft_deleted_filter(path: &str) -> Object {
    let missing = Value::Object(single_field_object("$exists", Value::Bool(false)));
    let conditions = [missing, Value::Bool(false)].map(|it| single_field_object(path, it));
    single_field_object("$or", Value::Array(conditions.map(Value::Object).to_vec()))
}

/// The filter for rows in which the column is null, or is not.
pub fn null_filter(column: &TableColumn, is_null: bool) -> Option<Object> {
    if is_null {
        // Unlike `$exists`, an equality selects a range of an index.
        comparison_filter(column, "$eq", Value::Null)
    } else {
        comparison_filter(column, "$exists", Value::Bool(true))
    }
}

fn comparison_filter(column: &TableColumn, operator: &str, operand: Value) -> Option<Object> {
    let is_range = matches!(operator, "$lt" | "$lte" | "$gt" | "$gte");
    let path = if is_range { column.ordering_path()? } else { column.pushdown_path()? };
    let mut operators = single_field_object(operator, operand);
    if matches!(operator, "$ne" | "$nin") && column.is_nullable() {
        operators.insert("$exists", true);
    }
    Some(single_field_object(&path, Value::Object(operators)))
}

/// The value of a literal of the column's type. Null is left to DataFusion, because it equals nothing in SQL.
fn literal_value(expr: &Expr, column: &TableColumn) -> Option<Value> {
    let Expr::Literal(literal, _) = expr else { return None };
    Some(match (column.column_type, literal) {
        (ColumnType::Boolean, ScalarValue::Boolean(Some(flag))) => Value::Bool(*flag),
        (ColumnType::Integer { .. }, ScalarValue::Int64(Some(number))) => Value::Int(*number),
        (ColumnType::Float, ScalarValue::Float64(Some(number))) if number.is_finite() => {
            Value::Float(*number)
        }
        (ColumnType::Null | ColumnType::Text, _) => Value::from(literal.try_as_str()??),
        (ColumnType::Binary, ScalarValue::Binary(Some(bytes))) => Value::Binary(bytes.clone()),
        (ColumnType::Timestamp, ScalarValue::TimestampMicrosecond(Some(micros), Some(_))) => {
            Value::Timestamp(Some(Timestamp::from_micros(*micros)).filter(|it| it.has_text())?)
        }
        _ => return None,
    })
}

fn single_field_object(name: &str, value: Value) -> Object {
    let mut object = Object::new();
    object.insert(name, value);
    object
}
