//! Adapts the syntax tree of a query in PostgreSQL's dialect to DataFusion.
//!
//! `datafusion-pg-catalog` has rules for the queries with which tools read catalogues. Some of them change results: they
//! replace correlated subqueries by null, or add `LIMIT 1`. So they only apply to queries that name no collection.

use std::collections::HashSet;
use std::ops::ControlFlow;
use std::sync::LazyLock;

use datafusion::sql::sqlparser::ast::{
    self, BinaryOperator, CastKind, DataType, Expr, FunctionArguments, Ident, ObjectName,
    Statement, TableFactor, UnaryOperator, Value, Visit, Visitor, visit_expressions,
    visit_expressions_mut,
};
use datafusion_pg_catalog::sql::PostgresCompatibilityParser;
use datafusion_pg_catalog::sql::rules::{
    CurrentUserVariableToSessionUserFunctionCall, RewritePgCatalogOperator,
    SqlStatementRewriteRule, StripCallableQualifier,
};

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::query::{column_names, tool_queries};
use crate::tables::is_system_table;

/// Operators that drivers write with their schema, in addition to those of [`RewritePgCatalogOperator`].
const SCHEMA_QUALIFIED_OPERATORS: [BinaryOperator; 9] = {
    use BinaryOperator::*;
    [Eq, NotEq, Lt, LtEq, Gt, GtEq, StringConcat, PGLikeMatch, PGNotLikeMatch]
};

static CATALOG_RULES: LazyLock<PostgresCompatibilityParser> = LazyLock::new(Default::default);

/// A query that DataFusion can plan.
#[derive(Debug)]
pub struct AdaptedQuery {
    pub(super) statement: Statement,
    /// Whether it names `pg_attribute`.
    pub(super) needs_pg_attribute: bool,
    is_catalog_query: bool,
}

/// A query with the types of its parameters.
pub struct QueryWithParameterTypes {
    pub statement: Statement,
    /// Whether it reads only catalogues. DataFusion then plans it by its own rules.
    pub is_catalog_query: bool,
}

/// Adapts a query. `text` is its text, if it is known.
pub fn adapt_query(mut statement: Statement, text: Option<&str>) -> SqlResult<AdaptedQuery> {
    let mut tables = ReferencedTables::default();
    if statement.visit(&mut tables).is_break() {
        return Err(SqlError::new(
            sqlstate::NOT_SUPPORTED,
            "TABLESAMPLE is not supported; use LIMIT",
        ));
    }
    check_parameters(&statement)?;
    let has_collections =
        tables.non_system_names.iter().any(|name| !tables.completed_ctes.contains(name));
    // A catalogue query reads only tables of `pg_catalog` and `information_schema`.
    let is_catalog_query = tables.has_system_table && !has_collections;
    if is_catalog_query {
        // Some rules compare the words of the text.
        // Tools are clients such as psql, Grafana and SQLAlchemy, whose catalogue queries need rules of their own.
        let is_changed = tool_queries::adapt_tool_query(&mut statement)?;
        let parsed = text.filter(|_| !is_changed).map(|text| CATALOG_RULES.parse(text));
        statement = match parsed.transpose()?.and_then(|mut all| all.pop()) {
            Some(statement) => statement,
            None => CATALOG_RULES.rewrite(statement),
        };
    } else if has_collections {
        statement = RewritePgCatalogOperator.rewrite(StripCallableQualifier.rewrite(statement));
    } else {
        statement = RewritePgCatalogOperator.rewrite(StripCallableQualifier.rewrite(statement));
        statement = CurrentUserVariableToSessionUserFunctionCall.rewrite(statement);
    }
    let _ = visit_expressions_mut(&mut statement, |expr| {
        adapt_expression(expr, has_collections, is_catalog_query);
        correct_precedence(expr);
        ControlFlow::<()>::Continue(())
    });
    match is_catalog_query {
        true => column_names::name_result_columns(&mut statement),
        false => column_names::name_all_columns(&mut statement),
    }
    Ok(AdaptedQuery { statement, needs_pg_attribute: tables.needs_pg_attribute, is_catalog_query })
}

impl AdaptedQuery {
    /// The statement in which each parameter is cast to its type, if it has one. So DataFusion compares a value with a
    /// column as it compares a literal, and does not convert it to the type of the column.
    pub(super) fn with_parameter_types(
        &self,
        types: &[Option<DataType>],
    ) -> QueryWithParameterTypes {
        let mut statement = self.statement.clone();
        let _ = visit_expressions_mut(&mut statement, |expr| {
            let index = parameter_number(expr).flatten().map(|number| number - 1);
            if let Some(Some(data_type)) = index.and_then(|index| types.get(index)) {
                *expr = Expr::Cast {
                    kind: CastKind::Cast,
                    expr: Box::new(expr.clone()),
                    data_type: data_type.clone(),
                    array: false,
                    format: None,
                };
            }
            ControlFlow::<()>::Continue(())
        });
        QueryWithParameterTypes { statement, is_catalog_query: self.is_catalog_query }
    }
}

/// A name as PostgreSQL reads it: in lower case, unless it is quoted.
pub fn normalize_ident(name: &Ident) -> String {
    if name.quote_style.is_some() { name.value.clone() } else { name.value.to_ascii_lowercase() }
}

