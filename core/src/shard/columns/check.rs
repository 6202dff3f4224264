//! Compares the column files of a collection with its leaves. A changed column would change counts and sums, and hide
//! records from queries, although every proof is right.

use std::sync::Arc;

use crate::collection::query::Target;
use crate::collection::query::column::{Column, Row, RowValues};
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::ledger::{Slot, StoredLeaf};
use crate::proof::LeafKind;
use crate::shard::columns::{ColumnFile, REPLACES, replaced_distance};
use crate::shard::derived::{Check, Flaw};
use crate::shard::read::find::encoded;
use crate::shard::state::View;
use crate::sorting::ColdSort;

/// The comparison for one collection. It holds the columns of one stripe at a time.
pub(in crate::shard) struct ColumnCheck<'v> {
    view: &'v View,
    /// The files that were not begun, the first ones last.
    waiting: Vec<Arc<ColumnFile>>,
    open: Vec<Open>,
    flaws: Vec<Flaw>,
}

/// A column that is being compared.
struct Open {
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
    pub fn new(view: &'v View) -> Result<Self> {
        let mut waiting: Vec<_> = view.collection.column_files()?.values().cloned().collect();
        waiting.cold_sort_by_key(|file| std::cmp::Reverse(file.seqs.start));
        Ok(ColumnCheck { view, waiting, open: Vec::new(), flaws: Vec::new() })
    }

    fn begin(&mut self, file: &Arc<ColumnFile>) -> Result<()> {
        let collection = &self.view.collection;
        // Queries do not use such a file either.
        let Some(content) = file.read(collection)?.filter(|_| collection.knows_erasures_of(file))
        else {
            return Ok(());
        };
        let (field, column) = (content.field, content.column);
        let invalid =
            |_| Error::corrupt(&collection.column_path(file), 0, "the column has an invalid field");
        let target =
            (field != REPLACES).then(|| Target::parse(&field).map_err(invalid)).transpose()?;
        let mut is_gap = vec![false; column.rows()];
        column.gaps().for_each(|gap| is_gap[gap].fill(true));
        self.open.push(Open { file: file.clone(), field, target, column, is_gap });
        Ok(())
    }
}

impl Check for ColumnCheck<'_> {
    /// A file with a flaw is not used any more, and a writer makes it again.
    fn add_leaf(&mut self, leaf: &StoredLeaf) {
        let collection = &self.view.collection;
        self.open.retain(|open| leaf.seq < open.file.seqs.end);
        while let Some(file) = self.waiting.pop_if(|file| file.seqs.start <= leaf.seq) {
            if leaf.seq < file.seqs.end
                && let Err(error) = self.begin(&file)
            {
                self.flaws.push(Flaw { file: collection.column_path(&file), seq: None, error });
                collection.discard_column(&file);
            }
        }
        for open in self.open.extract_if(.., |open| !open.agrees(self.view, leaf)) {
            let error = Error::new(
                Code::Corrupt,
                format!("the column of {} differs from the record", open.field),
            );
            self.flaws.push(Flaw {
                file: collection.column_path(&open.file),
                seq: Some(leaf.seq),
                error,
            });
            collection.discard_column(&open.file);
        }
    }

    fn finish(self: Box<Self>) -> Vec<Flaw> {
        self.flaws
    }
}

impl Open {
    fn agrees(&self, view: &View, leaf: &StoredLeaf) -> bool {
        let row = (leaf.seq - self.file.seqs.start) as Row;
        let Some(target) = &self.target else {
            return self.column.has(row, &replaced_distance(leaf).into());
        };
        match (leaf.kind, &leaf.slot, self.is_gap[row as usize]) {
            (LeafKind::Record, Slot::Live { body, .. }, false) => {
                let document = Document::from_trusted(body.clone());
                let has = |record| Ok(self.column.has(row, &RowValues::of(&record, target)?));
                // The check of the ledger reports a document that cannot be read.
                encoded(leaf, &document).and_then(has).unwrap_or(true)
            }
            (LeafKind::Record, Slot::Live { .. }, true) => view.collection.is_erased(leaf.seq),
            // The record may have been erased since the file was made. The check of erasures finds out whether it was.
            (LeafKind::Record, ..) => true,
            (.., is_gap) => is_gap,
        }
    }
}
