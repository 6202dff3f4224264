//! Builds column files. One step chooses the fields, deletes the files of all others, and builds the missing files of
//! one stripe, in one pass over its leaves. The newest stripes come first, because most queries concern them. During
//! an import and during shutdown, a step runs several passes at once, each on its own thread.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use super::demand::AverageLeafSize;
use super::{ColumnFile, ColumnFileMap, REPLACED_DISTANCE_COLUMN, erased_count_in, field_id};
use crate::collection::CollectionDescriptor;
use crate::collection::column_policy::ColumnPolicy;
use crate::disk::atomic_replace::{FileReplacement, ReplaceSync};
use crate::disk::if_exists::remove_if_exists;
use crate::document::Value;
use crate::error::{Code, Error, IoResultExt, Result};
use crate::host::cancel::{CancelFlag, Cancellation};
use crate::host::parallel::Workers;
use crate::host::sync::atomic::Ordering;
use crate::ledger::StoredLeaf;
use crate::proof::LeafKind;
use crate::query::column::{ColumnBuilder, RowReader};
use crate::query::{PathValues, Target};
use crate::shard::environment::ShardEnv;
use crate::shard::environment::column_context::{COLUMN_MEMORY_DIVISOR, ROW_MEMORY_BYTES};
use crate::shard::open_collection::OpenCollection;
use crate::shard::read::find::to_encoded_record;
use crate::shard::state::CollectionView;

/// The bytes that the different values of a column may have for each row.
const DISTINCT_VALUE_BYTES_PER_ROW: usize = 64;
/// Columns are built only while the disk has free space for this many full WALs, so that they never fill it.
const FREE_WAL_COUNT_MIN: u64 = 4;

/// What a column contains: the values of a field, or with `None` those of [`REPLACED_DISTANCE_COLUMN`].
type ColumnTarget = Option<Target>;
/// The leaves of a stripe, and columns that it lacks.
type StripePass = (Range<u64>, Vec<ColumnTarget>);

fn column_name(column: &ColumnTarget) -> &str {
    column.as_ref().map_or(REPLACED_DISTANCE_COLUMN, Target::as_str)
}

/// The value of a leaf in the column [`REPLACED_DISTANCE_COLUMN`]. An erased revision still replaces the one before it.
pub fn previous_revision_distance(leaf: &StoredLeaf) -> PathValues<'static> {
    let prev_seq = leaf.prev_seq.filter(|_| leaf.kind == LeafKind::Record);
    let distance =
        prev_seq.and_then(|prev_seq| i64::try_from(leaf.seq.checked_sub(prev_seq)?).ok());
    PathValues::One(Cow::Owned(distance.map_or(Value::Null, Value::Int)))
}

impl OpenCollection {
    /// Whether the collection has columns or is imported into, or `descriptor` names some.
    pub(in crate::shard) fn may_have_columns(&self, descriptor: &CollectionDescriptor) -> bool {
        descriptor.settings.columns.is_some()
            || self.columns.has_folder.load(Ordering::Relaxed)
            || self.columns.has_import_begun()
    }
}

