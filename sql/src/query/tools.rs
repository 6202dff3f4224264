//! Adapts the catalogue queries of tools for which `datafusion-pg-catalog` has no rule.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Expr, FunctionArg, FunctionArgExpr, FunctionArguments, SelectItem, SetExpr, Statement, Value,
    visit_expressions_mut,
};
use datafusion::sql::sqlparser::dialect::PostgreSqlDialect;
use datafusion::sql::sqlparser::parser::Parser;

use crate::failure::Outcome;

fn parser(text: &str) -> Outcome<Parser<'static>> {
    Ok(Parser::new(&PostgreSqlDialect {}).try_with_sql(text)?)
}

/// Returns whether the statement was changed. It must name no collection.
pub fn adapt(statement: &mut Statement) -> Outcome<bool> {
    if let Some(empty) = without_keys(statement)? {
        *statement = empty;
        return Ok(true);
    }
    let type_number =
        parser("(SELECT oid FROM pg_catalog.pg_type WHERE typname = NULL)")?.parse_expr()?;
    let mut is_changed = false;
    let _ = visit_expressions_mut(statement, |expr| {
        if let Some(other) = search_path(expr).or_else(|| to_regtype(expr, &type_number)) {
            (*expr, is_changed) = (other, true);
        }
        ControlFlow::<()>::Continue(())
    });
    Ok(is_changed)
}

/// Grafana splits the setting `search_path` with a subquery that DataFusion cannot plan. Its result is always `public`.
fn search_path(expr: &Expr) -> Option<Expr> {
    let Expr::InSubquery { expr, subquery, negated } = expr else { return None };
    subquery.to_string().contains("string_to_array(current_setting('search_path')").then(|| {
        let list = vec![Expr::value(Value::SingleQuotedString("public".to_owned()))];
        Expr::InList { expr: expr.clone(), list, negated: *negated }
    })
}

/// psycopg looks types up with `to_regtype(name)`. The name replaces the null in `type_number`.
fn to_regtype(expr: &Expr, type_number: &Expr) -> Option<Expr> {
    let Expr::Function(function) = expr else { return None };
    let FunctionArguments::List(list) = &function.args else { return None };
    let [FunctionArg::Unnamed(FunctionArgExpr::Expr(name))] = &list.args[..] else { return None };
    (function.name.0.last()?.as_ident()?.value == "to_regtype").then(|| {
        let mut subquery = type_number.clone();
        let _ = visit_expressions_mut(&mut subquery, |expr| {
            if matches!(expr, Expr::Value(_)) {
                *expr = name.clone();
            }
            ControlFlow::<()>::Continue(())
        });
        subquery
    })
}

/// JDBC asks for primary and foreign keys with functions that DataFusion lacks. Tables have no such keys, so the result
/// has the same columns and no rows.
fn without_keys(statement: &Statement) -> Outcome<Option<Statement>> {
    let Statement::Query(query) = statement else { return Ok(None) };
    let SetExpr::Select(select) = &*query.body else { return Ok(None) };
    let names = select.projection.iter().map(|item| match item {
        SelectItem::ExprWithAlias { alias, .. } => Some(alias),
        _ => None,
    });
    let names: Vec<_> = names.collect::<Option<_>>().unwrap_or_default();
    let has = |wanted: &str| names.iter().any(|name| name.value.eq_ignore_ascii_case(wanted));
    if !(has("KEY_SEQ") && has("PK_NAME")) {
        return Ok(None);
    }
    let null = parser("NULL::text")?.parse_expr()?;
    let mut empty = parser("SELECT 1 WHERE false")?.parse_query()?;
    if let SetExpr::Select(select) = &mut *empty.body {
        let column = |alias| SelectItem::ExprWithAlias { expr: null.clone(), alias };
        select.projection = names.into_iter().cloned().map(column).collect();
    }
    Ok(Some(Statement::Query(empty)))
}
