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

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::limits::FORMAT_VALUES_MAX;
use crate::query::dialect::normalize_ident;
use crate::query::settings::SessionSettings;
use crate::query::tool_queries::parse_expression;

const NULL_TEXT_SQL: &str = "CAST(NULL AS TEXT)";

/// Functions whose result is always the same, because there are no comments, sequences, views, sizes or locks.
const CONSTANT_FUNCTIONS: [(&str, &str); 14] = [
    ("col_description", NULL_TEXT_SQL),
    ("obj_description", NULL_TEXT_SQL),
    ("pg_advisory_unlock_all", "CAST('' AS TEXT)"),
    ("pg_collation_is_visible", "true"),
    ("pg_function_is_visible", "true"),
    ("pg_get_indexdef", NULL_TEXT_SQL),
    ("pg_get_serial_sequence", NULL_TEXT_SQL),
    ("pg_get_viewdef", NULL_TEXT_SQL),
    ("pg_indexes_size", "CAST(NULL AS BIGINT)"),
    ("pg_is_in_recovery", "false"),
    ("pg_my_temp_schema", "0"),
    ("pg_table_size", "CAST(NULL AS BIGINT)"),
    ("pg_type_is_visible", "true"),
    ("shobj_description", NULL_TEXT_SQL),
];

/// The name of a called function without the schema `pg_catalog`, and its arguments if they are plain ones.
pub fn as_function_call(expr: &Expr) -> Option<(String, Vec<&Expr>)> {
    let Expr::Function(function) = expr else { return None };
    let FunctionArguments::List(list) = &function.args else { return None };
    let name = match &function.name.0[..] {
        [name] => name,
        [schema, name] if normalize_ident(schema.as_ident()?) == "pg_catalog" => name,
        _ => return None,
    };
    let arguments = list.args.iter().map(|argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(expr),
        _ => None,
    });
    Some((normalize_ident(name.as_ident()?), arguments.collect::<Option<_>>()?))
}

/// Replaces the functions of [`CONSTANT_FUNCTIONS`] and `format`. Returns whether the statement was changed.
pub fn replace_functions(statement: &mut Statement) -> SqlResult<bool> {
    let mut replacer = FunctionReplacer { is_changed: false };
    statement.visit(&mut replacer).break_value().map_or(Ok(replacer.is_changed), Err)
}

struct FunctionReplacer {
    is_changed: bool,
}

impl VisitorMut for FunctionReplacer {
    type Break = SqlError;

    /// The column keeps the name of the function.
    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<SqlError> {
        for item in &mut select.projection {
            if let SelectItem::UnnamedExpr(expr) = item
                && let (Some((name, _)), Ok(Some(_))) = (as_function_call(expr), replacement(expr))
            {
                *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias: Ident::new(name) };
            }
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        match replacement(expr) {
            Err(failure) => return ControlFlow::Break(failure),
            Ok(Some(new_expr)) => (*expr, self.is_changed) = (new_expr, true),
            Ok(None) => {}
        }
        ControlFlow::Continue(())
    }
}

fn replacement(expr: &Expr) -> SqlResult<Option<Expr>> {
    let Some((name, arguments)) = as_function_call(expr) else { return Ok(None) };
    match (name.as_str(), &arguments[..]) {
        ("format", [pattern, values @ ..]) => format_as_concatenation(pattern, values).map(Some),
        // psql shows the unknown size of a table with it.
        ("pg_size_pretty", [Expr::Cast { expr, .. }]) if **expr == Expr::value(Value::Null) => {
            parse_expression(NULL_TEXT_SQL).map(Some)
        }
        _ => CONSTANT_FUNCTIONS
            .iter()
            .find(|it| it.0 == name)
            .map(|it| parse_expression(it.1))
            .transpose(),
    }
}

fn function_call_expr(name: &str, argument: Expr) -> SqlResult<Expr> {
    let mut expr = parse_expression(&format!("{name}()"))?;
    if let Expr::Function(function) = &mut expr
        && let FunctionArguments::List(list) = &mut function.args
    {
        list.args.push(FunctionArg::Unnamed(FunctionArgExpr::Expr(argument)));
    }
    Ok(expr)
}

