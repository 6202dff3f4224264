//! The part of `lowering` for clauses and tables.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Distinct, Expr, FunctionArg, FunctionArgExpr, GroupByExpr, Ident,
    JoinConstraint, JoinOperator, LimitClause, NamedWindowExpr, OrderByKind, Query, Select,
    SelectItem, SetExpr, SetOperator, SetQuantifier, Statement, TableAlias, TableFactor,
    TableWithJoins, Value, WindowFrameBound, WindowSpec, visit_expressions,
};

use crate::failure::SqlResult;
use crate::query::column_names::has_wildcard;
use crate::query::dialect::normalize_ident;
use crate::query::tool_queries::parser_for;
use crate::query::typed::lowering::{
    Lowering, SET_RETURNING_FUNCTIONS, function_expr, function_name, positional_arguments,
    take_expr,
};
use crate::query::typed::step::{BindStep, ConditionPosition};
use crate::query::typed::unsupported_error;
use crate::values::ValueType;

/// The column of DataFusion's `generate_series`.
const SERIES_COLUMN: &str = "value";

/// The constraints of the joins, each with whether rows can lack their left side.
fn join_constraints(tables: &mut TableWithJoins) -> Vec<(&mut JoinConstraint, bool)> {
    use JoinOperator::{FullOuter, Inner, Join, Left, LeftOuter, Right, RightOuter};
    let mut found_constraints = Vec::new();
    let mut factors = vec![&mut tables.relation];
    for join in &mut tables.joins {
        factors.push(&mut join.relation);
        match &mut join.join_operator {
            Join(it) | Inner(it) | Left(it) | LeftOuter(it) => found_constraints.push((it, false)),
            Right(it) | RightOuter(it) | FullOuter(it) => found_constraints.push((it, true)),
            _ => {}
        }
    }
    for factor in factors {
        if let TableFactor::NestedJoin { table_with_joins, .. } = factor {
            found_constraints.extend(join_constraints(table_with_joins));
        }
    }
    found_constraints
}

/// A table with one column. `from` is its source, if it needs one.
fn single_column_table(
    value: Expr,
    column: Ident,
    from: Option<TableFactor>,
    alias: TableAlias,
) -> SqlResult<TableFactor> {
    let mut subquery = parser_for("SELECT 1")?.parse_query()?;
    if let SetExpr::Select(select) = &mut *subquery.body {
        select.projection = vec![SelectItem::ExprWithAlias { expr: value, alias: column }];
        select.from.extend(from.map(|relation| TableWithJoins { relation, joins: Vec::new() }));
    }
    Ok(TableFactor::Derived { lateral: false, subquery, alias: Some(alias), sample: None })
}

fn alias_or_default(alias: Option<TableAlias>, name: &str) -> TableAlias {
    alias.unwrap_or(TableAlias {
        explicit: true,
        name: Ident::new(name),
        columns: Vec::new(),
        at: None,
    })
}

impl Lowering {
    pub fn collect_column_names(&mut self, statement: &Statement) {
        let _ = visit_expressions(statement, |expr| {
            match expr {
                Expr::Identifier(name) => self.column_names.extend([normalize_ident(name)]),
                Expr::CompoundIdentifier(names) => {
                    self.column_names.extend(names.last().map(normalize_ident))
                }
                _ => {}
            }
            ControlFlow::<()>::Continue(())
        });
    }

    /// Keeps a number that is the position of a column or the size of a window from being replaced by a step.
    fn preserve_number_literal(&mut self, expr: &Expr) {
        if matches!(expr, Expr::Value(literal) if matches!(literal.value, Value::Number(..))) {
            self.preserved_literals.insert(expr);
        }
    }

    fn record_condition_position(&mut self, condition: &Expr, position: ConditionPosition) {
        self.condition_positions.insert(condition, position);
        match condition {
            Expr::Nested(inner) => self.record_condition_position(inner, position),
            Expr::BinaryOp { left, op: op @ (BinaryOperator::And | BinaryOperator::Or), right } => {
                let position =
                    if *op == BinaryOperator::Or { ConditionPosition::Filter } else { position };
                self.record_condition_position(left, position);
                self.record_condition_position(right, position);
            }
            _ => {}
        }
    }

