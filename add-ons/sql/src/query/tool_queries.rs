//! Adapts the catalogue queries of tools for which `datafusion-pg-catalog` has no rule.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{CaseWhen, Expr, Statement, Value, visit_expressions_mut};
use datafusion::sql::sqlparser::dialect::PostgreSqlDialect;
use datafusion::sql::sqlparser::parser::Parser;

use crate::failure::SqlResult;
use crate::query::empty_pruning;
use crate::query::system_functions::as_function_call;

pub fn parser_for(text: &str) -> SqlResult<Parser<'static>> {
    Ok(Parser::new(&PostgreSqlDialect {}).try_with_sql(text)?)
}

pub fn parse_expression(text: &str) -> SqlResult<Expr> {
    Ok(parser_for(text)?.parse_expr()?)
}

/// Returns whether the statement was changed. It must name no collection.
pub fn adapt_tool_query(statement: &mut Statement) -> SqlResult<bool> {
    let type_oid_query =
        parse_expression("(SELECT oid FROM pg_catalog.pg_type WHERE typname = NULL)")?;
    let mut is_changed = empty_pruning::prune_empty_queries(statement);
    let _ = visit_expressions_mut(statement, |expr| {
        let replacement =
            rewrite_search_path(expr).or_else(|| rewrite_to_regtype(expr, &type_oid_query));
        if let Some(replacement) = replacement.or_else(|| simplify_catalog_expr(expr)) {
            (*expr, is_changed) = (replacement, true);
        }
        ControlFlow::<()>::Continue(())
    });
    Ok(is_changed)
}

/// Grafana splits the setting `search_path` with a subquery that DataFusion cannot plan. Its result is always `public`.
fn rewrite_search_path(expr: &Expr) -> Option<Expr> {
    let Expr::InSubquery { expr, subquery, negated } = expr else { return None };
    subquery.to_string().contains("string_to_array(current_setting('search_path')").then(|| {
        let list = vec![Expr::value(Value::SingleQuotedString("public".to_owned()))];
        Expr::InList { expr: expr.clone(), list, negated: *negated }
    })
}

/// psycopg looks types up with `to_regtype(name)`. The name replaces the null in `type_oid_query`.
fn rewrite_to_regtype(expr: &Expr, type_oid_query: &Expr) -> Option<Expr> {
    let (function, arguments) = as_function_call(expr)?;
    let [name] = arguments[..] else { return None };
    (function == "to_regtype").then(|| {
        let mut subquery = type_oid_query.clone();
        let _ = visit_expressions_mut(&mut subquery, |expr| {
            if matches!(expr, Expr::Value(_)) {
                *expr = name.clone();
            }
            ControlFlow::<()>::Continue(())
        });
        subquery
    })
}

/// Expressions about properties that no table has, and comparisons of types that the catalogue stores differently.
fn simplify_catalog_expr(expr: &Expr) -> Option<Expr> {
    let column_name = |expr: &Expr| match expr {
        Expr::Identifier(name) => Some(name.value.clone()),
        Expr::CompoundIdentifier(names) => Some(names.last()?.value.clone()),
        _ => None,
    };
    let text = |text: &str| Expr::value(Value::SingleQuotedString(text.to_owned()));
    match expr {
        // psql joins the storage options of a table.
        Expr::Function(_) => {
            let (name, arguments) = as_function_call(expr)?;
            let Expr::BinaryOp { left, .. } = arguments.first()? else { return None };
            (name == "array_to_string" && column_name(left)? == "reloptions").then(|| text(""))
        }
        // SQLAlchemy looks up the collation of a column.
        Expr::Case { operand: None, conditions, .. } => {
            let [CaseWhen { result: Expr::Subquery(query), .. }] = &conditions[..] else {
                return None;
            };
            let query = query.to_string();
            (query.contains("json_build_object") && query.contains("pg_attribute.attcollation"))
                .then(|| Expr::value(Value::Null))
        }
        // ADBC compares functions with 0. The catalogue has their names, and `-` for none.
        Expr::BinaryOp { left, op, right } => {
            let is_function = matches!(column_name(left)?.as_str(), "typreceive" | "typsend");
            (is_function && right.to_string() == "0").then(|| Expr::BinaryOp {
                left: left.clone(),
                op: op.clone(),
                right: Box::new(text("-")),
            })
        }
        _ => None,
    }
}

/// asyncpg looks up the elements of array types with a recursive query. Results and parameters have no domains, ranges or
/// composite types, so one step is enough. Returns whether the statement was replaced.
pub fn replace_asyncpg_type_lookup(statement: &mut Statement) -> SqlResult<bool> {
    const TYPE_LOOKUP_SQL: &str = "SELECT oid, 'pg_catalog' AS ns, typname AS name, typtype AS kind, \
        NULL AS basetype, typelem AS elemtype, typdelim AS elemdelim, NULL AS range_subtype, \
        NULL AS attrtypoids, NULL AS attrnames, 0 AS depth, NULL AS basetype_name, \
        NULL AS elemtype_name, NULL AS range_subtype_name \
        FROM pg_catalog.pg_type WHERE oid = ANY($1::oid[])";
    let Statement::Query(query) = statement else { return Ok(false) };
    let first = query.with.as_ref().and_then(|with| with.cte_tables.first());
    let is_lookup = first.is_some_and(|first| {
        first.alias.name.value == "typeinfo_tree"
            && first.to_string().contains("pg_catalog.pg_type")
    });
    if is_lookup {
        *statement = parser_for(TYPE_LOOKUP_SQL)?.parse_statement()?;
    }
    Ok(is_lookup)
}
