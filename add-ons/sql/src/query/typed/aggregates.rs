//! The part of the binder for aggregates and window functions. Most are computed from exact sums and counts.

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::functions_aggregate::array_agg::array_agg_udaf;
use datafusion::functions_aggregate::count::count_udaf;
use datafusion::functions_aggregate::min_max::{max_udaf, min_udaf};
use datafusion::functions_aggregate::sum::sum_udaf;
use datafusion::functions_window::all_default_window_functions;
use datafusion::logical_expr::expr::{Sort, WindowFunctionParams};
use datafusion::logical_expr::{
    AggregateUDF, Expr, WindowFrameBound, WindowFrameUnits, WindowFunctionDefinition, cast, lit,
};

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::query::builtin::{self, BuiltinArgs, FunctionImpl};
use crate::query::typed::binder::{
    Binder, Operand, array_type, common_type, expect_operands, operand_types,
};
use crate::query::typed::decimal_sum::DECIMAL_SUM;
use crate::query::typed::unsupported_error;
use crate::query::typed::window_array_agg::window_array_agg_udaf;
use crate::values::{Interval, Numeric, Value, ValueType};

pub const AGGREGATE_NAMES: [&str; 18] = [
    "array_agg",
    "avg",
    "bool_and",
    "bool_or",
    "count",
    "every",
    "max",
    "min",
    "percentile_cont",
    "percentile_disc",
    "stddev",
    "stddev_pop",
    "stddev_samp",
    "string_agg",
    "sum",
    "var_pop",
    "var_samp",
    "variance",
];

/// A call with the clauses of the aggregate: `DISTINCT`, `ORDER BY`, `FILTER` and `OVER`.
struct AggregateClauses(Expr);

impl AggregateClauses {
    fn is_distinct(&self) -> bool {
        matches!(&self.0, Expr::AggregateFunction(call) if call.params.distinct)
    }

    /// Another aggregate with these clauses. Only `array_agg` keeps the order.
    fn with_aggregate(&self, function: Arc<AggregateUDF>, argument: Expr) -> Expr {
        let mut expr = self.0.clone();
        match &mut expr {
            Expr::AggregateFunction(call) => {
                let order = &mut call.params.order_by;
                if function.name() != "array_agg" {
                    order.clear();
                } else if call.params.distinct && order.is_empty() {
                    // PostgreSQL finds the distinct values by sorting them.
                    order.push(argument.clone().sort(true, false));
                }
                (call.func, call.params.args) = (function, vec![argument]);
            }
            Expr::WindowFunction(call) => {
                let function =
                    if function.name() == "array_agg" { window_array_agg_udaf() } else { function };
                (call.fun, call.params.args) = (function.into(), vec![argument])
            }
            _ => unreachable!("lowering passes a call of array_agg"),
        }
        expr
    }

    fn count(&self, value: Expr) -> Expr {
        self.with_aggregate(count_udaf(), value)
    }

    /// With 128 bits, a sum of integers cannot overflow.
    fn sum_of_integers(&self, value: Expr) -> Expr {
        self.with_aggregate(sum_udaf(), cast(value, DataType::Decimal128(20, 0)))
    }

    fn sum_of_decimals(&self, value: Expr) -> Expr {
        self.with_aggregate(DECIMAL_SUM.clone(), value)
    }
}

