//! Removes the parts of a catalogue query that cannot have rows. Tools look for keys, indexes, defaults and comments with
//! arrays and correlated subqueries that DataFusion cannot plan. But the tables with these things are always empty.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Expr, GroupByExpr, Ident, JoinConstraint, JoinOperator, Query, Select, SelectItem, SetExpr,
    SetOperator, Statement, TableFactor, TableWithJoins, Value, VisitMut, VisitorMut,
    visit_expressions,
};

use crate::query::dialect::normalize_ident;
use crate::tables::EMPTY_CATALOG_TABLES;

/// Without groups, a query with one of these functions has a row even if its tables have none.
const AGGREGATES: [&str; 12] = [
    "array_agg",
    "avg",
    "bool_and",
    "bool_or",
    "count",
    "every",
    "json_agg",
    "jsonb_agg",
    "max",
    "min",
    "string_agg",
    "sum",
];

/// Returns whether the statement was changed.
pub fn prune_empty_queries(statement: &mut Statement) -> bool {
    let mut pruner = Pruner { ctes: Vec::new(), is_changed: false };
    let _ = statement.visit(&mut pruner);
    pruner.is_changed
}

struct Pruner {
    /// The `WITH` clauses around the current query, and whether they are empty.
    ctes: Vec<(String, bool)>,
    is_changed: bool,
}

impl VisitorMut for Pruner {
    type Break = ();

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        self.prune_query(query);
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        let (subquery, value) = match expr {
            Expr::Subquery(subquery) => (subquery, Value::Null),
            Expr::Exists { subquery, negated } | Expr::InSubquery { subquery, negated, .. } => {
                (subquery, Value::Boolean(*negated))
            }
            _ => return ControlFlow::Continue(()),
        };
        if self.prune_query(subquery) {
            *expr = Expr::value(value);
        }
        ControlFlow::Continue(())
    }
}

/// Each of these functions returns whether its argument has no rows.
impl Pruner {
    fn prune_query(&mut self, query: &mut Query) -> bool {
        let outer_cte_count = self.ctes.len();
        for clause in query.with.iter_mut().flat_map(|with| &mut with.cte_tables) {
            let is_empty = self.prune_query(&mut clause.query);
            self.ctes.push((normalize_ident(&clause.alias.name), is_empty));
        }
        let is_empty = self.prune_body(&mut query.body);
        self.ctes.truncate(outer_cte_count);
        if is_empty {
            (query.with, query.order_by) = (None, None);
        }
        is_empty
    }

    fn prune_body(&mut self, body: &mut SetExpr) -> bool {
        match body {
            SetExpr::Select(select) => self.prune_select(select),
            SetExpr::Query(query) => self.prune_query(query),
            SetExpr::SetOperation { left, right, op: SetOperator::Union, .. } => {
                self.prune_body(left) & self.prune_body(right)
            }
            _ => false,
        }
    }

    fn prune_select(&mut self, select: &mut Select) -> bool {
        let false_literal = Expr::value(Value::Boolean(false));
        let mut is_empty = select.selection.as_ref() == Some(&false_literal);
        for tables in &mut select.from {
            is_empty |= self.prune_joins(tables);
        }
        let has_groups =
            matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if !keys.is_empty());
        if !is_empty || (!has_groups && (select.having.is_some() || has_aggregate(select))) {
            return false;
        }
        let Some(names) = select.projection.iter().map(column_name).collect::<Option<Vec<_>>>()
        else {
            return false;
        };
        let column = |alias| SelectItem::ExprWithAlias { expr: Expr::value(Value::Null), alias };
        select.projection = names.into_iter().map(column).collect();
        select.group_by = GroupByExpr::Expressions(Vec::new(), Vec::new());
        (select.from, select.selection) = (Vec::new(), Some(false_literal));
        (select.having, select.distinct) = (None, None);
        self.is_changed = true;
        true
    }

    fn prune_joins(&mut self, tables: &mut TableWithJoins) -> bool {
        let mut is_empty = self.prune_table(&mut tables.relation);
        for join in &mut tables.joins {
            let is_right_empty = self.prune_table(&mut join.relation);
            match &mut join.join_operator {
                JoinOperator::Join(_) | JoinOperator::Inner(_) | JoinOperator::CrossJoin(_) => {
                    is_empty |= is_right_empty;
                }
                JoinOperator::Left(constraint) | JoinOperator::LeftOuter(constraint) => {
                    if let (true, JoinConstraint::On(condition)) = (is_right_empty, constraint) {
                        (*condition, self.is_changed) = (Expr::value(Value::Boolean(false)), true);
                    }
                }
                _ => is_empty = false,
            }
        }
        is_empty
    }

    fn prune_table(&mut self, table: &mut TableFactor) -> bool {
        match table {
            TableFactor::Table { name, args: None, .. } => {
                let table_ident = name.0.last().and_then(|part| part.as_ident());
                let table_name = table_ident.map(normalize_ident).unwrap_or_default();
                let cte = self.ctes.iter().rfind(|it| name.0.len() == 1 && it.0 == table_name);
                cte.map_or(EMPTY_CATALOG_TABLES.contains(&table_name.as_str()), |(_, is_empty)| {
                    *is_empty
                })
            }
            TableFactor::Derived { subquery, .. } => self.prune_query(subquery),
            TableFactor::NestedJoin { table_with_joins, .. } => self.prune_joins(table_with_joins),
            _ => false,
        }
    }
}

fn has_aggregate(select: &Select) -> bool {
    let found = visit_expressions(&select.projection, |expr| {
        match function_name(expr).is_some_and(|it| AGGREGATES.contains(&&*normalize_ident(it))) {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    });
    found.is_break()
}

fn function_name(expr: &Expr) -> Option<&Ident> {
    let Expr::Function(function) = expr else { return None };
    function.name.0.last()?.as_ident()
}

/// The name of a column. The columns of `*` are not known.
fn column_name(item: &SelectItem) -> Option<Ident> {
    let mut expr = match item {
        SelectItem::ExprWithAlias { alias, .. } => return Some(alias.clone()),
        SelectItem::UnnamedExpr(expr) => expr,
        _ => return None,
    };
    while let Expr::Cast { expr: inner, .. } | Expr::Nested(inner) = expr {
        expr = inner;
    }
    let name = match expr {
        Expr::Identifier(name) => Some(name),
        Expr::CompoundIdentifier(names) => names.last(),
        other => function_name(other),
    };
    Some(name.cloned().unwrap_or_else(|| Ident::with_quote('"', "?column?")))
}
