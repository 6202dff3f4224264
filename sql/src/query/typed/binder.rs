//! Turns steps into expressions of DataFusion, in which all conversions are explicit (PostgreSQL manual, chapter 10).

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use chrono::NaiveDateTime;
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::functions::core::coalesce;
use datafusion::functions::math::random;
use datafusion::logical_expr::expr::Placeholder;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{ColumnarValue, Expr, ExprSchemable, ScalarUDF, ScalarUDFImpl, lit};
use datafusion::sql::sqlparser::ast::BinaryOperator;
use parking_lot::Mutex;

use crate::failure::{Failure, Outcome, state};
use crate::query::builtin::{self, ANY_ARRAY, Arguments, Body};
use crate::query::typed::call::{AS_TEXT, CAST, Call};
use crate::query::typed::step::Step;
use crate::query::typed::unsupported;
use crate::tables::FLOAT_KEY;
use crate::values::{Numeric, Type, Value, Zone, array_of, too_large};

/// An expression and its type.
#[derive(Clone, Debug)]
pub struct Operand {
    pub expr: Expr,
    pub of: Type,
}

impl Operand {
    pub fn new(expr: Expr, schema: &DFSchema) -> Outcome<Operand> {
        let of = match (&expr, Call::of(&expr)) {
            (Expr::Literal(ScalarValue::Utf8(_), _), _) => Type::Unknown,
            // Drivers send times and other values as texts.
            (_, Some((call, _))) if call.result == Type::Text && is_parameter(&expr) => {
                Type::Unknown
            }
            // `get_type` would visit all arguments again.
            (_, Some((call, _))) => call.result,
            _ => {
                let found = expr.get_type(schema)?;
                Type::of(&found).ok_or_else(|| {
                    unsupported(format_args!("a value of the type {found}"), "leave it out")
                })?
            }
        };
        Ok(Operand { expr, of })
    }

    /// Whether all rows have the same value.
    pub fn is_constant(&self) -> bool {
        fn is_constant(expr: &Expr) -> bool {
            matches!(expr, Expr::Literal(..) | Expr::Placeholder(_))
                || Call::of(expr).is_some_and(|(_, arguments)| arguments.iter().all(is_constant))
        }
        is_constant(&self.expr)
    }
}

fn is_parameter(expr: &Expr) -> bool {
    match Call::of(expr) {
        Some((call, [inner])) if call.name().starts_with(CAST) => is_parameter(inner),
        _ => matches!(expr, Expr::Placeholder(_)),
    }
}

/// The type for all these operands.
pub fn common<'a>(operands: impl IntoIterator<Item = &'a Operand>) -> Outcome<Type> {
    Ok(operands.into_iter().try_fold(Type::Unknown, |all, it| all.with(it.of))?.or_text())
}

pub fn types(operands: &[Operand]) -> Vec<Type> {
    operands.iter().map(|it| it.of).collect()
}

/// The operands of a step that has a fixed number of them.
pub fn exactly<const COUNT: usize>(name: &str, all: Vec<Operand>) -> Outcome<[Operand; COUNT]> {
    all.try_into().map_err(|all: Vec<Operand>| builtin::unknown(name, &types(&all)))
}

/// The planner of the steps of one statement.
#[derive(Debug)]
pub struct Binder {
    steps: Vec<Step>,
    pub zone: Zone,
    now: NaiveDateTime,
    /// The types of the columns of unions, by their numbers.
    branches: Mutex<HashMap<usize, Type>>,
    /// Whether one of them has changed after it was used.
    is_widened: AtomicBool,
}

