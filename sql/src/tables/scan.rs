//! A collection as a table of DataFusion, and the plan node that reads it with `find`.

use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use blockdb::hosting::limits::SORT_FIELDS_MAX;
use blockdb::{Document, Find, Object, Records};
use datafusion::arrow::array::{RecordBatch, RecordBatchOptions};
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Result, Statistics};
use datafusion::datasource::source::{DataSource, DataSourceExec};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown, TableType};
use datafusion::physical_expr::projection::ProjectionExprs;
use datafusion::physical_expr::{
    EquivalenceProperties, PhysicalExpr, PhysicalSortExpr, ScalarFunctionExpr, expressions,
};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayFormatType, ExecutionPlan, Partitioning, SortOrderPushdownResult,
};

use crate::failure::{Failure, Outcome, state};
use crate::limits::{BATCH_BYTES_MAX, BATCH_RECORDS_MAX};
use crate::tables::batch::Batch;
use crate::tables::columns::{Column, Origin, schema_of};
use crate::tables::filter;
use crate::tables::state::State;

/// One state of a collection, with its columns.
#[derive(Clone, Debug)]
pub struct Table {
    pub state: State,
    pub columns: Arc<[Column]>,
    /// Whether values can have other types than their columns.
    pub has_gaps: bool,
    pub is_remote: bool,
    pub time_zone: Arc<str>,
}

impl Table {
    /// The filter for a condition, and whether it matches only the rows of the condition.
    fn filter_of(&self, condition: &Expr) -> Option<(Object, TableProviderFilterPushDown)> {
        if let Some(exact) = filter::translate(condition, &self.columns) {
            return Some((exact, TableProviderFilterPushDown::Exact));
        }
        let wider = filter::of_event_time(condition, &self.columns)?;
        Some((wider, TableProviderFilterPushDown::Inexact))
    }
}

#[async_trait]
impl TableProvider for Table {
    fn schema(&self) -> SchemaRef {
        schema_of(&self.columns, &self.time_zone)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn supports_filters_pushdown(
        &self,
        conditions: &[&Expr],
    ) -> Result<Vec<TableProviderFilterPushDown>> {
        let mut accepted = Vec::new();
        let answer = |condition: &&Expr| {
            if let Some((filter, precision)) = self.filter_of(condition) {
                accepted.push(filter);
                // BlockDB limits the levels, conditions and lists of a filter.
                if self.state.find(filter::all(accepted.clone())).is_ok() {
                    return precision;
                }
                accepted.pop();
            }
            TableProviderFilterPushDown::Unsupported
        };
        Ok(conditions.iter().map(answer).collect())
    }

    async fn scan(
        &self,
        _: &dyn Session,
        projection: Option<&Vec<usize>>,
        conditions: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let mut columns = match projection {
            Some(places) => places.iter().map(|place| self.columns[*place].clone()).collect(),
            None => self.columns.to_vec(),
        };
        let schema = schema_of(&columns, &self.time_zone);
        // A filter also matches the elements of an array. So the fields of conditions are read to check their types.
        if self.has_gaps {
            let used = conditions.iter().flat_map(Expr::column_refs);
            let used: HashSet<&str> = used.map(|column| column.name.as_str()).collect();
            let checked = self.columns.iter().filter(|column| {
                column.origin == Origin::Field
                    && used.contains(column.name.as_str())
                    && schema.field_with_name(&column.name).is_err()
            });
            columns.extend(checked.cloned());
        }
        let filters = conditions.iter().map(|condition| {
            self.filter_of(condition).map(|(filter, _)| filter).ok_or_else(|| {
                Failure::new(state::INTERNAL, format!("the condition {condition} has no filter"))
            })
        });
        let filters = filters.collect::<Outcome<_>>()?;
        let table = self.clone();
        let scan = Scan { table, schema, columns, filters, order: Vec::new(), limit };
        Ok(DataSourceExec::from_data_source(scan))
    }
}

/// The name of the function by which floats are sorted. It turns negative zero into zero, and `find` orders them so too.
pub const FLOAT_KEY: &str = "float_key";

/// The records of a table that match a filter.
#[derive(Clone, Debug)]
struct Scan {
    table: Table,
    schema: SchemaRef,
    /// The columns of `schema`, followed by those that are only checked.
    columns: Vec<Column>,
    filters: Vec<Object>,
    /// Each expression is a column with a path, or its [`FLOAT_KEY`].
    order: Vec<PhysicalSortExpr>,
    limit: Option<usize>,
}

impl Scan {
    fn column_of(&self, key: &PhysicalSortExpr) -> Option<&Column> {
        let sorted = match key.expr.downcast_ref::<ScalarFunctionExpr>() {
            Some(call) if call.name() == FLOAT_KEY => call.args().first()?,
            _ => &key.expr,
        };
        let column = sorted.downcast_ref::<expressions::Column>()?;
        self.columns.get(column.index()).filter(|column| column.compared_path().is_some())
    }

