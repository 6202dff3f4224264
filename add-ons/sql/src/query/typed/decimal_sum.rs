//! The exact sum of `numeric` values.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{Accumulator, AggregateUDF, Volatility, create_udaf};

use crate::values::{Numeric, Value, values_from_array};

pub static DECIMAL_SUM: LazyLock<Arc<AggregateUDF>> = LazyLock::new(|| {
    // A `numeric` is stored as its text in a `LargeBinary` array.
    let data_type = DataType::LargeBinary;
    let (result, state) = (Arc::new(data_type.clone()), Arc::new(vec![data_type.clone()]));
    Arc::new(create_udaf(
        "decimal_sum",
        vec![data_type],
        result,
        Volatility::Immutable,
        Arc::new(|_| Ok(Box::new(DecimalSum::default()))),
        state,
    ))
});

#[derive(Debug, Default)]
struct DecimalSum {
    sum: Numeric,
    /// How many values have each scale. The sum has the largest scale of those that are still in the window.
    scale_counts: BTreeMap<u32, i64>,
}

impl DecimalSum {
    fn accumulate(&mut self, values: &[ArrayRef], sign: i64) -> Result<()> {
        for value in values_from_array(&values[0])? {
            let Value::Numeric(number) = value else { continue };
            self.sum = if sign > 0 { self.sum.plus(&number) } else { self.sum.minus(&number) };
            *self.scale_counts.entry(number.scale()).or_default() += sign;
        }
        self.scale_counts.retain(|_, count| *count > 0);
        Ok(())
    }
}

impl Accumulator for DecimalSum {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.accumulate(values, 1)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.accumulate(values, -1)
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn merge_batch(&mut self, sums: &[ArrayRef]) -> Result<()> {
        self.accumulate(sums, 1)
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let sum =
            self.scale_counts.last_key_value().map(|(scale, _)| self.sum.round((*scale).into()));
        Ok(ScalarValue::LargeBinary(sum.map(|sum| sum.to_string().into_bytes())))
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![self.evaluate()?])
    }

    fn size(&self) -> usize {
        // The digits, and one node of the map.
        size_of::<DecimalSum>() + 200
    }
}