impl ExprPlanner for Binder {
    fn plan_binary_op(
        &self,
        raw: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        match raw {
            RawBinaryExpr {
                op: BinaryOperator::Custom(number),
                left,
                right: Expr::ScalarFunction(list),
            } => {
                let step = number.parse().ok().and_then(|number: usize| self.steps.get(number));
                let step = step.expect("lowering has replaced all other operators");
                let operands = list.args.into_iter().map(|it| Operand::new(it, schema));
                Ok(PlannerResult::Planned(
                    match self.bind(step, left, operands.collect::<Outcome<_>>()?, schema)? {
                        // `GROUP BY` would take it for the position of a column.
                        number @ Expr::Literal(ScalarValue::Int64(_), _) => {
                            ScalarUDF::from(self.conversion(Type::Bigint)).call(vec![number])
                        }
                        other => other,
                    },
                ))
            }
            other => Ok(PlannerResult::Original(other)),
        }
    }
}

impl Binder {
    pub fn new(steps: Vec<Step>, zone: Zone, now: NaiveDateTime) -> Binder {
        Binder { steps, zone, now, branches: Mutex::default(), is_widened: AtomicBool::new(false) }
    }

    pub fn take_widened(&self) -> bool {
        self.is_widened.swap(false, Ordering::Relaxed)
    }

    fn bind(
        &self,
        step: &Step,
        clauses: Expr,
        mut all: Vec<Operand>,
        schema: &DFSchema,
    ) -> Outcome<Expr> {
        match step {
            Step::Number(digits) => match digits.parse::<i64>() {
                Ok(number) => Ok(i32::try_from(number).map_or(lit(number), lit)),
                Err(_) => self.literal(Value::Numeric(Numeric::parse(digits)?), Type::Numeric),
            },
            Step::Call(name) => self.function(name, all),
            Step::Aggregate(name) => self.aggregate(name, clauses, all, schema),
            Step::Cast(to, numbers) => self.cast(all.remove(0), *to, numbers),
            Step::Compare(operator) => self.compare(all.remove(0), *operator, all.remove(0)),
            Step::Not => Ok(!self.condition(all.remove(0))?),
            Step::And => Ok(self.condition(all.remove(0))?.and(self.condition(all.remove(0))?)),
            Step::Or(place) => self.or(all.remove(0), all.remove(0), *place),
            Step::InList { is_negated, place } => {
                self.in_list(all.remove(0), all, *is_negated, *place)
            }
            Step::SemiJoin => self.semi_join(all.remove(0), all.remove(0)),
            Step::Quantified { operator, is_all, is_subquery } => {
                let (value, others) = (all.remove(0), all.remove(0));
                let others = if *is_subquery { self.array_of_rows(others)? } else { others };
                self.quantified(value, *operator, *is_all, others)
            }
            Step::Case { has_operand } => self.case(has_operand.then(|| all.remove(0)), all),
            Step::Array(Some(element)) => {
                let all = all.into_iter().map(|it| self.cast(it, *element, &[]));
                self.array(all.collect::<Outcome<_>>()?, *element)
            }
            Step::Array(None) => {
                let element = common(&all)?;
                self.array(self.convert_all(all, element)?, element)
            }
            Step::Element => self.element(all.remove(0), all.remove(0)),
            Step::Branch { column, keeps_name } => self.branch(all.remove(0), *column, *keeps_name),
            Step::Series => match common(&all[1..])? {
                of if of.is_integer() => self.convert(all.remove(0), of),
                _ => Err(builtin::unknown("generate_series", &types(&all[1..]))),
            },
            Step::Condition => self.condition(all.remove(0)),
        }
    }

    pub fn call(&self, name: &str, result: Type, body: Body) -> Call {
        Call::new(name, result, body, &self.zone)
    }

    fn literal(&self, value: Value, of: Type) -> Outcome<Expr> {
        Ok(lit(ScalarValue::try_from_array(&array_of(vec![value], of, &self.zone)?, 0)?))
    }

    fn conversion(&self, to: Type) -> Call {
        self.call(&format!("{CAST}{to}"), to, |a| a.value(0).cast(a.result, a.zone))
    }

