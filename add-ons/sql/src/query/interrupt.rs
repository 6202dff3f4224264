//! Lets a plan notice that its statement has ended. A task can only be aborted while it waits, and a join can compute for
//! hours without waiting.

use std::fmt;
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Result, ScalarValue};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{ColumnarValue, Volatility, create_udf};
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use datafusion::physical_plan::joins::utils::JoinFilter;
use datafusion::physical_plan::joins::{
    HashJoinExec, NestedLoopJoinExec, NestedLoopJoinExecBuilder,
};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use futures::StreamExt;
use tokio_util::sync::CancellationToken;

use crate::failure::{SqlError, sqlstate};

type Plan = Arc<dyn ExecutionPlan>;

/// The plan in which sources and joins fail at their next batch after `cancel_token` is cancelled.
pub fn make_interruptible(plan: Plan, cancel_token: &CancellationToken) -> Result<Plan> {
    let transformed = plan.transform_up(|node| {
        if node.children().len() == 1 {
            return Ok(Transformed::no(node));
        }
        let input = with_cancellable_filter(node, cancel_token)?;
        Ok(Transformed::yes(
            Arc::new(InterruptExec { input, cancel_token: cancel_token.clone() }) as Plan
        ))
    });
    Ok(transformed?.data)
}

fn check_not_cancelled(cancel_token: &CancellationToken) -> Result<()> {
    match cancel_token.is_cancelled() {
        true => Err(SqlError::new(sqlstate::CANCELED, "the statement has ended").into()),
        false => Ok(()),
    }
}

/// A join whose filter refuses all pairs returns no batch. So the filter checks too.
fn with_cancellable_filter(node: Plan, cancel_token: &CancellationToken) -> Result<Plan> {
    let add_cancel_check = |filter: &JoinFilter| {
        let cancel_token = cancel_token.clone();
        let pass_through = move |args: &[ColumnarValue]| {
            check_not_cancelled(&cancel_token)?;
            Ok(args.first().cloned().unwrap_or(ColumnarValue::Scalar(ScalarValue::Boolean(None))))
        };
        let (name, boolean_type) = ("interruptible", DataType::Boolean);
        let function = create_udf(
            name,
            vec![boolean_type.clone()],
            boolean_type.clone(),
            Volatility::Volatile,
            Arc::new(pass_through),
        );
        let call = ScalarFunctionExpr::new(
            name,
            Arc::new(function),
            vec![filter.expression().clone()],
            Arc::new(Field::new(name, boolean_type, true)),
            Arc::default(),
        );
        JoinFilter::new(Arc::new(call), filter.column_indices().to_vec(), filter.schema().clone())
    };
    if let Some(join) = node.downcast_ref::<NestedLoopJoinExec>() {
        let builder = NestedLoopJoinExecBuilder::from(join);
        return Ok(Arc::new(builder.with_filter(join.filter().map(add_cancel_check)).build()?));
    }
    match node.downcast_ref::<HashJoinExec>() {
        Some(join) => join.builder().with_filter(join.filter().map(add_cancel_check)).build_exec(),
        None => Ok(node),
    }
}

/// Passes the batches of its input on until `cancel_token` is cancelled.
#[derive(Debug)]
struct InterruptExec {
    input: Plan,
    cancel_token: CancellationToken,
}

impl DisplayAs for InterruptExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for InterruptExec {
    fn name(&self) -> &str {
        "InterruptExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.input.properties()
    }

    fn children(&self) -> Vec<&Plan> {
        vec![&self.input]
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(self: Arc<Self>, mut children: Vec<Plan>) -> Result<Plan> {
        let input = children.pop().unwrap_or_else(|| self.input.clone());
        Ok(Arc::new(InterruptExec { input, cancel_token: self.cancel_token.clone() }))
    }

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let cancel_token = self.cancel_token.clone();
        let batches = self.input.execute(partition, context)?;
        let batches = batches.map(move |batch| check_not_cancelled(&cancel_token).and(batch));
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches)))
    }
}
