//! Turns steps into expressions of DataFusion, in which all conversions are explicit (PostgreSQL manual,
//! chapter 10). A step is an operation of the syntax tree that `lowering` has replaced by a numbered operator.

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

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::query::builtin::{self, ANY_ARRAY, BuiltinArgs, FunctionImpl};
use crate::query::typed::call::{AS_TEXT_FUNCTION_NAME, CAST_NAME_PREFIX, TypedCall};
use crate::query::typed::step::BindStep;
use crate::query::typed::unsupported_error;
use crate::tables::FLOAT_KEY_FUNCTION_NAME;
use crate::values::{
    Numeric, SqlTimeZone, Value, ValueType, array_from_values, out_of_range_error,
};

/// An expression and its type.
#[derive(Clone, Debug)]
pub struct Operand {
    pub expr: Expr,
    pub sql_type: ValueType,
}

impl Operand {
    pub fn new(expr: Expr, schema: &DFSchema) -> SqlResult<Operand> {
        let sql_type = match (&expr, TypedCall::from_expr(&expr)) {
            (Expr::Literal(ScalarValue::Utf8(_), _), _) => ValueType::Unknown,
            // Drivers send times and other values as texts.
            (_, Some((call, _))) if call.result_type == ValueType::Text && is_parameter(&expr) => {
                ValueType::Unknown
            }
            // `get_type` would visit all arguments again.
            (_, Some((call, _))) => call.result_type,
            _ => {
                let data_type = expr.get_type(schema)?;
                ValueType::from_arrow(&data_type).ok_or_else(|| {
                    unsupported_error(
                        format_args!("a value of the type {data_type}"),
                        "leave it out",
                    )
                })?
            }
        };
        Ok(Operand { expr, sql_type })
    }

    /// Whether all rows have the same value.
    pub fn is_constant(&self) -> bool {
        fn is_constant(expr: &Expr) -> bool {
            matches!(expr, Expr::Literal(..) | Expr::Placeholder(_))
                || TypedCall::from_expr(expr)
                    .is_some_and(|(_, arguments)| arguments.iter().all(is_constant))
        }
        is_constant(&self.expr)
    }
}

fn is_parameter(expr: &Expr) -> bool {
    match TypedCall::from_expr(expr) {
        Some((call, [inner])) if call.name().starts_with(CAST_NAME_PREFIX) => is_parameter(inner),
        _ => matches!(expr, Expr::Placeholder(_)),
    }
}

/// The type for all these operands.
pub fn common_type<'a>(operands: impl IntoIterator<Item = &'a Operand>) -> SqlResult<ValueType> {
    Ok(operands
        .into_iter()
        .try_fold(ValueType::Unknown, |widest, it| widest.common_type(it.sql_type))?
        .unknown_to_text())
}

pub fn operand_types(operands: &[Operand]) -> Vec<ValueType> {
    operands.iter().map(|it| it.sql_type).collect()
}

/// The operands of a step that has a fixed number of them.
pub fn expect_operands<const COUNT: usize>(
    name: &str,
    operands: Vec<Operand>,
) -> SqlResult<[Operand; COUNT]> {
    operands.try_into().map_err(|operands: Vec<Operand>| {
        builtin::unknown_function_error(name, &operand_types(&operands))
    })
}