    /// Converts an operand. The caller has checked that this is possible.
    pub fn convert(&self, Operand { expr, of }: Operand, to: Type) -> Outcome<Expr> {
        let cast = self.conversion(to);
        Ok(match expr {
            _ if of == to => expr,
            // An invalid text is an error even if there are no rows.
            Expr::Literal(value, _) if of == Type::Unknown => {
                match cast.compute(&[ColumnarValue::Scalar(value)], 1)? {
                    ColumnarValue::Scalar(value) => lit(value),
                    ColumnarValue::Array(_) => unreachable!("the argument is a constant"),
                }
            }
            Expr::Placeholder(Placeholder { id, .. }) => {
                let field = Some(Arc::new(Field::new("", self.type_of_parameter(to), true)));
                cast.on(vec![Expr::Placeholder(Placeholder { id, field })])
            }
            _ => cast.on(vec![expr]),
        })
    }

    /// The type that the port announces for a parameter.
    fn type_of_parameter(&self, of: Type) -> DataType {
        match of {
            Type::Numeric => DataType::Decimal128(38, 0),
            Type::Json => DataType::Utf8,
            Type::Array(element) => DataType::new_list(self.type_of_parameter(*element), true),
            _ => of.data_type(&self.zone),
        }
    }

    pub fn convert_all(&self, all: Vec<Operand>, to: Type) -> Outcome<Vec<Expr>> {
        all.into_iter().map(|it| self.convert(it, to)).collect()
    }

    /// Converts an operand that must have this type, or a narrower one.
    pub fn require(&self, operand: Operand, to: Type) -> Outcome<Expr> {
        if !operand.of.widens_to(to) && !is_parameter(&operand.expr) {
            let message =
                format!("a value has the type {}, but {to} is required; cast it", operand.of);
            return Err(Failure::new(state::TYPE_MISMATCH, message));
        }
        self.convert(operand, to)
    }

    /// A value that DataFusion can compare in place of this one.
    pub fn key(&self, expr: Expr, of: Type) -> Expr {
        match of.needs_key() {
            true => {
                self.call("key", Type::Bytes, |a| a.value(0).key().map(Value::Bytes)).on(vec![expr])
            }
            false => expr,
        }
    }

    /// Like [`Binder::key`], for sorting and for `DISTINCT` in aggregates. There, DataFusion tells negative zero from zero.
    pub fn sort_key(&self, expr: Expr, of: Type) -> Expr {
        match of {
            Type::Float => {
                self.call(FLOAT_KEY, of, |a| Ok(Value::Float(a.float(0) + 0.0))).on(vec![expr])
            }
            _ => self.key(expr, of),
        }
    }

    fn cast(&self, operand: Operand, to: Type, numbers: &[i64]) -> Outcome<Expr> {
        if !operand.of.casts_to(to) {
            return Err(unsupported(
                format_args!("a cast from {} to {to}", operand.of),
                "cast to text first",
            ));
        }
        let value = match operand.expr {
            // A literal with the type text must differ from one without a type.
            Expr::Literal(..) if to == Type::Text => self.conversion(to).on(vec![operand.expr]),
            _ if (operand.of, to) == (Type::Text, Type::Text) => {
                self.call(AS_TEXT, to, |a| Ok(a.value(0).clone())).on(vec![operand.expr])
            }
            _ => self.convert(operand, to)?,
        };
        Ok(match (to, numbers) {
            (_, []) => value,
            (Type::Text, [length, ..]) => {
                let left = builtin::find("left", &[Type::Text, Type::Integer])?;
                self.call("left", to, left.body).on(vec![value, lit(*length)])
            }
            (_, [digits, decimals @ ..]) => {
                let decimals = decimals.first().copied().unwrap_or(0);
                self.call("fit", to, fit).on(vec![value, lit(*digits), lit(decimals)])
            }
        })
    }

