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

use crate::failure::Outcome;
use crate::query::builtin::{Arguments, Body};
use crate::tables::FLOAT_KEY;
use crate::values::{Type, Value, Zone, array_of, read};

/// The name of the function that returns its argument. DataFusion's simplifier cannot look through it.
pub const OPAQUE: &str = "as_written";
/// The name of a cast from text to text. It tells `check_text_columns` that the text is meant, and the simplifier removes it.
pub const AS_TEXT: &str = "as_text";
/// The name of a cast begins with this.
pub const CAST: &str = "cast_to_";

#[derive(Debug)]
pub struct Call {
    /// Together with the types of the arguments, it determines all other fields.
    name: String,
    pub result: Type,
    body: Body,
    /// Whether the result is null if an argument is.
    is_strict: bool,
    zone: Zone,
    signature: Signature,
}

impl PartialEq for Call {
    fn eq(&self, other: &Call) -> bool {
        (&self.name, self.result) == (&other.name, other.result)
    }
}

impl Eq for Call {}

impl Hash for Call {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

impl Call {
    pub fn new(name: &str, result: Type, body: Body, zone: &Zone) -> Call {
        let signature = Signature::user_defined(Volatility::Immutable);
        Call { name: name.to_owned(), result, body, is_strict: true, zone: zone.clone(), signature }
    }

    /// The body also gets arguments that are null.
    pub fn with_nulls(self) -> Call {
        Call { is_strict: false, ..self }
    }

    pub fn of(expr: &Expr) -> Option<(&Call, &[Expr])> {
        let Expr::ScalarFunction(call) = expr else { return None };
        Some((call.func.inner().downcast_ref()?, &call.args))
    }

    /// The call, or its result if the arguments are literals. A literal text would count as a value of unknown type.
    pub fn on(self, arguments: Vec<Expr>) -> Expr {
        let literal = |it: &Expr| it.as_literal().cloned().map(ColumnarValue::Scalar);
        let literals = arguments.iter().map(literal).collect::<Option<Vec<_>>>();
        let is_small = !matches!(self.result, Type::Text | Type::Array(_));
        // An error is left to the execution, because a `CASE` may never reach the call.
        match literals.filter(|_| is_small).map(|literals| self.compute(&literals, 1)) {
            Some(Ok(ColumnarValue::Scalar(value))) => Expr::Literal(value, None),
            _ => ScalarUDF::from(self).call(arguments),
        }
    }

    pub fn compute(&self, arguments: &[ColumnarValue], rows: usize) -> Outcome<ColumnarValue> {
        let is_constant = arguments.iter().all(|it| matches!(it, ColumnarValue::Scalar(_)));
        let rows = if is_constant { 1 } else { rows };
        let result = match self.with_kernel(arguments, rows)? {
            Some(result) => result,
            None => self.row_by_row(arguments, rows)?,
        };
        Ok(match is_constant {
            true => ColumnarValue::Scalar(ScalarValue::try_from_array(&result, 0)?),
            false => ColumnarValue::Array(result),
        })
    }

    /// The most frequent calls have kernels in Arrow, which also fail at an overflow.
    fn with_kernel(&self, arguments: &[ColumnarValue], rows: usize) -> Outcome<Option<ArrayRef>> {
        type Kernel = fn(&dyn Datum, &dyn Datum) -> Result<ArrayRef, ArrowError>;
        let to = self.result.data_type(&self.zone);
        Ok(Some(match arguments {
            [only] if self.name == OPAQUE => only.to_array(rows)?,
            [only] if self.name == FLOAT_KEY && only.data_type() == to => {
                let floats = only.to_array(rows)?;
                Arc::new(
                    floats.as_primitive::<Float64Type>().unary::<_, Float64Type>(|it| it + 0.0),
                )
            }
            [only]
                if self.name.starts_with(CAST)
                    && only.data_type().is_integer()
                    && matches!(self.result, Type::Bigint | Type::Float) =>
            {
                cast_with_options(&only.to_array(rows)?, &to, &DEFAULT_CAST_OPTIONS)?
            }
            [left, right]
                if self.result.is_integer()
                    && left.data_type() == to
                    && right.data_type() == to =>
            {
                let kernel: Kernel = match self.name.as_str() {
                    "+" => numeric::add,
                    "-" => numeric::sub,
                    "*" => numeric::mul,
                    "/" => numeric::div,
                    "%" => numeric::rem,
                    _ => return Ok(None),
                };
                kernel(&left.to_array(rows)?, &right.to_array(rows)?)?
            }
            _ => return Ok(None),
        }))
    }

    fn row_by_row(&self, arguments: &[ColumnarValue], rows: usize) -> Outcome<ArrayRef> {
        let values = |argument: &ColumnarValue| match argument {
            ColumnarValue::Scalar(value) => read(&value.to_array()?),
            ColumnarValue::Array(array) => read(array),
        };
        let columns = arguments.iter().map(values).collect::<Outcome<Vec<_>>>()?;
        let mut arguments = Arguments::new(&columns, &self.zone, self.result);
        let result = |row| {
            arguments.row = row;
            let is_null = self.is_strict && arguments.values().any(Value::is_null);
            if is_null { Ok(Value::Null) } else { (self.body)(&arguments) }
        };
        array_of((0..rows).map(result).collect::<Outcome<_>>()?, self.result, &self.zone)
    }
}

impl ScalarUDFImpl for Call {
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
        Ok(self.result.data_type(&self.zone))
    }

    fn simplify(&self, mut args: Vec<Expr>, _: &SimplifyContext) -> Result<ExprSimplifyResult> {
        Ok(match self.name == AS_TEXT {
            true => ExprSimplifyResult::Simplified(args.remove(0)),
            false => ExprSimplifyResult::Original(args),
        })
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        Ok(self.compute(&args.args, args.number_rows)?)
    }
}
