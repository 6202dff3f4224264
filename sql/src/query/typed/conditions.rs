//! The part of the binder for comparisons and conditions. Simple ones remain operators of DataFusion, so that they can
//! become filters of `find` and keys of joins.

use std::sync::Arc;

use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, ScalarValue};
use datafusion::functions_aggregate::expr_fn::array_agg;
use datafusion::logical_expr::expr::InSubquery;
use datafusion::logical_expr::{
    Case, Expr, LogicalPlanBuilder, Operator, Subquery, binary_expr, lit,
};

use crate::failure::{Failure, Outcome, state};
use crate::limits::REPEATED_PARTS_MAX;
use crate::query::builtin::{self, Arguments, Body};
use crate::query::typed::binder::{Binder, Operand, array_type, common};
use crate::query::typed::call::OPAQUE;
use crate::query::typed::step::Place;
use crate::values::{Type, Value};

/// The type in which two values are compared. Beyond PostgreSQL, a text is read as a time if the other value is one.
fn compared(left: Type, right: Type) -> Outcome<Type> {
    match (left, right) {
        (Type::Text, Type::Moment) | (Type::Moment, Type::Text) => Ok(Type::Moment),
        _ => left.with(right).map(Type::or_text),
    }
}

/// A further copy of an operand, of which so many exist already.
fn repeated(operand: &Operand, copies: usize) -> Outcome<Operand> {
    let mut parts = 0;
    operand.expr.apply(|_| {
        parts += copies;
        Ok(TreeNodeRecursion::Continue)
    })?;
    if parts > REPEATED_PARTS_MAX {
        let message = "an operand of BETWEEN or CASE is too complex; compute it in a subquery";
        return Err(Failure::new(state::TOO_COMPLEX, message));
    }
    Ok(operand.clone())
}

/// The subquery of an operand, and its only column.
fn rows_of(operand: Operand) -> (Subquery, Operand) {
    let Expr::ScalarSubquery(rows) = operand.expr else {
        unreachable!("lowering passes a subquery")
    };
    let expr = Expr::Column(Column::from(rows.subquery.schema().qualified_field(0)));
    (rows, Operand { expr, of: operand.of })
}

impl Binder {
    pub fn condition(&self, operand: Operand) -> Outcome<Expr> {
        self.require(operand, Type::Boolean)
    }

    fn comparable(&self, operand: Operand, of: Type) -> Outcome<Expr> {
        Ok(self.key(self.convert(operand, of)?, of))
    }

    pub fn compare(&self, left: Operand, operator: Operator, right: Operand) -> Outcome<Expr> {
        let of = compared(left.of, right.of)?;
        Ok(binary_expr(self.comparable(left, of)?, operator, self.comparable(right, of)?))
    }

    pub fn between(&self, [value, low, high]: [Operand; 3], is_negated: bool) -> Outcome<Expr> {
        let within = self.compare(repeated(&value, 1)?, Operator::GtEq, low)?.and(self.compare(
            value,
            Operator::LtEq,
            high,
        )?);
        Ok(if is_negated { !within } else { within })
    }

    pub fn like(&self, [value, pattern, escape]: [Operand; 3]) -> Outcome<Expr> {
        let is_plain = escape.expr == lit("\\") && pattern.is_constant();
        match is_plain && value.of == Type::Text && pattern.of.or_text() == Type::Text {
            true => Ok(value.expr.like(self.convert(pattern, Type::Text)?)),
            false => self.builtin("like", vec![value, pattern, escape]),
        }
    }

    /// DataFusion's simplifier merges the lists of one column as if the column were never null. It also makes lists of
    /// equalities in `OR`. Where the difference between null and false matters, it must not see them.
    fn at_place(&self, condition: Expr, place: Place) -> Expr {
        match place {
            Place::Required | Place::Filter => condition,
            Place::Value => {
                self.call(OPAQUE, Type::Boolean, |a| Ok(a.value(0).clone())).on(vec![condition])
            }
        }
    }

    pub fn or(&self, left: Operand, right: Operand, place: Place) -> Outcome<Expr> {
        Ok(self.at_place(self.condition(left)?.or(self.condition(right)?), place))
    }