/// `format` as a concatenation. Each value is used once, so that nested calls do not multiply the statement.
fn format_as_concatenation(pattern: &Expr, values: &[&Expr]) -> SqlResult<Expr> {
    let unsupported = || {
        let message = format!(
            "format({pattern}, …) is not supported; use a constant pattern with one %s or %I for \
             each value"
        );
        SqlError::new(sqlstate::NOT_SUPPORTED, message)
    };
    let Expr::Value(literal) = pattern else { return Err(unsupported()) };
    let Value::SingleQuotedString(pattern) = &literal.value else { return Err(unsupported()) };
    if values.len() > FORMAT_VALUES_MAX {
        return Err(unsupported());
    }
    let (mut parts, mut text) = (Vec::new(), String::new());
    let (mut chars, mut values) = (pattern.chars(), values.iter());
    while let Some(next) = chars.next() {
        let specifier =
            if next == '%' { Some(chars.next().ok_or_else(unsupported)?) } else { None };
        let function = match specifier {
            None | Some('%') => {
                text.push(next);
                continue;
            }
            // Any value becomes its text, and null an empty one.
            Some('s') => "concat",
            Some('I') => "quote_ident",
            Some(_) => return Err(unsupported()),
        };
        let value = Expr::clone(values.next().ok_or_else(unsupported)?);
        parts.push(Expr::value(Value::SingleQuotedString(std::mem::take(&mut text))));
        parts.push(function_call_expr(function, value)?);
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
pub fn changes_settings(statement: &Statement) -> SqlResult<bool> {
    let is_call =
        |expr: &Expr| as_function_call(expr).is_some_and(|(name, _)| name == "set_config");
    let mut call_count = 0;
    let _ = visit_expressions(statement, |expr| {
        call_count += usize::from(is_call(expr));
        ControlFlow::<()>::Continue(())
    });
    let mut column_call_count = 0;
    if let Statement::Query(query) = statement
        && let SetExpr::Select(select) = &*query.body
        && select.from.is_empty()
    {
        let is_column = |item: &&SelectItem| match item {
            SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => is_call(expr),
            _ => false,
        };
        column_call_count = select.projection.iter().filter(is_column).count();
    }
    if call_count != column_call_count {
        let message = "set_config is only supported as a column of a SELECT without FROM";
        return Err(SqlError::new(sqlstate::NOT_SUPPORTED, message));
    }
    Ok(call_count > 0)
}

/// A call of `set_config`. Without a value, the setting gets its default.
pub struct SettingChange {
    pub name: String,
    pub value: Option<String>,
    pub is_local: bool,
}

pub type SettingChanges = Arc<Mutex<Vec<SettingChange>>>;

/// Registers `set_config`, and a `current_setting` that shows its effect. Returns the list to which the calls are added.
pub fn register_set_config(
    state: &mut SessionState,
    settings: &SessionSettings,
    login_settings: &SessionSettings,
) -> SqlResult<SettingChanges> {
    let changes = Arc::new(Mutex::new(Vec::new()));
    let settings = Arc::new(Mutex::new(settings.clone()));
    let (recorded_changes, login_settings) = (changes.clone(), login_settings.clone());
    let function = move |args: &[ColumnarValue]| {
        let arrays = ColumnarValue::values_to_arrays(args)?;
        let text = |index: usize| arrays[index].as_string::<i32>().iter().next().flatten();
        let (name, mut settings) = (text(0).unwrap_or_default(), settings.lock());
        if let Some(is_local_array) = arrays.get(2) {
            match text(1) {
                Some(value) => settings.set(name, value)?,
                None => settings.copy_setting_from(&login_settings, name)?,
            }
            let is_local = is_local_array.as_boolean().iter().next().flatten().unwrap_or_default();
            let value = text(1).map(str::to_owned);
            recorded_changes.lock().push(SettingChange { name: name.to_owned(), value, is_local });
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
