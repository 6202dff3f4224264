//! Refuses to compare a column as text if its values are something else: values of several types, decimal numbers or JSON.
//! As texts, 1000 would be below 500, and `["a", "b"]` would differ from `["a","b"]`. A cast says what is meant.

use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{Column as Named, Result};
use datafusion::datasource::source_as_provider;
use datafusion::logical_expr::expr::Sort;
use datafusion::logical_expr::{Distinct, Expr, LogicalPlan, Operator};

use crate::failure::{Failure, Outcome, state};
use crate::tables::columns::{Column, Kind};
use crate::tables::scan::Table;

/// What an expression does with texts.
#[derive(Clone, Copy, PartialEq)]
enum Use {
    Equality,
    Order,
    Concatenation,
}

/// Checks a plan before it is optimised.
pub fn check_text_columns(plan: &LogicalPlan) -> Outcome<()> {
    check_plan(plan, &[])?;
    Ok(())
}

/// `outer` are the nodes that have `plan` as a subquery, the innermost first.
fn check_plan(plan: &LogicalPlan, outer: &[&LogicalPlan]) -> Result<TreeNodeRecursion> {
    plan.apply(|node| {
        let nodes = [&[node], outer].concat();
        let order = match node {
            LogicalPlan::Sort(it) => keys(&it.expr),
            LogicalPlan::Distinct(Distinct::On(it)) => keys(it.sort_expr.as_deref().unwrap_or(&[])),
            _ => Vec::new(),
        };
        check(&nodes, order, Use::Order)?;
        node.apply_expressions(|expr| {
            expr.apply(|expr| {
                let (operands, usage) = used(expr);
                check(&nodes, operands, usage)?;
                Ok(TreeNodeRecursion::Continue)
            })
        })?;
        node.apply_subqueries(|subquery| check_plan(subquery, &nodes))
    })
}

fn keys(order: &[Sort]) -> Vec<&Expr> {
    order.iter().map(|key| &key.expr).collect()
}

/// The operands that an expression compares or joins.
fn used(expr: &Expr) -> (Vec<&Expr>, Use) {
    use Operator::{Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, NotEq};
    let extremes = |name: &str| matches!(name, "min" | "max" | "least" | "greatest");
    match expr {
        Expr::BinaryExpr(it) => match it.op {
            Eq | NotEq | IsDistinctFrom | IsNotDistinctFrom => {
                (vec![&it.left, &it.right], Use::Equality)
            }
            Lt | LtEq | Gt | GtEq => (vec![&it.left, &it.right], Use::Order),
            _ => (Vec::new(), Use::Order),
        },
        Expr::InList(it) => (vec![&it.expr], Use::Equality),
        Expr::InSubquery(it) => (vec![&it.expr, expr], Use::Equality),
        Expr::ScalarFunction(it) => {
            let usage = match it.name() {
                "||" => Use::Concatenation,
                "nullif" => Use::Equality,
                // The last argument is the operator.
                "any" => match it.args.last().and_then(|it| it.as_literal()?.try_as_str()?) {
                    Some("=" | "!=") => Use::Equality,
                    _ => Use::Order,
                },
                name if extremes(name) => Use::Order,
                _ => return (Vec::new(), Use::Order),
            };
            (it.args.iter().collect(), usage)
        }
        Expr::AggregateFunction(it) => {
            let values = it.params.args.iter().filter(|_| extremes(it.func.name()));
            (values.chain(keys(&it.params.order_by)).collect(), Use::Order)
        }
        Expr::WindowFunction(it) => {
            let values = it.params.args.iter().filter(|_| extremes(it.fun.name()));
            (values.chain(keys(&it.params.order_by)).collect(), Use::Order)
        }
        _ => (Vec::new(), Use::Order),
    }
}