    pub fn in_list(
        &self,
        value: Operand,
        items: Vec<Operand>,
        is_negated: bool,
        place: Place,
    ) -> Outcome<Expr> {
        let of =
            compared(value.of, items.iter().try_fold(Type::Unknown, |all, it| all.with(it.of))?)?;
        let is_plain = |it: &Operand| {
            it.is_constant() && !it.expr.as_literal().is_some_and(ScalarValue::is_null)
        };
        if !items.iter().all(is_plain) {
            let items = Operand {
                expr: self.array(self.convert_all(items, of)?, of)?,
                of: array_type(of)?,
            };
            return self.quantified(
                value,
                if is_negated { Operator::NotEq } else { Operator::Eq },
                is_negated,
                items,
            );
        }
        let mut value = self.comparable(value, of)?;
        let mut items: Vec<_> =
            items.into_iter().map(|it| self.comparable(it, of)).collect::<Outcome<_>>()?;
        // In a list, DataFusion tells negative zero from zero.
        let is_nonzero = |it: &Expr| matches!(it.as_literal(), Some(ScalarValue::Float64(Some(it))) if *it != 0.0);
        if of == Type::Float && !items.iter().all(is_nonzero) {
            value = self.sort_key(value, of);
            items = items.into_iter().map(|it| self.sort_key(it, of)).collect();
        }
        Ok(match (value.in_list(items, is_negated), place) {
            // Two of these in `OR` would become true for null.
            (excluded, Place::Filter) if is_negated => self.at_place(excluded, Place::Value),
            (condition, _) => self.at_place(condition, place),
        })
    }

    pub fn semi_join(&self, value: Operand, rows: Operand) -> Outcome<Expr> {
        let (mut rows, column) = rows_of(rows);
        let of = compared(value.of, column.of)?;
        if column.of != of || of.needs_key() {
            let column = self.comparable(column, of)?;
            rows.subquery =
                Arc::new(LogicalPlanBuilder::from(rows.subquery).project([column])?.build()?);
        }
        Ok(Expr::InSubquery(InSubquery::new(Box::new(self.comparable(value, of)?), rows, false)))
    }

    /// The rows of a subquery as an array. DataFusion's joins for `IN` cannot tell null from false.
    pub fn array_of_rows(&self, rows: Operand) -> Outcome<Operand> {
        let (mut rows, column) = rows_of(rows);
        let element = column.of.or_text();
        let (of, values) = (array_type(element)?, array_agg(self.convert(column, element)?));
        let plan =
            LogicalPlanBuilder::from(rows.subquery).aggregate(Vec::<Expr>::new(), [values])?;
        rows.subquery = Arc::new(plan.build()?);
        let body: Body = |a| {
            Ok(if a.value(0).is_null() { Value::Array(Vec::new()) } else { a.value(0).clone() })
        };
        Ok(Operand {
            expr: self.call("rows", of, body).with_nulls().on(vec![Expr::ScalarSubquery(rows)]),
            of,
        })
    }

    pub fn quantified(
        &self,
        value: Operand,
        operator: Operator,
        is_all: bool,
        others: Operand,
    ) -> Outcome<Expr> {
        let of = match others.of {
            Type::Array(element) => compared(value.of, *element)?,
            Type::Unknown => value.of.or_text(),
            other => return Err(builtin::unknown("any", &[value.of, other])),
        };
        // All values meet a condition if none meets its opposite.
        let operator =
            if is_all { operator.negate().expect("it is a comparison") } else { operator };
        let arguments = vec![
            self.convert(value, of)?,
            self.convert(others, array_type(of)?)?,
            lit(operator.to_string()),
        ];
        let any = self.call("any", Type::Boolean, any).with_nulls().on(arguments);
        Ok(if is_all { !any } else { any })
    }

    pub fn case(&self, operand: Option<Operand>, mut all: Vec<Operand>) -> Outcome<Expr> {
        let last = all.pop().expect("lowering passes the last result");
        let of = common(all.iter().skip(1).step_by(2).chain([&last]))?;
        let (mut pairs, mut all) = (Vec::new(), all.into_iter());
        while let (Some(condition), Some(result)) = (all.next(), all.next()) {
            let condition = match &operand {
                Some(operand) => {
                    self.compare(repeated(operand, pairs.len())?, Operator::Eq, condition)?
                }
                None => self.condition(condition)?,
            };
            pairs.push((Box::new(condition), Box::new(self.convert(result, of)?)));
        }
        Ok(Expr::Case(Case::new(None, pairs, Some(Box::new(self.convert(last, of)?)))))
    }
}

/// The arguments are a value, an array and an operator. Without a match, null on either side makes the result null.
fn any(a: &Arguments) -> Outcome<Value> {
    match (a.value(0), a.value(1)) {
        (_, Value::Array(all)) if all.is_empty() => return Ok(Value::Boolean(false)),
        (Value::Null, _) | (_, Value::Null) => return Ok(Value::Null),
        _ => {}
    }
    let (key, operator) = (a.value(0).key()?, a.text(2));
    let is_met = a.with_keys(1, |keys| {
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
