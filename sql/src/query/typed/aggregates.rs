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

use crate::failure::{Failure, Outcome, state};
use crate::query::builtin::{self, Arguments, Body};
use crate::query::typed::binder::{Binder, Operand, array_type, common, exactly, types};
use crate::query::typed::decimal_sum::DECIMAL_SUM;
use crate::query::typed::unsupported;
use crate::query::typed::window_list::window_list;
use crate::values::{Interval, Numeric, Type, Value};

pub const NAMES: [&str; 18] = [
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
struct Clauses(Expr);

impl Clauses {
    fn is_distinct(&self) -> bool {
        matches!(&self.0, Expr::AggregateFunction(call) if call.params.distinct)
    }

    /// Another aggregate with these clauses. Only `array_agg` keeps the order.
    fn apply(&self, function: Arc<AggregateUDF>, argument: Expr) -> Expr {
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
                    if function.name() == "array_agg" { window_list() } else { function };
                (call.fun, call.params.args) = (function.into(), vec![argument])
            }
            _ => unreachable!("lowering passes a call of array_agg"),
        }
        expr
    }

    fn count(&self, value: Expr) -> Expr {
        self.apply(count_udaf(), value)
    }

    /// With 128 bits, a sum of integers cannot overflow.
    fn sum_of_integers(&self, value: Expr) -> Expr {
        self.apply(sum_udaf(), cast(value, DataType::Decimal128(20, 0)))
    }

    fn sum_of_decimals(&self, value: Expr) -> Expr {
        self.apply(DECIMAL_SUM.clone(), value)
    }
}

impl Binder {
    pub fn aggregate(
        &self,
        name: &str,
        clauses: Expr,
        all: Vec<Operand>,
        schema: &DFSchema,
    ) -> Outcome<Expr> {
        let clauses = self.with_keys(clauses, schema)?;
        if !NAMES.contains(&name) {
            return self.window_function(name, clauses, all);
        }
        let unknown = builtin::unknown(name, &types(&all));
        let Some(first) = all.first().map(|it| it.of.or_text()) else {
            return if name == "count" { Ok(clauses.count(lit(1_i64))) } else { Err(unknown) };
        };
        let is_exact = match name {
            "count" | "min" | "max" => true,
            "sum" | "avg" => first.is_integer(),
            _ => matches!(name, "array_agg" | "string_agg") && !first.needs_key(),
        };
        if clauses.is_distinct() && !is_exact {
            let what = format_args!("{name} of DISTINCT values of the type {first}");
            return Err(unsupported(what, "select the distinct values in a subquery"));
        }
        match name {
            "string_agg" => return self.string_agg(&clauses, exactly(name, all)?),
            "percentile_cont" | "percentile_disc" => {
                return self.percentile(name, &clauses, exactly(name, all)?);
            }
            _ => {}
        }
        let [operand] = exactly(name, all)?;
        let value = self.convert(operand, first)?;
        // Beyond PostgreSQL, decimal text is added up as well.
        let is_number = first.widens_to(Type::Float) || first == Type::Text;
        match (name, first) {
            ("count", _) if clauses.is_distinct() => Ok(clauses.count(self.sort_key(value, first))),
            ("array_agg", Type::Float) if clauses.is_distinct() => {
                Ok(clauses.apply(array_agg_udaf(), self.sort_key(value, first)))
            }
            ("count", _) => Ok(clauses.count(value)),
            ("array_agg", _) => array_type(first).map(|_| clauses.apply(array_agg_udaf(), value)),
            ("bool_and" | "every", Type::Boolean) => Ok(clauses.apply(min_udaf(), value)),
            ("bool_or", Type::Boolean) => Ok(clauses.apply(max_udaf(), value)),
            ("min", _) => Ok(self.extreme(&clauses, min_udaf(), value, first)),
            ("max", _) => Ok(self.extreme(&clauses, max_udaf(), value, first)),
            ("sum" | "avg", Type::Interval) => {
                Ok(self.sum_of_intervals(&clauses, value, name == "avg"))
            }
            ("bool_and" | "bool_or" | "every", _) => Err(unknown),
            _ if is_number => self.statistic(name, &clauses, Operand { expr: value, of: first }),
            _ => Err(unknown),
        }
    }

