//! Compares the column files of a collection with its leaves. A changed column would change counts and sums, and hide
//! records from queries, although every proof is right.

use std::sync::Arc;

use crate::error::{Code, Error, Result};
use crate::host::parallel::Workers;
use crate::ledger::{LedgerBodySlot, StoredLeaf};
use crate::proof::LeafKind;
use crate::query::column::{Column, RowIndex, RowReader};
use crate::query::{EncodedRecord, Target};
use crate::shard::columns::{ColumnFile, REPLACED_DISTANCE_COLUMN, previous_revision_distance};
use crate::shard::derived_files::{DerivedCheck, DerivedFileError, check_in_chunks};
use crate::shard::read::find::to_encoded_record;
use crate::shard::state::CollectionView;
use crate::sorting::SizeOptimizedSort;

/// The comparison for one collection. It holds the columns of one stripe at a time.
pub(in crate::shard) struct ColumnCheck<'v> {
    view: &'v CollectionView,
    /// The files that are not open yet, in descending order of their first leaf.
    unopened: Vec<Arc<ColumnFile>>,
    open_columns: Vec<OpenColumn>,
    errors: Vec<DerivedFileError>,
}

/// A column that is being compared.
struct OpenColumn {
    file: Arc<ColumnFile>,
    field: String,
    /// The field or record property whose values the column has. `None` for [`REPLACED_DISTANCE_COLUMN`], which has the
    /// distance from each revision to the one that it replaces.
    target: Option<Target>,
    column: Column,
    /// Whether each row has no document.
    lacks_document: Vec<bool>,
}

impl<'v> ColumnCheck<'v> {
    /// Begins before the leaves are read.
    pub fn new(view: &'v CollectionView) -> Result<Self> {
        let mut unopened: Vec<_> = view.collection.column_files()?.values().cloned().collect();
        unopened.size_optimized_sort_by_key(|file| std::cmp::Reverse(file.seqs.start));
        Ok(ColumnCheck { view, unopened, open_columns: Vec::new(), errors: Vec::new() })
    }

    fn open_file(&mut self, file: &Arc<ColumnFile>) -> Result<()> {
        let collection = &self.view.collection;
        // Queries do not use such a file either.
        let Some(content) =
            file.read(collection)?.filter(|_| collection.has_applied_erasures_of(file))
        else {
            return Ok(());
        };
        let field = content.field;
        let column = content.column;
        let invalid_field_error =
            |_| Error::corrupt(&collection.column_path(file), 0, "the column has an invalid field");
        let target = (field != REPLACED_DISTANCE_COLUMN)
            .then(|| Target::parse(&field).map_err(invalid_field_error))
            .transpose()?;
        let mut lacks_document = vec![false; column.row_count()];
        column.ranges_without_document().for_each(|rows| lacks_document[rows].fill(true));
        self.open_columns.push(OpenColumn {
            file: file.clone(),
            field,
            target,
            column,
            lacks_document,
        });
        Ok(())
    }

    /// Opens the files that have the leaf `seq`, and closes all others. Returns the next leaf at which they change.
    fn advance_to(&mut self, seq: u64) -> u64 {
        let collection = &self.view.collection;
        self.open_columns.retain(|open_column| seq < open_column.file.seqs.end);
        while let Some(file) = self.unopened.pop_if(|file| file.seqs.start <= seq) {
            if seq < file.seqs.end
                && let Err(error) = self.open_file(&file)
            {
                self.errors.push(DerivedFileError {
                    file: collection.column_path(&file),
                    seq: None,
                    error,
                });
                collection.discard_column(&file);
            }
        }
        let ends = self.open_columns.iter().map(|open| open.file.seqs.end);
        ends.chain(self.unopened.last().map(|file| file.seqs.start)).min().unwrap_or(u64::MAX)
    }