    /// Whether BlockDB puts null at the other end than `key`. In BlockDB it is the lowest value, and by default in
    /// SQL the highest.
    fn misplaces_null(&self, key: &PhysicalSortExpr) -> bool {
        self.column_of(key).is_some_and(Column::is_nullable)
            && key.options.nulls_first == key.options.descending
    }

    /// The filters of the calls of `find`. There are two if the rows with null need a call of their own.
    fn calls(&self) -> Vec<Object> {
        let Some(first) = self.order.first().filter(|first| self.misplaces_null(first)) else {
            return vec![filter::all(self.filters.clone())];
        };
        let call = |is_null| {
            let own = self.column_of(first).and_then(|column| filter::is_null(column, is_null));
            filter::all(self.filters.iter().cloned().chain(own).collect())
        };
        vec![call(first.options.nulls_first), call(!first.options.nulls_first)]
    }

    fn sort(&self) -> Vec<String> {
        let name = |key: &PhysicalSortExpr| {
            let sign = if key.options.descending { "-" } else { "" };
            Some(format!("{sign}{}", self.column_of(key)?.path()?))
        };
        self.order.iter().filter_map(name).collect()
    }

    /// The fields that a server must send, or nothing for whole documents. In a folder, selecting them is only more work.
    fn fields(&self) -> Vec<String> {
        let needed = self.columns.iter();
        let needed = needed
            .filter(|it| matches!(it.origin, Origin::Field | Origin::EventTime | Origin::Document));
        match needed.map(Column::path).collect::<Option<Vec<_>>>() {
            Some(paths) if self.table.is_remote && paths.is_empty() => vec!["$key".to_owned()],
            Some(paths) if self.table.is_remote => paths,
            _ => Vec::new(),
        }
    }

    /// Whether only the number of rows is needed.
    fn only_counts(&self) -> bool {
        self.columns.is_empty() && self.limit.is_none()
    }

    fn find(&self, filter: Object) -> blockdb::Result<Find> {
        self.table.state.find(filter)?.sort_by(&self.sort())?.fields(&self.fields())
    }
}

impl DataSource for Scan {
    fn open(&self, _: usize, _: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let reader = Reader {
            calls: self.calls().into_iter(),
            records: None,
            counted: 0,
            rows_left: self.limit.unwrap_or(usize::MAX),
            scan: self.clone(),
        };
        // A batch is read when it is requested, on a thread that may block.
        let batches = futures::stream::try_unfold(reader, |mut reader| async move {
            let read = move || Ok(reader.next()?.map(|batch| (batch, reader)));
            let read: Outcome<_> =
                tokio::task::spawn_blocking(read).await.map_err(Failure::from)?;
            Ok(read?)
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema.clone(), batches)))
    }

    fn fmt_as(&self, format: DisplayFormatType, f: &mut fmt::Formatter) -> fmt::Result {
        let json = |filter: &Object| match Document::from_value(filter) {
            Ok(filter) => filter.to_json(),
            Err(error) => error.to_string(),
        };
        let call = if self.only_counts() { "count" } else { "find" };
        let parts = [
            (call, self.table.state.collection.name().to_owned()),
            ("revisions", if self.table.state.all_revisions { "all" } else { "" }.to_owned()),
            ("filter", self.calls().iter().map(json).collect::<Vec<_>>().join(" then ")),
            ("sort", self.sort().join(",")),
            ("fields", if self.only_counts() { String::new() } else { self.fields().join(",") }),
            ("limit", self.limit.map(|limit| limit.to_string()).unwrap_or_default()),
        ];
        let parts = parts.iter().filter(|(_, value)| !value.is_empty());
        let parts: Vec<_> = parts.map(|(name, value)| format!("{name}={value}")).collect();
        f.write_str(&parts.join(if format == DisplayFormatType::TreeRender { "\n" } else { ", " }))
    }

