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

use crate::query::dialect::normalized;

/// Separates a hidden name from its number.
const NAME_END: char = '\u{1}';

/// The name of a column without its number.
pub fn shown_name(name: &str) -> &str {
    name.split_once(NAME_END).map_or(name, |(shown, _)| shown)
}

pub fn has_wildcard(select: &Select) -> bool {
    let is_wildcard =
        |item| matches!(item, &SelectItem::Wildcard(_) | &SelectItem::QualifiedWildcard(..));
    select.projection.iter().any(is_wildcard)
}

/// Names the columns of the result, for a query on catalogues.
pub fn name_result(statement: &mut Statement) {
    if let Statement::Query(query) = statement {
        name_columns(&mut query.body, &HashSet::new());
        resolve_keys(query);
    }
}

/// Names the columns of the result and of all subqueries.
pub fn name_all(statement: &mut Statement) {
    let _ = statement.visit(&mut Naming);
}

struct Naming;

impl VisitorMut for Naming {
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
        let mut inputs = HashSet::new();
        if let (SetExpr::Select(_), Some(order)) = (&*query.body, &query.order_by)
            && let OrderByKind::Expressions(keys) = &order.kind
        {
            note_inputs(keys.iter().map(|key| &key.expr), &mut inputs);
        }
        name_columns(&mut query.body, &inputs);
        resolve_keys(query);
        for clause in query.with.iter_mut().flat_map(|with| &mut with.cte_tables) {
            restore(&clause.query, &mut clause.alias);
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
            restore(subquery, &mut named);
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
fn note_inputs<'a>(keys: impl IntoIterator<Item = &'a Expr>, inputs: &mut HashSet<String>) {
    for key in keys.into_iter().filter(|key| !matches!(key, Expr::Identifier(_))) {
        let _ = visit_expressions(key, |expr| {
            match expr {
                Expr::Identifier(name) => inputs.extend([normalized(name)]),
                Expr::CompoundIdentifier(names) => inputs.extend(names.last().map(normalized)),
                _ => {}
            }
            ControlFlow::<()>::Continue(())
        });
    }
}

/// `inputs` has the names by which `ORDER BY` means columns of tables.
fn name_columns(body: &mut SetExpr, inputs: &HashSet<String>) {
    let select = match body {
        SetExpr::Select(select) => select,
        SetExpr::Query(query) => return name_columns(&mut query.body, inputs),
        SetExpr::SetOperation { left, right, .. } => {
            name_columns(left, inputs);
            return name_columns(right, inputs);
        }
        _ => return,
    };
    let (mut inputs, mut names, has_wildcard) =
        (inputs.clone(), HashSet::new(), has_wildcard(select));
    note_inputs(&select.having, &mut inputs);
    if let GroupByExpr::Expressions(keys, _) = &select.group_by {
        note_inputs(keys, &mut inputs);
    }
    if let Some(Distinct::On(keys)) = &select.distinct {
        note_inputs(keys, &mut inputs);
    }
    for (place, item) in select.projection.iter_mut().enumerate() {
        let (expr, name, is_kept) = match &*item {
            SelectItem::UnnamedExpr(expr) => {
                let is_column = matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_));
                (
                    expr,
                    name_of(expr).unwrap_or_else(|| "?column?".into()),
                    is_column && !has_wildcard,
                )
            }
            SelectItem::ExprWithAlias { expr, alias } => {
                (expr, normalized(alias), !inputs.contains(&normalized(alias)))
            }
            _ => continue,
        };
        if !(is_kept && names.insert(name.clone())) {
            let alias = Ident::with_quote('"', format!("{name}{NAME_END}{place}"));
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
fn given_name(item: &SelectItem) -> Option<&Ident> {
    match item {
        SelectItem::ExprWithAlias { alias, .. } => Some(alias),
        SelectItem::UnnamedExpr(Expr::Identifier(column)) => Some(column),
        SelectItem::UnnamedExpr(Expr::CompoundIdentifier(parts)) => parts.last(),
        _ => None,
    }
}

/// Lists the columns of a subquery in its alias, if one of them is hidden. A repeated name stays hidden.
fn restore(subquery: &Query, alias: &mut TableAlias) {
    let Some(select) = first_select(&subquery.body) else { return };
    let names = select.projection.iter().map(|item| given_name(item).map(normalized));
    let Some(names) = names.collect::<Option<Vec<_>>>() else { return };
    if alias.columns.is_empty() && !names.iter().any(|name| name.contains(NAME_END)) {
        return;
    }
    let mut used: HashSet<_> =
        alias.columns.iter().map(|column| normalized(&column.name)).collect();
    for (place, name) in names.iter().enumerate().skip(alias.columns.len()) {
        let shown = shown_name(name).to_owned();
        let name =
            if used.insert(shown.clone()) { shown } else { format!("{shown}{NAME_END}{place}") };
        alias
            .columns
            .push(TableAliasColumnDef { name: Ident::with_quote('"', name), data_type: None });
    }
}

/// Lets `ORDER BY count` and `ORDER BY count(*)` find a hidden column. The same holds for names in `DISTINCT ON`.
fn resolve_keys(query: &mut Query) {
    let Some(columns) = first_select(&query.body).map(|select| select.projection.clone()) else {
        return;
    };
    let by_name = |name: &mut Ident| {
        let wanted = normalized(name);
        let mut named = columns
            .iter()
            .filter_map(given_name)
            .filter(|it| shown_name(&normalized(it)) == wanted);
        if let (Some(only), None) = (named.next(), named.next()) {
            *name = only.clone();
        }
    };
    if let SetExpr::Select(select) = &mut *query.body
        && let Some(Distinct::On(keys)) = &mut select.distinct
    {
        for key in keys {
            if let Expr::Identifier(name) = key {
                by_name(name);
            }
        }
    }
    let Some(OrderByKind::Expressions(keys)) = query.order_by.as_mut().map(|it| &mut it.kind)
    else {
        return;
    };
    for key in keys {
        match &mut key.expr {
            Expr::Identifier(name) => by_name(name),
            // A number is the position of a column.
            Expr::Value(_) => {}
            other => {
                let same = columns.iter().find_map(|item| match item {
                    SelectItem::ExprWithAlias { expr, alias } if expr == other => Some(alias),
                    _ => None,
                });
                if let Some(alias) = same {
                    *other = Expr::Identifier(alias.clone());
                }
            }
        }
    }
}

fn name_of(expr: &Expr) -> Option<String> {
    let name = match expr {
        Expr::Identifier(name) => return Some(normalized(name)),
        Expr::CompoundIdentifier(names) => return names.last().map(normalized),
        Expr::Function(function) => return function.name.0.last()?.as_ident().map(normalized),
        Expr::Cast { expr, .. } | Expr::Nested(expr) => return name_of(expr),
        Expr::Subquery(query) => {
            let name = given_name(first_select(&query.body)?.projection.first()?)?;
            return Some(shown_name(&normalized(name)).to_owned());
        }
        Expr::Case { else_result, .. } => {
            return else_result.as_deref().and_then(name_of).or_else(|| Some("case".into()));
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
