//! Replaces the expressions of a syntax tree by steps, and refuses all syntax that has no step.
//!
//! The only place where DataFusion shows the planned arguments together with their types is the planning of an operator.
//! So a step is written as the operator `CLAUSES <number of the step> make_array(ARGUMENTS)`.

use std::collections::{HashMap, HashSet};
use std::ops::ControlFlow;

use datafusion::logical_expr::Operator;
use datafusion::sql::sqlparser::ast::{
    AccessExpr, BinaryOperator, CastKind, CeilFloorKind, DateTimeField, Expr, Function,
    FunctionArg, FunctionArgExpr, FunctionArgumentClause, FunctionArgumentList, FunctionArguments,
    Ident, Interval, ObjectName, Query, Select, Statement, Subscript, TableFactor, TrimWhereField,
    UnaryOperator, Value, ValueWithSpan, VisitMut, VisitorMut, WindowType,
};

use crate::failure::{SqlError, SqlResult};
use crate::query::dialect::normalize_ident;
use crate::query::functions::is_catalog_function;
use crate::query::typed::step::{BindStep, ConditionPosition};
use crate::query::typed::{aggregates, unsupported_error};
use crate::values::ValueType;

/// Functions that return rows. Their steps return arrays.
pub const SET_RETURNING_FUNCTIONS: [&str; 4] =
    ["generate_series", "jsonb_array_elements", "jsonb_array_elements_text", "jsonb_object_keys"];

/// Returns the steps that the statement now refers to.
pub fn lower(statement: &mut Statement) -> SqlResult<Vec<BindStep>> {
    let mut lowering = Lowering::default();
    lowering.collect_column_names(statement);
    statement.visit(&mut lowering).break_value().map_or(Ok(lowering.steps), Err)
}

/// The visitor reaches an expression without its parent. So the parent notes the address, and the visit removes the note.
#[derive(Default)]
pub struct Lowering {
    steps: Vec<BindStep>,
    /// Numbers that are positions of columns or sizes of windows.
    pub preserved_literals: HashSet<*const Expr>,
    pub condition_positions: HashMap<*const Expr, ConditionPosition>,
    /// The types of the elements of arrays that are cast.
    array_element_types: HashMap<*const Expr, ValueType>,
    /// The columns of unions and of `VALUES` so far.
    pub union_column_count: usize,
    /// The names of all columns that the statement uses.
    pub column_names: HashSet<String>,
}

fn to_control_flow(outcome: SqlResult<()>) -> ControlFlow<SqlError> {
    outcome.map_or_else(ControlFlow::Break, ControlFlow::Continue)
}

impl VisitorMut for Lowering {
    type Break = SqlError;

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<SqlError> {
        to_control_flow(self.before_query(query))
    }

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<SqlError> {
        to_control_flow(self.after_query(query))
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<SqlError> {
        to_control_flow(self.before_select(select))
    }

    fn post_visit_select(&mut self, select: &mut Select) -> ControlFlow<SqlError> {
        self.after_select(select);
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<SqlError> {
        to_control_flow(self.before_table(table))
    }

    fn post_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<SqlError> {
        to_control_flow(self.after_table(table))
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        to_control_flow(self.before_expr(expr))
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        let address = &raw const *expr;
        if self.preserved_literals.remove(&address) {
            return ControlFlow::Continue(());
        }
        let position =
            self.condition_positions.remove(&address).unwrap_or(ConditionPosition::Value);
        let array_element_type = self.array_element_types.remove(&address);
        to_control_flow(
            self.lower_expr(take_expr(expr), position, array_element_type).map(|new| *expr = new),
        )
    }
}

pub fn take_expr(expr: &mut Expr) -> Expr {
    std::mem::replace(expr, Expr::value(Value::Null))
}

fn string_literal(text: impl Into<String>) -> Expr {
    Expr::value(Value::SingleQuotedString(text.into()))
}

pub fn function_expr(name: &str, arguments: Vec<Expr>) -> Expr {
    let args = arguments.into_iter().map(|it| FunctionArg::Unnamed(FunctionArgExpr::Expr(it)));
    let list =
        FunctionArgumentList { duplicate_treatment: None, args: args.collect(), clauses: vec![] };
    Expr::Function(Function {
        name: Ident::new(name).into(),
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args: FunctionArguments::List(list),
        filter: None,
        null_treatment: None,
        over: None,
        within_group: Vec::new(),
    })
}

/// The name of a function without the schema `pg_catalog`.
pub fn function_name(name: &ObjectName) -> String {
    let parts = name.0.iter().filter_map(|part| part.as_ident()).map(normalize_ident);
    let name = parts.collect::<Vec<_>>().join(".");
    name.strip_prefix("pg_catalog.").unwrap_or(&name).to_owned()
}

pub fn positional_arguments(args: Vec<FunctionArg>) -> SqlResult<Vec<Expr>> {
    let positional_expr = |argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Ok(expr),
        other => Err(unsupported_error(
            format_args!("the argument {other}"),
            "pass values without names",
        )),
    };
    args.into_iter().map(positional_expr).collect()
}

fn comparison_operator(operator: &BinaryOperator) -> Option<Operator> {
    Some(match operator {
        BinaryOperator::Eq => Operator::Eq,
        BinaryOperator::NotEq => Operator::NotEq,
        BinaryOperator::Lt => Operator::Lt,
        BinaryOperator::LtEq => Operator::LtEq,
        BinaryOperator::Gt => Operator::Gt,
        BinaryOperator::GtEq => Operator::GtEq,
        _ => return None,
    })
}

impl Lowering {
    pub fn add_step(&mut self, step: BindStep, arguments: Vec<Expr>) -> Expr {
        self.add_step_with_clauses(step, Expr::value(Value::Null), arguments)
    }