impl Binder {
    pub fn bind_aggregate(
        &self,
        name: &str,
        // This is a placeholder call of `array_agg` that carries `DISTINCT`, `ORDER BY`, `FILTER` and `OVER`.
        clauses: Expr,
        operands: Vec<Operand>,
        schema: &DFSchema,
    ) -> SqlResult<Expr> {
        let clauses = self.bind_aggregate_clauses(clauses, schema)?;
        if !AGGREGATE_NAMES.contains(&name) {
            return self.bind_window_function(name, clauses, operands);
        }
        let unknown_function_error =
            builtin::unknown_function_error(name, &operand_types(&operands));
        let Some(first_type) = operands.first().map(|it| it.sql_type.unknown_to_text()) else {
            return if name == "count" {
                Ok(clauses.count(lit(1_i64)))
            } else {
                Err(unknown_function_error)
            };
        };
        let supports_distinct = match name {
            "count" | "min" | "max" => true,
            "sum" | "avg" => first_type.is_integer(),
            _ => matches!(name, "array_agg" | "string_agg") && !first_type.needs_sort_key(),
        };
        if clauses.is_distinct() && !supports_distinct {
            let what = format_args!("{name} of DISTINCT values of the type {first_type}");
            return Err(unsupported_error(what, "select the distinct values in a subquery"));
        }
        match name {
            "string_agg" => {
                return self.bind_string_agg(&clauses, expect_operands(name, operands)?);
            }
            "percentile_cont" | "percentile_disc" => {
                return self.bind_percentile(name, &clauses, expect_operands(name, operands)?);
            }
            _ => {}
        }
        let [operand] = expect_operands(name, operands)?;
        let value = self.convert(operand, first_type)?;
        // Beyond PostgreSQL, decimal text is added up as well.
        let is_number =
            first_type.casts_implicitly_to(ValueType::Float) || first_type == ValueType::Text;
        match (name, first_type) {
            ("count", _) if clauses.is_distinct() => {
                Ok(clauses.count(self.sort_key(value, first_type)))
            }
            ("array_agg", ValueType::Float) if clauses.is_distinct() => {
                Ok(clauses.with_aggregate(array_agg_udaf(), self.sort_key(value, first_type)))
            }
            ("count", _) => Ok(clauses.count(value)),
            ("array_agg", _) => {
                array_type(first_type).map(|_| clauses.with_aggregate(array_agg_udaf(), value))
            }
            ("bool_and" | "every", ValueType::Boolean) => {
                Ok(clauses.with_aggregate(min_udaf(), value))
            }
            ("bool_or", ValueType::Boolean) => Ok(clauses.with_aggregate(max_udaf(), value)),
            ("min", _) => Ok(self.min_or_max(&clauses, min_udaf(), value, first_type)),
            ("max", _) => Ok(self.min_or_max(&clauses, max_udaf(), value, first_type)),
            ("sum" | "avg", ValueType::Interval) => {
                Ok(self.sum_of_intervals(&clauses, value, name == "avg"))
            }
            ("bool_and" | "bool_or" | "every", _) => Err(unknown_function_error),
            _ if is_number => {
                self.bind_statistic(name, &clauses, Operand { expr: value, sql_type: first_type })
            }
            _ => Err(unknown_function_error),
        }
    }

    fn bind_aggregate_clauses(
        &self,
        mut call: Expr,
        schema: &DFSchema,
    ) -> SqlResult<AggregateClauses> {
        if let Expr::WindowFunction(it) = &call {
            check_range_frame(&it.params, schema)?;
        }
        let is_window = matches!(call, Expr::WindowFunction(_));
        let (keys, filter): (Vec<&mut Expr>, _) = match &mut call {
            Expr::AggregateFunction(it) => {
                (sort_exprs_mut(&mut it.params.order_by).collect(), &mut it.params.filter)
            }
            Expr::WindowFunction(it) if !it.params.distinct => {
                let it = &mut it.params;
                (
                    sort_exprs_mut(&mut it.order_by).chain(&mut it.partition_by).collect(),
                    &mut it.filter,
                )
            }
            _ => return Err(unsupported_error("DISTINCT in a window function", "use a subquery")),
        };
        for key in keys {
            let Operand { expr, sql_type } = Operand::new(std::mem::take(key), schema)?;
            *key = self.sort_key(expr, sql_type);
            // DataFusion's windows cannot be ordered by bytes.
            if is_window && (sql_type.needs_sort_key() || sql_type == ValueType::Bytes) {
                *key = self.convert(
                    Operand { expr: std::mem::take(key), sql_type: ValueType::Bytes },
                    ValueType::Text,
                )?;
            }
        }
        if let Some(filter) = filter {
            **filter = self.to_boolean(Operand::new(std::mem::take(&mut **filter), schema)?)?;
        }
        Ok(AggregateClauses(call))
    }

