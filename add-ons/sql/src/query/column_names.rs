//! Names the columns of queries as PostgreSQL does: `count`, and not `count(*)`.
//!
//! DataFusion refuses equal names, and prefers a column of the result where PostgreSQL means a column of the table. So such
//! a name is *hidden*: it gets a number. A subquery gets its names back from its alias.

use std::collections::HashSet;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Distinct, Expr, GroupByExpr, Ident, OrderByKind, Query, Select, SelectItem, SetExpr, Statement,
    TableAlias, TableAliasColumnDef, TableFactor, TrimWhereField, VisitMut, VisitorMut,
    visit_expressions,
};

use crate::query::dialect::normalize_ident;

/// Separates a hidden name from its number.
const HIDDEN_NAME_SEPARATOR: char = '\u{1}';

/// The name of a column without its number.
pub fn display_name(name: &str) -> &str {
    name.split_once(HIDDEN_NAME_SEPARATOR).map_or(name, |(visible, _)| visible)
}

pub fn has_wildcard(select: &Select) -> bool {
    let is_wildcard =
        |item| matches!(item, &SelectItem::Wildcard(_) | &SelectItem::QualifiedWildcard(..));
    select.projection.iter().any(is_wildcard)
}

/// Names the columns of the result, for a query on catalogues.
pub fn name_result_columns(statement: &mut Statement) {
    if let Statement::Query(query) = statement {
        name_columns(&mut query.body, &HashSet::new());
        resolve_sort_keys(query);
    }
}

/// Names the columns of the result and of all subqueries.
pub fn name_all_columns(statement: &mut Statement) {
    let _ = statement.visit(&mut ColumnNamer);
}

struct ColumnNamer;

impl VisitorMut for ColumnNamer {
    type Break = ();

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        if let Some(OrderByKind::Expressions(keys)) = query.order_by.as_mut().map(|it| &mut it.kind)
        {
            keys.iter_mut().for_each(|key| remove_parentheses(&mut key.expr));
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        if let GroupByExpr::Expressions(keys, _) = &mut select.group_by {
            keys.iter_mut().for_each(remove_parentheses);
        }
        if let Some(Distinct::On(keys)) = &mut select.distinct {
            keys.iter_mut().for_each(remove_parentheses);
        }
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        let mut input_columns = HashSet::new();
        if let (SetExpr::Select(_), Some(order)) = (&*query.body, &query.order_by)
            && let OrderByKind::Expressions(keys) = &order.kind
        {
            collect_input_columns(keys.iter().map(|key| &key.expr), &mut input_columns);
        }
        name_columns(&mut query.body, &input_columns);
        resolve_sort_keys(query);
        for clause in query.with.iter_mut().flat_map(|with| &mut with.cte_tables) {
            restore_column_names(&clause.query, &mut clause.alias);
        }
        ControlFlow::Continue(())
    }

    fn post_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<()> {
        if let TableFactor::Derived { subquery, alias, .. } = table {
            let unnamed = TableAlias {
                explicit: true,
                name: Ident::new("unnamed_subquery"),
                columns: Vec::new(),
                at: None,
            };
            let mut named = alias.clone().unwrap_or(unnamed);
            restore_column_names(subquery, &mut named);
            if !named.columns.is_empty() {
                *alias = Some(named);
            }
        }
        ControlFlow::Continue(())
    }
}

/// A name or a position in parentheses still means a column of the result.
fn remove_parentheses(key: &mut Expr) {
    while let Expr::Nested(inner) = key {
        *key = (**inner).clone();
    }
}

/// Only a name that stands alone can mean a column of the result. Those within expressions mean columns of tables.
fn collect_input_columns<'a>(
    keys: impl IntoIterator<Item = &'a Expr>,
    input_columns: &mut HashSet<String>,
) {
    for key in keys.into_iter().filter(|key| !matches!(key, Expr::Identifier(_))) {
        let _ = visit_expressions(key, |expr| {
            match expr {
                Expr::Identifier(name) => input_columns.extend([normalize_ident(name)]),
                Expr::CompoundIdentifier(names) => {
                    input_columns.extend(names.last().map(normalize_ident))
                }
                _ => {}
            }
            ControlFlow::<()>::Continue(())
        });
    }
}

/// `input_columns` has the names by which `ORDER BY` means columns of tables.
fn name_columns(body: &mut SetExpr, input_columns: &HashSet<String>) {
    let select = match body {
        SetExpr::Select(select) => select,
        SetExpr::Query(query) => return name_columns(&mut query.body, input_columns),
        SetExpr::SetOperation { left, right, .. } => {
            name_columns(left, input_columns);
            return name_columns(right, input_columns);
        }
        _ => return,
    };
    let (mut input_columns, mut names, has_wildcard) =
        (input_columns.clone(), HashSet::new(), has_wildcard(select));
    collect_input_columns(&select.having, &mut input_columns);
    if let GroupByExpr::Expressions(keys, _) = &select.group_by {
        collect_input_columns(keys, &mut input_columns);
    }
    if let Some(Distinct::On(keys)) = &select.distinct {
        collect_input_columns(keys, &mut input_columns);
    }
    for (position, item) in select.projection.iter_mut().enumerate() {
        let (expr, name, can_stay_visible) = match &*item {
            SelectItem::UnnamedExpr(expr) => {
                let is_column = matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_));
                (
                    expr,
                    default_column_name(expr).unwrap_or_else(|| "?column?".into()),
                    is_column && !has_wildcard,
                )
            }
            SelectItem::ExprWithAlias { expr, alias } => {
                (expr, normalize_ident(alias), !input_columns.contains(&normalize_ident(alias)))
            }
            _ => continue,
        };
        if !(can_stay_visible && names.insert(name.clone())) {
            let alias = Ident::with_quote('"', format!("{name}{HIDDEN_NAME_SEPARATOR}{position}"));
            *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias };
        }
    }
}

