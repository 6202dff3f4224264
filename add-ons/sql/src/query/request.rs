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

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::query::dialect::{self, AdaptedQuery};
use crate::query::session::BoundParameter;
use crate::query::{array_literal, system_functions, tool_queries};

#[derive(Debug)]
pub struct QueryRequest {
    /// With one element for each list.
    pub(super) query: Arc<AdaptedQuery>,
    /// The highest number of a parameter.
    pub parameter_count: usize,
    /// The type to which the text casts a parameter, by its number.
    pub parameter_casts: HashMap<usize, SqlType>,
    /// Whether the statement calls `set_config`.
    pub(super) changes_settings: bool,
    /// The numbers of the parameters that are lists, in the order of their elements in `query`.
    array_parameters: Vec<usize>,
    /// The statement before its lists were replaced, if it has such parameters.
    original_statement: Option<Statement>,
}

impl QueryRequest {
    /// `text` is that of the statement, if it is known.
    pub fn new(mut statement: Statement, text: Option<&str>) -> SqlResult<QueryRequest> {
        let mut is_changed = tool_queries::replace_asyncpg_type_lookup(&mut statement)?;
        let (mut parameter_count, mut casts, mut placeholders_by_array) =
            (0, HashMap::new(), BTreeMap::new());
        let _ = visit_expressions(&statement, |expr| {
            parameter_count = parameter_count.max(placeholder_number(expr).unwrap_or(0));
            if let Expr::Cast { expr, data_type, .. } = expr {
                casts.extend(placeholder_number(expr).map(|number| (number, data_type.clone())));
            }
            let list = any_or_all_operands(expr)
                .and_then(|(_, list, _)| placeholder_number(without_casts(list)));
            placeholders_by_array.extend(list.map(|number| (number, Vec::new())));
            ControlFlow::<()>::Continue(())
        });
        for (number, placeholders) in
            (parameter_count + 1..).zip(placeholders_by_array.values_mut())
        {
            placeholders.push(placeholder_expr(number));
        }
        let changes_settings = system_functions::changes_settings(&statement)?;
        is_changed |= system_functions::replace_functions(&mut statement)?;
        let original = (!placeholders_by_array.is_empty()).then(|| statement.clone());
        is_changed |= rewrite_any_to_in_list(&mut statement, &placeholders_by_array)?;
        let query = Arc::new(dialect::adapt_query(statement, text.filter(|_| !is_changed))?);
        let array_parameters = placeholders_by_array.into_keys().collect();
        Ok(QueryRequest {
            query,
            parameter_count,
            parameter_casts: casts,
            changes_settings,
            array_parameters,
            original_statement: original,
        })
    }

    /// The types of the parameters of `query`, from those of the client.
    pub(super) fn expand_parameter_types(
        &self,
        mut types: Vec<Option<SqlType>>,
    ) -> Vec<Option<SqlType>> {
        types.resize(self.parameter_count, None);
        for array_number in &self.array_parameters {
            types.push(types[array_number - 1].as_ref().map(element_type));
        }
        types
    }

    /// Adds the types of the lists to those that were inferred for the parameters of `query`.
    pub(super) fn add_array_parameter_types(&self, inferred: &mut HashMap<String, DataType>) {
        for (element, array_number) in (self.parameter_count + 1..).zip(&self.array_parameters) {
            let element = inferred.remove(&format!("${element}")).unwrap_or(DataType::Utf8);
            inferred.insert(format!("${array_number}"), DataType::new_list(element, true));
        }
    }