    fn bind_window_function(
        &self,
        name: &str,
        AggregateClauses(mut call): AggregateClauses,
        mut operands: Vec<Operand>,
    ) -> SqlResult<Expr> {
        // DataFusion needs a literal of this type for a count of rows.
        let row_count_literal =
            |operand| match self.convert_implicitly(operand, ValueType::Bigint)? {
                literal @ Expr::Literal(ScalarValue::Int64(Some(1..)), _) => Ok(literal),
                literal @ Expr::Literal(ScalarValue::Int64(Some(_)), _)
                    if matches!(name, "lag" | "lead") =>
                {
                    Ok(literal)
                }
                _ => Err(unsupported_error(
                    format_args!("{name} with this count of rows"),
                    "write a positive number",
                )),
            };
        let value = |operand: Operand, sql_type: ValueType| {
            self.convert(operand, sql_type.unknown_to_text())
        };
        let first_type = operands.first().map_or(ValueType::Unknown, |it| it.sql_type);
        let (arguments, result_cast) = match (name, operands.len()) {
            ("row_number" | "rank" | "dense_rank", 0) => (Vec::new(), Some(ValueType::Bigint)),
            ("percent_rank" | "cume_dist", 0) => (Vec::new(), None),
            ("ntile", 1) => {
                (vec![row_count_literal(operands.remove(0))?], Some(ValueType::Integer))
            }
            ("lag" | "lead" | "first_value" | "last_value", 1) => {
                (vec![value(operands.remove(0), first_type)?], None)
            }
            ("lag" | "lead" | "nth_value", 2) => (
                vec![
                    value(operands.remove(0), first_type)?,
                    row_count_literal(operands.remove(0))?,
                ],
                None,
            ),
            ("lag" | "lead", 3) if operands[2].is_constant() => {
                let sql_type = common_type([&operands[0], &operands[2]])?;
                (
                    vec![
                        value(operands.remove(0), sql_type)?,
                        row_count_literal(operands.remove(0))?,
                        value(operands.remove(0), sql_type)?,
                    ],
                    None,
                )
            }
            _ => return Err(builtin::unknown_function_error(name, &operand_types(&operands))),
        };
        let function = all_default_window_functions().into_iter().find(|it| it.name() == name);
        if let (Expr::WindowFunction(call), Some(function)) = (&mut call, function) {
            (call.fun, call.params.args) =
                (WindowFunctionDefinition::WindowUDF(function), arguments);
        }
        match result_cast {
            Some(to) => self.convert(Operand { expr: call, sql_type: ValueType::Unknown }, to),
            None => Ok(call),
        }
    }

    /// For a type that DataFusion compares wrongly, each value is packed as its comparison key and its text.
    fn min_or_max(
        &self,
        clauses: &AggregateClauses,
        function: Arc<AggregateUDF>,
        value: Expr,
        sql_type: ValueType,
    ) -> Expr {
        if !sql_type.needs_sort_key() {
            return clauses.with_aggregate(function, value);
        }
        let pack: FunctionImpl = |args| {
            let key = args.value(0).comparison_key()?;
            Ok(Value::Bytes(
                [&key, args.value(0).to_text(args.zone).as_bytes(), &key.len().to_be_bytes()]
                    .concat(),
            ))
        };
        let unpack: FunctionImpl = |args| {
            let (rest, length) =
                args.bytes(0).split_last_chunk().expect("`pack` appends the length");
            let text = String::from_utf8_lossy(&rest[usize::from_be_bytes(*length)..]);
            Value::Text(text.into_owned()).cast(args.result_type, args.zone)
        };
        let packed = self.new_call("with_key", ValueType::Bytes, pack).into_expr(vec![value]);
        self.new_call("without_key", sql_type, unpack)
            .into_expr(vec![clauses.with_aggregate(function, packed)])
    }

