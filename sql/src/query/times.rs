//! Conversions between times with and without a zone, as in PostgreSQL. In DataFusion, a cast to `timestamp` returns UTC
//! instead of the local time, `AT TIME ZONE` keeps the zone, a date in a comparison begins in UTC, and `to_timestamp` counts
//! seconds from 1970 in the local zone.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result, exec_err, plan_err};
use datafusion::config::ConfigOptions;
use datafusion::execution::{FunctionRegistry, SessionState};
use datafusion::functions::datetime::to_local_time;
use datafusion::functions::math::expr_fn::round;
use datafusion::logical_expr::expr_rewriter::FunctionRewrite;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{
    BinaryExpr, ColumnarValue, Expr, ExprSchemable, Operator, ScalarFunctionArgs, ScalarUDFImpl,
    Signature, Volatility, cast, lit,
};
use datafusion::sql::sqlparser::ast::BinaryOperator;

use crate::query::settings::time_zone;

/// The function that `AT TIME ZONE` calls. Its arguments are the zone and the time.
pub const TIMEZONE: &str = "timezone";

pub fn register(state: &mut SessionState) -> Result<()> {
    state.register_expr_planner(Arc::new(LocalTimes))?;
    state.register_function_rewrite(Arc::new(LocalTimes))
}

/// Registers [`TIMEZONE`] for a connection in this zone.
pub fn register_zone(state: &mut SessionState, own_zone: Arc<str>) -> Result<()> {
    let signature = Signature::any(2, Volatility::Stable);
    state.register_udf(Arc::new(InZone { own_zone, signature }.into())).map(drop)
}

fn timestamp(zone: Option<Arc<str>>) -> DataType {
    DataType::Timestamp(TimeUnit::Microsecond, zone)
}

fn local(time: Expr) -> Expr {
    to_local_time().call(vec![time])
}

/// The functions that convert a number to a time, with the nanoseconds of their unit.
const SINCE_1970: [(&str, f64); 6] = [
    ("from_unixtime", 1e9),
    ("to_timestamp", 1e9),
    ("to_timestamp_seconds", 1e9),
    ("to_timestamp_millis", 1e6),
    ("to_timestamp_micros", 1e3),
    ("to_timestamp_nanos", 1.0),
];

/// The moment for a call of one of [`SINCE_1970`] with a number.
fn since_1970(expr: &Expr, schema: &DFSchema) -> Option<Expr> {
    let Expr::ScalarFunction(call) = expr else { return None };
    let (_, unit_ns) = SINCE_1970.iter().find(|(name, _)| *name == call.name())?;
    let [number] = &call.args[..] else { return None };
    let result @ DataType::Timestamp(_, Some(_)) = expr.get_type(schema).ok()? else { return None };
    number.get_type(schema).ok().filter(DataType::is_numeric)?;
    let micros = round(vec![cast(number.clone(), DataType::Float64) * lit(unit_ns / 1e3)]);
    Some(cast(cast(cast(micros, DataType::Int64), timestamp(Some("UTC".into()))), result))
}

/// If one of the operands of a comparison has a zone, casts dates, texts and local times to this zone.
fn in_one_zone(mut expr: Expr, schema: &DFSchema) -> Transformed<Expr> {
    use Operator::{Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, NotEq};
    let operands: Vec<&mut Expr> = match &mut expr {
        Expr::BinaryExpr(BinaryExpr {
            left,
            op: Eq | NotEq | Lt | LtEq | Gt | GtEq | IsDistinctFrom | IsNotDistinctFrom,
            right,
        }) => vec![left, right],
        Expr::Between(between) => vec![&mut between.expr, &mut between.low, &mut between.high],
        Expr::InList(list) => [&mut *list.expr].into_iter().chain(&mut list.list).collect(),
        _ => Vec::new(),
    };
    let zone = operands.iter().find_map(|operand| match operand.get_type(schema) {
        Ok(DataType::Timestamp(_, zone)) => zone,
        _ => None,
    });
    let Some(zone) = zone else { return Transformed::no(expr) };
    for operand in operands {
        if let Ok(DataType::Date32 | DataType::Utf8 | DataType::Timestamp(_, None)) =
            operand.get_type(schema)
        {
            *operand = cast(std::mem::take(operand), timestamp(Some(zone.clone())));
        }
    }
    Transformed::yes(expr)
}