    /// Compares the open columns with leaves that all of them have.
    fn compare(&mut self, leaves: &[StoredLeaf], workers: &Workers) -> Result<()> {
        if self.open_columns.is_empty() {
            return Ok(());
        }
        let view = self.view;
        let open_columns = &self.open_columns;
        let chunk_differences = check_in_chunks(leaves, workers, |leaves| {
            first_differences(view, open_columns, leaves)
        })?;
        for (column_index, open_column) in
            std::mem::take(&mut self.open_columns).into_iter().enumerate()
        {
            let Some(seq) =
                chunk_differences.iter().find_map(|differences| differences[column_index])
            else {
                self.open_columns.push(open_column);
                continue;
            };
            let error = Error::new(
                Code::Corrupt,
                format!("the column of {} differs from the record", open_column.field),
            );
            let file = view.collection.column_path(&open_column.file);
            self.errors.push(DerivedFileError { file, seq: Some(seq), error });
            view.collection.discard_column(&open_column.file);
        }
        Ok(())
    }
}

impl DerivedCheck for ColumnCheck<'_> {
    /// A file with a flaw is not used any more, and a writer makes it again.
    fn add_leaves(&mut self, mut leaves: &[StoredLeaf], workers: &Workers) -> Result<()> {
        while let Some(first) = leaves.first() {
            let end_seq = self.advance_to(first.seq);
            let count = leaves.partition_point(|leaf| leaf.seq < end_seq).max(1);
            self.compare(&leaves[..count], workers)?;
            leaves = &leaves[count..];
        }
        Ok(())
    }

    fn finish(self: Box<Self>) -> Vec<DerivedFileError> {
        self.errors
    }
}

/// For each of `columns`, the first of `leaves` from which it differs.
fn first_differences(
    view: &CollectionView,
    columns: &[OpenColumn],
    leaves: &[StoredLeaf],
) -> Vec<Option<u64>> {
    let mut reader = RowReader::new(columns.iter().map(|open| open.target.as_ref()));
    let mut differences = vec![None; columns.len()];
    for leaf in leaves {
        let document = leaf.record_document();
        // The check of the ledger reports a record that cannot be read.
        let record = document.as_ref().and_then(|document| to_encoded_record(leaf, document).ok());
        if let Some(record) = &record {
            reader.load_record(record.document.borrowed());
        }
        for (column_index, (open_column, difference)) in
            columns.iter().zip(&mut differences).enumerate()
        {
            let row_matches = |row: RowIndex, target: &Target| {
                let record_matches = |record: &EncodedRecord<'_>| {
                    let values = reader.values(column_index, target, record);
                    values
                        .ok()
                        .is_none_or(|values| open_column.column.is_consistent_with(row, &values))
                };
                record.as_ref().is_none_or(record_matches)
            };
            if difference.is_none() && !open_column.matches_leaf(view, leaf, row_matches) {
                *difference = Some(leaf.seq);
            }
        }
    }
    differences
}

impl OpenColumn {
    /// Whether the column matches `leaf`. `row_matches` compares a row with the values of a target in the leaf's
    /// document.
    fn matches_leaf(
        &self,
        view: &CollectionView,
        leaf: &StoredLeaf,
        row_matches: impl FnOnce(RowIndex, &Target) -> bool,
    ) -> bool {
        let row = (leaf.seq - self.file.seqs.start) as RowIndex;
        let Some(target) = &self.target else {
            return self.column.is_consistent_with(row, &previous_revision_distance(leaf).into());
        };
        match (leaf.kind, &leaf.body_slot, self.lacks_document[row as usize]) {
            (LeafKind::Record, LedgerBodySlot::Live { .. }, false) => row_matches(row, target),
            (LeafKind::Record, LedgerBodySlot::Live { .. }, true) => {
                view.collection.is_erased(leaf.seq)
            }
            // The record may have been erased since the file was made. The check of erasures finds out whether it was.
            (LeafKind::Record, ..) => true,
            (.., lacks_document) => lacks_document,
        }
    }
}