    /// A sum, an average, a variance or a standard deviation.
    fn bind_statistic(
        &self,
        name: &str,
        clauses: &AggregateClauses,
        operand: Operand,
    ) -> SqlResult<Expr> {
        let (value, sql_type) = (operand.expr.clone(), operand.sql_type);
        let decimal = match sql_type {
            // Unlike in PostgreSQL, floats are added as the decimals that they print as, so amounts are right to the cent.
            ValueType::Float => {
                let body: FunctionImpl =
                    |args| Numeric::from_float(args.float(0)).map(Value::Numeric);
                self.new_call("as_printed", ValueType::Numeric, body).into_expr(vec![value.clone()])
            }
            _ => self.convert(operand, ValueType::Numeric)?,
        };
        let sum = match sql_type.is_integer() {
            true => clauses.sum_of_integers(value.clone()),
            false => clauses.sum_of_decimals(decimal.clone()),
        };
        let result_type = match (name, sql_type) {
            (_, ValueType::Float) => ValueType::Float,
            ("sum", ValueType::Smallint | ValueType::Integer) => ValueType::Bigint,
            _ => ValueType::Numeric,
        };
        let (body, arguments): (FunctionImpl, _) = match name {
            "sum" => (|args| args.value(0).cast(args.result_type, args.zone), vec![sum]),
            "avg" => (average, vec![sum, clauses.count(value)]),
            _ => {
                let square: FunctionImpl =
                    |args| Ok(Value::Numeric(args.numeric(0).times(args.numeric(0))));
                let squares = clauses.sum_of_decimals(
                    self.new_call("square", ValueType::Numeric, square).into_expr(vec![decimal]),
                );
                (variance_or_stddev, vec![sum, clauses.count(value), squares, lit(name)])
            }
        };
        Ok(self.new_call(&format!("final_{name}"), result_type, body).into_expr(arguments))
    }

    fn sum_of_intervals(&self, clauses: &AggregateClauses, value: Expr, is_average: bool) -> Expr {
        let parts: [(&str, FunctionImpl); 3] = [
            ("months", |args| Ok(Value::Integer(args.interval(0).months))),
            ("days", |args| Ok(Value::Integer(args.interval(0).days))),
            ("micros", |args| Ok(Value::Integer(args.interval(0).micros))),
        ];
        let sum = |(name, body)| {
            clauses.sum_of_integers(
                self.new_call(name, ValueType::Bigint, body).into_expr(vec![value.clone()]),
            )
        };
        let mut arguments = parts.map(sum).to_vec();
        arguments.extend(is_average.then(|| clauses.count(value)));
        let body: FunctionImpl = |args| {
            let part = |index| args.numeric(index).to_integer();
            let sum = Interval { months: part(0)?, days: part(1)?, micros: part(2)? };
            Ok(Value::Interval(if args.has_argument(3) {
                sum.scaled(|it| it / args.integer(3) as f64)?
            } else {
                sum
            }))
        };
        self.new_call("final_interval", ValueType::Interval, body).into_expr(arguments)
    }

    fn bind_string_agg(
        &self,
        clauses: &AggregateClauses,
        [value, separator]: [Operand; 2],
    ) -> SqlResult<Expr> {
        if !separator.is_constant() {
            return Err(unsupported_error(
                "string_agg with a changing separator",
                "use a quoted text",
            ));
        }
        let texts = clauses
            .with_aggregate(array_agg_udaf(), self.convert_implicitly(value, ValueType::Text)?);
        let body: FunctionImpl = |args| {
            let texts_to_join = if args.value(0).is_null() { &[] } else { args.array(0) };
            let texts_to_join: Vec<_> = texts_to_join
                .iter()
                .filter(|it| !it.is_null())
                .map(|it| it.to_text(args.zone))
                .collect();
            let separator = args.value(1).to_text(args.zone);
            args.reserve_memory(texts_to_join.len() as i64, separator.len())?;
            Ok(if texts_to_join.is_empty() {
                Value::Null
            } else {
                Value::Text(texts_to_join.join(&separator))
            })
        };
        Ok(self
            .new_call("final_string_agg", ValueType::Text, body)
            .accepting_nulls()
            .into_expr(vec![texts, self.convert_implicitly(separator, ValueType::Text)?]))
    }