    fn function(&self, name: &str, all: Vec<Operand>) -> Outcome<Expr> {
        let now = |of| self.literal(Value::Moment(self.now).cast(of, &self.zone)?, of);
        let is_scalar = |it: &Operand| !matches!(it.of, Type::Array(_));
        Ok(match (name, &all[..]) {
            ("now" | "current_timestamp" | "statement_timestamp", []) => now(Type::Moment)?,
            ("localtimestamp", []) => now(Type::Local)?,
            ("current_date", []) => now(Type::Date)?,
            ("localtime", []) => now(Type::Time)?,
            ("random", []) => random().call(Vec::new()),
            ("pi", []) => lit(std::f64::consts::PI),
            ("date", [only]) => self.cast(only.clone(), Type::Date, &[])?,
            ("+", [only]) if only.of != Type::Unknown && only.of.widens_to(Type::Float) => {
                only.expr.clone()
            }
            ("between" | "not between", _) => {
                self.between(exactly(name, all)?, name != "between")?
            }
            ("like", _) => self.like(exactly(name, all)?)?,
            ("coalesce", [_, ..]) => {
                let of = common(&all)?;
                coalesce().call(self.convert_all(all, of)?)
            }
            ("nullif", [first, second]) => {
                // PostgreSQL compares some types without a conversion, and the first value then keeps its type.
                let wide = common(&all)?;
                let is_kept = (first.of.is_integer() && second.of.is_integer())
                    || matches!(first.of, Type::Date | Type::Local);
                let of = if is_kept { first.of } else { wide };
                self.call(name, of, null_if).with_nulls().on(self.convert_all(all, wide)?)
            }
            ("greatest" | "least", [_, ..]) => {
                let of = common(&all)?;
                let body: Body =
                    if name == "least" { |a| extreme(a, false) } else { |a| extreme(a, true) };
                self.call(name, of, body).with_nulls().on(self.convert_all(all, of)?)
            }
            ("concat", [_, ..]) => self
                .call(name, Type::Text, |a| Ok(joined(a, 0, "")))
                .with_nulls()
                .on(self.as_they_are(all)?),
            ("concat_ws", [separator, _, ..]) if separator.of.or_text() == Type::Text => {
                let body: Body = |a| {
                    Ok(if a.value(0).is_null() { Value::Null } else { joined(a, 1, a.text(0)) })
                };
                self.call(name, Type::Text, body).with_nulls().on(self.as_they_are(all)?)
            }
            ("string_to_array", [_, separator])
                if !separator.is_constant()
                    || separator.expr.as_literal().is_some_and(ScalarValue::is_null) =>
            {
                return Err(unsupported(
                    "string_to_array with such a separator",
                    "use a quoted text",
                ));
            }
            // With a text, any value becomes text. With an unknown one, JSON and bytes would keep their types.
            ("||", [left, right])
                if is_scalar(left)
                    && is_scalar(right)
                    && [(left, right), (right, left)].iter().any(|(text, other)| {
                        text.of == Type::Text
                            || (text.of == Type::Unknown
                                && !matches!(other.of, Type::Json | Type::Bytes))
                    }) =>
            {
                let all = self.convert_all(all, Type::Text)?.into_iter();
                self.builtin(name, all.map(|expr| Operand { expr, of: Type::Text }).collect())?
            }
            _ => self.builtin(name, all)?,
        })
    }

    fn as_they_are(&self, all: Vec<Operand>) -> Outcome<Vec<Expr>> {
        all.into_iter()
            .map(|it| {
                let of = it.of.or_text();
                self.convert(it, of)
            })
            .collect()
    }