impl CollectionView {
    /// Runs one step, and returns whether another one is needed. During shutdown, only named fields get files, except
    /// after an import, an erasure or a repair.
    pub(in crate::shard) fn build_columns(
        &self,
        env: &ShardEnv,
        is_closing: bool,
        cancel: &dyn Cancellation,
    ) -> Result<bool> {
        let collection = &self.collection;
        let _build_guard = collection.columns.build_lock.lock();
        // A purge may have deleted the files since the view was taken.
        if collection.is_dropped.load(Ordering::Acquire) {
            return Ok(false);
        }
        // Choose the fields that get columns, and delete the files of all others.
        let policy = ColumnPolicy::parse(self.descriptor.settings.columns.as_deref())?;
        let automatic_fields = self.automatic_fields(env, &policy, is_closing)?;
        let mut columns: Vec<ColumnTarget> =
            policy.named_fields().iter().chain(&automatic_fields).cloned().map(Some).collect();
        if self.descriptor.settings.revisions && !columns.is_empty() {
            columns.push(None);
        }
        let wanted_field_ids: Vec<u64> =
            columns.iter().map(|column_target| field_id(column_name(column_target))).collect();
        // The files in memory are made again as soon as they may be stored.
        // The name of a field may be stored only if the settings name it, or a record has a value for it.
        let storable_field_ids = collection.storable_field_ids(&self.descriptor.settings)?;
        collection.retain_columns(|file| {
            wanted_field_ids.contains(&file.field_id)
                && (file.in_memory_content.is_none()
                    || !storable_field_ids.contains(&file.field_id))
        })?;
        if is_closing && !collection.columns.should_build_all_at_close() {
            columns.retain(|column_target| {
                column_target
                    .as_ref()
                    .map_or(!policy.named_fields().is_empty(), |it| !automatic_fields.contains(it))
            });
        }
        // Plan as many passes over stripes as fit into the memory budget.
        let column_memory_bytes = collection.columns.stripe_rows() * ROW_MEMORY_BYTES;
        let fields_max =
            (env.tuning.memory_bytes / COLUMN_MEMORY_DIVISOR / column_memory_bytes).max(1) as usize;
        let is_urgent = is_closing || collection.columns.has_import_begun();
        let workers = Workers::for_host(&env.host).at_most(if is_urgent { usize::MAX } else { 1 });
        let mut passes =
            collection.plan_next_passes(&columns, is_closing, fields_max, workers.count())?;
        // During shutdown, writes need no more memory.
        let mut remaining_fields = if is_closing { 2 * fields_max } else { fields_max };
        passes.retain(|(_, fields)| {
            let fits = fields.len() <= remaining_fields;
            remaining_fields = remaining_fields.saturating_sub(fields.len());
            fits
        });
        if passes.is_empty() {
            collection.columns.demand.lock().scanned_records = 0;
            return Ok(false);
        }
        // Encode the columns, in parallel if there are several passes.
        env.check_reserve_unused()?;
        collection.check_space(
            env,
            "making columns",
            FREE_WAL_COUNT_MIN * env.tuning.log_bytes_max,
        )?;
        let results = match &passes[..] {
            [pass] => vec![collection.encode_files(pass, cancel)],
            // A database that is closed after an import needs these files anyway, so they are not cancelled.
            _ => workers.map_owned(&passes, |pass| {
                Ok(collection.encode_files(pass, &CancelFlag::default()))
            })?,
        };
        // Write the files. A damaged stripe is remembered, and does not stop the others.
        for ((seqs, _), files) in passes.iter().zip(results) {
            match files {
                Err(error) if error.code() == Code::Corrupt => {
                    env.file_pool.damage_registry().report(&error);
                    collection.columns.demand.lock().damaged_stripes.push(seqs.start);
                }
                files => collection.write_files(files?, &storable_field_ids)?,
            }
        }
        env.worker_health.record_progress();
        Ok(true)
    }

    /// The fields that have columns because queries use them, or because they were imported.
    fn automatic_fields(
        &self,
        env: &ShardEnv,
        policy: &ColumnPolicy,
        is_closing: bool,
    ) -> Result<Vec<Target>> {
        let collection = &self.collection;
        let mut bytes_per_row_by_field = Vec::new();
        let stripe_rows = collection.columns.stripe_rows();
        let end_seq = collection.ledger.position().end_seq;
        let imported_seqs = collection.columns.demand.lock().take_import_range_to_sample(
            end_seq,
            stripe_rows,
            is_closing,
        );
        let mut suggested =
            imported_seqs.map_or(Ok(Vec::new()), |seqs| self.frequent_fields(seqs))?;
        let lost_field_ids = std::mem::take(&mut collection.columns.demand.lock().lost_field_ids);
        if !lost_field_ids.is_empty() {
            let frequent = self.frequent_fields(0..end_seq)?.into_iter();
            suggested.extend(
                frequent.filter(|target| lost_field_ids.contains(&field_id(target.as_str()))),
            );
        }
        let files = collection.column_files()?;
        let files: Vec<&Arc<ColumnFile>> = files.values().collect();
        for field_files in files.chunk_by(|a, b| a.field_id == b.field_id) {
            let Some(target) = collection.target_of(field_files)? else { continue };
            // The values of a short stripe repeat less, so whole ones show better what a field needs.
            let rows_max =
                field_files.iter().map(|file| file.row_count()).max().unwrap_or(stripe_rows);
            let full_stripes = field_files.iter().filter(|file| file.row_count() == rows_max);
            let bytes = full_stripes
                .clone()
                .map(|file| file.size_bytes(collection))
                .sum::<Result<u64>>()?;
            bytes_per_row_by_field
                .push((target, bytes as f64 / (full_stripes.count() as u64 * rows_max) as f64));
        }
        let average_leaf_size = AverageLeafSize {
            stored_bytes: collection.ledger.bytes_on_disk() as f64 / end_seq.max(1) as f64,
            document_bytes: self.body_bytes as f64 / self.end_seq.max(1) as f64,
        };
        let now_us = env.host.clock.monotonic_us();
        let mut demand = collection.columns.demand.lock();
        demand.update_sizes(&bytes_per_row_by_field, &suggested);
        Ok(demand.choose_fields(
            |target| policy.allows_automatic_column(target),
            average_leaf_size,
            now_us,
        ))
    }
}

