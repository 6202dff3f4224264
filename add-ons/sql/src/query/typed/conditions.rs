//! The part of the binder for comparisons and conditions. Simple ones remain operators of DataFusion, so that
//! they can become filters of BlockDB's `find` and keys of joins.

use std::sync::Arc;

use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, ScalarValue};
use datafusion::functions_aggregate::expr_fn::array_agg;
use datafusion::logical_expr::expr::InSubquery;
use datafusion::logical_expr::{
    Case, Expr, LogicalPlanBuilder, Operator, Subquery, binary_expr, lit,
};

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::limits::REPEATED_EXPR_NODES_MAX;
use crate::query::builtin::{self, BuiltinArgs, FunctionImpl};
use crate::query::typed::binder::{Binder, Operand, array_type, common_type};
use crate::query::typed::call::OPAQUE_FUNCTION_NAME;
use crate::query::typed::step::ConditionPosition;
use crate::values::{Value, ValueType};

/// The type in which two values are compared. Beyond PostgreSQL, a text is read as a time if the other value is one.
fn comparison_type(left: ValueType, right: ValueType) -> SqlResult<ValueType> {
    match (left, right) {
        (ValueType::Text, ValueType::TimestampTz) | (ValueType::TimestampTz, ValueType::Text) => {
            Ok(ValueType::TimestampTz)
        }
        _ => left.common_type(right).map(ValueType::unknown_to_text),
    }
}

/// A further copy of an operand, of which so many exist already.
fn copy_operand(operand: &Operand, existing_copy_count: usize) -> SqlResult<Operand> {
    let mut node_count = 0;
    operand.expr.apply(|_| {
        node_count += existing_copy_count;
        Ok(TreeNodeRecursion::Continue)
    })?;
    if node_count > REPEATED_EXPR_NODES_MAX {
        let message = "an operand of BETWEEN or CASE is too complex; compute it in a subquery";
        return Err(SqlError::new(sqlstate::TOO_COMPLEX, message));
    }
    Ok(operand.clone())
}

/// The subquery of an operand, and its only column.
fn split_subquery(operand: Operand) -> (Subquery, Operand) {
    let Expr::ScalarSubquery(subquery) = operand.expr else {
        unreachable!("lowering passes a subquery")
    };
    let expr = Expr::Column(Column::from(subquery.subquery.schema().qualified_field(0)));
    (subquery, Operand { expr, sql_type: operand.sql_type })
}

impl Binder {
    pub fn to_boolean(&self, operand: Operand) -> SqlResult<Expr> {
        self.convert_implicitly(operand, ValueType::Boolean)
    }

    fn to_comparable(&self, operand: Operand, sql_type: ValueType) -> SqlResult<Expr> {
        Ok(self.comparison_key(self.convert(operand, sql_type)?, sql_type))
    }

    pub fn bind_comparison(
        &self,
        left: Operand,
        operator: Operator,
        right: Operand,
    ) -> SqlResult<Expr> {
        let sql_type = comparison_type(left.sql_type, right.sql_type)?;
        Ok(binary_expr(
            self.to_comparable(left, sql_type)?,
            operator,
            self.to_comparable(right, sql_type)?,
        ))
    }

    pub fn bind_between(
        &self,
        [value, low, high]: [Operand; 3],
        is_negated: bool,
    ) -> SqlResult<Expr> {
        let within = self
            .bind_comparison(copy_operand(&value, 1)?, Operator::GtEq, low)?
            .and(self.bind_comparison(value, Operator::LtEq, high)?);
        Ok(if is_negated { !within } else { within })
    }

    pub fn bind_like(&self, [value, pattern, escape]: [Operand; 3]) -> SqlResult<Expr> {
        let is_simple_pattern = escape.expr == lit("\\") && pattern.is_constant();
        match is_simple_pattern
            && value.sql_type == ValueType::Text
            && pattern.sql_type.unknown_to_text() == ValueType::Text
        {
            true => Ok(value.expr.like(self.convert(pattern, ValueType::Text)?)),
            false => self.bind_builtin("like", vec![value, pattern, escape]),
        }
    }