    pub fn builtin(&self, name: &str, all: Vec<Operand>) -> Outcome<Expr> {
        // Each integer that a driver sends is a `bigint`, but many functions take an `integer`.
        let narrow = |it: &Operand| {
            if it.of == Type::Bigint && is_parameter(&it.expr) { Type::Integer } else { it.of }
        };
        let found = builtin::find(name, &types(&all));
        let found =
            found.or_else(|_| builtin::find(name, &all.iter().map(narrow).collect::<Vec<_>>()))?;
        let is_small = found.result == Type::Integer
            && all.iter().any(|it| it.of == Type::Smallint)
            && all.iter().all(|it| it.of.widens_to(Type::Smallint));
        let argument = |(operand, to): (Operand, &Type)| match (operand.of, *to) {
            (Type::Text, Type::Json) | (_, ANY_ARRAY) => Ok(operand.expr),
            _ => self.convert(operand, *to),
        };
        let arguments =
            all.into_iter().zip(found.parameters).map(argument).collect::<Outcome<_>>()?;
        Ok(self
            .call(name, if is_small { Type::Smallint } else { found.result }, found.body)
            .on(arguments))
    }

    pub fn array(&self, elements: Vec<Expr>, element: Type) -> Outcome<Expr> {
        let of = array_type(element)?;
        if elements.is_empty() {
            return self.literal(Value::Array(Vec::new()), of);
        }
        Ok(self
            .call("array", of, |a| Ok(Value::Array(a.values().cloned().collect())))
            .with_nulls()
            .on(elements))
    }

    fn element(&self, array: Operand, position: Operand) -> Outcome<Expr> {
        let Type::Array(of) = array.of else {
            return Err(unsupported(
                format_args!("a subscript of {}", array.of),
                "read JSON with -> and ->>",
            ));
        };
        let body: Body = |a| {
            let place = usize::try_from(a.integer(1)).ok().and_then(|it| it.checked_sub(1));
            Ok(place.and_then(|place| a.array(0).get(place)).cloned().unwrap_or(Value::Null))
        };
        Ok(self
            .call("element", *of, body)
            .on(vec![array.expr, self.require(position, Type::Bigint)?]))
    }

    fn branch(&self, operand: Operand, column: usize, keeps_name: bool) -> Outcome<Expr> {
        let mut branches = self.branches.lock();
        let known = branches.entry(column).or_insert(operand.of);
        let of = known.with(operand.of)?;
        self.is_widened.fetch_or(std::mem::replace(known, of) != of, Ordering::Relaxed);
        match &operand.expr {
            _ if of == operand.of => Ok(operand.expr),
            Expr::Column(named) if keeps_name => {
                let name = named.name.clone();
                Ok(self.convert(operand, of)?.alias(name))
            }
            _ => self.convert(operand, of),
        }
    }
}

pub fn array_type(element: Type) -> Outcome<Type> {
    element.array().ok_or_else(|| unsupported("an array of arrays", "use one dimension"))
}

/// A cast to `numeric(DIGITS, DECIMALS)`.
fn fit(a: &Arguments) -> Outcome<Value> {
    let rounded = a.numeric(0).round(a.integer(2));
    let fits = rounded.signum() == 0
        || rounded.significant().1 < a.integer(1).saturating_sub(a.integer(2));
    if fits { Ok(Value::Numeric(rounded)) } else { Err(too_large(Type::Numeric)) }
}

fn null_if(a: &Arguments) -> Outcome<Value> {
    if a.value(0).key()? == a.value(1).key()? {
        Ok(Value::Null)
    } else {
        a.value(0).cast(a.result, a.zone)
    }
}

/// The first of the greatest or of the least values that are not null.
fn extreme(a: &Arguments, is_greatest: bool) -> Outcome<Value> {
    let all = a.values().filter(|it| !it.is_null()).map(|it| Ok((it.key()?, it)));
    let order = |x: &Vec<u8>, y: &Vec<u8>| if is_greatest { y.cmp(x) } else { x.cmp(y) };
    let first = all.collect::<Outcome<Vec<_>>>()?.into_iter().min_by(|x, y| order(&x.0, &y.0));
    Ok(first.map_or(Value::Null, |(_, value)| value.clone()))
}

fn joined(a: &Arguments, skipped: usize, separator: &str) -> Value {
    let texts = a.values().skip(skipped).filter(|it| !it.is_null()).map(|it| it.text(a.zone));
    Value::Text(texts.collect::<Vec<_>>().join(separator))
}