fn name_parts(name: &ObjectName) -> Vec<String> {
    name.0.iter().filter_map(|part| part.as_ident()).map(normalize_ident).collect()
}

/// The tables that a query names.
#[derive(Default)]
struct ReferencedTables {
    has_system_table: bool,
    needs_pg_attribute: bool,
    non_system_names: Vec<String>,
    /// The names of `WITH` clauses that were complete before their first use. Others can also be collections.
    completed_ctes: HashSet<String>,
    /// The bodies of the `WITH` clauses that are not complete yet, with their names.
    open_ctes: Vec<(*const ast::Query, String)>,
}

impl Visitor for ReferencedTables {
    type Break = ();

    fn pre_visit_query(&mut self, query: &ast::Query) -> ControlFlow<()> {
        for clause in query.with.iter().flat_map(|with| &with.cte_tables) {
            self.open_ctes.push((&raw const *clause.query, normalize_ident(&clause.alias.name)));
        }
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, query: &ast::Query) -> ControlFlow<()> {
        if let Some((_, name)) = self.open_ctes.iter().find(|(body, _)| std::ptr::eq(*body, query))
            && !self.non_system_names.contains(name)
        {
            self.completed_ctes.insert(name.clone());
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<()> {
        // DataFusion would ignore the clause.
        if matches!(factor, TableFactor::Table { sample: Some(_), .. }) {
            return ControlFlow::Break(());
        }
        // With arguments, it is a function.
        if let TableFactor::Table { name, args: None, .. } = factor {
            let parts = name_parts(name);
            let mut from_last = parts.iter().rev().map(String::as_str);
            let (table, schema) = (from_last.next().unwrap_or_default(), from_last.next());
            if is_system_table(schema, table) {
                self.has_system_table = true;
                self.needs_pg_attribute |= table == "pg_attribute";
            } else {
                self.non_system_names.push(parts.join("."));
            }
        }
        ControlFlow::Continue(())
    }
}

/// `Some` for a parameter, with its number if this is valid.
fn parameter_number(expr: &Expr) -> Option<Option<usize>> {
    let Expr::Value(literal) = expr else { return None };
    let Value::Placeholder(name) = &literal.value else { return None };
    let number = name.strip_prefix('$').and_then(|number| number.parse::<u16>().ok());
    Some(number.filter(|number| *number > 0).map(usize::from))
}

fn check_parameters(statement: &Statement) -> SqlResult<()> {
    let invalid = visit_expressions(statement, |expr| match parameter_number(expr) {
        Some(None) => ControlFlow::Break(format!("invalid parameter {expr}; use $1, $2 and so on")),
        _ => ControlFlow::Continue(()),
    });
    invalid
        .break_value()
        .map_or(Ok(()), |message| Err(SqlError::new(sqlstate::UNKNOWN_PARAMETER, message)))
}

fn adapt_expression(expr: &mut Expr, has_collections: bool, is_catalog_query: bool) {
    match expr {
        // PostgreSQL reads `user` as the name of the user. But it is a common field, and every row would be wrong.
        Expr::Function(function)
            if has_collections
                && function.args == FunctionArguments::None
                && name_parts(&function.name) == ["user"] =>
        {
            *expr = Expr::Identifier(Ident::new("user"));
        }
        // JDBC writes `OPERATOR(pg_catalog.=)`.
        Expr::BinaryOp { op, .. } => {
            if let BinaryOperator::PGCustomBinaryOperator(name) = op
                && let [schema, symbol] = &name[..]
                && schema == "pg_catalog"
                && let Some(operator) =
                    SCHEMA_QUALIFIED_OPERATORS.iter().find(|plain| plain.to_string() == *symbol)
            {
                *op = operator.clone();
            }
        }
        Expr::Cast { data_type: json @ (DataType::JSON | DataType::JSONB), .. }
            if is_catalog_query =>
        {
            *json = DataType::Text;
        }
        _ => {}
    }
}

/// The parser reads `a IS DISTINCT FROM b AND c` as `a IS DISTINCT FROM (b AND c)`. This moves the operator to `b`. The
/// same is then needed for a `NOT` or an `AND` before it.
fn correct_precedence(expr: &mut Expr) {
    use BinaryOperator::{And, Or};
    fn last_operand(expr: &mut Expr) -> Option<&mut Expr> {
        match expr {
            Expr::IsDistinctFrom(_, last)
            | Expr::IsNotDistinctFrom(_, last)
            | Expr::UnaryOp { op: UnaryOperator::Not, expr: last }
            | Expr::BinaryOp { op: And, right: last, .. } => Some(last),
            _ => None,
        }
    }
    fn first_operand(chain: &mut Expr) -> &mut Expr {
        match chain {
            Expr::BinaryOp { left, op: And | Or, .. } => first_operand(left),
            other => other,
        }
    }
    let Some(chain @ Expr::BinaryOp { op: And | Or, .. }) = last_operand(expr) else { return };
    let mut hoisted_chain = std::mem::replace(chain, Expr::value(Value::Null));
    std::mem::swap(chain, first_operand(&mut hoisted_chain));
    std::mem::swap(expr, first_operand(&mut hoisted_chain));
    *expr = hoisted_chain;
}
