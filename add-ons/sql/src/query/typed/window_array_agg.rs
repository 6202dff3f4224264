//! `array_agg` for windows.
//!
//! To save a sort, DataFusion computes a window from its last row to its first if the aggregate has a reverse. The reverse of
//! its `array_agg` then returns the values backwards. This one has no reverse.

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::Result;
use datafusion::functions_aggregate::array_agg::ArrayAgg;
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::{Accumulator, AggregateUDF, AggregateUDFImpl, Signature};

pub fn window_array_agg_udaf() -> Arc<AggregateUDF> {
    Arc::new(WindowArrayAgg::default().into())
}

#[derive(Debug, Default, PartialEq, Eq, Hash)]
struct WindowArrayAgg(ArrayAgg);

impl AggregateUDFImpl for WindowArrayAgg {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        self.0.return_type(types)
    }

    fn accumulator(&self, arguments: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        self.0.accumulator(arguments)
    }
}