fn check(nodes: &[&LogicalPlan], operands: Vec<&Expr>, usage: Use) -> Result<()> {
    for column in operands.into_iter().filter_map(|it| of_expr(nodes, it)) {
        let name = &column.name;
        let message = match (column.kind, usage) {
            // A time has many spellings, so even an equality of texts would miss rows.
            (Kind::Mixed { .. }, Use::Order) | (Kind::Mixed { has_times: true }, Use::Equality) => {
                format!(
                    "the field {name:?} has values of several types, so its column is text, and \
                     comparing it could give wrong rows; cast it to the type that you mean, such \
                     as ::numeric or ::timestamptz, or compare the texts with ::text"
                )
            }
            (Kind::Text, Use::Order) => format!(
                "the field {name:?} has decimal numbers as text, and as text 100.00 is below \
                 9.50; cast it with ::numeric, or with ::text for the order of texts"
            ),
            (Kind::Json, Use::Concatenation) => format!(
                "the column {name:?} has JSON, and || of JSON is not supported; to join it with \
                 another text, cast it with ::text"
            ),
            (Kind::Json, _) => format!(
                "the column {name:?} has JSON as text, and comparing it could give wrong rows; \
                 cast it with ::jsonb to compare the values, or with ::text to compare the texts"
            ),
            _ => continue,
        };
        return Err(Failure::new(state::TYPE_MISMATCH, message).into());
    }
    Ok(())
}

/// The checked column of a table whose values an expression of the first node returns unchanged, also in an array.
fn of_expr(nodes: &[&LogicalPlan], expr: &Expr) -> Option<Column> {
    let of = |expr: &Expr| of_expr(nodes, expr);
    match expr {
        Expr::Alias(alias) => of(&alias.expr),
        Expr::Column(named) => of_input(nodes.first()?, named),
        Expr::OuterReferenceColumn(_, named) => {
            nodes.iter().skip(1).find_map(|node| of_input(node, named))
        }
        Expr::ScalarSubquery(it) => of_output(&it.subquery, 0),
        Expr::InSubquery(it) => of_output(&it.subquery.subquery, 0),
        Expr::Case(it) => {
            it.when_then_expr.iter().map(|it| &it.1).chain(&it.else_expr).find_map(|it| of(it))
        }
        Expr::ScalarFunction(it) => match it.name() {
            "coalesce" | "nullif" | "array" | "element" | "rows" => it.args.iter().find_map(of),
            _ => None,
        },
        Expr::AggregateFunction(it) if matches!(it.func.name(), "array_agg" | "first_value") => {
            of(it.params.args.first()?)
        }
        Expr::WindowFunction(it) => match it.fun.name() {
            "lag" | "lead" | "first_value" | "last_value" | "nth_value" => {
                of(it.params.args.first()?)
            }
            _ => None,
        },
        _ => None,
    }
}

fn of_input(node: &LogicalPlan, named: &Named) -> Option<Column> {
    let of = |input: &LogicalPlan| of_output(input, input.schema().maybe_index_of_column(named)?);
    node.inputs().into_iter().find_map(of)
}

fn of_output(node: &LogicalPlan, place: usize) -> Option<Column> {
    match node {
        LogicalPlan::TableScan(scan) => {
            let provider = source_as_provider(&scan.source).ok()?;
            let name = scan.projected_schema.field(place).name();
            let columns = &provider.downcast_ref::<Table>()?.columns;
            let found = columns.iter().find(|column| column.name == *name);
            let is_checked =
                |it: &&Column| it.is_decimal || matches!(it.kind, Kind::Mixed { .. } | Kind::Json);
            found.filter(is_checked).cloned()
        }
        LogicalPlan::Projection(it) => of_expr(&[node], it.expr.get(place)?),
        LogicalPlan::Distinct(Distinct::On(it)) => of_expr(&[node], it.select_expr.get(place)?),
        LogicalPlan::Aggregate(it) if !matches!(it.group_expr[..], [Expr::GroupingSet(_)]) => {
            of_expr(&[node], it.group_expr.iter().chain(&it.aggr_expr).nth(place)?)
        }
        LogicalPlan::Window(it) if place >= it.input.schema().fields().len() => {
            of_expr(&[node], it.window_expr.get(place - it.input.schema().fields().len())?)
        }
        LogicalPlan::SubqueryAlias(_) | LogicalPlan::Union(_) => {
            node.inputs().into_iter().find_map(|input| of_output(input, place))
        }
        _ => of_input(node, &Named::from(node.schema().qualified_field(place))),
    }
}
