//! Adapts the syntax tree of a query in PostgreSQL's dialect to DataFusion.
//!
//! `datafusion-pg-catalog` has rules for the queries with which tools read catalogues. Some of them change results: they
//! replace correlated subqueries by null, or add `LIMIT 1`. So they only apply to queries that name no collection.

use std::collections::HashSet;
use std::ops::ControlFlow;
use std::sync::LazyLock;

use datafusion::sql::sqlparser::ast::{
    self, BinaryOperator, CastKind, DataType, Expr, FunctionArg, FunctionArgExpr,
    FunctionArguments, Ident, ObjectName, OrderByKind, SelectItem, SetExpr, Statement, TableFactor,
    Value, Visit, Visitor, visit_expressions, visit_expressions_mut,
};
use datafusion_pg_catalog::sql::PostgresCompatibilityParser;
use datafusion_pg_catalog::sql::rules::{
    CurrentUserVariableToSessionUserFunctionCall, RewritePgCatalogOperator,
    SqlStatementRewriteRule, StripCallableQualifier,
};

use crate::failure::{Failure, Outcome, state};
use crate::query::times::TIMEZONE;
use crate::query::tools;
use crate::tables::is_system_table;

/// Separates the name of a result column from a number that makes it unique. DataFusion refuses equal names.
const NAME_END: char = '\u{1}';

/// Operators that drivers write with their schema, in addition to those of [`RewritePgCatalogOperator`].
const OPERATORS: [BinaryOperator; 9] = {
    use BinaryOperator::*;
    [Eq, NotEq, Lt, LtEq, Gt, GtEq, StringConcat, PGLikeMatch, PGNotLikeMatch]
};

static CATALOG_RULES: LazyLock<PostgresCompatibilityParser> = LazyLock::new(Default::default);

/// A query that DataFusion can plan.
#[derive(Debug)]
pub struct Query {
    pub(super) statement: Statement,
    /// The highest number of a parameter.
    pub parameters: usize,
    /// Whether it names `pg_attribute`.
    pub(super) needs_columns: bool,
}

/// Adapts a query. `text` is its text, if it is known.
pub fn adapt(mut statement: Statement, text: Option<&str>) -> Outcome<Query> {
    let mut tables = Tables::default();
    if statement.visit(&mut tables).is_break() {
        return Err(Failure::new(state::NOT_SUPPORTED, "TABLESAMPLE is not supported; use LIMIT"));
    }
    let parameters = count_parameters(&statement)?;
    let has_collections = tables.others.iter().any(|name| !tables.defined.contains(name));
    if tables.has_system && !has_collections {
        // Some rules compare the words of the text.
        let is_changed = tools::adapt(&mut statement)?;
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
        adapt_expression(expr, has_collections);
        ControlFlow::<()>::Continue(())
    });
    if let Statement::Query(query) = &mut statement {
        name_columns(&mut query.body);
        order_by_names(query);
    }
    Ok(Query { statement, parameters, needs_columns: tables.needs_columns })
}

