//! A query as the client has sent it. Lists among its parameters are only known when it runs.
//!
//! `x = ANY($1)` becomes `x IN ($2, $3, …)` with a new parameter for each element. So null has the same effect as in
//! PostgreSQL, and the condition can use an index. Until the values are known, the list has one element.

use std::collections::{BTreeMap, HashMap};
use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::arrow::array::Array;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::sql::sqlparser::ast::{
    ArrayElemTypeDef, BinaryOperator, CastKind, DataType as SqlType, Expr, Statement, Value,
    visit_expressions, visit_expressions_mut,
};

use crate::failure::{Failure, Outcome, state};
use crate::query::dialect::{self, Query};
use crate::query::session::Parameter;
use crate::query::{list, system, tools};

#[derive(Debug)]
pub struct Request {
    /// With one element for each list.
    pub(super) query: Arc<Query>,
    /// The highest number of a parameter.
    pub parameters: usize,
    /// The type to which the text casts a parameter, by its number.
    pub casts: HashMap<usize, SqlType>,
    pub(super) changes_settings: bool,
    /// The numbers of the parameters that are lists, in the order of their elements in `query`.
    lists: Vec<usize>,
    /// The statement before its lists were replaced, if it has such parameters.
    original: Option<Statement>,
}

impl Request {
    /// `text` is that of the statement, if it is known.
    pub fn new(mut statement: Statement, text: Option<&str>) -> Outcome<Request> {
        let mut is_changed = tools::replace_whole(&mut statement)?;
        let (mut parameters, mut casts, mut elements) = (0, HashMap::new(), BTreeMap::new());
        let _ = visit_expressions(&statement, |expr| {
            parameters = parameters.max(number(expr).unwrap_or(0));
            if let Expr::Cast { expr, data_type, .. } = expr {
                casts.extend(number(expr).map(|number| (number, data_type.clone())));
            }
            let list = membership(expr).and_then(|(_, list, _)| number(without_casts(list)));
            elements.extend(list.map(|number| (number, Vec::new())));
            ControlFlow::<()>::Continue(())
        });
        for (number, one) in (parameters + 1..).zip(elements.values_mut()) {
            one.push(placeholder(number));
        }
        let changes_settings = system::changes_settings(&statement)?;
        is_changed |= system::replace_functions(&mut statement)?;
        let original = (!elements.is_empty()).then(|| statement.clone());
        is_changed |= replace_lists(&mut statement, &elements)?;
        let query = Arc::new(dialect::adapt(statement, text.filter(|_| !is_changed))?);
        let lists = elements.into_keys().collect();
        Ok(Request { query, parameters, casts, changes_settings, lists, original })
    }

    /// The types of the parameters of `query`, from those of the client.
    pub(super) fn types(&self, mut types: Vec<Option<SqlType>>) -> Vec<Option<SqlType>> {
        types.resize(self.parameters, None);
        for list in &self.lists {
            types.push(types[list - 1].as_ref().map(element_type));
        }
        types
    }

    /// Adds the types of the lists to those that were inferred for the parameters of `query`.
    pub(super) fn add_lists(&self, inferred: &mut HashMap<String, DataType>) {
        for (element, list) in (self.parameters + 1..).zip(&self.lists) {
            let element = inferred.remove(&format!("${element}")).unwrap_or(DataType::Utf8);
            inferred.insert(format!("${list}"), DataType::new_list(element, true));
        }
    }

    /// The query for these values, and its parameters.
    pub(super) fn bind(&self, mut all: Vec<Parameter>) -> Outcome<(Arc<Query>, Vec<Parameter>)> {
        if all.len() < self.parameters {
            let message = format!("the parameter ${} has no value", self.parameters);
            return Err(Failure::new(state::UNKNOWN_PARAMETER, message));
        }
        let Some(mut statement) = self.original.clone() else {
            return Ok((self.query.clone(), all));
        };
        let mut elements = BTreeMap::new();
        for list in &self.lists {
            let (first, sql_type) = (all.len() + 1, element_type(&all[list - 1].sql_type));
            let values = values_of(&all[list - 1].value)?.into_iter();
            all.extend(values.map(|value| Parameter { value, sql_type: sql_type.clone() }));
            elements.insert(*list, (first..=all.len()).map(placeholder).collect());
        }
        if all.len() > usize::from(u16::MAX) {
            let (count, max) = (all.len(), u16::MAX);
            let message = format!(
                "the statement has {count} parameters and elements of lists, and the limit is {max}"
            );
            return Err(Failure::new(state::LIMIT_EXCEEDED, message));
        }
        replace_lists(&mut statement, &elements)?;
        Ok((Arc::new(dialect::adapt(statement, None)?), all))
    }
}

