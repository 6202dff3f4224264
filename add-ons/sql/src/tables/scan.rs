//! A collection as a table of DataFusion, and the plan node that reads it with `find`.

use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use blockdb::unstable::limits::SORT_FIELDS_MAX;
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

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::limits::{BATCH_BYTES_MAX, BATCH_RECORDS_MAX};
use crate::tables::batch::BatchBuilder;
use crate::tables::collection_view::CollectionView;
use crate::tables::columns::{ColumnSource, TableColumn, arrow_schema};
use crate::tables::filter;

/// One state of a collection, with its columns.
#[derive(Clone, Debug)]
pub struct CollectionTable {
    pub view: CollectionView,
    pub columns: Arc<[TableColumn]>,
    /// Whether values can have other types than their columns.
    pub is_sample_partial: bool,
    pub is_remote: bool,
    pub time_zone: Arc<str>,
}

impl CollectionTable {
    /// The filter for a condition, and whether it matches only the rows of the condition.
    fn pushdown_filter(&self, condition: &Expr) -> Option<(Object, TableProviderFilterPushDown)> {
        if let Some(exact) = filter::translate_condition(condition, &self.columns) {
            return Some((exact, TableProviderFilterPushDown::Exact));
        }
        let inexact_filter = filter::event_time_filter(condition, &self.columns)?;
        Some((inexact_filter, TableProviderFilterPushDown::Inexact))
    }
}

#[async_trait]
impl TableProvider for CollectionTable {
    fn schema(&self) -> SchemaRef {
        arrow_schema(&self.columns, &self.time_zone)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn supports_filters_pushdown(
        &self,
        conditions: &[&Expr],
    ) -> Result<Vec<TableProviderFilterPushDown>> {
        let mut accepted = Vec::new();
        let pushdown_support = |condition: &&Expr| {
            if let Some((filter, pushdown_kind)) = self.pushdown_filter(condition) {
                accepted.push(filter);
                // BlockDB limits the levels, conditions and lists of a filter.
                if self.view.find(filter::all_of(accepted.clone())).is_ok() {
                    return pushdown_kind;
                }
                accepted.pop();
            }
            TableProviderFilterPushDown::Unsupported
        };
        Ok(conditions.iter().map(pushdown_support).collect())
    }

    async fn scan(
        &self,
        _: &dyn Session,
        projection: Option<&Vec<usize>>,
        conditions: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let mut columns = match projection {
            Some(indexes) => indexes.iter().map(|index| self.columns[*index].clone()).collect(),
            None => self.columns.to_vec(),
        };
        let schema = arrow_schema(&columns, &self.time_zone);
        // A filter also matches the elements of an array. So the fields of conditions are read to check their types.
        if self.is_sample_partial {
            let used = conditions.iter().flat_map(Expr::column_refs);
            let used: HashSet<&str> = used.map(|column| column.name.as_str()).collect();
            let type_checked_columns = self.columns.iter().filter(|column| {
                column.source == ColumnSource::Field
                    && used.contains(column.name.as_str())
                    && schema.field_with_name(&column.name).is_err()
            });
            columns.extend(type_checked_columns.cloned());
        }
        let filters = conditions.iter().map(|condition| {
            self.pushdown_filter(condition).map(|(filter, _)| filter).ok_or_else(|| {
                SqlError::new(
                    sqlstate::INTERNAL,
                    format!("the condition {condition} has no filter"),
                )
            })
        });
        let filters = filters.collect::<SqlResult<_>>()?;
        let table = self.clone();
        let scan = CollectionScan { table, schema, columns, filters, order: Vec::new(), limit };
        Ok(DataSourceExec::from_data_source(scan))
    }
}

/// The name of the function by which floats are sorted. It turns negative zero into zero, and `find` orders them so too.
pub const FLOAT_KEY_FUNCTION_NAME: &str = "float_key";

/// The records of a table that match a filter.
#[derive(Clone, Debug)]
struct CollectionScan {
    table: CollectionTable,
    schema: SchemaRef,
    /// The columns of `schema`, followed by those that are only checked.
    columns: Vec<TableColumn>,
    filters: Vec<Object>,
    /// Each expression is a column with a path, or its [`FLOAT_KEY_FUNCTION_NAME`].
    order: Vec<PhysicalSortExpr>,
    limit: Option<usize>,
}

impl CollectionScan {
    fn sort_column(&self, key: &PhysicalSortExpr) -> Option<&TableColumn> {
        let sorted = match key.expr.downcast_ref::<ScalarFunctionExpr>() {
            Some(call) if call.name() == FLOAT_KEY_FUNCTION_NAME => call.args().first()?,
            _ => &key.expr,
        };
        let column = sorted.downcast_ref::<expressions::Column>()?;
        self.columns.get(column.index()).filter(|column| column.pushdown_path().is_some())
    }

    /// Whether BlockDB puts null at the other end than `key`. In BlockDB it is the lowest value, and by default in
    /// SQL the highest.
    fn misplaces_null(&self, key: &PhysicalSortExpr) -> bool {
        self.sort_column(key).is_some_and(TableColumn::is_nullable)
            && key.options.nulls_first == key.options.descending
    }

    /// The filters of the calls of `find`. There are two if the rows with null need a call of their own.
    fn find_filters(&self) -> Vec<Object> {
        let Some(first) = self.order.first().filter(|first| self.misplaces_null(first)) else {
            return vec![filter::all_of(self.filters.clone())];
        };
        let filter_for_nullness = |is_null| {
            let null_condition =
                self.sort_column(first).and_then(|column| filter::null_filter(column, is_null));
            filter::all_of(self.filters.iter().cloned().chain(null_condition).collect())
        };
        vec![
            filter_for_nullness(first.options.nulls_first),
            filter_for_nullness(!first.options.nulls_first),
        ]
    }