    fn output_partitioning(&self) -> Partitioning {
        Partitioning::UnknownPartitioning(1)
    }

    fn eq_properties(&self) -> EquivalenceProperties {
        EquivalenceProperties::new_with_orderings(self.schema.clone(), [self.order.clone()])
    }

    fn partition_statistics(&self, _: Option<usize>) -> Result<Arc<Statistics>> {
        Ok(Arc::new(Statistics::new_unknown(&self.schema)))
    }

    fn with_fetch(&self, limit: Option<usize>) -> Option<Arc<dyn DataSource>> {
        let limit = limit.into_iter().chain(self.limit).min();
        Some(Arc::new(Scan { limit, ..self.clone() }))
    }

    fn fetch(&self) -> Option<usize> {
        self.limit
    }

    fn try_swapping_with_projection(
        &self,
        _: &ProjectionExprs,
    ) -> Result<Option<Arc<dyn DataSource>>> {
        Ok(None)
    }

    fn try_pushdown_sort(
        &self,
        order: &[PhysicalSortExpr],
    ) -> Result<SortOrderPushdownResult<Arc<dyn DataSource>>> {
        // A sort of BlockDB reads a leading minus as the direction.
        let is_named = |key| self.column_of(key).is_some_and(|it| !it.name.starts_with('-'));
        let sorted = Scan { order: order.to_vec(), ..self.clone() };
        // With a limit, another order would select other rows.
        let is_possible = self.limit.is_none()
            && self.order.is_empty()
            && order.len() <= SORT_FIELDS_MAX
            && order.iter().all(is_named)
            && !order.iter().skip(1).any(|key| self.misplaces_null(key))
            && sorted.calls().into_iter().all(|filter| sorted.find(filter).is_ok());
        Ok(match is_possible {
            true => SortOrderPushdownResult::Exact { inner: Arc::new(sorted) },
            false => SortOrderPushdownResult::Unsupported,
        })
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }
}

/// A running scan.
struct Reader {
    scan: Scan,
    /// The filters of the calls that have not begun.
    calls: std::vec::IntoIter<Object>,
    records: Option<Records>,
    /// Rows without columns that were counted, but not returned yet.
    counted: u64,
    rows_left: usize,
}

impl Reader {
    /// Reads the next batch. Blocks.
    fn next(&mut self) -> Outcome<Option<RecordBatch>> {
        let mut batch = Batch::new(&self.scan.columns, &self.scan.table.time_zone);
        let rows = if self.scan.only_counts() { self.count()? } else { self.fill(&mut batch)? };
        if rows == 0 {
            return Ok(None);
        }
        let mut arrays = batch.finish();
        arrays.truncate(self.scan.schema.fields().len());
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        Ok(Some(RecordBatch::try_new_with_options(self.scan.schema.clone(), arrays, &options)?))
    }

    fn count(&mut self) -> Outcome<usize> {
        for filter in self.calls.by_ref() {
            self.counted += self.scan.find(filter)?.count()?;
        }
        let rows = self.counted.min(BATCH_RECORDS_MAX as u64);
        self.counted -= rows;
        Ok(rows as usize)
    }

    fn fill(&mut self, batch: &mut Batch) -> Outcome<usize> {
        let (mut rows, mut bytes) = (0, 0);
        while self.rows_left > 0 && rows < BATCH_RECORDS_MAX && bytes < BATCH_BYTES_MAX {
            if let Some(record) = self.records.as_mut().and_then(Iterator::next).transpose()? {
                batch.push(&record)?;
                (rows, bytes) = (rows + 1, bytes + record.document.len_bytes());
                self.rows_left -= 1;
                continue;
            }
            self.records = None;
            let Some(filter) = self.calls.next() else { break };
            let find = self.scan.find(filter)?;
            let find = match self.scan.limit {
                Some(_) => find.limit(self.rows_left as u64),
                None => find,
            };
            self.records = Some(find.iter()?);
        }
        Ok(rows)
    }
}
