//! Adapts the catalogue queries of tools for which `datafusion-pg-catalog` has no rule.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{CaseWhen, Expr, Statement, Value, visit_expressions_mut};
use datafusion::sql::sqlparser::dialect::PostgreSqlDialect;
use datafusion::sql::sqlparser::parser::Parser;

use crate::failure::Outcome;
use crate::query::system::call;
use crate::query::vacant;

pub fn parser(text: &str) -> Outcome<Parser<'static>> {
    Ok(Parser::new(&PostgreSqlDialect {}).try_with_sql(text)?)
}

pub fn expression(text: &str) -> Outcome<Expr> {
    Ok(parser(text)?.parse_expr()?)
}

/// Returns whether the statement was changed. It must name no collection.
pub fn adapt(statement: &mut Statement) -> Outcome<bool> {
    let type_number = expression("(SELECT oid FROM pg_catalog.pg_type WHERE typname = NULL)")?;
    let mut is_changed = vacant::prune(statement);
    let _ = visit_expressions_mut(statement, |expr| {
        let other = search_path(expr).or_else(|| to_regtype(expr, &type_number));
        if let Some(other) = other.or_else(|| simplified(expr)) {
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
    let (function, arguments) = call(expr)?;
    let [name] = arguments[..] else { return None };
    (function == "to_regtype").then(|| {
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

/// Expressions about properties that no table has, and comparisons of types that the catalogue stores differently.
fn simplified(expr: &Expr) -> Option<Expr> {
    let column = |expr: &Expr| match expr {
        Expr::Identifier(name) => Some(name.value.clone()),
        Expr::CompoundIdentifier(names) => Some(names.last()?.value.clone()),
        _ => None,
    };
    let text = |text: &str| Expr::value(Value::SingleQuotedString(text.to_owned()));
    match expr {
        // psql joins the storage options of a table.
        Expr::Function(_) => {
            let (name, arguments) = call(expr)?;
            let Expr::BinaryOp { left, .. } = arguments.first()? else { return None };
            (name == "array_to_string" && column(left)? == "reloptions").then(|| text(""))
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
            let is_function = matches!(column(left)?.as_str(), "typreceive" | "typsend");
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
pub fn replace_whole(statement: &mut Statement) -> Outcome<bool> {
    const TYPES: &str = "SELECT oid, 'pg_catalog' AS ns, typname AS name, typtype AS kind, \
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
        *statement = parser(TYPES)?.parse_statement()?;
    }
    Ok(is_lookup)
}
