//! The part of `lowering` for clauses and tables.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Distinct, Expr, FunctionArg, FunctionArgExpr, GroupByExpr, Ident,
    JoinConstraint, JoinOperator, LimitClause, NamedWindowExpr, OrderByKind, Query, Select,
    SelectItem, SetExpr, SetOperator, SetQuantifier, Statement, TableAlias, TableFactor,
    TableWithJoins, Value, WindowFrameBound, WindowSpec, visit_expressions,
};

use crate::failure::Outcome;
use crate::query::dialect::normalized;
use crate::query::names::has_wildcard;
use crate::query::tools::parser;
use crate::query::typed::lowering::{
    Lowering, WITH_ROWS, arguments, function, function_name, take,
};
use crate::query::typed::step::{Place, Step};
use crate::query::typed::unsupported;
use crate::values::Type;

/// The column of DataFusion's `generate_series`.
const SERIES_COLUMN: &str = "value";

/// The constraints of the joins, each with whether rows can lack their left side.
fn constraints(tables: &mut TableWithJoins) -> Vec<(&mut JoinConstraint, bool)> {
    use JoinOperator::{FullOuter, Inner, Join, Left, LeftOuter, Right, RightOuter};
    let mut all = Vec::new();
    let mut factors = vec![&mut tables.relation];
    for join in &mut tables.joins {
        factors.push(&mut join.relation);
        match &mut join.join_operator {
            Join(it) | Inner(it) | Left(it) | LeftOuter(it) => all.push((it, false)),
            Right(it) | RightOuter(it) | FullOuter(it) => all.push((it, true)),
            _ => {}
        }
    }
    for factor in factors {
        if let TableFactor::NestedJoin { table_with_joins, .. } = factor {
            all.extend(constraints(table_with_joins));
        }
    }
    all
}

/// A table with one column. `from` is its source, if it needs one.
fn table_of(
    value: Expr,
    column: Ident,
    from: Option<TableFactor>,
    alias: TableAlias,
) -> Outcome<TableFactor> {
    let mut subquery = parser("SELECT 1")?.parse_query()?;
    if let SetExpr::Select(select) = &mut *subquery.body {
        select.projection = vec![SelectItem::ExprWithAlias { expr: value, alias: column }];
        select.from.extend(from.map(|relation| TableWithJoins { relation, joins: Vec::new() }));
    }
    Ok(TableFactor::Derived { lateral: false, subquery, alias: Some(alias), sample: None })
}

fn alias_or(alias: Option<TableAlias>, name: &str) -> TableAlias {
    alias.unwrap_or(TableAlias {
        explicit: true,
        name: Ident::new(name),
        columns: Vec::new(),
        at: None,
    })
}

impl Lowering {
    pub fn note_names(&mut self, statement: &Statement) {
        let _ = visit_expressions(statement, |expr| {
            match expr {
                Expr::Identifier(name) => self.names.extend([normalized(name)]),
                Expr::CompoundIdentifier(names) => self.names.extend(names.last().map(normalized)),
                _ => {}
            }
            ControlFlow::<()>::Continue(())
        });
    }

    fn keep_number(&mut self, expr: &Expr) {
        if matches!(expr, Expr::Value(literal) if matches!(literal.value, Value::Number(..))) {
            self.kept.insert(expr);
        }
    }

    fn note_place(&mut self, condition: &Expr, place: Place) {
        self.places.insert(condition, place);
        match condition {
            Expr::Nested(inner) => self.note_place(inner, place),
            Expr::BinaryOp { left, op: op @ (BinaryOperator::And | BinaryOperator::Or), right } => {
                let place = if *op == BinaryOperator::Or { Place::Filter } else { place };
                self.note_place(left, place);
                self.note_place(right, place);
            }
            _ => {}
        }
    }

    pub fn before_query(&mut self, query: &mut Query) -> Outcome<()> {
        if let Some(fetch) = query.fetch.take() {
            let (None | Some(LimitClause::LimitOffset { limit: None, .. }), false) =
                (&query.limit_clause, fetch.with_ties || fetch.percent)
            else {
                return Err(unsupported(fetch, "use LIMIT"));
            };
            let offset = match query.limit_clause.take() {
                Some(LimitClause::LimitOffset { offset, .. }) => offset,
                _ => None,
            };
            let limit = fetch.quantity.or(Some(Expr::value(Value::Number("1".into(), false))));
            query.limit_clause =
                Some(LimitClause::LimitOffset { limit, offset, limit_by: Vec::new() });
        }
        if let Some(OrderByKind::Expressions(keys)) = query.order_by.as_ref().map(|it| &it.kind) {
            keys.iter().for_each(|key| self.keep_number(&key.expr));
        }
        Ok(())
    }