impl OpenCollection {
    /// The field of these files. `None` if they have [`REPLACED_DISTANCE_COLUMN`], or if none can be read.
    fn target_of(&self, files: &[&Arc<ColumnFile>]) -> Result<Option<Target>> {
        let Some(first_field_id) = files
            .first()
            .map(|it| it.field_id)
            .filter(|id| *id != field_id(REPLACED_DISTANCE_COLUMN))
        else {
            return Ok(None);
        };
        if let Some(target) = self.columns.demand.lock().target_of(first_field_id) {
            return Ok(Some(target));
        }
        for file in files {
            match file.read(self) {
                Ok(Some(content)) => return Ok(Target::parse(&content.field).ok()),
                Ok(None) => {}
                Err(error) if error.code() == Code::Unsupported => {}
                Err(error) if error.code() == Code::Corrupt => {
                    self.columns.shared.file_pool.damage_registry().report(&error);
                }
                Err(error) => return Err(error),
            }
            self.columns.unregister_file(file);
        }
        Ok(None)
    }

    /// The next `pass_count_max` passes, each for at most `fields_max` columns.
    fn plan_next_passes(
        &self,
        columns: &[ColumnTarget],
        is_closing: bool,
        fields_max: usize,
        pass_count_max: usize,
    ) -> Result<Vec<StripePass>> {
        let files = self.column_files()?;
        let stripe_rows = self.columns.stripe_rows();
        let end_seq = self.ledger.position().end_seq;
        let demand = self.columns.demand.lock();
        let last_stripe = end_seq / stripe_rows * stripe_rows..end_seq;
        let plan_pass = |seqs: Range<u64>, is_due: &dyn Fn(u64) -> bool| {
            let is_missing = |column_target: &&ColumnTarget| {
                covered_end(&files, column_target, &seqs) < seqs.end
            };
            let missing: Vec<ColumnTarget> = columns.iter().filter(is_missing).cloned().collect();
            let covered_end_seq = missing
                .iter()
                .map(|column_target| covered_end(&files, column_target, &seqs))
                .min()?;
            (is_due(covered_end_seq) && !demand.damaged_stripes.contains(&seqs.start))
                .then_some((seqs, missing))
        };
        let is_last_due = |covered_end_seq: u64| {
            let has_enough_rows =
                end_seq - covered_end_seq >= self.columns.min_leaves_for_columns();
            let is_worth_building = demand.is_worth_building(end_seq - last_stripe.start)
                && end_seq >= self.columns.min_leaves_for_columns();
            is_worth_building
                || (has_enough_rows && (is_closing || covered_end_seq == last_stripe.start))
        };
        // Whole stripes come first. They show better how large the columns of a field are.
        let full_stripes = (0..end_seq / stripe_rows)
            .rev()
            .map(|number| number * stripe_rows..(number + 1) * stripe_rows);
        let full_stripes = full_stripes.filter_map(|seqs| plan_pass(seqs, &|_| true));
        let passes = full_stripes.chain(plan_pass(last_stripe.clone(), &is_last_due)).flat_map(
            |(seqs, missing_columns)| {
                let columns_per_pass =
                    missing_columns.len().div_ceil(missing_columns.len().div_ceil(fields_max));
                missing_columns
                    .chunks(columns_per_pass)
                    .map(|chunk| (seqs.clone(), chunk.to_vec()))
                    .collect::<Vec<_>>()
            },
        );
        Ok(passes.take(pass_count_max).collect())
    }

