//! Functions that drivers and tools call by themselves, with or without a catalogue table.

use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::arrow::array::{AsArray, StringArray};
use datafusion::arrow::datatypes::DataType;
use datafusion::execution::{FunctionRegistry, SessionState};
use datafusion::logical_expr::{ColumnarValue, Volatility, create_udf};
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, Select,
    SelectItem, SetExpr, Statement, Value, VisitMut, VisitorMut, visit_expressions,
};
use parking_lot::Mutex;

use crate::failure::{Failure, Outcome, state};
use crate::limits::FORMAT_VALUES_MAX;
use crate::query::dialect::normalized;
use crate::query::settings::Settings;
use crate::query::tools::expression;

const UNKNOWN: &str = "CAST(NULL AS TEXT)";

/// Functions whose result is always the same, because there are no comments, sequences, views, sizes or locks.
const CONSTANTS: [(&str, &str); 14] = [
    ("col_description", UNKNOWN),
    ("obj_description", UNKNOWN),
    ("pg_advisory_unlock_all", "CAST('' AS TEXT)"),
    ("pg_collation_is_visible", "true"),
    ("pg_function_is_visible", "true"),
    ("pg_get_indexdef", UNKNOWN),
    ("pg_get_serial_sequence", UNKNOWN),
    ("pg_get_viewdef", UNKNOWN),
    ("pg_indexes_size", "CAST(NULL AS BIGINT)"),
    ("pg_is_in_recovery", "false"),
    ("pg_my_temp_schema", "0"),
    ("pg_table_size", "CAST(NULL AS BIGINT)"),
    ("pg_type_is_visible", "true"),
    ("shobj_description", UNKNOWN),
];

/// The name of a called function without the schema `pg_catalog`, and its arguments if they are plain ones.
pub fn call(expr: &Expr) -> Option<(String, Vec<&Expr>)> {
    let Expr::Function(function) = expr else { return None };
    let FunctionArguments::List(list) = &function.args else { return None };
    let name = match &function.name.0[..] {
        [name] => name,
        [schema, name] if normalized(schema.as_ident()?) == "pg_catalog" => name,
        _ => return None,
    };
    let arguments = list.args.iter().map(|argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(expr),
        _ => None,
    });
    Some((normalized(name.as_ident()?), arguments.collect::<Option<_>>()?))
}

/// Replaces the functions of [`CONSTANTS`] and `format`. Returns whether the statement was changed.
pub fn replace_functions(statement: &mut Statement) -> Outcome<bool> {
    let mut replacer = Replacer { is_changed: false };
    statement.visit(&mut replacer).break_value().map_or(Ok(replacer.is_changed), Err)
}

struct Replacer {
    is_changed: bool,
}

impl VisitorMut for Replacer {
    type Break = Failure;

