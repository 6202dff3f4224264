//! Lets a plan sort, group and join by keys where the values cannot be compared as bytes ([`Type::needs_key`]). It also
//! checks that DataFusion need not convert a type.

use std::collections::HashSet;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, DFSchema};
use datafusion::functions_aggregate::expr_fn::first_value;
use datafusion::logical_expr::{Distinct, Expr, ExprSchemable, LogicalPlan, LogicalPlanBuilder};

use crate::failure::{Failure, Outcome, state};
use crate::query::typed::binder::{Binder, Operand};
use crate::query::typed::subqueries::keep_order;
use crate::query::typed::unsupported;
use crate::values::Type;

pub fn apply(plan: LogicalPlan, binder: &Binder) -> Outcome<LogicalPlan> {
    Ok(plan
        .transform_up_with_subqueries(|node| {
            Ok(Transformed::yes(binder.keyed(keep_order(node)?)?))
        })?
        .data)
}

/// The type of an expression, if its values need keys.
fn keyed_type(expr: &Expr, schema: &DFSchema) -> Outcome<Option<Type>> {
    Ok(Type::of(&expr.get_type(schema)?).filter(|of| of.needs_key()))
}

fn columns(schema: &DFSchema) -> Vec<Expr> {
    schema.columns().into_iter().map(Expr::Column).collect()
}

fn has_keyed(all: &[Expr], schema: &DFSchema) -> Outcome<bool> {
    all.iter().try_fold(false, |found, it| Ok(found || keyed_type(it, schema)?.is_some()))
}

fn check_branches(left: &LogicalPlan, right: &LogicalPlan) -> Outcome<()> {
    for (left, right) in left.schema().fields().iter().zip(right.schema().fields()) {
        let (left, right) = (left.data_type(), right.data_type());
        if Type::of(left) != Type::of(right) && *right != DataType::Null {
            let name = |it| Type::of(it).map_or_else(|| it.to_string(), |it| it.to_string());
            let (left, right) = (name(left), name(right));
            let message = format!(
                "a column of a union has the types {left} and {right}; name the columns instead of *"
            );
            return Err(Failure::new(state::TYPE_MISMATCH, message));
        }
    }
    Ok(())
}

impl Binder {
    fn set_key(&self, expr: &mut Expr, input: &LogicalPlan) -> Outcome<()> {
        if let Some(of) = Type::of(&expr.get_type(input.schema())?) {
            *expr = self.sort_key(std::mem::take(expr).unalias(), of);
        }
        Ok(())
    }

    fn keyed(&self, mut node: LogicalPlan) -> Outcome<LogicalPlan> {
        match &mut node {
            LogicalPlan::Sort(sort) => {
                sort.expr.iter_mut().try_for_each(|it| self.set_key(&mut it.expr, &sort.input))?;
            }
            LogicalPlan::Distinct(Distinct::On(it)) => {
                let order = it.sort_expr.iter_mut().flatten().map(|it| &mut it.expr);
                order.chain(&mut it.on_expr).try_for_each(|expr| self.set_key(expr, &it.input))?;
            }
            LogicalPlan::Distinct(Distinct::All(input))
                if has_keyed(&columns(input.schema()), input.schema())? =>
            {
                return self.grouped(input, columns(input.schema()), Vec::new(), input.schema());
            }
            LogicalPlan::Aggregate(it) => match &it.group_expr[..] {
                [Expr::GroupingSet(sets)] => {
                    let keys: Vec<Expr> = sets.distinct_expr().into_iter().cloned().collect();
                    if has_keyed(&keys, it.input.schema())? {
                        let what = "ROLLUP, CUBE or GROUPING SETS of numeric, interval or jsonb";
                        return Err(unsupported(what, "cast the value to an integer or to text"));
                    }
                }
                keys if has_keyed(keys, it.input.schema())? => {
                    return self.grouped(
                        &it.input,
                        keys.to_vec(),
                        it.aggr_expr.clone(),
                        &it.schema,
                    );
                }
                _ => {}
            },
            // These keys are from `USING`, `INTERSECT` and `EXCEPT`.
            LogicalPlan::Join(join) => {
                for (left, right) in &mut join.on {
                    let first = Operand::new(left.clone(), join.left.schema())?;
                    let second = Operand::new(right.clone(), join.right.schema())?;
                    if first.of != second.of && !(first.of.is_integer() && second.of.is_integer()) {
                        let what = format_args!(
                            "matching columns of the types {} and {}",
                            first.of, second.of
                        );
                        return Err(unsupported(what, "cast one of them"));
                    }
                    (*left, *right) =
                        (self.key(first.expr, first.of), self.key(second.expr, second.of));
                }
            }
            LogicalPlan::Union(union) => {
                union.inputs.windows(2).try_for_each(|pair| check_branches(&pair[0], &pair[1]))?;
            }
            LogicalPlan::RecursiveQuery(it) => {
                check_branches(&it.static_term, &it.recursive_term)?;
                if it.is_distinct && has_keyed(&columns(&it.schema), &it.schema)? {
                    return Err(unsupported(
                        "a recursive UNION of numeric, interval or jsonb",
                        "use UNION ALL",
                    ));
                }
            }
            _ => {}
        }
        Ok(node)
    }

    /// Groups by keys, and shows the first value of each group in place of its key. The result has the columns of `schema`.
    fn grouped(
        &self,
        input: &LogicalPlan,
        values: Vec<Expr>,
        mut aggregates: Vec<Expr>,
        schema: &DFSchema,
    ) -> Outcome<LogicalPlan> {
        let (mut keys, mut shown) = (Vec::new(), columns(schema));
        // The schema has a repeated key once.
        let mut known = HashSet::new();
        for (place, value) in values.into_iter().filter(|it| known.insert(it.clone())).enumerate() {
            let Some(of) = keyed_type(&value, input.schema())? else {
                keys.push(value);
                continue;
            };
            let (value, name) = (value.unalias(), format!("first of key {place}"));
            keys.push(self.key(value.clone(), of));
            aggregates.push(first_value(value, Vec::new()).alias(&name));
            let (table, field) = schema.qualified_field(place);
            shown[place] =
                Expr::Column(Column::from_name(name)).alias_qualified(table.cloned(), field.name());
        }
        Ok(LogicalPlanBuilder::from(input.clone())
            .aggregate(keys, aggregates)?
            .project(shown)?
            .build()?)
    }
}
