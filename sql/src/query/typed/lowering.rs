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

use crate::failure::{Failure, Outcome};
use crate::query::dialect::normalized;
use crate::query::functions::is_of_catalog;
use crate::query::typed::step::{Place, Step};
use crate::query::typed::{aggregates, unsupported};
use crate::values::Type;

/// Functions that return rows. Their steps return arrays.
pub const WITH_ROWS: [&str; 4] =
    ["generate_series", "jsonb_array_elements", "jsonb_array_elements_text", "jsonb_object_keys"];

/// Returns the steps that the statement now refers to.
pub fn lower(statement: &mut Statement) -> Outcome<Vec<Step>> {
    let mut lowering = Lowering::default();
    lowering.note_names(statement);
    statement.visit(&mut lowering).break_value().map_or(Ok(lowering.steps), Err)
}

/// The visitor reaches an expression without its parent. So the parent notes the address, and the visit removes the note.
#[derive(Default)]
pub struct Lowering {
    steps: Vec<Step>,
    /// Numbers that are positions of columns or sizes of windows.
    pub kept: HashSet<*const Expr>,
    pub places: HashMap<*const Expr, Place>,
    /// The types of the elements of arrays that are cast.
    elements: HashMap<*const Expr, Type>,
    /// The columns of unions and of `VALUES` so far.
    pub columns: usize,
    /// The names of all columns that the statement uses.
    pub names: HashSet<String>,
}

fn flow(outcome: Outcome<()>) -> ControlFlow<Failure> {
    outcome.map_or_else(ControlFlow::Break, ControlFlow::Continue)
}

