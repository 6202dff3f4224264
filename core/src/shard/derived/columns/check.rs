//! Compares the column files of a collection with its leaves. A changed column would change counts and sums, and hide
//! records from queries, although every proof is right.

use std::sync::Arc;

use crate::error::{Code, Error, Result};
use crate::host::parallel::Workers;
use crate::ledger::{BodySlot, StoredLeaf};
use crate::proof::LeafKind;
use crate::query::column::{Column, RowIndex, RowReader};
use crate::query::{EncodedRecord, Target};
use crate::shard::columns::{ColumnFile, REPLACES, replaced_distance};
use crate::shard::derived::{DerivedCheck, DerivedFileError, check_in_chunks};
use crate::shard::read::find::query_record;
use crate::shard::state::CollectionView;
use crate::sorting::ColdSort;

/// The comparison for one collection. It holds the columns of one stripe at a time.
pub(in crate::shard) struct ColumnCheck<'v> {
    view: &'v CollectionView,
    /// The files that are not open yet, in descending order of their first leaf.
    unopened: Vec<Arc<ColumnFile>>,
    open_columns: Vec<OpenColumn>,
    flaws: Vec<DerivedFileError>,
}

/// A column that is being compared.
struct OpenColumn {
    file: Arc<ColumnFile>,
    field: String,
    /// `None` for [`REPLACES`].
    target: Option<Target>,
    column: Column,
    /// Whether each row has no document.
    is_gap: Vec<bool>,
}

impl<'v> ColumnCheck<'v> {
    /// Begins before the leaves are read.
    pub fn new(view: &'v CollectionView) -> Result<Self> {
        let mut unopened: Vec<_> = view.collection.column_files()?.values().cloned().collect();
        unopened.cold_sort_by_key(|file| std::cmp::Reverse(file.seqs.start));
        Ok(ColumnCheck { view, unopened, open_columns: Vec::new(), flaws: Vec::new() })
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
        let invalid =
            |_| Error::corrupt(&collection.column_path(file), 0, "the column has an invalid field");
        let target =
            (field != REPLACES).then(|| Target::parse(&field).map_err(invalid)).transpose()?;
        let mut is_gap = vec![false; column.rows()];
        column.gaps().for_each(|gap| is_gap[gap].fill(true));
        self.open_columns.push(OpenColumn { file: file.clone(), field, target, column, is_gap });
        Ok(())
    }

    /// Opens the files that have the leaf `seq`, and closes all others. Returns the next leaf at which they change.
    fn move_to(&mut self, seq: u64) -> u64 {
        let collection = &self.view.collection;
        self.open_columns.retain(|open| seq < open.file.seqs.end);
        while let Some(file) = self.unopened.pop_if(|file| file.seqs.start <= seq) {
            if seq < file.seqs.end
                && let Err(error) = self.open_file(&file)
            {
                self.flaws.push(DerivedFileError {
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
        let open = &self.open_columns;
        let pieces =
            check_in_chunks(leaves, workers, |leaves| first_differences(view, open, leaves))?;
        for (column, open) in std::mem::take(&mut self.open_columns).into_iter().enumerate() {
            let Some(seq) = pieces.iter().find_map(|piece| piece[column]) else {
                self.open_columns.push(open);
                continue;
            };
            let error = Error::new(
                Code::Corrupt,
                format!("the column of {} differs from the record", open.field),
            );
            let file = view.collection.column_path(&open.file);
            self.flaws.push(DerivedFileError { file, seq: Some(seq), error });
            view.collection.discard_column(&open.file);
        }
        Ok(())
    }
}

impl DerivedCheck for ColumnCheck<'_> {
    /// A file with a flaw is not used any more, and a writer makes it again.
    fn add_leaves(&mut self, mut leaves: &[StoredLeaf], workers: &Workers) -> Result<()> {
        while let Some(first) = leaves.first() {
            let end_seq = self.move_to(first.seq);
            let count = leaves.partition_point(|leaf| leaf.seq < end_seq).max(1);
            self.compare(&leaves[..count], workers)?;
            leaves = &leaves[count..];
        }
        Ok(())
    }

    fn finish(self: Box<Self>) -> Vec<DerivedFileError> {
        self.flaws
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
        let record = document.as_ref().and_then(|document| query_record(leaf, document).ok());
        if let Some(record) = &record {
            reader.load_record(record.document.borrowed());
        }
        for (column_index, (open, difference)) in columns.iter().zip(&mut differences).enumerate() {
            let row_matches = |row: RowIndex, target: &Target| {
                let row_matches = |record: &EncodedRecord<'_>| {
                    let values = reader.values(column_index, target, record);
                    values.ok().is_none_or(|values| open.column.is_consistent_with(row, &values))
                };
                record.as_ref().is_none_or(row_matches)
            };
            if difference.is_none() && !open.matches_leaf(view, leaf, row_matches) {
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
            return self.column.is_consistent_with(row, &replaced_distance(leaf).into());
        };
        match (leaf.kind, &leaf.slot, self.is_gap[row as usize]) {
            (LeafKind::Record, BodySlot::Live { .. }, false) => row_matches(row, target),
            (LeafKind::Record, BodySlot::Live { .. }, true) => view.collection.is_erased(leaf.seq),
            // The record may have been erased since the file was made. The check of erasures finds out whether it was.
            (LeafKind::Record, ..) => true,
            (.., is_gap) => is_gap,
        }
    }
}