fn number(expr: &Expr) -> Option<usize> {
    let Expr::Value(literal) = expr else { return None };
    let Value::Placeholder(name) = &literal.value else { return None };
    name.strip_prefix('$')?.parse::<u16>().ok().filter(|number| *number > 0).map(usize::from)
}

fn placeholder(number: usize) -> Expr {
    Expr::value(Value::Placeholder(format!("${number}")))
}

/// A list can also be sent as text. Its elements are then texts.
fn element_type(list: &SqlType) -> SqlType {
    match list {
        SqlType::Array(ArrayElemTypeDef::SquareBracket(element, _)) => (**element).clone(),
        _ => SqlType::Text,
    }
}

/// The elements of a parameter. A list that is null has the effect of one element that is null.
fn values_of(value: &ScalarValue) -> Outcome<Vec<ScalarValue>> {
    match value {
        _ if value.is_null() => Ok(vec![ScalarValue::Null]),
        ScalarValue::Utf8(Some(text)) => {
            let value = |text: Option<String>| text.map_or(ScalarValue::Null, ScalarValue::from);
            Ok(list::parse(text)?.into_iter().map(value).collect())
        }
        ScalarValue::List(rows) => {
            let row = rows.value(0);
            (0..row.len()).map(|place| Ok(ScalarValue::try_from_array(&row, place)?)).collect()
        }
        _ => {
            let message = format!("ANY and ALL need a list, but the parameter is {value}");
            Err(Failure::new(state::TYPE_MISMATCH, message))
        }
    }
}

/// The operands of `= ANY` or `<> ALL`, and whether it is the latter.
fn membership(expr: &Expr) -> Option<(&Expr, &Expr, bool)> {
    match expr {
        Expr::AnyOp { left, compare_op: BinaryOperator::Eq, right, .. } => {
            Some((left, right, false))
        }
        Expr::AllOp { left, compare_op: BinaryOperator::NotEq, right } => Some((left, right, true)),
        _ => None,
    }
}

fn without_casts(list: &Expr) -> &Expr {
    match list {
        Expr::Nested(inner) | Expr::Cast { expr: inner, data_type: SqlType::Array(_), .. } => {
            without_casts(inner)
        }
        _ => list,
    }
}

/// The elements of a list, if they are known. `parameters` has those of the parameters.
fn items(list: &Expr, parameters: &BTreeMap<usize, Vec<Expr>>) -> Outcome<Option<Vec<Expr>>> {
    Ok(match list {
        Expr::Nested(inner) => items(inner, parameters)?,
        Expr::Cast { expr, data_type: data_type @ SqlType::Array(_), .. } => {
            let cast = |item| Expr::Cast {
                kind: CastKind::Cast,
                expr: Box::new(item),
                data_type: element_type(data_type),
                array: false,
                format: None,
            };
            items(expr, parameters)?.map(|items| items.into_iter().map(cast).collect())
        }
        Expr::Array(array) if !array.elem.iter().any(|item| matches!(item, Expr::Array(_))) => {
            Some(array.elem.clone())
        }
        Expr::Value(literal) => match &literal.value {
            Value::SingleQuotedString(text) | Value::EscapedStringLiteral(text) => {
                let item =
                    |text: Option<String>| text.map_or(Value::Null, Value::SingleQuotedString);
                Some(list::parse(text)?.into_iter().map(item).map(Expr::value).collect())
            }
            Value::Null => Some(vec![list.clone()]),
            _ => number(list).and_then(|number| parameters.get(&number).cloned()),
        },
        _ => None,
    })
}

/// Returns whether the statement was changed.
fn replace_lists(
    statement: &mut Statement,
    parameters: &BTreeMap<usize, Vec<Expr>>,
) -> Outcome<bool> {
    let mut is_changed = false;
    let visited = visit_expressions_mut(statement, |expr| {
        let Some((left, list, negated)) = membership(expr) else {
            return ControlFlow::Continue(());
        };
        let left = Box::new(left.clone());
        let replaced = match items(list, parameters) {
            Err(failure) => return ControlFlow::Break(failure),
            Ok(None) => return ControlFlow::Continue(()),
            // Even null is not in an empty list. The operand stays, because it can be invalid or an aggregate.
            Ok(Some(list)) if list.is_empty() => Expr::BinaryOp {
                left: Box::new(Expr::IsNull(left)),
                op: if negated { BinaryOperator::Or } else { BinaryOperator::And },
                right: Box::new(Expr::value(Value::Boolean(negated))),
            },
            Ok(Some(list)) => Expr::InList { expr: left, list, negated },
        };
        (*expr, is_changed) = (Expr::Nested(Box::new(replaced)), true);
        ControlFlow::Continue(())
    });
    visited.break_value().map_or(Ok(is_changed), Err)
}
