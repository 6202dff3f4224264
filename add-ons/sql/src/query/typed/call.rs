//! A function whose types are decided, as DataFusion calls it.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, Datum};
use datafusion::arrow::compute::cast_with_options;
use datafusion::arrow::compute::kernels::numeric;
use datafusion::arrow::datatypes::{DataType, Float64Type};
use datafusion::arrow::error::ArrowError;
use datafusion::common::format::DEFAULT_CAST_OPTIONS;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};

use crate::failure::SqlResult;
use crate::query::builtin::{BuiltinArgs, FunctionImpl};
use crate::tables::FLOAT_KEY_FUNCTION_NAME;
use crate::values::{SqlTimeZone, Value, ValueType, array_from_values, values_from_array};

/// The name of the function that returns its argument. DataFusion's simplifier cannot look through it.
pub const OPAQUE_FUNCTION_NAME: &str = "as_written";
/// The name of a cast from text to text. It tells `reject_misleading_text_comparisons` that the text is meant, and the simplifier removes it.
pub const AS_TEXT_FUNCTION_NAME: &str = "as_text";
/// The name of a cast begins with this.
pub const CAST_NAME_PREFIX: &str = "cast_to_";

#[derive(Debug)]
pub struct TypedCall {
    /// Together with the types of the arguments, it determines all other fields.
    name: String,
    pub result_type: ValueType,
    body: FunctionImpl,
    /// Whether the result is null if an argument is.
    is_strict: bool,
    zone: SqlTimeZone,
    signature: Signature,
}

impl PartialEq for TypedCall {
    fn eq(&self, other: &TypedCall) -> bool {
        (&self.name, self.result_type) == (&other.name, other.result_type)
    }
}

impl Eq for TypedCall {}

impl Hash for TypedCall {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

impl TypedCall {
    pub fn new(
        name: &str,
        result_type: ValueType,
        body: FunctionImpl,
        zone: &SqlTimeZone,
    ) -> TypedCall {
        let signature = Signature::user_defined(Volatility::Immutable);
        TypedCall {
            name: name.to_owned(),
            result_type,
            body,
            is_strict: true,
            zone: zone.clone(),
            signature,
        }
    }

    /// The body also gets arguments that are null.
    pub fn accepting_nulls(self) -> TypedCall {
        TypedCall { is_strict: false, ..self }
    }

    pub fn from_expr(expr: &Expr) -> Option<(&TypedCall, &[Expr])> {
        let Expr::ScalarFunction(call) = expr else { return None };
        Some((call.func.inner().downcast_ref()?, &call.args))
    }

    /// The call, or its result if the arguments are literals. A literal text would count as a value of unknown type.
    pub fn into_expr(self, arguments: Vec<Expr>) -> Expr {
        let literal = |it: &Expr| it.as_literal().cloned().map(ColumnarValue::Scalar);
        let literals = arguments.iter().map(literal).collect::<Option<Vec<_>>>();
        let can_fold = !matches!(self.result_type, ValueType::Text | ValueType::Array(_));
        // An error is left to the execution, because a `CASE` may never reach the call.
        match literals.filter(|_| can_fold).map(|literals| self.compute(&literals, 1)) {
            Some(Ok(ColumnarValue::Scalar(value))) => Expr::Literal(value, None),
            _ => ScalarUDF::from(self).call(arguments),
        }
    }

    pub fn compute(
        &self,
        arguments: &[ColumnarValue],
        row_count: usize,
    ) -> SqlResult<ColumnarValue> {
        let is_constant = arguments.iter().all(|it| matches!(it, ColumnarValue::Scalar(_)));
        let row_count = if is_constant { 1 } else { row_count };
        let result = match self.compute_with_kernel(arguments, row_count)? {
            Some(result) => result,
            None => self.compute_row_by_row(arguments, row_count)?,
        };
        Ok(match is_constant {
            true => ColumnarValue::Scalar(ScalarValue::try_from_array(&result, 0)?),
            false => ColumnarValue::Array(result),
        })
    }

    /// The most frequent calls have kernels in Arrow, which also fail at an overflow.
    fn compute_with_kernel(
        &self,
        arguments: &[ColumnarValue],
        row_count: usize,
    ) -> SqlResult<Option<ArrayRef>> {
        type Kernel = fn(&dyn Datum, &dyn Datum) -> Result<ArrayRef, ArrowError>;
        let result_data_type = self.result_type.to_arrow(&self.zone);
        Ok(Some(match arguments {
            [only] if self.name == OPAQUE_FUNCTION_NAME => only.to_array(row_count)?,
            [only]
                if self.name == FLOAT_KEY_FUNCTION_NAME && only.data_type() == result_data_type =>
            {
                let floats = only.to_array(row_count)?;
                Arc::new(
                    floats.as_primitive::<Float64Type>().unary::<_, Float64Type>(|it| it + 0.0),
                )
            }
            [only]
                if self.name.starts_with(CAST_NAME_PREFIX)
                    && only.data_type().is_integer()
                    && matches!(self.result_type, ValueType::Bigint | ValueType::Float) =>
            {
                cast_with_options(
                    &only.to_array(row_count)?,
                    &result_data_type,
                    &DEFAULT_CAST_OPTIONS,
                )?
            }
            [left, right]
                if self.result_type.is_integer()
                    && left.data_type() == result_data_type
                    && right.data_type() == result_data_type =>
            {
                let kernel: Kernel = match self.name.as_str() {
                    "+" => numeric::add,
                    "-" => numeric::sub,
                    "*" => numeric::mul,
                    "/" => numeric::div,
                    "%" => numeric::rem,
                    _ => return Ok(None),
                };
                kernel(&left.to_array(row_count)?, &right.to_array(row_count)?)?
            }
            _ => return Ok(None),
        }))
    }

    fn compute_row_by_row(
        &self,
        arguments: &[ColumnarValue],
        row_count: usize,
    ) -> SqlResult<ArrayRef> {
        let values = |argument: &ColumnarValue| match argument {
            ColumnarValue::Scalar(value) => values_from_array(&value.to_array()?),
            ColumnarValue::Array(array) => values_from_array(array),
        };
        let columns = arguments.iter().map(values).collect::<SqlResult<Vec<_>>>()?;
        let mut arguments = BuiltinArgs::new(&columns, &self.zone, self.result_type);
        let result = |row| {
            arguments.row = row;
            let is_null = self.is_strict && arguments.values().any(Value::is_null);
            if is_null { Ok(Value::Null) } else { (self.body)(&arguments) }
        };
        array_from_values(
            (0..row_count).map(result).collect::<SqlResult<_>>()?,
            self.result_type,
            &self.zone,
        )
    }
}

impl ScalarUDFImpl for TypedCall {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        Ok(types.to_vec())
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(self.result_type.to_arrow(&self.zone))
    }

    fn simplify(&self, mut args: Vec<Expr>, _: &SimplifyContext) -> Result<ExprSimplifyResult> {
        Ok(match self.name == AS_TEXT_FUNCTION_NAME {
            true => ExprSimplifyResult::Simplified(args.remove(0)),
            false => ExprSimplifyResult::Original(args),
        })
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        Ok(self.compute(&args.args, args.number_rows)?)
    }
}
