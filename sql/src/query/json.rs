//! PostgreSQL's operators `->` and `->>` for columns with JSON text. Numbers keep their digits, because values are not
//! parsed but cut out of the text.

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::arrow::array::{Array, AsArray, StringArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Int64Type};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{
    ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use datafusion::sql::sqlparser::ast::BinaryOperator;
use serde_json::value::RawValue;

use crate::failure::{Failure, Outcome, state};

/// Plans both operators.
#[derive(Debug)]
pub struct Operators;

impl ExprPlanner for Operators {
    fn plan_binary_op(
        &self,
        expr: RawBinaryExpr,
        _: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        let as_text = match expr.op {
            BinaryOperator::Arrow => false,
            BinaryOperator::LongArrow => true,
            _ => return Ok(PlannerResult::Original(expr)),
        };
        let member = Member { as_text, signature: Signature::any(2, Volatility::Immutable) };
        Ok(PlannerResult::Planned(ScalarUDF::from(member).call(vec![expr.left, expr.right])))
    }
}

/// A field of an object by its name, or an item of an array by its position. It is null if there is none.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Member {
    /// Returns a string without quotes, and JSON's null as null.
    as_text: bool,
    signature: Signature,
}

impl ScalarUDFImpl for Member {
    fn name(&self) -> &str {
        if self.as_text { "json_member_text" } else { "json_member" }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(DataType::Utf8)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let arrays = ColumnarValue::values_to_arrays(&args.args)?;
        let texts = cast(&arrays[0], &DataType::Utf8)?;
        let is_position = arrays[1].data_type().is_integer();
        let keys = cast(&arrays[1], if is_position { &DataType::Int64 } else { &DataType::Utf8 })?;
        let member = |(row, json): (usize, Option<&str>)| {
            let Some(json) = json.filter(|_| keys.is_valid(row)) else { return Ok(None) };
            let found = match is_position {
                true => item(json, keys.as_primitive::<Int64Type>().value(row)),
                false => field(json, keys.as_string::<i32>().value(row)),
            };
            let shown = found.and_then(|found| found.map_or(Ok(None), |value| self.show(value)));
            shown.map_err(|error| {
                let message = format!("the left side of -> or ->> is not JSON: {error}");
                Failure::new(state::INVALID_TEXT, message)
            })
        };
        let members = texts.as_string::<i32>().iter().enumerate().map(member);
        Ok(ColumnarValue::Array(Arc::new(members.collect::<Outcome<StringArray>>()?)))
    }
}

impl Member {
    fn show(&self, value: &RawValue) -> serde_json::Result<Option<String>> {
        match value.get() {
            "null" if self.as_text => Ok(None),
            text if self.as_text && text.starts_with('"') => serde_json::from_str(text),
            text => Ok(Some(text.to_owned())),
        }
    }
}

fn field<'a>(json: &'a str, name: &str) -> serde_json::Result<Option<&'a RawValue>> {
    if !json.trim_start().starts_with('{') {
        return serde_json::from_str::<&RawValue>(json).map(|_| None);
    }
    Ok(serde_json::from_str::<HashMap<String, &RawValue>>(json)?.remove(name))
}

/// Positions begin at 0. Negative ones count from the end.
fn item(json: &str, position: i64) -> serde_json::Result<Option<&RawValue>> {
    if !json.trim_start().starts_with('[') {
        return serde_json::from_str::<&RawValue>(json).map(|_| None);
    }
    let items: Vec<&RawValue> = serde_json::from_str(json)?;
    let position = if position < 0 { position + items.len() as i64 } else { position };
    Ok(usize::try_from(position).ok().and_then(|position| items.get(position).copied()))
}