    fn with_keys(&self, mut call: Expr, schema: &DFSchema) -> Outcome<Clauses> {
        if let Expr::WindowFunction(it) = &call {
            check_range(&it.params, schema)?;
        }
        let is_window = matches!(call, Expr::WindowFunction(_));
        let (keys, filter): (Vec<&mut Expr>, _) = match &mut call {
            Expr::AggregateFunction(it) => {
                (sorted(&mut it.params.order_by).collect(), &mut it.params.filter)
            }
            Expr::WindowFunction(it) if !it.params.distinct => {
                let it = &mut it.params;
                (sorted(&mut it.order_by).chain(&mut it.partition_by).collect(), &mut it.filter)
            }
            _ => return Err(unsupported("DISTINCT in a window function", "use a subquery")),
        };
        for key in keys {
            let Operand { expr, of } = Operand::new(std::mem::take(key), schema)?;
            *key = self.sort_key(expr, of);
            // DataFusion's windows cannot be ordered by bytes.
            if is_window && (of.needs_key() || of == Type::Bytes) {
                *key = self
                    .convert(Operand { expr: std::mem::take(key), of: Type::Bytes }, Type::Text)?;
            }
        }
        if let Some(filter) = filter {
            **filter = self.condition(Operand::new(std::mem::take(&mut **filter), schema)?)?;
        }
        Ok(Clauses(call))
    }

    fn window_function(
        &self,
        name: &str,
        Clauses(mut call): Clauses,
        mut all: Vec<Operand>,
    ) -> Outcome<Expr> {
        // DataFusion needs a literal of this type for a count of rows.
        let count = |operand| match self.require(operand, Type::Bigint)? {
            count @ Expr::Literal(ScalarValue::Int64(Some(1..)), _) => Ok(count),
            count @ Expr::Literal(ScalarValue::Int64(Some(_)), _)
                if matches!(name, "lag" | "lead") =>
            {
                Ok(count)
            }
            _ => Err(unsupported(
                format_args!("{name} with this count of rows"),
                "write a positive number",
            )),
        };
        let value = |operand: Operand, of: Type| self.convert(operand, of.or_text());
        let first = all.first().map_or(Type::Unknown, |it| it.of);
        let (arguments, narrowed) = match (name, all.len()) {
            ("row_number" | "rank" | "dense_rank", 0) => (Vec::new(), Some(Type::Bigint)),
            ("percent_rank" | "cume_dist", 0) => (Vec::new(), None),
            ("ntile", 1) => (vec![count(all.remove(0))?], Some(Type::Integer)),
            ("lag" | "lead" | "first_value" | "last_value", 1) => {
                (vec![value(all.remove(0), first)?], None)
            }
            ("lag" | "lead" | "nth_value", 2) => {
                (vec![value(all.remove(0), first)?, count(all.remove(0))?], None)
            }
            ("lag" | "lead", 3) if all[2].is_constant() => {
                let of = common([&all[0], &all[2]])?;
                (
                    vec![
                        value(all.remove(0), of)?,
                        count(all.remove(0))?,
                        value(all.remove(0), of)?,
                    ],
                    None,
                )
            }
            _ => return Err(builtin::unknown(name, &types(&all))),
        };
        let function = all_default_window_functions().into_iter().find(|it| it.name() == name);
        if let (Expr::WindowFunction(call), Some(function)) = (&mut call, function) {
            (call.fun, call.params.args) =
                (WindowFunctionDefinition::WindowUDF(function), arguments);
        }
        match narrowed {
            Some(to) => self.convert(Operand { expr: call, of: Type::Unknown }, to),
            None => Ok(call),
        }
    }