    fn sort_fields(&self) -> Vec<String> {
        let name = |key: &PhysicalSortExpr| {
            let sign = if key.options.descending { "-" } else { "" };
            Some(format!("{sign}{}", self.sort_column(key)?.ordering_path()?))
        };
        self.order.iter().filter_map(name).collect()
    }

    /// The fields that a server must send, or nothing for whole documents. In a folder, selecting them is only more work.
    fn projected_fields(&self) -> Vec<String> {
        let needed = self.columns.iter();
        let needed = needed.filter(|it| {
            matches!(
                it.source,
                ColumnSource::Field | ColumnSource::EventTime | ColumnSource::Document
            )
        });
        match needed.map(TableColumn::query_path).collect::<Option<Vec<_>>>() {
            Some(paths) if self.table.is_remote && paths.is_empty() => vec!["$key".to_owned()],
            Some(paths) if self.table.is_remote => paths,
            _ => Vec::new(),
        }
    }

    /// Whether only the number of rows is needed.
    fn is_count_only(&self) -> bool {
        self.columns.is_empty() && self.limit.is_none()
    }

    fn find(&self, filter: Object) -> blockdb::Result<Find> {
        self.table.view.find(filter)?.sort_by(&self.sort_fields())?.fields(&self.projected_fields())
    }
}

impl DataSource for CollectionScan {
    fn open(&self, _: usize, _: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let reader = ScanReader {
            pending_filters: self.find_filters().into_iter(),
            records: None,
            pending_count_rows: 0,
            remaining_rows: self.limit.unwrap_or(usize::MAX),
            scan: self.clone(),
        };
        // A batch is read when it is requested, on a thread that may block.
        let batches = futures::stream::try_unfold(reader, |mut reader| async move {
            let read = move || Ok(reader.next_batch()?.map(|batch| (batch, reader)));
            let read: SqlResult<_> =
                tokio::task::spawn_blocking(read).await.map_err(SqlError::from)?;
            Ok(read?)
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema.clone(), batches)))
    }

    fn fmt_as(&self, format: DisplayFormatType, f: &mut fmt::Formatter) -> fmt::Result {
        let json = |filter: &Object| match Document::from_value(filter) {
            Ok(filter) => filter.to_json(),
            Err(error) => error.to_string(),
        };
        let call = if self.is_count_only() { "count" } else { "find" };
        let parts = [
            (call, self.table.view.collection.name().to_owned()),
            ("revisions", if self.table.view.all_revisions { "all" } else { "" }.to_owned()),
            ("filter", self.find_filters().iter().map(json).collect::<Vec<_>>().join(" then ")),
            ("sort", self.sort_fields().join(",")),
            (
                "fields",
                if self.is_count_only() {
                    String::new()
                } else {
                    self.projected_fields().join(",")
                },
            ),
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
        Some(Arc::new(CollectionScan { limit, ..self.clone() }))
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
        let is_sortable_in_find =
            |key| self.sort_column(key).is_some_and(|it| !it.name.starts_with('-'));
        let sorted = CollectionScan { order: order.to_vec(), ..self.clone() };
        // With a limit, another order would select other rows.
        let is_possible = self.limit.is_none()
            && self.order.is_empty()
            && order.len() <= SORT_FIELDS_MAX
            && order.iter().all(is_sortable_in_find)
            && !order.iter().skip(1).any(|key| self.misplaces_null(key))
            && sorted.find_filters().into_iter().all(|filter| sorted.find(filter).is_ok());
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
struct ScanReader {
    scan: CollectionScan,
    /// The filters of the calls that have not begun.
    pending_filters: std::vec::IntoIter<Object>,
    records: Option<Records>,
    /// Rows without columns that were counted, but not returned yet.
    pending_count_rows: u64,
    remaining_rows: usize,
}

impl ScanReader {
    /// Reads the next batch. Blocks.
    fn next_batch(&mut self) -> SqlResult<Option<RecordBatch>> {
        let mut batch = BatchBuilder::new(&self.scan.columns, &self.scan.table.time_zone);
        let rows = if self.scan.is_count_only() {
            self.take_counted_rows()?
        } else {
            self.fill_batch(&mut batch)?
        };
        if rows == 0 {
            return Ok(None);
        }
        let mut arrays = batch.finish();
        arrays.truncate(self.scan.schema.fields().len());
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        Ok(Some(RecordBatch::try_new_with_options(self.scan.schema.clone(), arrays, &options)?))
    }

    fn take_counted_rows(&mut self) -> SqlResult<usize> {
        for filter in self.pending_filters.by_ref() {
            self.pending_count_rows += self.scan.find(filter)?.count()?;
        }
        let rows = self.pending_count_rows.min(BATCH_RECORDS_MAX as u64);
        self.pending_count_rows -= rows;
        Ok(rows as usize)
    }

    fn fill_batch(&mut self, batch: &mut BatchBuilder) -> SqlResult<usize> {
        let (mut rows, mut bytes) = (0, 0);
        while self.remaining_rows > 0 && rows < BATCH_RECORDS_MAX && bytes < BATCH_BYTES_MAX {
            if let Some(record) = self.records.as_mut().and_then(Iterator::next).transpose()? {
                batch.push(&record)?;
                (rows, bytes) = (rows + 1, bytes + record.document.len_bytes());
                self.remaining_rows -= 1;
                continue;
            }
            self.records = None;
            let Some(filter) = self.pending_filters.next() else { break };
            let find = self.scan.find(filter)?;
            let find = match self.scan.limit {
                Some(_) => find.limit(self.remaining_rows as u64),
                None => find,
            };
            self.records = Some(find.iter()?);
        }
        Ok(rows)
    }
}
