//! Makes the column files of a stripe in one pass over its leaves, and stores them.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use super::plan::{Pass, column_name};
use super::{ColumnFile, erased_count_in, field_id};
use crate::disk::atomic_replace::{FileReplacement, ReplaceSync};
use crate::disk::if_exists::remove_if_exists;
use crate::document::Value;
use crate::error::{Error, IoResultExt, Result};
use crate::host::cancel::Cancellation;
use crate::host::sync::atomic::Ordering;
use crate::ledger::StoredLeaf;
use crate::proof::LeafKind;
use crate::query::PathValues;
use crate::query::column::{ColumnBuilder, RowReader};
use crate::shard::open_collection::OpenCollection;
use crate::shard::read::find::to_encoded_record;

/// The bytes that the different values of a column may have for each row.
const DISTINCT_VALUE_BYTES_PER_ROW: usize = 64;
/// A pass checks its memory and its cancellation after this many leaves.
const CHECK_INTERVAL_LEAVES: u64 = 64;

/// A file that is not stored yet.
pub(super) struct EncodedFile {
    pub file: ColumnFile,
    pub bytes: Vec<u8>,
}

/// A column that is being made.
struct PendingColumn {
    /// Its position in the columns of the pass.
    index: usize,
    builder: ColumnBuilder,
}

/// The value of a leaf in the column `REPLACED_DISTANCE_COLUMN`. An erased revision still replaces the one before it.
pub fn previous_revision_distance(leaf: &StoredLeaf) -> PathValues<'static> {
    let prev_seq = leaf.prev_seq.filter(|_| leaf.kind == LeafKind::Record);
    let distance =
        prev_seq.and_then(|prev_seq| i64::try_from(leaf.seq.checked_sub(prev_seq)?).ok());
    PathValues::One(Cow::Owned(distance.map_or(Value::Null, Value::Int)))
}

impl OpenCollection {
    /// Returns the files of a pass. If they need more than `memory_bytes_max`, the largest ones are left to the next
    /// pass. At least one is returned.
    pub(super) fn encode_files(
        &self,
        pass: &Pass,
        memory_bytes_max: u64,
        cancel: &dyn Cancellation,
    ) -> Result<Vec<EncodedFile>> {
        // The ledger hides the documents of these. If more are erased meanwhile, their removal deletes the files.
        let erased_count = erased_count_in(&self.erasures_including_pending(), &pass.seqs);
        let encode = |column: PendingColumn| {
            cancel.check()?;
            let name = column_name(&pass.columns[column.index]);
            let file = ColumnFile::new(field_id(name), pass.seqs.clone(), erased_count);
            let block_hash =
                file.last_block_hash(self)?.ok_or_else(|| self.missing_leaf_error(&pass.seqs))?;
            let bytes = file.encode(self, name, block_hash, column.builder);
            Ok(EncodedFile { file, bytes })
        };
        self.collect_rows(pass, memory_bytes_max, cancel)?.into_iter().map(encode).collect()
    }

    fn collect_rows(
        &self,
        pass: &Pass,
        memory_bytes_max: u64,
        cancel: &dyn Cancellation,
    ) -> Result<Vec<PendingColumn>> {
        let bytes_max = self.columns.stripe_rows() as usize * DISTINCT_VALUE_BYTES_PER_ROW;
        let new_column = |index| PendingColumn { index, builder: ColumnBuilder::new(bytes_max) };
        let mut columns: Vec<PendingColumn> = (0..pass.columns.len()).map(new_column).collect();
        let mut reader = RowReader::new(pass.columns.iter().map(Option::as_ref));
        let mut leaves = self.ledger.iter(pass.seqs.start);
        for seq in pass.seqs.clone() {
            if seq % CHECK_INTERVAL_LEAVES == 0 {
                cancel.check()?;
                drop_largest_columns(&mut columns, memory_bytes_max);
            }
            let leaf = leaves.next().transpose()?.filter(|leaf| leaf.seq == seq);
            let leaf = leaf.ok_or_else(|| self.missing_leaf_error(&pass.seqs))?;
            let document = leaf.record_document();
            let record =
                document.as_ref().map(|document| to_encoded_record(&leaf, document)).transpose()?;
            if let Some(document) = &document {
                reader.load_record(document.borrowed());
            }
            for PendingColumn { index, builder } in &mut columns {
                match (&pass.columns[*index], &record) {
                    (None, _) => builder.push(&previous_revision_distance(&leaf).into()),
                    (Some(target), Some(record)) => {
                        builder.push(&reader.values(*index, target, record)?)
                    }
                    (Some(_), None) => builder.push_leaf_without_document(),
                }
            }
        }
        Ok(columns)
    }

    fn missing_leaf_error(&self, seqs: &Range<u64>) -> Error {
        Error::corrupt(&self.dir, 0, format!("the ledger lacks a leaf before {}", seqs.end))
    }

    /// Keeps the file in memory if it has no value, unless its field is among the `storable` ones.
    pub(super) fn store_file(&self, encoded: EncodedFile, storable: &[u64]) -> Result<()> {
        let EncodedFile { mut file, bytes } = encoded;
        let vfs = &**self.columns.shared.file_pool.vfs();
        if storable.contains(&file.field_id) || file.has_values(self) {
            // A power loss may take the file away, but must not damage it.
            let path = self.column_path(&file);
            let write_result =
                FileReplacement::new(&path).sync(ReplaceSync::ContentOnly).write(vfs, &bytes);
            write_result.inspect_err(|_| {
                self.columns.may_have_orphan_files.store(true, Ordering::Release)
            })?;
        } else {
            file.in_memory_content = Some(bytes.into());
        }
        let mut files = self.columns.files.lock();
        let replaced_file =
            files.get_or_insert_default().insert(file.field_id_and_first_seq(), Arc::new(file));
        drop(files);
        replaced_file.map_or(Ok(()), |file| remove_if_exists(vfs, &self.column_path(&file)))
    }

    /// Users may delete the folder at any time, so each step calls this.
    pub(super) fn create_columns_dir(&self) -> Result<()> {
        let dir = self.columns_dir();
        self.columns.shared.file_pool.vfs().create_dir(&dir).during("create folder", &dir)?;
        self.columns.mark_folder_exists();
        Ok(())
    }
}

fn drop_largest_columns(columns: &mut Vec<PendingColumn>, memory_bytes_max: u64) {
    let memory_bytes = |column: &PendingColumn| column.builder.memory_bytes();
    while columns.len() > 1
        && columns.iter().map(memory_bytes).sum::<u64>() > memory_bytes_max
        && let Some(largest) = (0..columns.len()).max_by_key(|at| memory_bytes(&columns[*at]))
    {
        columns.remove(largest);
    }
}