    /// For a type with keys, each value travels as its text behind its key.
    fn extreme(
        &self,
        clauses: &Clauses,
        function: Arc<AggregateUDF>,
        value: Expr,
        of: Type,
    ) -> Expr {
        if !of.needs_key() {
            return clauses.apply(function, value);
        }
        let pack: Body = |a| {
            let key = a.value(0).key()?;
            Ok(Value::Bytes(
                [&key, a.value(0).text(a.zone).as_bytes(), &key.len().to_be_bytes()].concat(),
            ))
        };
        let unpack: Body = |a| {
            let (rest, length) = a.bytes(0).split_last_chunk().expect("`pack` appends the length");
            let text = String::from_utf8_lossy(&rest[usize::from_be_bytes(*length)..]);
            Value::Text(text.into_owned()).cast(a.result, a.zone)
        };
        let packed = self.call("with_key", Type::Bytes, pack).on(vec![value]);
        self.call("without_key", of, unpack).on(vec![clauses.apply(function, packed)])
    }

    /// A sum, an average, a variance or a standard deviation.
    fn statistic(&self, name: &str, clauses: &Clauses, operand: Operand) -> Outcome<Expr> {
        let (value, of) = (operand.expr.clone(), operand.of);
        let decimal = match of {
            // Unlike in PostgreSQL, floats are added as the decimals that they print as, so amounts are right to the cent.
            Type::Float => {
                let body: Body = |a| Numeric::of_float(a.float(0)).map(Value::Numeric);
                self.call("as_printed", Type::Numeric, body).on(vec![value.clone()])
            }
            _ => self.convert(operand, Type::Numeric)?,
        };
        let sum = match of.is_integer() {
            true => clauses.sum_of_integers(value.clone()),
            false => clauses.sum_of_decimals(decimal.clone()),
        };
        let result = match (name, of) {
            (_, Type::Float) => Type::Float,
            ("sum", Type::Smallint | Type::Integer) => Type::Bigint,
            _ => Type::Numeric,
        };
        let (body, arguments): (Body, _) = match name {
            "sum" => (|a| a.value(0).cast(a.result, a.zone), vec![sum]),
            "avg" => (average, vec![sum, clauses.count(value)]),
            _ => {
                let square: Body = |a| Ok(Value::Numeric(a.numeric(0).times(a.numeric(0))));
                let squares = clauses
                    .sum_of_decimals(self.call("square", Type::Numeric, square).on(vec![decimal]));
                (spread, vec![sum, clauses.count(value), squares, lit(name)])
            }
        };
        Ok(self.call(&format!("final_{name}"), result, body).on(arguments))
    }

    fn sum_of_intervals(&self, clauses: &Clauses, value: Expr, is_average: bool) -> Expr {
        let parts: [(&str, Body); 3] = [
            ("months", |a| Ok(Value::Integer(a.interval(0).months))),
            ("days", |a| Ok(Value::Integer(a.interval(0).days))),
            ("micros", |a| Ok(Value::Integer(a.interval(0).micros))),
        ];
        let sum = |(name, body)| {
            clauses.sum_of_integers(self.call(name, Type::Bigint, body).on(vec![value.clone()]))
        };
        let mut arguments = parts.map(sum).to_vec();
        arguments.extend(is_average.then(|| clauses.count(value)));
        let body: Body = |a| {
            let part = |place| a.numeric(place).to_integer();
            let sum = Interval { months: part(0)?, days: part(1)?, micros: part(2)? };
            Ok(Value::Interval(if a.has(3) {
                sum.scaled(|it| it / a.integer(3) as f64)?
            } else {
                sum
            }))
        };
        self.call("final_interval", Type::Interval, body).on(arguments)
    }

    fn string_agg(&self, clauses: &Clauses, [value, separator]: [Operand; 2]) -> Outcome<Expr> {
        if !separator.is_constant() {
            return Err(unsupported("string_agg with a changing separator", "use a quoted text"));
        }
        let texts = clauses.apply(array_agg_udaf(), self.require(value, Type::Text)?);
        let body: Body = |a| {
            let all = if a.value(0).is_null() { &[] } else { a.array(0) };
            let all: Vec<_> =
                all.iter().filter(|it| !it.is_null()).map(|it| it.text(a.zone)).collect();
            let separator = a.value(1).text(a.zone);
            a.reserve(all.len() as i64, separator.len())?;
            Ok(if all.is_empty() { Value::Null } else { Value::Text(all.join(&separator)) })
        };
        Ok(self
            .call("final_string_agg", Type::Text, body)
            .with_nulls()
            .on(vec![texts, self.require(separator, Type::Text)?]))
    }