    pub fn after_query(&mut self, query: &mut Query) -> Outcome<()> {
        if let Some(LimitClause::LimitOffset { limit, offset, .. }) = &mut query.limit_clause {
            for count in limit.iter_mut().chain(offset.as_mut().map(|it| &mut it.value)) {
                *count = self.step(Step::Cast(Type::Bigint, Vec::new()), vec![take(count)]);
            }
        }
        if matches!(*query.body, SetExpr::SetOperation { .. } | SetExpr::Values(_)) {
            self.branches(&mut query.body, self.columns)?;
        }
        Ok(())
    }

    /// Gives each column of a union one type in all branches. `first` is the number of the first column.
    fn branches(&mut self, body: &mut SetExpr, first: usize) -> Outcome<()> {
        let mut wrap = |place: usize, expr: &mut Expr, keeps_name| {
            self.columns = self.columns.max(first + place + 1);
            *expr = self.step(Step::Branch { column: first + place, keeps_name }, vec![take(expr)]);
        };
        match body {
            SetExpr::SetOperation {
                op: op @ (SetOperator::Except | SetOperator::Intersect),
                set_quantifier: SetQuantifier::All,
                ..
            } => {
                return Err(unsupported(
                    format_args!("{op} ALL"),
                    "leave ALL out, or compare the counts of groups",
                ));
            }
            SetExpr::SetOperation { left, right, .. } => {
                self.branches(left, first)?;
                self.branches(right, first)?;
            }
            SetExpr::Query(query) => self.branches(&mut query.body, first)?,
            SetExpr::Values(values) => {
                for (place, expr) in
                    values.rows.iter_mut().flat_map(|row| row.content.iter_mut().enumerate())
                {
                    wrap(place, expr, false);
                }
            }
            // With `*`, the positions are not known. `keys` then checks that the types are equal.
            SetExpr::Select(select) if !has_wildcard(select) => {
                for (place, item) in select.projection.iter_mut().enumerate() {
                    match item {
                        SelectItem::UnnamedExpr(expr) => wrap(place, expr, true),
                        SelectItem::ExprWithAlias { expr, .. } => wrap(place, expr, false),
                        _ => {}
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    pub fn before_select(&mut self, select: &mut Select) -> Outcome<()> {
        let is_all = select.projection.iter().any(|item| matches!(item, SelectItem::Wildcard(_)));
        for (constraint, is_left_optional) in select.from.iter_mut().flat_map(constraints) {
            match constraint {
                JoinConstraint::On(condition) => self.note_place(condition, Place::Filter),
                // DataFusion takes a shared column from the left side, and does not put it first.
                JoinConstraint::Using(_) | JoinConstraint::Natural
                    if is_left_optional || is_all =>
                {
                    let what = "USING or NATURAL together with *, RIGHT JOIN or FULL JOIN";
                    return Err(unsupported(what, "use ON"));
                }
                _ => {}
            }
        }
        for condition in select.selection.iter().chain(&select.having) {
            self.note_place(condition, Place::Required);
        }
        if let GroupByExpr::Expressions(keys, _) = &select.group_by {
            for key in keys {
                self.keep_number(key);
                if let Expr::Rollup(sets) | Expr::Cube(sets) | Expr::GroupingSets(sets) = key
                    && sets.iter().flatten().any(|it| matches!(it, Expr::Value(_)))
                {
                    return Err(unsupported(key, "name the columns"));
                }
            }
        }
        if let Some(Distinct::On(keys)) = &mut select.distinct {
            for key in keys.iter_mut().filter(|key| matches!(key, Expr::Value(_))) {
                let place = key.to_string().parse::<usize>().ok().and_then(|it| it.checked_sub(1));
                let before =
                    place.and_then(|place| select.projection.get(..=place)).unwrap_or_default();
                let expression = |item: &SelectItem| match item {
                    SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => {
                        Some(expr.clone())
                    }
                    _ => None,
                };
                let column = before
                    .iter()
                    .map(expression)
                    .collect::<Option<Vec<_>>>()
                    .and_then(|mut all| all.pop());
                *key = column.ok_or_else(|| {
                    unsupported(format_args!("DISTINCT ON ({key})"), "name the column")
                })?;
            }
        }
        select.named_window.iter().try_for_each(|named| match &named.1 {
            NamedWindowExpr::WindowSpec(window) => self.before_window(window),
            NamedWindowExpr::NamedWindow(_) => Ok(()),
        })
    }

    pub fn after_select(&mut self, select: &mut Select) {
        let joins = select.from.iter_mut().flat_map(constraints).filter_map(|(it, _)| match it {
            JoinConstraint::On(condition) => Some(condition),
            _ => None,
        });
        for condition in joins.chain(&mut select.selection).chain(&mut select.having) {
            *condition = self.step(Step::Condition, vec![take(condition)]);
        }
    }

    pub fn before_window(&mut self, window: &WindowSpec) -> Outcome<()> {
        if window.window_name.is_some() {
            return Err(unsupported("a window that extends another one", "repeat its clauses"));
        }
        for bound in window
            .window_frame
            .iter()
            .flat_map(|it| [&it.start_bound].into_iter().chain(&it.end_bound))
        {
            if let WindowFrameBound::Preceding(Some(size))
            | WindowFrameBound::Following(Some(size)) = bound
            {
                if size.to_string().parse::<u32>().is_err() {
                    return Err(unsupported(
                        format_args!("a frame of the size {size}"),
                        "use a whole number",
                    ));
                }
                self.keep_number(size);
            }
        }
        Ok(())
    }

    /// A function that returns rows becomes a subquery, except a series of integers, which needs no memory.
    pub fn before_table(&mut self, table: &mut TableFactor) -> Outcome<()> {
        let (name, values, alias) = match &*table {
            TableFactor::Table { args: None, .. }
            | TableFactor::Derived { .. }
            | TableFactor::NestedJoin { .. } => return Ok(()),
            TableFactor::Table {
                name, alias, args: Some(list), with_ordinality: false, ..
            } => (function_name(name), arguments(list.args.clone())?, alias.clone()),
            TableFactor::UNNEST {
                alias,
                array_exprs,
                with_offset: false,
                with_ordinality: false,
                ..
            } => ("unnest".to_owned(), array_exprs.clone(), alias.clone()),
            other => return Err(unsupported(format_args!("FROM {other}"), "use a subquery")),
        };
        let is_of_times = values.get(2).is_some_and(|step| step.to_string().contains('\''));
        if name == "generate_series" && !is_of_times {
            return Ok(());
        }
        let names_column = |expr: &Expr| match expr {
            Expr::Identifier(_) | Expr::CompoundIdentifier(_) => ControlFlow::Break(()),
            _ => ControlFlow::Continue(()),
        };
        let has_subquery = values.iter().any(|it| it.to_string().contains("SELECT "));
        if !has_subquery && visit_expressions(&values, names_column).is_break() {
            let advice = format!("call it among the columns: SELECT {name}(…) AS item FROM …");
            return Err(unsupported(format_args!("{name} of a column in FROM"), &advice));
        }
        if name != "unnest" && !WITH_ROWS.contains(&name.as_str()) {
            return Err(unsupported(
                format_args!("the function {name} in FROM"),
                "see docs/guides/sql.md",
            ));
        }
        let alias = alias_or(alias, &name);
        let column = if name.starts_with("jsonb_array") || name == "generate_series" {
            self.column_of(&alias)
        } else {
            alias.name.clone()
        };
        *table = table_of(function(&name, values), column, None, alias)?;
        Ok(())
    }

    /// The only column of a function has the name of its table. It is also known as `value`.
    fn column_of(&self, alias: &TableAlias) -> Ident {
        let is_value =
            self.names.contains(SERIES_COLUMN) && !self.names.contains(&normalized(&alias.name));
        if is_value { Ident::new(SERIES_COLUMN) } else { alias.name.clone() }
    }

    /// Gives a series of integers the type of its bounds.
    pub fn after_table(&mut self, table: &mut TableFactor) -> Outcome<()> {
        let TableFactor::Table { name, alias, args: Some(list), .. } = table else { return Ok(()) };
        let bounds = arguments(std::mem::take(&mut list.args))?;
        for bound in &bounds {
            let wide = self.step(Step::Cast(Type::Bigint, Vec::new()), vec![bound.clone()]);
            list.args.push(FunctionArg::Unnamed(FunctionArgExpr::Expr(wide)));
        }
        let alias = alias_or(alias.take(), &function_name(name));
        *name = Ident::new("generate_series").into();
        let value = Expr::Identifier(Ident::new(SERIES_COLUMN));
        let value = self.step(Step::Series, [value].into_iter().chain(bounds).collect());
        *table = table_of(value, self.column_of(&alias), Some(table.clone()), alias)?;
        Ok(())
    }
}