    /// The query for these values, and its parameters.
    pub(super) fn bind(
        &self,
        mut parameters: Vec<BoundParameter>,
    ) -> SqlResult<(Arc<AdaptedQuery>, Vec<BoundParameter>)> {
        if parameters.len() < self.parameter_count {
            let message = format!("the parameter ${} has no value", self.parameter_count);
            return Err(SqlError::new(sqlstate::UNKNOWN_PARAMETER, message));
        }
        let Some(mut statement) = self.original_statement.clone() else {
            return Ok((self.query.clone(), parameters));
        };
        let mut placeholders_by_array = BTreeMap::new();
        for array_number in &self.array_parameters {
            let (first, sql_type) =
                (parameters.len() + 1, element_type(&parameters[array_number - 1].sql_type));
            let values = array_elements(&parameters[array_number - 1].value)?.into_iter();
            parameters
                .extend(values.map(|value| BoundParameter { value, sql_type: sql_type.clone() }));
            placeholders_by_array
                .insert(*array_number, (first..=parameters.len()).map(placeholder_expr).collect());
        }
        if parameters.len() > usize::from(u16::MAX) {
            let (count, max) = (parameters.len(), u16::MAX);
            let message = format!(
                "the statement has {count} parameters and elements of lists, and the limit is {max}"
            );
            return Err(SqlError::new(sqlstate::LIMIT_EXCEEDED, message));
        }
        rewrite_any_to_in_list(&mut statement, &placeholders_by_array)?;
        Ok((Arc::new(dialect::adapt_query(statement, None)?), parameters))
    }
}

fn placeholder_number(expr: &Expr) -> Option<usize> {
    let Expr::Value(literal) = expr else { return None };
    let Value::Placeholder(name) = &literal.value else { return None };
    name.strip_prefix('$')?.parse::<u16>().ok().filter(|number| *number > 0).map(usize::from)
}

fn placeholder_expr(number: usize) -> Expr {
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
fn array_elements(value: &ScalarValue) -> SqlResult<Vec<ScalarValue>> {
    match value {
        _ if value.is_null() => Ok(vec![ScalarValue::Null]),
        ScalarValue::Utf8(Some(text)) => {
            let value = |text: Option<String>| text.map_or(ScalarValue::Null, ScalarValue::from);
            Ok(array_literal::parse(text)?.into_iter().map(value).collect())
        }
        ScalarValue::List(rows) => {
            let row = rows.value(0);
            (0..row.len()).map(|index| Ok(ScalarValue::try_from_array(&row, index)?)).collect()
        }
        _ => {
            let message = format!("ANY and ALL need a list, but the parameter is {value}");
            Err(SqlError::new(sqlstate::TYPE_MISMATCH, message))
        }
    }
}

/// The operands of `= ANY` or `<> ALL`, and whether it is the latter.
fn any_or_all_operands(expr: &Expr) -> Option<(&Expr, &Expr, bool)> {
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
fn known_elements(
    list: &Expr,
    parameters: &BTreeMap<usize, Vec<Expr>>,
) -> SqlResult<Option<Vec<Expr>>> {
    Ok(match list {
        Expr::Nested(inner) => known_elements(inner, parameters)?,
        Expr::Cast { expr, data_type: data_type @ SqlType::Array(_), .. } => {
            let cast = |item| Expr::Cast {
                kind: CastKind::Cast,
                expr: Box::new(item),
                data_type: element_type(data_type),
                array: false,
                format: None,
            };
            known_elements(expr, parameters)?.map(|items| items.into_iter().map(cast).collect())
        }
        Expr::Array(array) if !array.elem.iter().any(|item| matches!(item, Expr::Array(_))) => {
            Some(array.elem.clone())
        }
        Expr::Value(literal) => match &literal.value {
            Value::SingleQuotedString(text) | Value::EscapedStringLiteral(text) => {
                let item =
                    |text: Option<String>| text.map_or(Value::Null, Value::SingleQuotedString);
                Some(array_literal::parse(text)?.into_iter().map(item).map(Expr::value).collect())
            }
            Value::Null => Some(vec![list.clone()]),
            _ => placeholder_number(list).and_then(|number| parameters.get(&number).cloned()),
        },
        _ => None,
    })
}

/// Returns whether the statement was changed.
fn rewrite_any_to_in_list(
    statement: &mut Statement,
    parameters: &BTreeMap<usize, Vec<Expr>>,
) -> SqlResult<bool> {
    let mut is_changed = false;
    let visited = visit_expressions_mut(statement, |expr| {
        let Some((left, list, negated)) = any_or_all_operands(expr) else {
            return ControlFlow::Continue(());
        };
        let left = Box::new(left.clone());
        let replaced = match known_elements(list, parameters) {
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