    /// Returns the files of a pass, each with its bytes.
    fn encode_files(
        &self,
        pass: &StripePass,
        cancel: &dyn Cancellation,
    ) -> Result<Vec<(ColumnFile, Vec<u8>)>> {
        // The ledger hides the documents of these. If more are erased meanwhile, their removal deletes the files.
        let (seqs, columns) = pass;
        let erased_count = erased_count_in(&self.erasures_including_pending(), &pass.0);
        let encode = |(column_target, builder)| {
            let file =
                ColumnFile::new(field_id(column_name(column_target)), seqs.clone(), erased_count);
            let block_hash =
                file.last_block_hash(self)?.ok_or_else(|| self.missing_leaf_error(seqs))?;
            let bytes = file.encode(self, column_name(column_target), block_hash, builder);
            Ok((file, bytes))
        };
        columns.iter().zip(self.collect_rows(seqs, columns, cancel)?).map(encode).collect()
    }

    /// Keeps a file in memory if it has no value, unless its field is among the `storable` ones.
    fn write_files(&self, files: Vec<(ColumnFile, Vec<u8>)>, storable: &[u64]) -> Result<()> {
        let vfs = &**self.columns.shared.file_pool.vfs();
        let dir = self.columns_dir();
        // Users may delete the folder at any time.
        vfs.create_dir(&dir).during("create folder", &dir)?;
        self.columns.mark_folder_exists();
        for (mut file, bytes) in files {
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
            replaced_file.map_or(Ok(()), |file| remove_if_exists(vfs, &self.column_path(&file)))?;
        }
        Ok(())
    }

    fn collect_rows(
        &self,
        seqs: &Range<u64>,
        columns: &[ColumnTarget],
        cancel: &dyn Cancellation,
    ) -> Result<Vec<ColumnBuilder>> {
        let bytes_max = self.columns.stripe_rows() as usize * DISTINCT_VALUE_BYTES_PER_ROW;
        let mut builders: Vec<ColumnBuilder> =
            columns.iter().map(|_| ColumnBuilder::new(bytes_max)).collect();
        let mut reader = RowReader::new(columns.iter().map(Option::as_ref));
        let mut leaves = self.ledger.iter(seqs.start);
        for seq in seqs.clone() {
            cancel.check()?;
            let leaf = leaves.next().transpose()?.filter(|leaf| leaf.seq == seq);
            let leaf = leaf.ok_or_else(|| self.missing_leaf_error(seqs))?;
            let document = leaf.record_document();
            let record =
                document.as_ref().map(|document| to_encoded_record(&leaf, document)).transpose()?;
            if let Some(document) = &document {
                reader.load_record(document.borrowed());
            }
            for (column, (column_target, builder)) in columns.iter().zip(&mut builders).enumerate()
            {
                match (column_target, &record) {
                    (None, _) => builder.push(&previous_revision_distance(&leaf).into()),
                    (Some(target), Some(record)) => {
                        builder.push(&reader.values(column, target, record)?)
                    }
                    (Some(_), None) => builder.push_leaf_without_document(),
                }
            }
        }
        Ok(builders)
    }

    fn missing_leaf_error(&self, seqs: &Range<u64>) -> Error {
        Error::corrupt(&self.dir, 0, format!("the ledger lacks a leaf before {}", seqs.end))
    }
}

/// The end of the leaves of a stripe that a column has.
fn covered_end(files: &ColumnFileMap, column: &ColumnTarget, seqs: &Range<u64>) -> u64 {
    let file = files.get(&(field_id(column_name(column)), seqs.start));
    file.filter(|file| !file.is_outdated()).map_or(seqs.start, |file| file.seqs.end)
}