    /// DataFusion's simplifier merges the lists of one column as if the column were never null. It also makes lists of
    /// equalities in `OR`. Where the difference between null and false matters, it must not see them.
    fn guard_from_simplifier(&self, condition: Expr, position: ConditionPosition) -> Expr {
        // In a filter, null has the same effect as false. Only a condition whose value is used can tell them apart.
        match position {
            ConditionPosition::RequiredConjunct | ConditionPosition::Filter => condition,
            ConditionPosition::Value => self
                .new_call(OPAQUE_FUNCTION_NAME, ValueType::Boolean, |args| {
                    Ok(args.value(0).clone())
                })
                .into_expr(vec![condition]),
        }
    }

    pub fn bind_or(
        &self,
        left: Operand,
        right: Operand,
        position: ConditionPosition,
    ) -> SqlResult<Expr> {
        Ok(self.guard_from_simplifier(self.to_boolean(left)?.or(self.to_boolean(right)?), position))
    }

    pub fn bind_in_list(
        &self,
        value: Operand,
        items: Vec<Operand>,
        is_negated: bool,
        position: ConditionPosition,
    ) -> SqlResult<Expr> {
        let sql_type = comparison_type(
            value.sql_type,
            items
                .iter()
                .try_fold(ValueType::Unknown, |widest, it| widest.common_type(it.sql_type))?,
        )?;
        let is_non_null_constant = |it: &Operand| {
            it.is_constant() && !it.expr.as_literal().is_some_and(ScalarValue::is_null)
        };
        if !items.iter().all(is_non_null_constant) {
            let items = Operand {
                expr: self.array_expr(self.convert_all(items, sql_type)?, sql_type)?,
                sql_type: array_type(sql_type)?,
            };
            return self.bind_any_or_all(
                value,
                if is_negated { Operator::NotEq } else { Operator::Eq },
                is_negated,
                items,
            );
        }
        let mut value = self.to_comparable(value, sql_type)?;
        let mut items: Vec<_> = items
            .into_iter()
            .map(|it| self.to_comparable(it, sql_type))
            .collect::<SqlResult<_>>()?;
        // In a list, DataFusion tells negative zero from zero.
        let is_nonzero = |it: &Expr| matches!(it.as_literal(), Some(ScalarValue::Float64(Some(it))) if *it != 0.0);
        if sql_type == ValueType::Float && !items.iter().all(is_nonzero) {
            value = self.sort_key(value, sql_type);
            items = items.into_iter().map(|it| self.sort_key(it, sql_type)).collect();
        }
        Ok(match (value.in_list(items, is_negated), position) {
            // Two of these in `OR` would become true for null.
            (not_in_list, ConditionPosition::Filter) if is_negated => {
                self.guard_from_simplifier(not_in_list, ConditionPosition::Value)
            }
            (condition, _) => self.guard_from_simplifier(condition, position),
        })
    }

    pub fn bind_semi_join(&self, value: Operand, rows: Operand) -> SqlResult<Expr> {
        let (mut rows, column) = split_subquery(rows);
        let sql_type = comparison_type(value.sql_type, column.sql_type)?;
        if column.sql_type != sql_type || sql_type.needs_sort_key() {
            let column = self.to_comparable(column, sql_type)?;
            rows.subquery =
                Arc::new(LogicalPlanBuilder::from(rows.subquery).project([column])?.build()?);
        }
        Ok(Expr::InSubquery(InSubquery::new(
            Box::new(self.to_comparable(value, sql_type)?),
            rows,
            false,
        )))
    }