    pub fn before_query(&mut self, query: &mut Query) -> SqlResult<()> {
        if let Some(fetch) = query.fetch.take() {
            let (None | Some(LimitClause::LimitOffset { limit: None, .. }), false) =
                (&query.limit_clause, fetch.with_ties || fetch.percent)
            else {
                return Err(unsupported_error(fetch, "use LIMIT"));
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
            keys.iter().for_each(|key| self.preserve_number_literal(&key.expr));
        }
        Ok(())
    }

    pub fn after_query(&mut self, query: &mut Query) -> SqlResult<()> {
        if let Some(LimitClause::LimitOffset { limit, offset, .. }) = &mut query.limit_clause {
            for count in limit.iter_mut().chain(offset.as_mut().map(|it| &mut it.value)) {
                *count = self.add_step(
                    BindStep::Cast(ValueType::Bigint, Vec::new()),
                    vec![take_expr(count)],
                );
            }
        }
        if matches!(*query.body, SetExpr::SetOperation { .. } | SetExpr::Values(_)) {
            self.unify_branch_types(&mut query.body, self.union_column_count)?;
        }
        Ok(())
    }

    /// Gives each column of a union one type in all branches. `first_column` is the number of the first column.
    fn unify_branch_types(&mut self, body: &mut SetExpr, first_column: usize) -> SqlResult<()> {
        let mut wrap = |index: usize, expr: &mut Expr, keeps_name| {
            self.union_column_count = self.union_column_count.max(first_column + index + 1);
            *expr = self.add_step(
                BindStep::UnionColumn { column: first_column + index, keeps_name },
                vec![take_expr(expr)],
            );
        };
        match body {
            SetExpr::SetOperation {
                op: op @ (SetOperator::Except | SetOperator::Intersect),
                set_quantifier: SetQuantifier::All,
                ..
            } => {
                return Err(unsupported_error(
                    format_args!("{op} ALL"),
                    "leave ALL out, or compare the counts of groups",
                ));
            }
            SetExpr::SetOperation { left, right, .. } => {
                self.unify_branch_types(left, first_column)?;
                self.unify_branch_types(right, first_column)?;
            }
            SetExpr::Query(query) => self.unify_branch_types(&mut query.body, first_column)?,
            SetExpr::Values(values) => {
                for (index, expr) in
                    values.rows.iter_mut().flat_map(|row| row.content.iter_mut().enumerate())
                {
                    wrap(index, expr, false);
                }
            }
            // With `*`, the positions are not known. `keys` then checks that the types are equal.
            SetExpr::Select(select) if !has_wildcard(select) => {
                for (index, item) in select.projection.iter_mut().enumerate() {
                    match item {
                        SelectItem::UnnamedExpr(expr) => wrap(index, expr, true),
                        SelectItem::ExprWithAlias { expr, .. } => wrap(index, expr, false),
                        _ => {}
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    pub fn before_select(&mut self, select: &mut Select) -> SqlResult<()> {
        let selects_wildcard =
            select.projection.iter().any(|item| matches!(item, SelectItem::Wildcard(_)));
        for (constraint, is_left_optional) in select.from.iter_mut().flat_map(join_constraints) {
            match constraint {
                JoinConstraint::On(condition) => {
                    self.record_condition_position(condition, ConditionPosition::Filter)
                }
                // DataFusion takes a shared column from the left side, and does not put it first.
                JoinConstraint::Using(_) | JoinConstraint::Natural
                    if is_left_optional || selects_wildcard =>
                {
                    let what = "USING or NATURAL together with *, RIGHT JOIN or FULL JOIN";
                    return Err(unsupported_error(what, "use ON"));
                }
                _ => {}
            }
        }
        for condition in select.selection.iter().chain(&select.having) {
            self.record_condition_position(condition, ConditionPosition::RequiredConjunct);
        }
        if let GroupByExpr::Expressions(keys, _) = &select.group_by {
            for key in keys {
                self.preserve_number_literal(key);
                if let Expr::Rollup(sets) | Expr::Cube(sets) | Expr::GroupingSets(sets) = key
                    && sets.iter().flatten().any(|it| matches!(it, Expr::Value(_)))
                {
                    return Err(unsupported_error(key, "name the columns"));
                }
            }
        }
        if let Some(Distinct::On(keys)) = &mut select.distinct {
            for key in keys.iter_mut().filter(|key| matches!(key, Expr::Value(_))) {
                let index = key.to_string().parse::<usize>().ok().and_then(|it| it.checked_sub(1));
                let items_up_to_index =
                    index.and_then(|index| select.projection.get(..=index)).unwrap_or_default();
                let expression = |item: &SelectItem| match item {
                    SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => {
                        Some(expr.clone())
                    }
                    _ => None,
                };
                let column = items_up_to_index
                    .iter()
                    .map(expression)
                    .collect::<Option<Vec<_>>>()
                    .and_then(|mut all| all.pop());
                *key = column.ok_or_else(|| {
                    unsupported_error(format_args!("DISTINCT ON ({key})"), "name the column")
                })?;
            }
        }
        select.named_window.iter().try_for_each(|named| match &named.1 {
            NamedWindowExpr::WindowSpec(window) => self.before_window(window),
            NamedWindowExpr::NamedWindow(_) => Ok(()),
        })
    }

    pub fn after_select(&mut self, select: &mut Select) {
        let joins =
            select.from.iter_mut().flat_map(join_constraints).filter_map(|(it, _)| match it {
                JoinConstraint::On(condition) => Some(condition),
                _ => None,
            });
        for condition in joins.chain(&mut select.selection).chain(&mut select.having) {
            *condition = self.add_step(BindStep::Condition, vec![take_expr(condition)]);
        }
    }

    pub fn before_window(&mut self, window: &WindowSpec) -> SqlResult<()> {
        if window.window_name.is_some() {
            return Err(unsupported_error(
                "a window that extends another one",
                "repeat its clauses",
            ));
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
                    return Err(unsupported_error(
                        format_args!("a frame of the size {size}"),
                        "use a whole number",
                    ));
                }
                self.preserve_number_literal(size);
            }
        }
        Ok(())
    }

    /// A function that returns rows becomes a subquery, except a series of integers, which needs no memory.
    pub fn before_table(&mut self, table: &mut TableFactor) -> SqlResult<()> {
        let (name, values, alias) = match &*table {
            TableFactor::Table { args: None, .. }
            | TableFactor::Derived { .. }
            | TableFactor::NestedJoin { .. } => return Ok(()),
            TableFactor::Table {
                name, alias, args: Some(list), with_ordinality: false, ..
            } => (function_name(name), positional_arguments(list.args.clone())?, alias.clone()),
            TableFactor::UNNEST {
                alias,
                array_exprs,
                with_offset: false,
                with_ordinality: false,
                ..
            } => ("unnest".to_owned(), array_exprs.clone(), alias.clone()),
            other => return Err(unsupported_error(format_args!("FROM {other}"), "use a subquery")),
        };
        let is_time_series = values.get(2).is_some_and(|step| step.to_string().contains('\''));
        if name == "generate_series" && !is_time_series {
            return Ok(());
        }
        let break_at_column = |expr: &Expr| match expr {
            Expr::Identifier(_) | Expr::CompoundIdentifier(_) => ControlFlow::Break(()),
            _ => ControlFlow::Continue(()),
        };
        let has_subquery = values.iter().any(|it| it.to_string().contains("SELECT "));
        if !has_subquery && visit_expressions(&values, break_at_column).is_break() {
            let advice = format!("call it among the columns: SELECT {name}(…) AS item FROM …");
            return Err(unsupported_error(format_args!("{name} of a column in FROM"), &advice));
        }
        if name != "unnest" && !SET_RETURNING_FUNCTIONS.contains(&name.as_str()) {
            return Err(unsupported_error(
                format_args!("the function {name} in FROM"),
                "see docs/guides/sql.md",
            ));
        }
        let alias = alias_or_default(alias, &name);
        let column = if name.starts_with("jsonb_array") || name == "generate_series" {
            self.function_column_name(&alias)
        } else {
            alias.name.clone()
        };
        *table = single_column_table(function_expr(&name, values), column, None, alias)?;
        Ok(())
    }

    /// The only column of a function has the name of its table. It is also known as `value`.
    fn function_column_name(&self, alias: &TableAlias) -> Ident {
        let is_value = self.column_names.contains(SERIES_COLUMN)
            && !self.column_names.contains(&normalize_ident(&alias.name));
        if is_value { Ident::new(SERIES_COLUMN) } else { alias.name.clone() }
    }

    /// Gives a series of integers the type of its bounds.
    pub fn after_table(&mut self, table: &mut TableFactor) -> SqlResult<()> {
        let TableFactor::Table { name, alias, args: Some(list), .. } = table else { return Ok(()) };
        let bounds = positional_arguments(std::mem::take(&mut list.args))?;
        for bound in &bounds {
            let bigint_bound =
                self.add_step(BindStep::Cast(ValueType::Bigint, Vec::new()), vec![bound.clone()]);
            list.args.push(FunctionArg::Unnamed(FunctionArgExpr::Expr(bigint_bound)));
        }
        let alias = alias_or_default(alias.take(), &function_name(name));
        *name = Ident::new("generate_series").into();
        let value = Expr::Identifier(Ident::new(SERIES_COLUMN));
        let value = self
            .add_step(BindStep::GenerateSeriesValue, [value].into_iter().chain(bounds).collect());
        *table = single_column_table(
            value,
            self.function_column_name(&alias),
            Some(table.clone()),
            alias,
        )?;
        Ok(())
    }
}