    fn add_step_with_clauses(
        &mut self,
        step: BindStep,
        clauses: Expr,
        arguments: Vec<Expr>,
    ) -> Expr {
        let op = BinaryOperator::Custom(self.steps.len().to_string());
        self.steps.push(step);
        Expr::BinaryOp {
            left: Box::new(clauses),
            op,
            right: Box::new(function_expr("make_array", arguments)),
        }
    }

    fn add_call_step(&mut self, name: &str, arguments: Vec<Expr>) -> Expr {
        self.add_step(BindStep::Call(name.to_owned()), arguments)
    }

    fn negate_if(&mut self, is_negated: bool, condition: Expr) -> Expr {
        if is_negated { self.add_step(BindStep::Not, vec![condition]) } else { condition }
    }

    /// Checks an expression while its parts are still as they were written.
    fn before_expr(&mut self, expr: &mut Expr) -> SqlResult<()> {
        match &*expr {
            Expr::Function(Function { over: Some(WindowType::WindowSpec(window)), .. }) => {
                return self.before_window(window);
            }
            Expr::Cast { expr, data_type, .. } if matches!(**expr, Expr::Array(_)) => {
                if let BindStep::Cast(ValueType::Array(element), _) = BindStep::cast_to(data_type)?
                {
                    self.array_element_types.insert(&raw const **expr, *element);
                }
                return Ok(());
            }
            // The names after dots would be visited as columns.
            Expr::CompoundFieldAccess { access_chain, .. }
                if !matches!(
                    access_chain[..],
                    [AccessExpr::Subscript(Subscript::Index { .. })]
                ) => {}
            // The parser applies the sign last, and PostgreSQL first.
            Expr::UnaryOp { op: UnaryOperator::Minus, expr }
                if matches!(**expr, Expr::BinaryOp { op: BinaryOperator::PGExp, .. }) => {}
            Expr::Tuple(_) => {
                return Err(unsupported_error(
                    format_args!("the row {expr}"),
                    "compare its columns one by one, or use EXISTS",
                ));
            }
            _ => return Ok(()),
        }
        Err(unsupported_error(expr, "add parentheses, or read JSON with -> and ->>"))
    }

