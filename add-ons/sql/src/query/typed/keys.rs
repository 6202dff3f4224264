//! Lets a plan sort, group and join by keys where the values cannot be compared as bytes ([`ValueType::needs_sort_key`]). It also
//! checks that DataFusion need not convert a type.

use std::collections::HashSet;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, DFSchema};
use datafusion::functions_aggregate::expr_fn::first_value;
use datafusion::logical_expr::{Distinct, Expr, ExprSchemable, LogicalPlan, LogicalPlanBuilder};

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::query::typed::binder::{Binder, Operand};
use crate::query::typed::subqueries::preserve_subquery_order;
use crate::query::typed::unsupported_error;
use crate::values::ValueType;

pub fn apply_comparison_keys(plan: LogicalPlan, binder: &Binder) -> SqlResult<LogicalPlan> {
    Ok(plan
        .transform_up_with_subqueries(|node| {
            Ok(Transformed::yes(binder.rewrite_with_keys(preserve_subquery_order(node)?)?))
        })?
        .data)
}

/// The type of an expression, if its values need keys.
fn type_if_needs_key(expr: &Expr, schema: &DFSchema) -> SqlResult<Option<ValueType>> {
    Ok(ValueType::from_arrow(&expr.get_type(schema)?).filter(|sql_type| sql_type.needs_sort_key()))
}

fn column_exprs(schema: &DFSchema) -> Vec<Expr> {
    schema.columns().into_iter().map(Expr::Column).collect()
}

fn any_needs_key(exprs: &[Expr], schema: &DFSchema) -> SqlResult<bool> {
    exprs.iter().try_fold(false, |found, it| Ok(found || type_if_needs_key(it, schema)?.is_some()))
}

fn check_union_types(left: &LogicalPlan, right: &LogicalPlan) -> SqlResult<()> {
    for (left, right) in left.schema().fields().iter().zip(right.schema().fields()) {
        let (left, right) = (left.data_type(), right.data_type());
        if ValueType::from_arrow(left) != ValueType::from_arrow(right) && *right != DataType::Null {
            let name =
                |it| ValueType::from_arrow(it).map_or_else(|| it.to_string(), |it| it.to_string());
            let (left, right) = (name(left), name(right));
            let message = format!(
                "a column of a union has the types {left} and {right}; name the columns instead of *"
            );
            return Err(SqlError::new(sqlstate::TYPE_MISMATCH, message));
        }
    }
    Ok(())
}

impl Binder {
    fn replace_with_sort_key(&self, expr: &mut Expr, input: &LogicalPlan) -> SqlResult<()> {
        if let Some(sql_type) = ValueType::from_arrow(&expr.get_type(input.schema())?) {
            *expr = self.sort_key(std::mem::take(expr).unalias(), sql_type);
        }
        Ok(())
    }

    fn rewrite_with_keys(&self, mut node: LogicalPlan) -> SqlResult<LogicalPlan> {
        match &mut node {
            LogicalPlan::Sort(sort) => {
                sort.expr
                    .iter_mut()
                    .try_for_each(|it| self.replace_with_sort_key(&mut it.expr, &sort.input))?;
            }
            LogicalPlan::Distinct(Distinct::On(it)) => {
                let order = it.sort_expr.iter_mut().flatten().map(|it| &mut it.expr);
                order
                    .chain(&mut it.on_expr)
                    .try_for_each(|expr| self.replace_with_sort_key(expr, &it.input))?;
            }
            LogicalPlan::Distinct(Distinct::All(input))
                if any_needs_key(&column_exprs(input.schema()), input.schema())? =>
            {
                return self.group_by_keys(
                    input,
                    column_exprs(input.schema()),
                    Vec::new(),
                    input.schema(),
                );
            }
            LogicalPlan::Aggregate(it) => match &it.group_expr[..] {
                [Expr::GroupingSet(sets)] => {
                    let keys: Vec<Expr> = sets.distinct_expr().into_iter().cloned().collect();
                    if any_needs_key(&keys, it.input.schema())? {
                        let what = "ROLLUP, CUBE or GROUPING SETS of numeric, interval or jsonb";
                        return Err(unsupported_error(
                            what,
                            "cast the value to an integer or to text",
                        ));
                    }
                }
                keys if any_needs_key(keys, it.input.schema())? => {
                    return self.group_by_keys(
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
                    if first.sql_type != second.sql_type
                        && !(first.sql_type.is_integer() && second.sql_type.is_integer())
                    {
                        let what = format_args!(
                            "matching columns of the types {} and {}",
                            first.sql_type, second.sql_type
                        );
                        return Err(unsupported_error(what, "cast one of them"));
                    }
                    (*left, *right) = (
                        self.comparison_key(first.expr, first.sql_type),
                        self.comparison_key(second.expr, second.sql_type),
                    );
                }
            }
            LogicalPlan::Union(union) => {
                union
                    .inputs
                    .windows(2)
                    .try_for_each(|pair| check_union_types(&pair[0], &pair[1]))?;
            }
            LogicalPlan::RecursiveQuery(it) => {
                check_union_types(&it.static_term, &it.recursive_term)?;
                if it.is_distinct && any_needs_key(&column_exprs(&it.schema), &it.schema)? {
                    return Err(unsupported_error(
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
    fn group_by_keys(
        &self,
        input: &LogicalPlan,
        values: Vec<Expr>,
        mut aggregates: Vec<Expr>,
        schema: &DFSchema,
    ) -> SqlResult<LogicalPlan> {
        let (mut keys, mut output_columns) = (Vec::new(), column_exprs(schema));
        // The schema has a repeated key once.
        let mut seen = HashSet::new();
        for (index, value) in values.into_iter().filter(|it| seen.insert(it.clone())).enumerate() {
            let Some(sql_type) = type_if_needs_key(&value, input.schema())? else {
                keys.push(value);
                continue;
            };
            let (value, name) = (value.unalias(), format!("first of key {index}"));
            keys.push(self.comparison_key(value.clone(), sql_type));
            aggregates.push(first_value(value, Vec::new()).alias(&name));
            let (table, field) = schema.qualified_field(index);
            output_columns[index] =
                Expr::Column(Column::from_name(name)).alias_qualified(table.cloned(), field.name());
        }
        Ok(LogicalPlanBuilder::from(input.clone())
            .aggregate(keys, aggregates)?
            .project(output_columns)?
            .build()?)
    }
}
