//! Conversions between times with and without a zone, as in PostgreSQL. In DataFusion, a cast to `timestamp` returns UTC
//! instead of the local time, and `AT TIME ZONE` keeps the zone.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result, exec_err, plan_err};
use datafusion::config::ConfigOptions;
use datafusion::execution::{FunctionRegistry, SessionState};
use datafusion::functions::datetime::to_local_time;
use datafusion::logical_expr::expr_rewriter::FunctionRewrite;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable, ScalarFunctionArgs, ScalarUDFImpl, Signature, Volatility,
    cast,
};

use crate::query::settings::time_zone;

/// The function that `AT TIME ZONE` calls. Its arguments are the zone and the time.
pub const TIMEZONE: &str = "timezone";

pub fn register(state: &mut SessionState) -> Result<()> {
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

/// Replaces casts that drop a zone, and calls of [`TIMEZONE`].
#[derive(Debug)]
struct LocalTimes;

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
            _ => return Ok(Transformed::no(expr)),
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