impl Query {
    /// The statement in which each parameter is cast to its type, if it has one. So DataFusion compares a value with a
    /// column as it compares a literal, and does not convert it to the type of the column.
    pub(super) fn with_types(&self, types: &[Option<DataType>]) -> Statement {
        let mut statement = self.statement.clone();
        let _ = visit_expressions_mut(&mut statement, |expr| {
            let place = parameter(expr).flatten().map(|number| number - 1);
            if let Some(Some(data_type)) = place.and_then(|place| types.get(place)) {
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
        statement
    }
}

/// A name as PostgreSQL reads it: in lower case, unless it is quoted.
pub fn normalized(name: &Ident) -> String {
    if name.quote_style.is_some() { name.value.clone() } else { name.value.to_ascii_lowercase() }
}

/// The name of a result column without the number that [`adapt`] has added.
pub fn shown_name(name: &str) -> &str {
    name.split_once(NAME_END).map_or(name, |(shown, _)| shown)
}

fn parts(name: &ObjectName) -> Vec<String> {
    name.0.iter().filter_map(|part| part.as_ident()).map(normalized).collect()
}

/// The tables that a query names.
#[derive(Default)]
struct Tables {
    has_system: bool,
    needs_columns: bool,
    others: Vec<String>,
    /// The names of `WITH` clauses that were complete before their first use. Others can also be collections.
    defined: HashSet<String>,
    /// The bodies of the `WITH` clauses that are not complete yet, with their names.
    open: Vec<(*const ast::Query, String)>,
}

impl Visitor for Tables {
    type Break = ();

    fn pre_visit_query(&mut self, query: &ast::Query) -> ControlFlow<()> {
        for clause in query.with.iter().flat_map(|with| &with.cte_tables) {
            self.open.push((&raw const *clause.query, normalized(&clause.alias.name)));
        }
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, query: &ast::Query) -> ControlFlow<()> {
        if let Some((_, name)) = self.open.iter().find(|(body, _)| std::ptr::eq(*body, query))
            && !self.others.contains(name)
        {
            self.defined.insert(name.clone());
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
            let parts = parts(name);
            let mut from_last = parts.iter().rev().map(String::as_str);
            let (table, schema) = (from_last.next().unwrap_or_default(), from_last.next());
            if is_system_table(schema, table) {
                self.has_system = true;
                self.needs_columns |= table == "pg_attribute";
            } else {
                self.others.push(parts.join("."));
            }
        }
        ControlFlow::Continue(())
    }
}

/// `Some` for a parameter, with its number if this is valid.
fn parameter(expr: &Expr) -> Option<Option<usize>> {
    let Expr::Value(literal) = expr else { return None };
    let Value::Placeholder(name) = &literal.value else { return None };
    let number = name.strip_prefix('$').and_then(|number| number.parse::<u16>().ok());
    Some(number.filter(|number| *number > 0).map(usize::from))
}

fn count_parameters(statement: &Statement) -> Outcome<usize> {
    let mut count = 0;
    let visited = visit_expressions(statement, |expr| {
        match parameter(expr) {
            Some(Some(number)) => count = count.max(number),
            Some(None) => return ControlFlow::Break(expr.to_string()),
            None => {}
        }
        ControlFlow::Continue(())
    });
    match visited {
        ControlFlow::Continue(()) => Ok(count),
        ControlFlow::Break(name) => {
            let message = format!("invalid parameter {name}; use $1, $2 and so on");
            Err(Failure::new(state::UNKNOWN_PARAMETER, message))
        }
    }
}

fn adapt_expression(expr: &mut Expr, has_collections: bool) {
    match expr {
        // PostgreSQL reads `user` as the name of the user. But it is a common field, and every row would be wrong.
        Expr::Function(function)
            if has_collections
                && function.args == FunctionArguments::None
                && parts(&function.name) == ["user"] =>
        {
            *expr = Expr::Identifier(Ident::new("user"));
        }
        Expr::AtTimeZone { timestamp, time_zone } => {
            let argument = |it: &Expr| FunctionArg::Unnamed(FunctionArgExpr::Expr(it.clone()));
            *expr = Expr::Function(ast::Function {
                name: Ident::new(TIMEZONE).into(),
                uses_odbc_syntax: false,
                parameters: FunctionArguments::None,
                args: FunctionArguments::List(ast::FunctionArgumentList {
                    duplicate_treatment: None,
                    args: vec![argument(time_zone), argument(timestamp)],
                    clauses: Vec::new(),
                }),
                filter: None,
                null_treatment: None,
                over: None,
                within_group: Vec::new(),
            });
        }
        // JDBC writes `OPERATOR(pg_catalog.=)`.
        Expr::BinaryOp { op, .. } => {
            if let BinaryOperator::PGCustomBinaryOperator(name) = op
                && let [schema, symbol] = &name[..]
                && schema == "pg_catalog"
                && let Some(plain) = OPERATORS.iter().find(|plain| plain.to_string() == *symbol)
            {
                *op = plain.clone();
            }
        }
        Expr::Cast { data_type: json @ (DataType::JSON | DataType::JSONB), .. } => {
            *json = DataType::Text;
        }
        _ => {}
    }
}

/// Names the result columns as PostgreSQL does: `count`, and not `count(*)`.
fn name_columns(body: &mut SetExpr) {
    match body {
        SetExpr::Query(query) => name_columns(&mut query.body),
        SetExpr::SetOperation { left, right, .. } => {
            name_columns(left);
            name_columns(right);
        }
        SetExpr::Select(select) => {
            let mut names = HashSet::new();
            let has_wildcard = select.projection.iter().any(|item| {
                matches!(item, SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..))
            });
            for (place, item) in select.projection.iter_mut().enumerate() {
                let (expr, name, is_kept) = match &*item {
                    SelectItem::UnnamedExpr(expr) => {
                        let is_column =
                            matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_));
                        (expr, name_of(expr), is_column && !has_wildcard)
                    }
                    SelectItem::ExprWithAlias { expr, alias } => (expr, normalized(alias), true),
                    _ => continue,
                };
                if !(is_kept && names.insert(name.clone())) {
                    let alias = Ident::with_quote('"', format!("{name}{NAME_END}{place}"));
                    *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias };
                }
            }
        }
        _ => {}
    }
}

/// Lets `ORDER BY count` and `ORDER BY count(*)` find the column that [`name_columns`] has numbered.
fn order_by_names(query: &mut ast::Query) {
    let SetExpr::Select(select) = &*query.body else { return };
    let Some(OrderByKind::Expressions(keys)) = query.order_by.as_mut().map(|it| &mut it.kind)
    else {
        return;
    };
    for key in keys {
        let Expr::Identifier(name) = &mut key.expr else {
            let same = select.projection.iter().find_map(|item| match item {
                SelectItem::ExprWithAlias { expr, alias } if *expr == key.expr => Some(alias),
                _ => None,
            });
            // A number is the position of a column.
            if let Some(alias) = same.filter(|_| !matches!(key.expr, Expr::Value(_))) {
                key.expr = Expr::Identifier(alias.clone());
            }
            continue;
        };
        let mut named = select.projection.iter().filter_map(|item| match item {
            SelectItem::ExprWithAlias { alias, .. } => Some(alias),
            SelectItem::UnnamedExpr(Expr::Identifier(column)) => Some(column),
            SelectItem::UnnamedExpr(Expr::CompoundIdentifier(parts)) => parts.last(),
            _ => None,
        });
        let wanted = normalized(name);
        let mut next = || named.find(|alias| shown_name(&normalized(alias)) == wanted);
        if let (Some(only), None) = (next(), next()) {
            *name = only.clone();
        }
    }
}

fn name_of(expr: &Expr) -> String {
    let name = match expr {
        Expr::Identifier(name) => Some(normalized(name)),
        Expr::CompoundIdentifier(names) => names.last().map(normalized),
        Expr::Function(function) => parts(&function.name).pop(),
        Expr::Cast { expr, .. } | Expr::Nested(expr) => Some(name_of(expr)),
        Expr::Case { .. } => Some("case".to_owned()),
        Expr::Extract { .. } => Some("extract".to_owned()),
        _ => None,
    };
    name.unwrap_or_else(|| "?column?".to_owned())
}