    fn percentile(
        &self,
        name: &str,
        clauses: &Clauses,
        [fraction, value]: [Operand; 2],
    ) -> Outcome<Expr> {
        let (of, body): (Type, Body) = match (name, value.of) {
            ("percentile_disc", of) => (of.or_text(), |a| percentile(a, false)),
            (_, Type::Interval) => (Type::Interval, |a| percentile(a, true)),
            _ => (Type::Float, |a| percentile(a, true)),
        };
        array_type(of)?;
        let sorted = clauses.apply(array_agg_udaf(), self.require(value, of)?);
        Ok(self.call(name, of, body).on(vec![sorted, self.require(fraction, Type::Float)?]))
    }
}

/// DataFusion computes the ends of a `RANGE` frame from the values of the order, so these must be plain numbers.
fn check_range(window: &WindowFunctionParams, schema: &DFSchema) -> Outcome<()> {
    let frame = &window.window_frame;
    let has_size =
        |it: &WindowFrameBound| !it.is_unbounded() && *it != WindowFrameBound::CurrentRow;
    if frame.units == WindowFrameUnits::Range
        && (has_size(&frame.start_bound) || has_size(&frame.end_bound))
    {
        for key in &window.order_by {
            let of = Operand::new(key.expr.clone(), schema)?.of;
            if !of.is_integer() && of != Type::Float {
                return Err(unsupported(
                    format_args!("RANGE with a size for {of}"),
                    "order by an integer or a float",
                ));
            }
        }
    }
    Ok(())
}

fn sorted(order: &mut [Sort]) -> impl Iterator<Item = &mut Expr> {
    order.iter_mut().map(|it| &mut it.expr)
}

fn average(a: &Arguments) -> Outcome<Value> {
    Value::Numeric(a.numeric(0).divided_by(&Numeric::new(a.integer(1), 0))?).cast(a.result, a.zone)
}

/// The arguments are the sum, the count, the sum of squares, and the name of the aggregate.
fn spread(a: &Arguments) -> Outcome<Value> {
    let (sum, count, name) = (a.numeric(0), Numeric::new(a.integer(1), 0), a.text(3));
    let free = Numeric::new(a.integer(1) - i64::from(!name.ends_with("_pop")), 0);
    if free.signum() == 0 {
        return Ok(Value::Null);
    }
    let result = match count.times(a.numeric(2)).minus(&sum.times(sum)) {
        zero if zero.signum() == 0 => Numeric::default(),
        dividend => dividend.divided_by(&count.times(&free))?,
    };
    let result = if name.starts_with("stddev") { result.root(result.scale()) } else { result };
    Value::Numeric(result).cast(a.result, a.zone)
}

/// The arguments are the sorted values and the fraction.
fn percentile(a: &Arguments, is_continuous: bool) -> Outcome<Value> {
    let (all, fraction): (Vec<_>, _) =
        (a.array(0).iter().filter(|it| !it.is_null()).collect(), a.float(1));
    if !(0.0..=1.0).contains(&fraction) {
        let message = format!("the percentile {fraction} is invalid; use a fraction from 0 to 1");
        return Err(Failure::new(state::OUT_OF_RANGE, message));
    }
    if all.is_empty() {
        return Ok(Value::Null);
    }
    if !is_continuous {
        return Ok(all[((fraction * all.len() as f64).ceil() as usize).saturating_sub(1)].clone());
    }
    let place = fraction * (all.len() - 1) as f64;
    match (all[place.floor() as usize], all[place.ceil() as usize]) {
        (Value::Float(low), Value::Float(high)) => {
            Value::of_float(low + (high - low) * place.fract())
        }
        (Value::Interval(low), Value::Interval(high)) => {
            let part = high
                .plus(low.negated())
                .map(|it| it.scaled(|it| it * place.fract()))
                .transpose()?;
            let sum = part.and_then(|part| low.plus(part));
            sum.map(Value::Interval).ok_or_else(|| crate::values::too_large(Type::Interval))
        }
        _ => unreachable!("the binder passes floats or intervals"),
    }
}