/// Replaces the expressions in which DataFusion uses another zone than PostgreSQL.
#[derive(Debug)]
struct LocalTimes;

impl ExprPlanner for LocalTimes {
    /// In a sum or a difference with an interval or a time, a date is its midnight. DataFusion would drop the hours.
    fn plan_binary_op(
        &self,
        mut expr: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        if matches!(expr.op, BinaryOperator::Plus | BinaryOperator::Minus) {
            let types = [&expr.right, &expr.left].map(|operand| operand.get_type(schema).ok());
            for (operand, other) in [&mut expr.left, &mut expr.right].into_iter().zip(types) {
                let zone = match other {
                    Some(DataType::Interval(_)) => None,
                    Some(DataType::Timestamp(_, zone)) => zone,
                    _ => continue,
                };
                if matches!(operand.get_type(schema), Ok(DataType::Date32)) {
                    *operand = cast(std::mem::take(operand), timestamp(zone));
                }
            }
        }
        Ok(PlannerResult::Original(expr))
    }
}

impl FunctionRewrite for LocalTimes {
    fn name(&self) -> &str {
        "local_times"
    }

    fn rewrite(
        &self,
        expr: Expr,
        schema: &DFSchema,
        _: &ConfigOptions,
    ) -> Result<Transformed<Expr>> {
        let has_zone =
            |it: &Expr| matches!(it.get_type(schema), Ok(DataType::Timestamp(_, Some(_))));
        Ok(Transformed::yes(match &expr {
            Expr::Cast(to)
                if matches!(
                    to.field.data_type(),
                    DataType::Timestamp(_, None) | DataType::Time64(_)
                ) && has_zone(&to.expr) =>
            {
                cast(local(to.expr.as_ref().clone()), to.field.data_type().clone())
            }
            Expr::ScalarFunction(call) if call.name() == TIMEZONE => {
                let [zone, time] = &call.args[..] else { return Ok(Transformed::no(expr)) };
                let name = zone.as_literal().and_then(|zone| zone.try_as_str().flatten());
                let Some(zone) = name.and_then(time_zone) else {
                    return plan_err!(
                        "invalid time zone {zone}; use a name such as 'Europe/Zurich'"
                    );
                };
                let in_zone = cast(time.clone(), timestamp(Some(zone.into())));
                let converted = if has_zone(time) { local(in_zone) } else { in_zone };
                cast(converted, expr.get_type(schema)?)
            }
            _ => match since_1970(&expr, schema) {
                Some(moment) => moment,
                None => return Ok(in_one_zone(expr, schema)),
            },
        }))
    }
}

/// Only declares the type of the result: a moment becomes a local time, and a local time becomes a moment.
#[derive(Debug, PartialEq, Eq, Hash)]
struct InZone {
    own_zone: Arc<str>,
    signature: Signature,
}

impl ScalarUDFImpl for InZone {
    fn name(&self) -> &str {
        TIMEZONE
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        match types {
            [_, DataType::Timestamp(_, Some(_))] => Ok(timestamp(None)),
            [_, DataType::Timestamp(_, None)] => Ok(timestamp(Some(self.own_zone.clone()))),
            _ => plan_err!("AT TIME ZONE needs a timestamp; cast the value to one"),
        }
    }

    fn invoke_with_args(&self, _: ScalarFunctionArgs) -> Result<ColumnarValue> {
        exec_err!("AT TIME ZONE is not supported in this place")
    }
}