/// The `SELECT` that gives its names to the result.
fn first_select(body: &SetExpr) -> Option<&Select> {
    match body {
        SetExpr::Select(select) => Some(select),
        SetExpr::Query(query) => first_select(&query.body),
        SetExpr::SetOperation { left, .. } => first_select(left),
        _ => None,
    }
}

/// The name of a column after [`name_columns`].
fn assigned_name(item: &SelectItem) -> Option<&Ident> {
    match item {
        SelectItem::ExprWithAlias { alias, .. } => Some(alias),
        SelectItem::UnnamedExpr(Expr::Identifier(column)) => Some(column),
        SelectItem::UnnamedExpr(Expr::CompoundIdentifier(parts)) => parts.last(),
        _ => None,
    }
}

/// Lists the columns of a subquery in its alias, if one of them is hidden. A repeated name stays hidden.
fn restore_column_names(subquery: &Query, alias: &mut TableAlias) {
    let Some(select) = first_select(&subquery.body) else { return };
    let names = select.projection.iter().map(|item| assigned_name(item).map(normalize_ident));
    let Some(names) = names.collect::<Option<Vec<_>>>() else { return };
    if alias.columns.is_empty() && !names.iter().any(|name| name.contains(HIDDEN_NAME_SEPARATOR)) {
        return;
    }
    let mut used: HashSet<_> =
        alias.columns.iter().map(|column| normalize_ident(&column.name)).collect();
    for (position, name) in names.iter().enumerate().skip(alias.columns.len()) {
        let visible = display_name(name).to_owned();
        let name = if used.insert(visible.clone()) {
            visible
        } else {
            format!("{visible}{HIDDEN_NAME_SEPARATOR}{position}")
        };
        alias
            .columns
            .push(TableAliasColumnDef { name: Ident::with_quote('"', name), data_type: None });
    }
}

/// Lets `ORDER BY count` and `ORDER BY count(*)` find a hidden column. The same holds for names in `DISTINCT ON`.
fn resolve_sort_keys(query: &mut Query) {
    let Some(columns) = first_select(&query.body).map(|select| select.projection.clone()) else {
        return;
    };
    let resolve_name = |name: &mut Ident| {
        let key_name = normalize_ident(name);
        let mut matching = columns
            .iter()
            .filter_map(assigned_name)
            .filter(|it| display_name(&normalize_ident(it)) == key_name);
        if let (Some(only), None) = (matching.next(), matching.next()) {
            *name = only.clone();
        }
    };
    if let SetExpr::Select(select) = &mut *query.body
        && let Some(Distinct::On(keys)) = &mut select.distinct
    {
        for key in keys {
            if let Expr::Identifier(name) = key {
                resolve_name(name);
            }
        }
    }
    let Some(OrderByKind::Expressions(keys)) = query.order_by.as_mut().map(|it| &mut it.kind)
    else {
        return;
    };
    for key in keys {
        match &mut key.expr {
            Expr::Identifier(name) => resolve_name(name),
            // A number is the position of a column.
            Expr::Value(_) => {}
            other => {
                let matching_alias = columns.iter().find_map(|item| match item {
                    SelectItem::ExprWithAlias { expr, alias } if expr == other => Some(alias),
                    _ => None,
                });
                if let Some(alias) = matching_alias {
                    *other = Expr::Identifier(alias.clone());
                }
            }
        }
    }
}

fn default_column_name(expr: &Expr) -> Option<String> {
    let name = match expr {
        Expr::Identifier(name) => return Some(normalize_ident(name)),
        Expr::CompoundIdentifier(names) => return names.last().map(normalize_ident),
        Expr::Function(function) => return function.name.0.last()?.as_ident().map(normalize_ident),
        Expr::Cast { expr, .. } | Expr::Nested(expr) => return default_column_name(expr),
        Expr::Subquery(query) => {
            let name = assigned_name(first_select(&query.body)?.projection.first()?)?;
            return Some(display_name(&normalize_ident(name)).to_owned());
        }
        Expr::Case { else_result, .. } => {
            return else_result
                .as_deref()
                .and_then(default_column_name)
                .or_else(|| Some("case".into()));
        }
        Expr::Array(_) => "array",
        Expr::AtTimeZone { .. } => "timezone",
        Expr::Ceil { .. } => "ceil",
        Expr::Exists { negated: false, .. } => "exists",
        Expr::Extract { .. } => "extract",
        Expr::Floor { .. } => "floor",
        Expr::Interval(_) => "interval",
        Expr::Position { .. } => "position",
        Expr::Substring { shorthand: true, .. } => "substr",
        Expr::Substring { .. } => "substring",
        Expr::Trim { trim_where: Some(TrimWhereField::Leading), .. } => "ltrim",
        Expr::Trim { trim_where: Some(TrimWhereField::Trailing), .. } => "rtrim",
        Expr::Trim { .. } => "btrim",
        _ => return None,
    };
    Some(name.to_owned())
}