    /// The column keeps the name of the function.
    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<Failure> {
        for item in &mut select.projection {
            if let SelectItem::UnnamedExpr(expr) = item
                && let (Some((name, _)), Ok(Some(_))) = (call(expr), replacement(expr))
            {
                *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias: Ident::new(name) };
            }
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Failure> {
        match replacement(expr) {
            Err(failure) => return ControlFlow::Break(failure),
            Ok(Some(other)) => (*expr, self.is_changed) = (other, true),
            Ok(None) => {}
        }
        ControlFlow::Continue(())
    }
}

fn replacement(expr: &Expr) -> Outcome<Option<Expr>> {
    let Some((name, arguments)) = call(expr) else { return Ok(None) };
    match (name.as_str(), &arguments[..]) {
        ("format", [pattern, values @ ..]) => format(pattern, values).map(Some),
        // psql shows the unknown size of a table with it.
        ("pg_size_pretty", [Expr::Cast { expr, .. }]) if **expr == Expr::value(Value::Null) => {
            expression(UNKNOWN).map(Some)
        }
        _ => CONSTANTS.iter().find(|it| it.0 == name).map(|it| expression(it.1)).transpose(),
    }
}

fn called(name: &str, argument: Expr) -> Outcome<Expr> {
    let mut expr = expression(&format!("{name}()"))?;
    if let Expr::Function(function) = &mut expr
        && let FunctionArguments::List(list) = &mut function.args
    {
        list.args.push(FunctionArg::Unnamed(FunctionArgExpr::Expr(argument)));
    }
    Ok(expr)
}

/// `format` as a concatenation. Each value is used once, so that nested calls do not multiply the statement.
fn format(pattern: &Expr, values: &[&Expr]) -> Outcome<Expr> {
    let unsupported = || {
        let message = format!(
            "format({pattern}, …) is not supported; use a constant pattern with one %s or %I for \
             each value"
        );
        Failure::new(state::NOT_SUPPORTED, message)
    };
    let Expr::Value(literal) = pattern else { return Err(unsupported()) };
    let Value::SingleQuotedString(pattern) = &literal.value else { return Err(unsupported()) };
    if values.len() > FORMAT_VALUES_MAX {
        return Err(unsupported());
    }
    let (mut parts, mut text) = (Vec::new(), String::new());
    let (mut chars, mut values) = (pattern.chars(), values.iter());
    while let Some(next) = chars.next() {
        let code = if next == '%' { Some(chars.next().ok_or_else(unsupported)?) } else { None };
        let function = match code {
            None | Some('%') => {
                text.push(next);
                continue;
            }
            // `concat` returns the text of any value, and an empty one for null.
            Some('s') => "concat",
            Some('I') => "quote_ident",
            Some(_) => return Err(unsupported()),
        };
        let value = Expr::clone(values.next().ok_or_else(unsupported)?);
        parts.push(Expr::value(Value::SingleQuotedString(std::mem::take(&mut text))));
        parts.push(called(function, value)?);
    }
    parts.push(Expr::value(Value::SingleQuotedString(text)));
    let join = |left, right| Expr::BinaryOp {
        left: Box::new(left),
        op: BinaryOperator::StringConcat,
        right: Box::new(right),
    };
    Ok(Expr::Nested(Box::new(parts.into_iter().reduce(join).expect("the last text is a part"))))
}

/// Whether the statement calls `set_config`. It must then have one row, which is computed at once.
pub fn changes_settings(statement: &Statement) -> Outcome<bool> {
    let is_call = |expr: &Expr| call(expr).is_some_and(|(name, _)| name == "set_config");
    let mut calls = 0;
    let _ = visit_expressions(statement, |expr| {
        calls += usize::from(is_call(expr));
        ControlFlow::<()>::Continue(())
    });
    let mut columns = 0;
    if let Statement::Query(query) = statement
        && let SetExpr::Select(select) = &*query.body
        && select.from.is_empty()
    {
        let is_column = |item: &&SelectItem| match item {
            SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => is_call(expr),
            _ => false,
        };
        columns = select.projection.iter().filter(is_column).count();
    }
    if calls != columns {
        let message = "set_config is only supported as a column of a SELECT without FROM";
        return Err(Failure::new(state::NOT_SUPPORTED, message));
    }
    Ok(calls > 0)
}

/// A call of `set_config`. Without a value, the setting gets its default.
pub struct Change {
    pub name: String,
    pub value: Option<String>,
    pub is_local: bool,
}

pub type Changes = Arc<Mutex<Vec<Change>>>;

/// Registers `set_config`, and a `current_setting` that shows its effect. Returns the list to which the calls are added.
pub fn register_changes(
    state: &mut SessionState,
    settings: &Settings,
    initial: &Settings,
) -> Outcome<Changes> {
    let changes = Arc::new(Mutex::new(Vec::new()));
    let settings = Arc::new(Mutex::new(settings.clone()));
    let (made, initial) = (changes.clone(), initial.clone());
    let function = move |args: &[ColumnarValue]| {
        let arrays = ColumnarValue::values_to_arrays(args)?;
        let text = |place: usize| arrays[place].as_string::<i32>().iter().next().flatten();
        let (name, mut settings) = (text(0).unwrap_or_default(), settings.lock());
        if let Some(is_local) = arrays.get(2) {
            match text(1) {
                Some(value) => settings.set(name, value)?,
                None => settings.take_from(&initial, name)?,
            }
            let is_local = is_local.as_boolean().iter().next().flatten().unwrap_or_default();
            let value = text(1).map(str::to_owned);
            made.lock().push(Change { name: name.to_owned(), value, is_local });
        }
        Ok(ColumnarValue::Array(Arc::new(StringArray::from(vec![settings.get(name)?.1]))))
    };
    let (function, text) = (Arc::new(function), DataType::Utf8);
    for (name, types) in [
        ("set_config", vec![text.clone(), text.clone(), DataType::Boolean]),
        ("current_setting", vec![text.clone()]),
    ] {
        let udf = create_udf(name, types, text.clone(), Volatility::Volatile, function.clone());
        state.register_udf(Arc::new(udf))?;
    }
    Ok(changes)
}