    /// The parts of `expr` are already replaced.
    fn lower_expr(
        &mut self,
        expr: Expr,
        position: ConditionPosition,
        array_element_type: Option<ValueType>,
    ) -> SqlResult<Expr> {
        let truth_test = |this: &mut Lowering, operator, inner: Box<Expr>, truth: Value| {
            let inner = this.add_step(BindStep::Condition, vec![*inner]);
            this.add_step(BindStep::Compare(operator), vec![inner, Expr::value(truth)])
        };
        let (not_distinct, distinct) = (Operator::IsNotDistinctFrom, Operator::IsDistinctFrom);
        Ok(match expr {
            Expr::Identifier(_)
            | Expr::CompoundIdentifier(_)
            | Expr::IsNull(_)
            | Expr::IsNotNull(_)
            | Expr::Exists { .. }
            | Expr::Subquery(_)
            | Expr::GroupingSets(_)
            | Expr::Cube(_)
            | Expr::Rollup(_)
            | Expr::Nested(_) => expr,
            Expr::Value(literal) => self.lower_literal(literal)?,
            Expr::TypedString(it) => {
                let literal = self.lower_literal(it.value)?;
                self.add_step(BindStep::cast_to(&it.data_type)?, vec![literal])
            }
            Expr::Interval(interval) => self.lower_interval(interval)?,
            Expr::Cast {
                kind: CastKind::Cast | CastKind::DoubleColon,
                expr,
                data_type,
                array: false,
                format: None,
            } => self.add_step(BindStep::cast_to(&data_type)?, vec![*expr]),
            Expr::Collate { expr, collation } if function_name(&collation) == "default" => *expr,
            Expr::IsTrue(inner) => truth_test(self, not_distinct, inner, Value::Boolean(true)),
            Expr::IsFalse(inner) => truth_test(self, not_distinct, inner, Value::Boolean(false)),
            Expr::IsUnknown(inner) => truth_test(self, not_distinct, inner, Value::Null),
            Expr::IsNotTrue(inner) => truth_test(self, distinct, inner, Value::Boolean(true)),
            Expr::IsNotFalse(inner) => truth_test(self, distinct, inner, Value::Boolean(false)),
            Expr::IsNotUnknown(inner) => truth_test(self, distinct, inner, Value::Null),
            Expr::IsDistinctFrom(left, right) => {
                self.add_step(BindStep::Compare(distinct), vec![*left, *right])
            }
            Expr::IsNotDistinctFrom(left, right) => {
                self.add_step(BindStep::Compare(not_distinct), vec![*left, *right])
            }
            Expr::Between { expr, negated, low, high } => self.add_call_step(
                if negated { "not between" } else { "between" },
                vec![*expr, *low, *high],
            ),
            Expr::InList { expr, list, negated } => self.add_step(
                BindStep::InList { is_negated: negated, position },
                [*expr].into_iter().chain(list).collect(),
            ),
            Expr::InSubquery { expr, subquery, negated } => {
                let operator = if negated { Operator::NotEq } else { Operator::Eq };
                let step = match (position, negated) {
                    (ConditionPosition::RequiredConjunct, false) => BindStep::SemiJoin,
                    _ => BindStep::Quantified { operator, is_all: negated, is_subquery: true },
                };
                self.add_step(step, vec![*expr, Expr::Subquery(subquery)])
            }
            Expr::AnyOp { left, compare_op, right, .. } => {
                self.lower_any_or_all(*left, &compare_op, *right, false)?
            }
            Expr::AllOp { left, compare_op, right } => {
                self.lower_any_or_all(*left, &compare_op, *right, true)?
            }
            Expr::BinaryOp { left, op, right } => {
                self.lower_binary_operator(*left, &op, *right, position)
            }
            Expr::UnaryOp { op: UnaryOperator::Not, expr } => self.negate_if(true, *expr),
            Expr::UnaryOp { op, expr } => self.add_call_step(&op.to_string(), vec![*expr]),
            Expr::Like { negated, any: false, expr, pattern, escape_char } => {
                self.lower_pattern_match("like", negated, *expr, *pattern, escape_char)
            }
            Expr::ILike { negated, any: false, expr, pattern, escape_char } => {
                self.lower_pattern_match("ilike", negated, *expr, *pattern, escape_char)
            }
            Expr::SimilarTo { negated, expr, pattern, escape_char } => {
                self.lower_pattern_match("similar to", negated, *expr, *pattern, escape_char)
            }
            Expr::AtTimeZone { timestamp, time_zone } => {
                self.add_call_step("timezone", vec![*time_zone, *timestamp])
            }
            Expr::Extract { field, expr, .. } => self.add_call_step(
                "extract",
                vec![string_literal(field.to_string().trim_matches('\'')), *expr],
            ),
            Expr::Ceil { expr, field: CeilFloorKind::DateTimeField(DateTimeField::NoDateTime) } => {
                self.add_call_step("ceil", vec![*expr])
            }
            Expr::Floor {
                expr,
                field: CeilFloorKind::DateTimeField(DateTimeField::NoDateTime),
            } => self.add_call_step("floor", vec![*expr]),
            Expr::Position { expr, r#in } => self.add_call_step("strpos", vec![*r#in, *expr]),
            Expr::Substring { expr, substring_from, substring_for, shorthand, .. } => {
                let start = substring_from.map_or_else(
                    || self.add_step(BindStep::NumberLiteral("1".into()), vec![]),
                    |it| *it,
                );
                let args = [*expr, start].into_iter().chain(substring_for.map(|it| *it));
                self.add_call_step(if shorthand { "substr" } else { "substring" }, args.collect())
            }
            Expr::Trim { trim_where, trim_what, expr, trim_characters } => {
                let name = match trim_where {
                    Some(TrimWhereField::Leading) => "ltrim",
                    Some(TrimWhereField::Trailing) => "rtrim",
                    _ => "btrim",
                };
                let characters = trim_what
                    .map(|it| *it)
                    .into_iter()
                    .chain(trim_characters.into_iter().flatten());
                self.add_call_step(name, [*expr].into_iter().chain(characters).collect())
            }
            Expr::Case { operand, conditions, else_result, .. } => {
                let step = BindStep::Case { has_operand: operand.is_some() };
                let pairs = conditions.into_iter().flat_map(|it| [it.condition, it.result]);
                let last = else_result.map_or(Expr::value(Value::Null), |it| *it);
                self.add_step(
                    step,
                    operand.map(|it| *it).into_iter().chain(pairs).chain([last]).collect(),
                )
            }
            Expr::Array(array) => self.add_step(BindStep::Array(array_element_type), array.elem),
            Expr::CompoundFieldAccess { root, mut access_chain } => match access_chain.pop() {
                Some(AccessExpr::Subscript(Subscript::Index { index })) => {
                    self.add_step(BindStep::Subscript, vec![*root, index])
                }
                _ => unreachable!("`before` refuses other accesses"),
            },
            Expr::Function(function) => self.lower_function(function)?,
            other => {
                // Its text would show the steps in it.
                let kind: String =
                    format!("{other:?}").chars().take_while(char::is_ascii_alphabetic).collect();
                return Err(unsupported_error(
                    format_args!("this form of {}", kind.to_uppercase()),
                    "see docs/guides/sql.md",
                ));
            }
        })
    }

    fn lower_literal(&mut self, literal: ValueWithSpan) -> SqlResult<Expr> {
        Ok(match literal.value {
            Value::Number(digits, false) => {
                self.add_step(BindStep::NumberLiteral(digits), Vec::new())
            }
            Value::SingleQuotedString(it)
            | Value::EscapedStringLiteral(it)
            | Value::UnicodeStringLiteral(it) => string_literal(it),
            Value::DollarQuotedString(it) => string_literal(it.value),
            Value::Boolean(_) | Value::Null | Value::Placeholder(_) => Expr::Value(literal),
            other => {
                return Err(unsupported_error(
                    format_args!("the value {other}"),
                    "use a number or a quoted text",
                ));
            }
        })
    }

    fn lower_interval(&mut self, interval: Interval) -> SqlResult<Expr> {
        let Interval {
            value,
            leading_field,
            leading_precision: None,
            last_field: None,
            fractional_seconds_precision: None,
        } = interval
        else {
            return Err(unsupported_error(
                "this form of INTERVAL",
                "write it like interval '1 day 2 hours'",
            ));
        };
        let value = match (leading_field, *value) {
            (None, value) => value,
            (
                Some(unit),
                Expr::Value(ValueWithSpan { value: Value::SingleQuotedString(count), .. }),
            ) if count.parse::<i64>().is_ok() => string_literal(format!("{count} {unit}")),
            _ => {
                return Err(unsupported_error(
                    "a unit after an interval",
                    "write it like interval '1.5 days'",
                ));
            }
        };
        Ok(self.add_step(BindStep::Cast(ValueType::Interval, Vec::new()), vec![value]))
    }

    fn lower_binary_operator(
        &mut self,
        left: Expr,
        operator: &BinaryOperator,
        right: Expr,
        position: ConditionPosition,
    ) -> Expr {
        let symbol = operator.to_string();
        let (is_negated, unnegated_symbol) =
            (symbol.starts_with("!~"), symbol.trim_start_matches('!'));
        let step = match (operator, comparison_operator(operator), unnegated_symbol) {
            (BinaryOperator::And, ..) => BindStep::And,
            (BinaryOperator::Or, ..) => BindStep::Or(position),
            (_, Some(operator), _) => BindStep::Compare(operator),
            (.., "~~") => return self.lower_pattern_match("like", is_negated, left, right, None),
            (.., "~~*") => return self.lower_pattern_match("ilike", is_negated, left, right, None),
            _ => BindStep::Call(if is_negated { unnegated_symbol } else { &symbol }.to_owned()),
        };
        let result = self.add_step(step, vec![left, right]);
        self.negate_if(is_negated, result)
    }

    fn lower_pattern_match(
        &mut self,
        name: &str,
        is_negated: bool,
        value: Expr,
        pattern: Expr,
        escape: Option<ValueWithSpan>,
    ) -> Expr {
        let matches = self.add_call_step(
            name,
            vec![value, pattern, escape.map_or(string_literal("\\"), Expr::Value)],
        );
        self.negate_if(is_negated, matches)
    }

    fn lower_any_or_all(
        &mut self,
        left: Expr,
        symbol: &BinaryOperator,
        right: Expr,
        is_all: bool,
    ) -> SqlResult<Expr> {
        let operator = comparison_operator(symbol);
        let operator = operator.ok_or_else(|| {
            unsupported_error(format_args!("{symbol} with ANY or ALL"), "use OR or AND")
        })?;
        let is_subquery = matches!(right, Expr::Subquery(_));
        Ok(self.add_step(BindStep::Quantified { operator, is_all, is_subquery }, vec![left, right]))
    }

    fn lower_function(&mut self, mut call: Function) -> SqlResult<Expr> {
        let name = function_name(&call.name);
        let name = if name == "user" { "current_user".to_owned() } else { name };
        if is_catalog_function(&name) || matches!(name.as_str(), "grouping" | "unnest") {
            call.name = Ident::new(name).into();
            return Ok(Expr::Function(call));
        }
        let unsupported_form_error = || {
            unsupported_error(
                format_args!("this form of the function {name}"),
                "see docs/guides/sql.md",
            )
        };
        let mut list = match std::mem::replace(&mut call.args, FunctionArguments::None) {
            FunctionArguments::None => return Ok(self.add_call_step(&name, Vec::new())),
            FunctionArguments::Subquery(_) => return Err(unsupported_form_error()),
            FunctionArguments::List(list) => list,
        };
        let mut values = match list.args[..] {
            [FunctionArg::Unnamed(FunctionArgExpr::Wildcard)] if name == "count" => Vec::new(),
            _ => positional_arguments(std::mem::take(&mut list.args))?,
        };
        if call.over.is_none() && !aggregates::AGGREGATE_NAMES.contains(&name.as_str()) {
            let has_clauses = call.filter.is_some() || list.duplicate_treatment.is_some();
            if has_clauses || !list.clauses.is_empty() || !call.within_group.is_empty() {
                return Err(unsupported_form_error());
            }
            let result = self.add_call_step(&name, values);
            return Ok(if SET_RETURNING_FUNCTIONS.contains(&name.as_str()) {
                function_expr("unnest", vec![result])
            } else {
                result
            });
        }
        // The sorted values of a percentile become its last argument.
        match (&call.within_group[..], name.starts_with("percentile_")) {
            ([], false) if call.null_treatment.is_none() => {}
            ([order], true) => {
                values.push(order.expr.clone());
                list.clauses
                    .push(FunctionArgumentClause::OrderBy(std::mem::take(&mut call.within_group)));
            }
            _ => return Err(unsupported_form_error()),
        }
        list.args = vec![FunctionArg::Unnamed(FunctionArgExpr::Expr(string_literal("")))];
        (call.name, call.args) = (Ident::new("array_agg").into(), FunctionArguments::List(list));
        Ok(self.add_step_with_clauses(BindStep::Aggregate(name), Expr::Function(call), values))
    }
}