    fn bind_percentile(
        &self,
        name: &str,
        clauses: &AggregateClauses,
        [fraction, value]: [Operand; 2],
    ) -> SqlResult<Expr> {
        let (sql_type, body): (ValueType, FunctionImpl) = match (name, value.sql_type) {
            ("percentile_disc", sql_type) => {
                (sql_type.unknown_to_text(), |args| compute_percentile(args, false))
            }
            (_, ValueType::Interval) => {
                (ValueType::Interval, |args| compute_percentile(args, true))
            }
            _ => (ValueType::Float, |args| compute_percentile(args, true)),
        };
        array_type(sql_type)?;
        let sorted =
            clauses.with_aggregate(array_agg_udaf(), self.convert_implicitly(value, sql_type)?);
        Ok(self
            .new_call(name, sql_type, body)
            .into_expr(vec![sorted, self.convert_implicitly(fraction, ValueType::Float)?]))
    }
}

/// DataFusion computes the ends of a `RANGE` frame from the values of the order, so these must be plain numbers.
fn check_range_frame(window: &WindowFunctionParams, schema: &DFSchema) -> SqlResult<()> {
    let frame = &window.window_frame;
    let has_offset =
        |it: &WindowFrameBound| !it.is_unbounded() && *it != WindowFrameBound::CurrentRow;
    if frame.units == WindowFrameUnits::Range
        && (has_offset(&frame.start_bound) || has_offset(&frame.end_bound))
    {
        for key in &window.order_by {
            let sql_type = Operand::new(key.expr.clone(), schema)?.sql_type;
            if !sql_type.is_integer() && sql_type != ValueType::Float {
                return Err(unsupported_error(
                    format_args!("RANGE with a size for {sql_type}"),
                    "order by an integer or a float",
                ));
            }
        }
    }
    Ok(())
}

fn sort_exprs_mut(order: &mut [Sort]) -> impl Iterator<Item = &mut Expr> {
    order.iter_mut().map(|it| &mut it.expr)
}

fn average(args: &BuiltinArgs) -> SqlResult<Value> {
    Value::Numeric(args.numeric(0).divided_by(&Numeric::new(args.integer(1), 0))?)
        .cast(args.result_type, args.zone)
}

/// The arguments are the sum, the count, the sum of squares, and the name of the aggregate.
fn variance_or_stddev(args: &BuiltinArgs) -> SqlResult<Value> {
    let (sum, count, name) = (args.numeric(0), Numeric::new(args.integer(1), 0), args.text(3));
    let degrees_of_freedom = Numeric::new(args.integer(1) - i64::from(!name.ends_with("_pop")), 0);
    if degrees_of_freedom.signum() == 0 {
        return Ok(Value::Null);
    }
    let result = match count.times(args.numeric(2)).minus(&sum.times(sum)) {
        zero if zero.signum() == 0 => Numeric::default(),
        dividend => dividend.divided_by(&count.times(&degrees_of_freedom))?,
    };
    let result = if name.starts_with("stddev") { result.sqrt(result.scale()) } else { result };
    Value::Numeric(result).cast(args.result_type, args.zone)
}

/// The arguments are the sorted values and the fraction.
fn compute_percentile(args: &BuiltinArgs, is_continuous: bool) -> SqlResult<Value> {
    let (values, fraction): (Vec<_>, _) =
        (args.array(0).iter().filter(|it| !it.is_null()).collect(), args.float(1));
    if !(0.0..=1.0).contains(&fraction) {
        let message = format!("the percentile {fraction} is invalid; use a fraction from 0 to 1");
        return Err(SqlError::new(sqlstate::OUT_OF_RANGE, message));
    }
    if values.is_empty() {
        return Ok(Value::Null);
    }
    if !is_continuous {
        return Ok(
            values[((fraction * values.len() as f64).ceil() as usize).saturating_sub(1)].clone()
        );
    }
    let rank = fraction * (values.len() - 1) as f64;
    match (values[rank.floor() as usize], values[rank.ceil() as usize]) {
        (Value::Float(low), Value::Float(high)) => {
            Value::from_finite_float(low + (high - low) * rank.fract())
        }
        (Value::Interval(low), Value::Interval(high)) => {
            let part = high
                .checked_add(low.negated())
                .map(|it| it.scaled(|it| it * rank.fract()))
                .transpose()?;
            let sum = part.and_then(|part| low.checked_add(part));
            sum.map(Value::Interval)
                .ok_or_else(|| crate::values::out_of_range_error(ValueType::Interval))
        }
        _ => unreachable!("the binder passes floats or intervals"),
    }
}
