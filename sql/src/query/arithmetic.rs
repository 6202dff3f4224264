//! Integers that never wrap around. DataFusion's `+`, `-`, `*` and `sum` do so silently. As in PostgreSQL, an overflow of
//! an operator is an error, and the sum of `bigint` values is `numeric`.

use std::sync::Arc;

use datafusion::arrow::compute::kernels::numeric;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::config::ConfigOptions;
use datafusion::execution::{FunctionRegistry, SessionState};
use datafusion::functions_aggregate::sum::Sum;
use datafusion::logical_expr::expr_rewriter::FunctionRewrite;
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::AggregateOrderSensitivity;
use datafusion::logical_expr::{
    Accumulator, AggregateUDFImpl, BinaryExpr, ColumnarValue, Expr, ExprSchemable,
    GroupsAccumulator, Operator, ReturnFieldArgs, ReversedUDAF, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, Volatility, lit,
};

pub fn register(state: &mut SessionState) -> Result<()> {
    let signature = Signature::user_defined(Volatility::Immutable);
    state.register_udaf(Arc::new(ExactSum { inner: Sum::new(), signature }.into()))?;
    state.register_function_rewrite(Arc::new(CheckOperators))
}

/// Replaces the operators on integers by [`Checked`].
#[derive(Debug)]
struct CheckOperators;

impl FunctionRewrite for CheckOperators {
    fn name(&self) -> &str {
        "check_operators"
    }

    fn rewrite(
        &self,
        expr: Expr,
        schema: &DFSchema,
        _: &ConfigOptions,
    ) -> Result<Transformed<Expr>> {
        use Operator::{Minus, Multiply, Plus};
        // The analyzer reports wrong types later, with a better message.
        let integer = |expr: &Expr| expr.get_type(schema).ok().filter(DataType::is_integer);
        let (left, operator, right) = match &expr {
            Expr::BinaryExpr(BinaryExpr { left, op: op @ (Plus | Minus | Multiply), right })
                if integer(left).and(integer(right)).is_some() =>
            {
                (left.as_ref().clone(), *op, right.as_ref().clone())
            }
            Expr::Negative(inner) if integer(inner).is_some() => {
                (lit(0_i64), Minus, inner.as_ref().clone())
            }
            _ => return Ok(Transformed::no(expr)),
        };
        let Some(result) = integer(&expr) else { return Ok(Transformed::no(expr)) };
        let operands = vec![left.cast_to(&result, schema)?, right.cast_to(&result, schema)?];
        let signature = Signature::any(2, Volatility::Immutable);
        Ok(Transformed::yes(
            ScalarUDF::from(Checked { operator, result, signature }).call(operands),
        ))
    }
}

/// An operator on two integers of the type of its result, which fails at an overflow.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Checked {
    operator: Operator,
    result: DataType,
    signature: Signature,
}

impl ScalarUDFImpl for Checked {
    fn name(&self) -> &str {
        match self.operator {
            Operator::Plus => "checked_add",
            Operator::Minus => "checked_subtract",
            _ => "checked_multiply",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(self.result.clone())
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let is_nullable = args.arg_fields.iter().any(|field| field.is_nullable());
        Ok(Arc::new(Field::new(self.name(), self.result.clone(), is_nullable)))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let arrays = ColumnarValue::values_to_arrays(&args.args)?;
        let operation = match self.operator {
            Operator::Plus => numeric::add,
            Operator::Minus => numeric::sub,
            _ => numeric::mul,
        };
        let result = operation(&arrays[0], &arrays[1])?;
        Ok(match args.args.iter().all(|arg| matches!(arg, ColumnarValue::Scalar(_))) {
            true => ColumnarValue::Scalar(ScalarValue::try_from_array(&result, 0)?),
            false => ColumnarValue::Array(result),
        })
    }
}

/// DataFusion's `sum`, with integers of 64 bits as decimals of 128 bits.
#[derive(Debug, PartialEq, Eq, Hash)]
struct ExactSum {
    inner: Sum,
    signature: Signature,
}

impl AggregateUDFImpl for ExactSum {
    fn name(&self) -> &str {
        "sum"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        Ok(vec![match types {
            [DataType::Int64 | DataType::UInt64] => DataType::Decimal128(20, 0),
            [small] if small.is_integer() => DataType::Int64,
            [float] if float.is_floating() || float.is_null() => DataType::Float64,
            [time @ (DataType::Duration(_) | DataType::Interval(_))] => time.clone(),
            [decimal] if decimal.is_numeric() => decimal.clone(),
            _ => return datafusion::common::plan_err!("sum needs one number or interval"),
        }])
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        self.inner.return_type(types)
    }

    fn accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        self.inner.accumulator(args)
    }

    fn state_fields(&self, args: StateFieldsArgs) -> Result<Vec<FieldRef>> {
        self.inner.state_fields(args)
    }

    fn groups_accumulator_supported(&self, args: AccumulatorArgs) -> bool {
        self.inner.groups_accumulator_supported(args)
    }

    fn create_groups_accumulator(
        &self,
        args: AccumulatorArgs,
    ) -> Result<Box<dyn GroupsAccumulator>> {
        self.inner.create_groups_accumulator(args)
    }

    fn create_sliding_accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        self.inner.create_sliding_accumulator(args)
    }

    fn reverse_expr(&self) -> ReversedUDAF {
        self.inner.reverse_expr()
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        self.inner.order_sensitivity()
    }
}