/// The planner of the steps of one statement.
#[derive(Debug)]
pub struct Binder {
    steps: Vec<BindStep>,
    pub zone: SqlTimeZone,
    now: NaiveDateTime,
    /// The types of the columns of unions, by their numbers.
    union_column_types: Mutex<HashMap<usize, ValueType>>,
    /// Whether one of them has changed after it was used.
    has_widened_union_type: AtomicBool,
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
                    match self.bind_step(step, left, operands.collect::<SqlResult<_>>()?, schema)? {
                        // `GROUP BY` would take it for the position of a column.
                        number @ Expr::Literal(ScalarValue::Int64(_), _) => {
                            ScalarUDF::from(self.cast_call(ValueType::Bigint)).call(vec![number])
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
    pub fn new(steps: Vec<BindStep>, zone: SqlTimeZone, now: NaiveDateTime) -> Binder {
        Binder {
            steps,
            zone,
            now,
            union_column_types: Mutex::default(),
            has_widened_union_type: AtomicBool::new(false),
        }
    }

    pub fn take_has_widened_union_type(&self) -> bool {
        self.has_widened_union_type.swap(false, Ordering::Relaxed)
    }

    fn bind_step(
        &self,
        step: &BindStep,
        clauses: Expr,
        mut operands: Vec<Operand>,
        schema: &DFSchema,
    ) -> SqlResult<Expr> {
        match step {
            BindStep::NumberLiteral(digits) => match digits.parse::<i64>() {
                Ok(number) => Ok(i32::try_from(number).map_or(lit(number), lit)),
                Err(_) => self.literal(Value::Numeric(Numeric::parse(digits)?), ValueType::Numeric),
            },
            BindStep::Call(name) => self.bind_function(name, operands),
            BindStep::Aggregate(name) => self.bind_aggregate(name, clauses, operands, schema),
            BindStep::Cast(target_type, type_modifiers) => {
                self.bind_cast(operands.remove(0), *target_type, type_modifiers)
            }
            BindStep::Compare(operator) => {
                self.bind_comparison(operands.remove(0), *operator, operands.remove(0))
            }
            BindStep::Not => Ok(!self.to_boolean(operands.remove(0))?),
            BindStep::And => {
                Ok(self.to_boolean(operands.remove(0))?.and(self.to_boolean(operands.remove(0))?))
            }
            BindStep::Or(position) => {
                self.bind_or(operands.remove(0), operands.remove(0), *position)
            }
            BindStep::InList { is_negated, position } => {
                self.bind_in_list(operands.remove(0), operands, *is_negated, *position)
            }
            BindStep::SemiJoin => self.bind_semi_join(operands.remove(0), operands.remove(0)),
            BindStep::Quantified { operator, is_all, is_subquery } => {
                let (value, candidates) = (operands.remove(0), operands.remove(0));
                let candidates =
                    if *is_subquery { self.subquery_as_array(candidates)? } else { candidates };
                self.bind_any_or_all(value, *operator, *is_all, candidates)
            }
            BindStep::Case { has_operand } => {
                self.bind_case(has_operand.then(|| operands.remove(0)), operands)
            }
            BindStep::Array(Some(element)) => {
                let operands = operands.into_iter().map(|it| self.bind_cast(it, *element, &[]));
                self.array_expr(operands.collect::<SqlResult<_>>()?, *element)
            }
            BindStep::Array(None) => {
                let element = common_type(&operands)?;
                self.array_expr(self.convert_all(operands, element)?, element)
            }
            BindStep::Subscript => self.bind_subscript(operands.remove(0), operands.remove(0)),
            BindStep::UnionColumn { column, keeps_name } => {
                self.bind_union_column(operands.remove(0), *column, *keeps_name)
            }
            BindStep::GenerateSeriesValue => match common_type(&operands[1..])? {
                sql_type if sql_type.is_integer() => self.convert(operands.remove(0), sql_type),
                _ => Err(builtin::unknown_function_error(
                    "generate_series",
                    &operand_types(&operands[1..]),
                )),
            },
            BindStep::Condition => self.to_boolean(operands.remove(0)),
        }
    }

    pub fn new_call(&self, name: &str, result: ValueType, body: FunctionImpl) -> TypedCall {
        TypedCall::new(name, result, body, &self.zone)
    }

    fn literal(&self, value: Value, sql_type: ValueType) -> SqlResult<Expr> {
        Ok(lit(ScalarValue::try_from_array(
            &array_from_values(vec![value], sql_type, &self.zone)?,
            0,
        )?))
    }

    fn cast_call(&self, target_type: ValueType) -> TypedCall {
        self.new_call(&format!("{CAST_NAME_PREFIX}{target_type}"), target_type, |args| {
            args.value(0).cast(args.result_type, args.zone)
        })
    }

    /// Converts an operand. The caller has checked that this is possible.
    pub fn convert(
        &self,
        Operand { expr, sql_type }: Operand,
        target_type: ValueType,
    ) -> SqlResult<Expr> {
        let cast = self.cast_call(target_type);
        Ok(match expr {
            _ if sql_type == target_type => expr,
            // An invalid text is an error even if there are no rows.
            Expr::Literal(value, _) if sql_type == ValueType::Unknown => {
                match cast.compute(&[ColumnarValue::Scalar(value)], 1)? {
                    ColumnarValue::Scalar(value) => lit(value),
                    ColumnarValue::Array(_) => unreachable!("the argument is a constant"),
                }
            }
            Expr::Placeholder(Placeholder { id, .. }) => {
                let field =
                    Some(Arc::new(Field::new("", self.type_of_parameter(target_type), true)));
                cast.into_expr(vec![Expr::Placeholder(Placeholder { id, field })])
            }
            _ => cast.into_expr(vec![expr]),
        })
    }

    /// The type that is reported to the client for a parameter.
    fn type_of_parameter(&self, sql_type: ValueType) -> DataType {
        match sql_type {
            ValueType::Numeric => DataType::Decimal128(38, 0),
            ValueType::Json => DataType::Utf8,
            ValueType::Array(element) => DataType::new_list(self.type_of_parameter(*element), true),
            _ => sql_type.to_arrow(&self.zone),
        }
    }

    pub fn convert_all(
        &self,
        operands: Vec<Operand>,
        target_type: ValueType,
    ) -> SqlResult<Vec<Expr>> {
        operands.into_iter().map(|it| self.convert(it, target_type)).collect()
    }

    /// Converts an operand that must have this type, or a narrower one.
    pub fn convert_implicitly(&self, operand: Operand, target_type: ValueType) -> SqlResult<Expr> {
        if !operand.sql_type.casts_implicitly_to(target_type) && !is_parameter(&operand.expr) {
            let message = format!(
                "a value has the type {}, but {target_type} is required; cast it",
                operand.sql_type
            );
            return Err(SqlError::new(sqlstate::TYPE_MISMATCH, message));
        }
        self.convert(operand, target_type)
    }

    /// A value that DataFusion can compare in place of this one.
    pub fn comparison_key(&self, expr: Expr, sql_type: ValueType) -> Expr {
        match sql_type.needs_sort_key() {
            true => self
                .new_call("key", ValueType::Bytes, |args| {
                    args.value(0).comparison_key().map(Value::Bytes)
                })
                .into_expr(vec![expr]),
            false => expr,
        }
    }

    /// Like [`Binder::comparison_key`], for sorting and for `DISTINCT` in aggregates. There, DataFusion tells negative zero from zero.
    pub fn sort_key(&self, expr: Expr, sql_type: ValueType) -> Expr {
        match sql_type {
            ValueType::Float => self
                .new_call(FLOAT_KEY_FUNCTION_NAME, sql_type, |args| {
                    Ok(Value::Float(args.float(0) + 0.0))
                })
                .into_expr(vec![expr]),
            _ => self.comparison_key(expr, sql_type),
        }
    }

    fn bind_cast(
        &self,
        operand: Operand,
        target_type: ValueType,
        type_modifiers: &[i64],
    ) -> SqlResult<Expr> {
        if !operand.sql_type.can_cast_to(target_type) {
            return Err(unsupported_error(
                format_args!("a cast from {} to {target_type}", operand.sql_type),
                "cast to text first",
            ));
        }
        let value = match operand.expr {
            // A literal with the type text must differ from one without a type.
            Expr::Literal(..) if target_type == ValueType::Text => {
                self.cast_call(target_type).into_expr(vec![operand.expr])
            }
            _ if (operand.sql_type, target_type) == (ValueType::Text, ValueType::Text) => self
                .new_call(AS_TEXT_FUNCTION_NAME, target_type, |args| Ok(args.value(0).clone()))
                .into_expr(vec![operand.expr]),
            _ => self.convert(operand, target_type)?,
        };
        Ok(match (target_type, type_modifiers) {
            (_, []) => value,
            (ValueType::Text, [length, ..]) => {
                let left =
                    builtin::resolve_function("left", &[ValueType::Text, ValueType::Integer])?;
                self.new_call("left", target_type, left.implementation)
                    .into_expr(vec![value, lit(*length)])
            }
            (_, [digits, decimals @ ..]) => {
                let decimals = decimals.first().copied().unwrap_or(0);
                self.new_call("fit", target_type, fit_to_precision).into_expr(vec![
                    value,
                    lit(*digits),
                    lit(decimals),
                ])
            }
        })
    }

    fn bind_function(&self, name: &str, operands: Vec<Operand>) -> SqlResult<Expr> {
        let now = |sql_type| {
            self.literal(Value::TimestampTz(self.now).cast(sql_type, &self.zone)?, sql_type)
        };
        let is_scalar = |it: &Operand| !matches!(it.sql_type, ValueType::Array(_));
        Ok(match (name, &operands[..]) {
            ("now" | "current_timestamp" | "statement_timestamp", []) => {
                now(ValueType::TimestampTz)?
            }
            ("localtimestamp", []) => now(ValueType::Timestamp)?,
            ("current_date", []) => now(ValueType::Date)?,
            ("localtime", []) => now(ValueType::Time)?,
            ("random", []) => random().call(Vec::new()),
            ("pi", []) => lit(std::f64::consts::PI),
            ("date", [only]) => self.bind_cast(only.clone(), ValueType::Date, &[])?,
            ("+", [only])
                if only.sql_type != ValueType::Unknown
                    && only.sql_type.casts_implicitly_to(ValueType::Float) =>
            {
                only.expr.clone()
            }
            ("between" | "not between", _) => {
                self.bind_between(expect_operands(name, operands)?, name != "between")?
            }
            ("like", _) => self.bind_like(expect_operands(name, operands)?)?,
            ("coalesce", [_, ..]) => {
                let sql_type = common_type(&operands)?;
                coalesce().call(self.convert_all(operands, sql_type)?)
            }
            ("nullif", [first, second]) => {
                // PostgreSQL compares some types without a conversion, and the first value then keeps its type.
                let comparison_type = common_type(&operands)?;
                let keeps_first_type = (first.sql_type.is_integer()
                    && second.sql_type.is_integer())
                    || matches!(first.sql_type, ValueType::Date | ValueType::Timestamp);
                let sql_type = if keeps_first_type { first.sql_type } else { comparison_type };
                self.new_call(name, sql_type, null_if)
                    .accepting_nulls()
                    .into_expr(self.convert_all(operands, comparison_type)?)
            }
            ("greatest" | "least", [_, ..]) => {
                let sql_type = common_type(&operands)?;
                let body: FunctionImpl = if name == "least" {
                    |args| greatest_or_least(args, false)
                } else {
                    |args| greatest_or_least(args, true)
                };
                self.new_call(name, sql_type, body)
                    .accepting_nulls()
                    .into_expr(self.convert_all(operands, sql_type)?)
            }
            ("concat", [_, ..]) => self
                .new_call(name, ValueType::Text, |args| Ok(concat_arguments(args, 0, "")))
                .accepting_nulls()
                .into_expr(self.resolve_unknown_types(operands)?),
            ("concat_ws", [separator, _, ..])
                if separator.sql_type.unknown_to_text() == ValueType::Text =>
            {
                let body: FunctionImpl = |args| {
                    Ok(if args.value(0).is_null() {
                        Value::Null
                    } else {
                        concat_arguments(args, 1, args.text(0))
                    })
                };
                self.new_call(name, ValueType::Text, body)
                    .accepting_nulls()
                    .into_expr(self.resolve_unknown_types(operands)?)
            }
            ("string_to_array", [_, separator])
                if !separator.is_constant()
                    || separator.expr.as_literal().is_some_and(ScalarValue::is_null) =>
            {
                return Err(unsupported_error(
                    "string_to_array with such a separator",
                    "use a quoted text",
                ));
            }
            // With a text, any value becomes text. With an unknown one, JSON and bytes would keep their types.
            ("||", [left, right])
                if is_scalar(left)
                    && is_scalar(right)
                    && [(left, right), (right, left)].iter().any(|(text, other)| {
                        text.sql_type == ValueType::Text
                            || (text.sql_type == ValueType::Unknown
                                && !matches!(other.sql_type, ValueType::Json | ValueType::Bytes))
                    }) =>
            {
                let operands = self.convert_all(operands, ValueType::Text)?.into_iter();
                self.bind_builtin(
                    name,
                    operands.map(|expr| Operand { expr, sql_type: ValueType::Text }).collect(),
                )?
            }
            _ => self.bind_builtin(name, operands)?,
        })
    }

    fn resolve_unknown_types(&self, operands: Vec<Operand>) -> SqlResult<Vec<Expr>> {
        operands
            .into_iter()
            .map(|it| {
                let sql_type = it.sql_type.unknown_to_text();
                self.convert(it, sql_type)
            })
            .collect()
    }

    pub fn bind_builtin(&self, name: &str, operands: Vec<Operand>) -> SqlResult<Expr> {
        // Each integer that a driver sends is a `bigint`, but many functions take an `integer`.
        let narrowed_type = |it: &Operand| {
            if it.sql_type == ValueType::Bigint && is_parameter(&it.expr) {
                ValueType::Integer
            } else {
                it.sql_type
            }
        };
        let function = builtin::resolve_function(name, &operand_types(&operands));
        let function = function.or_else(|_| {
            builtin::resolve_function(name, &operands.iter().map(narrowed_type).collect::<Vec<_>>())
        })?;
        let is_smallint_result = function.result_type == ValueType::Integer
            && operands.iter().any(|it| it.sql_type == ValueType::Smallint)
            && operands.iter().all(|it| it.sql_type.casts_implicitly_to(ValueType::Smallint));
        let argument = |(operand, target_type): (Operand, &ValueType)| match (
            operand.sql_type,
            *target_type,
        ) {
            (ValueType::Text, ValueType::Json) | (_, ANY_ARRAY) => Ok(operand.expr),
            _ => self.convert(operand, *target_type),
        };
        let arguments = operands
            .into_iter()
            .zip(function.parameters)
            .map(argument)
            .collect::<SqlResult<_>>()?;
        Ok(self
            .new_call(
                name,
                if is_smallint_result { ValueType::Smallint } else { function.result_type },
                function.implementation,
            )
            .into_expr(arguments))
    }

    pub fn array_expr(&self, elements: Vec<Expr>, element: ValueType) -> SqlResult<Expr> {
        let sql_type = array_type(element)?;
        if elements.is_empty() {
            return self.literal(Value::Array(Vec::new()), sql_type);
        }
        Ok(self
            .new_call("array", sql_type, |args| Ok(Value::Array(args.values().cloned().collect())))
            .accepting_nulls()
            .into_expr(elements))
    }

    fn bind_subscript(&self, array: Operand, position: Operand) -> SqlResult<Expr> {
        let ValueType::Array(sql_type) = array.sql_type else {
            return Err(unsupported_error(
                format_args!("a subscript of {}", array.sql_type),
                "read JSON with -> and ->>",
            ));
        };
        let body: FunctionImpl = |args| {
            let index = usize::try_from(args.integer(1)).ok().and_then(|it| it.checked_sub(1));
            Ok(index.and_then(|index| args.array(0).get(index)).cloned().unwrap_or(Value::Null))
        };
        Ok(self
            .new_call("element", *sql_type, body)
            .into_expr(vec![array.expr, self.convert_implicitly(position, ValueType::Bigint)?]))
    }

    fn bind_union_column(
        &self,
        operand: Operand,
        column: usize,
        keeps_name: bool,
    ) -> SqlResult<Expr> {
        let mut column_types = self.union_column_types.lock();
        let column_type = column_types.entry(column).or_insert(operand.sql_type);
        let sql_type = column_type.common_type(operand.sql_type)?;
        self.has_widened_union_type
            .fetch_or(std::mem::replace(column_type, sql_type) != sql_type, Ordering::Relaxed);
        match &operand.expr {
            _ if sql_type == operand.sql_type => Ok(operand.expr),
            Expr::Column(column_ref) if keeps_name => {
                let name = column_ref.name.clone();
                Ok(self.convert(operand, sql_type)?.alias(name))
            }
            _ => self.convert(operand, sql_type),
        }
    }
}

pub fn array_type(element: ValueType) -> SqlResult<ValueType> {
    element.array_type().ok_or_else(|| unsupported_error("an array of arrays", "use one dimension"))
}

/// A cast to `numeric(DIGITS, DECIMALS)`.
fn fit_to_precision(args: &BuiltinArgs) -> SqlResult<Value> {
    let rounded = args.numeric(0).round(args.integer(2));
    let fits = rounded.signum() == 0
        // The second value is the power of ten of the first digit.
        || rounded.significant_digits().1 < args.integer(1).saturating_sub(args.integer(2));
    if fits { Ok(Value::Numeric(rounded)) } else { Err(out_of_range_error(ValueType::Numeric)) }
}

fn null_if(args: &BuiltinArgs) -> SqlResult<Value> {
    if args.value(0).comparison_key()? == args.value(1).comparison_key()? {
        Ok(Value::Null)
    } else {
        args.value(0).cast(args.result_type, args.zone)
    }
}

/// The first of the greatest or of the least values that are not null.
fn greatest_or_least(args: &BuiltinArgs, is_greatest: bool) -> SqlResult<Value> {
    let keyed_values =
        args.values().filter(|it| !it.is_null()).map(|it| Ok((it.comparison_key()?, it)));
    let order = |x: &Vec<u8>, y: &Vec<u8>| if is_greatest { y.cmp(x) } else { x.cmp(y) };
    let first =
        keyed_values.collect::<SqlResult<Vec<_>>>()?.into_iter().min_by(|x, y| order(&x.0, &y.0));
    Ok(first.map_or(Value::Null, |(_, value)| value.clone()))
}

fn concat_arguments(args: &BuiltinArgs, skip_count: usize, separator: &str) -> Value {
    let texts =
        args.values().skip(skip_count).filter(|it| !it.is_null()).map(|it| it.to_text(args.zone));
    Value::Text(texts.collect::<Vec<_>>().join(separator))
}