impl VisitorMut for Lowering {
    type Break = Failure;

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<Failure> {
        flow(self.before_query(query))
    }

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<Failure> {
        flow(self.after_query(query))
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<Failure> {
        flow(self.before_select(select))
    }

    fn post_visit_select(&mut self, select: &mut Select) -> ControlFlow<Failure> {
        self.after_select(select);
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<Failure> {
        flow(self.before_table(table))
    }

    fn post_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<Failure> {
        flow(self.after_table(table))
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Failure> {
        flow(self.before(expr))
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Failure> {
        let address = &raw const *expr;
        if self.kept.remove(&address) {
            return ControlFlow::Continue(());
        }
        let place = self.places.remove(&address).unwrap_or(Place::Value);
        let element = self.elements.remove(&address);
        flow(self.replacement(take(expr), place, element).map(|new| *expr = new))
    }
}

pub fn take(expr: &mut Expr) -> Expr {
    std::mem::replace(expr, Expr::value(Value::Null))
}

fn text(text: impl Into<String>) -> Expr {
    Expr::value(Value::SingleQuotedString(text.into()))
}

pub fn function(name: &str, arguments: Vec<Expr>) -> Expr {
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
    let parts = name.0.iter().filter_map(|part| part.as_ident()).map(normalized);
    let name = parts.collect::<Vec<_>>().join(".");
    name.strip_prefix("pg_catalog.").unwrap_or(&name).to_owned()
}

pub fn arguments(all: Vec<FunctionArg>) -> Outcome<Vec<Expr>> {
    let plain = |argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Ok(expr),
        other => {
            Err(unsupported(format_args!("the argument {other}"), "pass values without names"))
        }
    };
    all.into_iter().map(plain).collect()
}

fn comparison(operator: &BinaryOperator) -> Option<Operator> {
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
    pub fn step(&mut self, step: Step, arguments: Vec<Expr>) -> Expr {
        self.step_with(step, Expr::value(Value::Null), arguments)
    }

    fn step_with(&mut self, step: Step, clauses: Expr, arguments: Vec<Expr>) -> Expr {
        let op = BinaryOperator::Custom(self.steps.len().to_string());
        self.steps.push(step);
        Expr::BinaryOp {
            left: Box::new(clauses),
            op,
            right: Box::new(function("make_array", arguments)),
        }
    }

    fn call(&mut self, name: &str, arguments: Vec<Expr>) -> Expr {
        self.step(Step::Call(name.to_owned()), arguments)
    }

    fn negated(&mut self, is_negated: bool, condition: Expr) -> Expr {
        if is_negated { self.step(Step::Not, vec![condition]) } else { condition }
    }

    /// Checks an expression while its parts are still as they were written.
    fn before(&mut self, expr: &mut Expr) -> Outcome<()> {
        match &*expr {
            Expr::Function(Function { over: Some(WindowType::WindowSpec(window)), .. }) => {
                return self.before_window(window);
            }
            Expr::Cast { expr, data_type, .. } if matches!(**expr, Expr::Array(_)) => {
                if let Step::Cast(Type::Array(element), _) = Step::cast(data_type)? {
                    self.elements.insert(&raw const **expr, *element);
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
                return Err(unsupported(
                    format_args!("the row {expr}"),
                    "compare its columns one by one, or use EXISTS",
                ));
            }
            _ => return Ok(()),
        }
        Err(unsupported(expr, "add parentheses, or read JSON with -> and ->>"))
    }

    /// The parts of `expr` are already replaced.
    fn replacement(&mut self, expr: Expr, place: Place, element: Option<Type>) -> Outcome<Expr> {
        let is = |this: &mut Lowering, operator, inner: Box<Expr>, truth: Value| {
            let inner = this.step(Step::Condition, vec![*inner]);
            this.step(Step::Compare(operator), vec![inner, Expr::value(truth)])
        };
        let (same, other) = (Operator::IsNotDistinctFrom, Operator::IsDistinctFrom);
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
            Expr::Value(literal) => self.literal(literal)?,
            Expr::TypedString(it) => {
                let literal = self.literal(it.value)?;
                self.step(Step::cast(&it.data_type)?, vec![literal])
            }
            Expr::Interval(interval) => self.interval(interval)?,
            Expr::Cast {
                kind: CastKind::Cast | CastKind::DoubleColon,
                expr,
                data_type,
                array: false,
                format: None,
            } => self.step(Step::cast(&data_type)?, vec![*expr]),
            Expr::Collate { expr, collation } if function_name(&collation) == "default" => *expr,
            Expr::IsTrue(inner) => is(self, same, inner, Value::Boolean(true)),
            Expr::IsFalse(inner) => is(self, same, inner, Value::Boolean(false)),
            Expr::IsUnknown(inner) => is(self, same, inner, Value::Null),
            Expr::IsNotTrue(inner) => is(self, other, inner, Value::Boolean(true)),
            Expr::IsNotFalse(inner) => is(self, other, inner, Value::Boolean(false)),
            Expr::IsNotUnknown(inner) => is(self, other, inner, Value::Null),
            Expr::IsDistinctFrom(left, right) => {
                self.step(Step::Compare(other), vec![*left, *right])
            }
            Expr::IsNotDistinctFrom(left, right) => {
                self.step(Step::Compare(same), vec![*left, *right])
            }
            Expr::Between { expr, negated, low, high } => {
                self.call(if negated { "not between" } else { "between" }, vec![*expr, *low, *high])
            }
            Expr::InList { expr, list, negated } => self.step(
                Step::InList { is_negated: negated, place },
                [*expr].into_iter().chain(list).collect(),
            ),
            Expr::InSubquery { expr, subquery, negated } => {
                let operator = if negated { Operator::NotEq } else { Operator::Eq };
                let step = match (place, negated) {
                    (Place::Required, false) => Step::SemiJoin,
                    _ => Step::Quantified { operator, is_all: negated, is_subquery: true },
                };
                self.step(step, vec![*expr, Expr::Subquery(subquery)])
            }
            Expr::AnyOp { left, compare_op, right, .. } => {
                self.quantified(*left, &compare_op, *right, false)?
            }
            Expr::AllOp { left, compare_op, right } => {
                self.quantified(*left, &compare_op, *right, true)?
            }
            Expr::BinaryOp { left, op, right } => self.operator(*left, &op, *right, place),
            Expr::UnaryOp { op: UnaryOperator::Not, expr } => self.negated(true, *expr),
            Expr::UnaryOp { op, expr } => self.call(&op.to_string(), vec![*expr]),
            Expr::Like { negated, any: false, expr, pattern, escape_char } => {
                self.pattern("like", negated, *expr, *pattern, escape_char)
            }
            Expr::ILike { negated, any: false, expr, pattern, escape_char } => {
                self.pattern("ilike", negated, *expr, *pattern, escape_char)
            }
            Expr::SimilarTo { negated, expr, pattern, escape_char } => {
                self.pattern("similar to", negated, *expr, *pattern, escape_char)
            }
            Expr::AtTimeZone { timestamp, time_zone } => {
                self.call("timezone", vec![*time_zone, *timestamp])
            }
            Expr::Extract { field, expr, .. } => {
                self.call("extract", vec![text(field.to_string().trim_matches('\'')), *expr])
            }
            Expr::Ceil { expr, field: CeilFloorKind::DateTimeField(DateTimeField::NoDateTime) } => {
                self.call("ceil", vec![*expr])
            }
            Expr::Floor {
                expr,
                field: CeilFloorKind::DateTimeField(DateTimeField::NoDateTime),
            } => self.call("floor", vec![*expr]),
            Expr::Position { expr, r#in } => self.call("strpos", vec![*r#in, *expr]),
            Expr::Substring { expr, substring_from, substring_for, shorthand, .. } => {
                let start = substring_from
                    .map_or_else(|| self.step(Step::Number("1".into()), vec![]), |it| *it);
                let all = [*expr, start].into_iter().chain(substring_for.map(|it| *it));
                self.call(if shorthand { "substr" } else { "substring" }, all.collect())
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
                self.call(name, [*expr].into_iter().chain(characters).collect())
            }
            Expr::Case { operand, conditions, else_result, .. } => {
                let step = Step::Case { has_operand: operand.is_some() };
                let pairs = conditions.into_iter().flat_map(|it| [it.condition, it.result]);
                let last = else_result.map_or(Expr::value(Value::Null), |it| *it);
                self.step(
                    step,
                    operand.map(|it| *it).into_iter().chain(pairs).chain([last]).collect(),
                )
            }
            Expr::Array(array) => self.step(Step::Array(element), array.elem),
            Expr::CompoundFieldAccess { root, mut access_chain } => match access_chain.pop() {
                Some(AccessExpr::Subscript(Subscript::Index { index })) => {
                    self.step(Step::Element, vec![*root, index])
                }
                _ => unreachable!("`before` refuses other accesses"),
            },
            Expr::Function(function) => self.function(function)?,
            other => {
                // Its text would show the steps in it.
                let kind: String =
                    format!("{other:?}").chars().take_while(char::is_ascii_alphabetic).collect();
                return Err(unsupported(
                    format_args!("this form of {}", kind.to_uppercase()),
                    "see docs/guides/sql.md",
                ));
            }
        })
    }

    fn literal(&mut self, literal: ValueWithSpan) -> Outcome<Expr> {
        Ok(match literal.value {
            Value::Number(digits, false) => self.step(Step::Number(digits), Vec::new()),
            Value::SingleQuotedString(it)
            | Value::EscapedStringLiteral(it)
            | Value::UnicodeStringLiteral(it) => text(it),
            Value::DollarQuotedString(it) => text(it.value),
            Value::Boolean(_) | Value::Null | Value::Placeholder(_) => Expr::Value(literal),
            other => {
                return Err(unsupported(
                    format_args!("the value {other}"),
                    "use a number or a quoted text",
                ));
            }
        })
    }

    fn interval(&mut self, interval: Interval) -> Outcome<Expr> {
        let Interval {
            value,
            leading_field,
            leading_precision: None,
            last_field: None,
            fractional_seconds_precision: None,
        } = interval
        else {
            return Err(unsupported(
                "this form of INTERVAL",
                "write it like interval '1 day 2 hours'",
            ));
        };
        let value = match (leading_field, *value) {
            (None, value) => value,
            (
                Some(unit),
                Expr::Value(ValueWithSpan { value: Value::SingleQuotedString(count), .. }),
            ) if count.parse::<i64>().is_ok() => text(format!("{count} {unit}")),
            _ => {
                return Err(unsupported(
                    "a unit after an interval",
                    "write it like interval '1.5 days'",
                ));
            }
        };
        Ok(self.step(Step::Cast(Type::Interval, Vec::new()), vec![value]))
    }

    fn operator(
        &mut self,
        left: Expr,
        operator: &BinaryOperator,
        right: Expr,
        place: Place,
    ) -> Expr {
        let symbol = operator.to_string();
        let (is_negated, positive) = (symbol.starts_with("!~"), symbol.trim_start_matches('!'));
        let step = match (operator, comparison(operator), positive) {
            (BinaryOperator::And, ..) => Step::And,
            (BinaryOperator::Or, ..) => Step::Or(place),
            (_, Some(operator), _) => Step::Compare(operator),
            (.., "~~") => return self.pattern("like", is_negated, left, right, None),
            (.., "~~*") => return self.pattern("ilike", is_negated, left, right, None),
            _ => Step::Call(if is_negated { positive } else { &symbol }.to_owned()),
        };
        let result = self.step(step, vec![left, right]);
        self.negated(is_negated, result)
    }

    fn pattern(
        &mut self,
        name: &str,
        is_negated: bool,
        value: Expr,
        pattern: Expr,
        escape: Option<ValueWithSpan>,
    ) -> Expr {
        let matches = self.call(name, vec![value, pattern, escape.map_or(text("\\"), Expr::Value)]);
        self.negated(is_negated, matches)
    }

    fn quantified(
        &mut self,
        left: Expr,
        symbol: &BinaryOperator,
        right: Expr,
        is_all: bool,
    ) -> Outcome<Expr> {
        let operator = comparison(symbol);
        let operator = operator.ok_or_else(|| {
            unsupported(format_args!("{symbol} with ANY or ALL"), "use OR or AND")
        })?;
        let is_subquery = matches!(right, Expr::Subquery(_));
        Ok(self.step(Step::Quantified { operator, is_all, is_subquery }, vec![left, right]))
    }

    fn function(&mut self, mut call: Function) -> Outcome<Expr> {
        let name = function_name(&call.name);
        let name = if name == "user" { "current_user".to_owned() } else { name };
        if is_of_catalog(&name) || matches!(name.as_str(), "grouping" | "unnest") {
            call.name = Ident::new(name).into();
            return Ok(Expr::Function(call));
        }
        let refusal = || {
            unsupported(format_args!("this form of the function {name}"), "see docs/guides/sql.md")
        };
        let mut list = match std::mem::replace(&mut call.args, FunctionArguments::None) {
            FunctionArguments::None => return Ok(self.call(&name, Vec::new())),
            FunctionArguments::Subquery(_) => return Err(refusal()),
            FunctionArguments::List(list) => list,
        };
        let mut values = match list.args[..] {
            [FunctionArg::Unnamed(FunctionArgExpr::Wildcard)] if name == "count" => Vec::new(),
            _ => arguments(std::mem::take(&mut list.args))?,
        };
        if call.over.is_none() && !aggregates::NAMES.contains(&name.as_str()) {
            let has_clauses = call.filter.is_some() || list.duplicate_treatment.is_some();
            if has_clauses || !list.clauses.is_empty() || !call.within_group.is_empty() {
                return Err(refusal());
            }
            let result = self.call(&name, values);
            return Ok(if WITH_ROWS.contains(&name.as_str()) {
                function("unnest", vec![result])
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
            _ => return Err(refusal()),
        }
        list.args = vec![FunctionArg::Unnamed(FunctionArgExpr::Expr(text("")))];
        (call.name, call.args) = (Ident::new("array_agg").into(), FunctionArguments::List(list));
        Ok(self.step_with(Step::Aggregate(name), Expr::Function(call), values))
    }
}