    /// The rows of a subquery as an array. DataFusion's joins for `IN` cannot tell null from false.
    pub fn subquery_as_array(&self, rows: Operand) -> SqlResult<Operand> {
        let (mut rows, column) = split_subquery(rows);
        let element = column.sql_type.unknown_to_text();
        let (sql_type, values) = (array_type(element)?, array_agg(self.convert(column, element)?));
        let plan =
            LogicalPlanBuilder::from(rows.subquery).aggregate(Vec::<Expr>::new(), [values])?;
        rows.subquery = Arc::new(plan.build()?);
        let body: FunctionImpl = |args| {
            Ok(if args.value(0).is_null() {
                Value::Array(Vec::new())
            } else {
                args.value(0).clone()
            })
        };
        Ok(Operand {
            expr: self
                .new_call("rows", sql_type, body)
                .accepting_nulls()
                .into_expr(vec![Expr::ScalarSubquery(rows)]),
            sql_type,
        })
    }

    pub fn bind_any_or_all(
        &self,
        value: Operand,
        operator: Operator,
        is_all: bool,
        candidates: Operand,
    ) -> SqlResult<Expr> {
        let sql_type = match candidates.sql_type {
            ValueType::Array(element) => comparison_type(value.sql_type, *element)?,
            ValueType::Unknown => value.sql_type.unknown_to_text(),
            other => return Err(builtin::unknown_function_error("any", &[value.sql_type, other])),
        };
        // All values meet a condition if none meets its opposite.
        let operator =
            if is_all { operator.negate().expect("it is a comparison") } else { operator };
        let arguments = vec![
            self.convert(value, sql_type)?,
            self.convert(candidates, array_type(sql_type)?)?,
            lit(operator.to_string()),
        ];
        let any = self
            .new_call("any", ValueType::Boolean, evaluate_any)
            .accepting_nulls()
            .into_expr(arguments);
        Ok(if is_all { !any } else { any })
    }

    pub fn bind_case(
        &self,
        operand: Option<Operand>,
        mut operands: Vec<Operand>,
    ) -> SqlResult<Expr> {
        let else_result = operands.pop().expect("lowering passes the last result");
        let sql_type = common_type(operands.iter().skip(1).step_by(2).chain([&else_result]))?;
        let (mut pairs, mut operands) = (Vec::new(), operands.into_iter());
        while let (Some(condition), Some(result)) = (operands.next(), operands.next()) {
            let condition = match &operand {
                Some(operand) => self.bind_comparison(
                    copy_operand(operand, pairs.len())?,
                    Operator::Eq,
                    condition,
                )?,
                None => self.to_boolean(condition)?,
            };
            pairs.push((Box::new(condition), Box::new(self.convert(result, sql_type)?)));
        }
        Ok(Expr::Case(Case::new(None, pairs, Some(Box::new(self.convert(else_result, sql_type)?)))))
    }
}

/// The arguments are a value, an array and an operator. Without a match, null on either side makes the result null.
fn evaluate_any(args: &BuiltinArgs) -> SqlResult<Value> {
    match (args.value(0), args.value(1)) {
        (_, Value::Array(elements)) if elements.is_empty() => return Ok(Value::Boolean(false)),
        (Value::Null, _) | (_, Value::Null) => return Ok(Value::Null),
        _ => {}
    }
    let (key, operator) = (args.value(0).comparison_key()?, args.text(2));
    let is_met = args.with_array_keys(1, |keys| {
        let (least, greatest) =
            (keys.iter().find(|it| !it.is_empty()), keys.last().filter(|it| !it.is_empty()));
        let is_met = match operator {
            "=" => keys.contains(&key),
            "<" => greatest.is_some_and(|it| key < *it),
            "<=" => greatest.is_some_and(|it| key <= *it),
            ">" => least.is_some_and(|it| key > *it),
            ">=" => least.is_some_and(|it| key >= *it),
            _ => least.into_iter().chain(greatest).any(|it| key != *it),
        };
        (is_met || !keys.first().is_some_and(Vec::is_empty)).then_some(is_met)
    })?;
    Ok(is_met.map_or(Value::Null, Value::Boolean))
}
