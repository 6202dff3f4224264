//! One step of the background work on the columns of a collection. It chooses the fields, deletes the files of all
//! others, and makes the missing files of one stripe. During an import and while the database closes, it makes those
//! of several stripes, each on its own thread.

use std::sync::Arc;

use super::demand::{AverageRecordSize, ColumnSize, ExistingColumn};
use super::pass::EncodedFile;
use super::plan::{Pass, Planner, StripeChanges};
use super::sampling::first_recent_seq;
use super::{ColumnFile, REPLACED_DISTANCE_COLUMN, SampleKey, erased_count_in, field_id};
use crate::collection::column_policy::ColumnPolicy;
use crate::error::{Code, Error, Result};
use crate::host::archive_bypass::try_without_archive;
use crate::host::cancel::Cancellation;
use crate::host::parallel::Workers;
use crate::host::sync::atomic::Ordering;
use crate::query::Target;
use crate::shard::environment::ShardEnv;
use crate::shard::environment::column_context::{COLUMN_MEMORY_DIVISOR, ROW_MEMORY_BYTES};
use crate::shard::environment::paced_queue::NextStep;
use crate::shard::open_collection::OpenCollection;
use crate::shard::state::CollectionView;

/// Columns are built only while the disk has free space for this many full WALs, so that they never fill it.
const FREE_WAL_COUNT_MIN: u64 = 4;
/// The memory for each row of a typical column that is being made. It decides only how many passes run at once.
const TYPICAL_ROW_MEMORY_BYTES: u64 = 20;

/// The state of one step.
struct BuildStep<'a> {
    view: &'a CollectionView,
    collection: &'a OpenCollection,
    env: &'a ShardEnv,
    cancel: &'a dyn Cancellation,
    /// When closing must end, in monotonic microseconds. `None` if the database is not closing.
    close_deadline_us: Option<u64>,
    policy: ColumnPolicy,
    changes: StripeChanges,
    end_seq: u64,
    archived_end_seq: u64,
}

impl CollectionView {
    /// Runs one step. `close_deadline_us` is set while the database closes.
    pub(in crate::shard) fn build_columns(
        &self,
        env: &ShardEnv,
        close_deadline_us: Option<u64>,
        cancel: &dyn Cancellation,
    ) -> Result<NextStep> {
        let collection = &*self.collection;
        let _build_guard = collection.columns.build_lock.lock();
        // A purge may have deleted the files since the view was taken.
        if collection.is_dropped.load(Ordering::Acquire) {
            return Ok(NextStep::None);
        }
        let changes = collection.columns.changes.lock().clone();
        let step = BuildStep {
            view: self,
            collection,
            env,
            cancel,
            close_deadline_us,
            policy: ColumnPolicy::parse(self.descriptor.settings.columns.as_deref())?,
            changes,
            end_seq: collection.ledger.position().end_seq,
            archived_end_seq: collection.ledger.archived_end_seq()?,
        };
        match step.run() {
            // A segment has moved to the archive while the step read it. The next plan leaves it out.
            Err(_) if collection.ledger.archived_end_seq()? > step.archived_end_seq => {
                Ok(NextStep::Soon)
            }
            result => result,
        }
    }
}

impl BuildStep<'_> {
    fn run(&self) -> Result<NextStep> {
        let collection = self.collection;
        let columns = &collection.columns;
        // Choose the fields that get columns, and delete the files of all others.
        let existing_columns = self.existing_columns()?;
        columns.demand.lock().set_existing_columns(&existing_columns, self.end_seq);
        self.sample_if_due()?;
        let record_size = self.average_record_size()?;
        let fields = self.choose_fields(record_size);
        let wanted_ids = self.column_ids(&fields);
        let storable_ids = collection.storable_field_ids(&self.view.descriptor.settings)?;
        // The files in memory are made again as soon as they may be stored.
        collection.retain_columns(|file| {
            wanted_ids.contains(&file.field_id)
                && (file.in_memory_content.is_none() || !storable_ids.contains(&file.field_id))
        })?;

        // Plan the passes.
        let workers = self.workers(wanted_ids.len());
        let (required_fields, other_fields): (Vec<Target>, Vec<Target>) =
            fields.into_iter().partition(|field| self.is_required(field));
        let passes = self.plan(&required_fields, &other_fields, workers.count())?;
        if passes.is_empty() {
            columns.demand.lock().scanned_records = 0;
            let mut changes = columns.changes.lock();
            changes.lost_stripes.retain(|seq| !self.changes.lost_stripes.contains(seq));
            return Ok(NextStep::None);
        }
        self.check_space(&required_fields)?;

        // Encode the files. The first one of a field shows whether its column fits, before anything is stored.
        let files = self.encode(&passes, &workers)?;
        let is_complete = passes.iter().any(|pass| pass.is_final && !pass.is_catching_up)
            && files.len() == passes.iter().map(|pass| pass.columns.len()).sum::<usize>();
        for EncodedFile { file, bytes } in &files {
            if let Some(size) = self.column_size(bytes.len() as u64, live_row_count(file)) {
                columns.demand.lock().record_first_size(file.field_id, size);
            }
        }
        let wanted_ids = self.column_ids(&self.choose_fields(record_size));
        collection.create_columns_dir()?;
        for encoded in files.into_iter().filter(|it| wanted_ids.contains(&it.file.field_id)) {
            self.cancel.check()?;
            collection.store_file(encoded, &storable_ids)?;
        }
        self.env.worker_health.record_progress();

        if is_complete && !self.is_closing() {
            // Urgent work ends here. Under steady writes it would otherwise make the last stripe again without a pause.
            columns.demand.lock().scanned_records = 0;
            columns.shared.queue.add(collection.id, false);
            return Ok(NextStep::None);
        }
        let is_catching_up = passes.iter().all(|pass| pass.is_catching_up);
        Ok(if is_catching_up { NextStep::Throttled } else { NextStep::Soon })
    }

    fn is_closing(&self) -> bool {
        self.close_deadline_us.is_some()
    }

    fn may_catch_up(&self) -> bool {
        self.env.should_catch_up_columns && !self.is_closing()
    }

    fn is_required(&self, field: &Target) -> bool {
        let now_us = self.env.host.clock.monotonic_us();
        self.policy.named_fields().contains(field)
            || (!self.is_closing()
                && self.collection.columns.demand.lock().is_requested(field, now_us))
    }

    /// The named fields, and the automatic ones that fit.
    fn choose_fields(&self, record_size: AverageRecordSize) -> Vec<Target> {
        let is_allowed = |target: &Target| self.policy.allows_automatic_column(target);
        let now_us = self.env.host.clock.monotonic_us();
        let automatic_fields =
            self.collection.columns.demand.lock().choose_fields(is_allowed, record_size, now_us);
        [self.policy.named_fields(), &automatic_fields].concat()
    }

    /// The ids of the columns that queries on `fields` need.
    fn column_ids(&self, fields: &[Target]) -> Vec<u64> {
        let needs_revisions = self.view.descriptor.settings.revisions && !fields.is_empty();
        let names = fields.iter().map(Target::as_str);
        names.chain(needs_revisions.then_some(REPLACED_DISTANCE_COLUMN)).map(field_id).collect()
    }

    /// Finds the common fields again if the ledger has grown, or the setting has changed.
    fn sample_if_due(&self) -> Result<()> {
        let columns = &self.collection.columns;
        let tail_rows = columns.min_leaves_for_columns();
        let key = SampleKey { tail_number: self.end_seq / tail_rows, policy: self.policy.clone() };
        let is_due = self.collection.is_large(self.env)
            && !self.policy.forbids_others()
            && (self.may_catch_up() || self.changes.has_due_stripes(self.end_seq, tail_rows))
            && columns.last_sample.lock().as_ref() != Some(&key);
        if !is_due {
            return Ok(());
        }
        let first_seq = first_recent_seq(self.end_seq, columns.stripe_rows());
        let seqs = first_seq.max(self.archived_end_seq)..self.end_seq;
        match without_archive(|| self.view.common_fields(seqs, &self.policy)) {
            Ok(fields) => columns.demand.lock().set_common_fields(&fields),
            // The other stripes still get the columns of the last sample.
            Err(error) if error.code() == Code::Corrupt => {
                self.env.file_pool.damage_registry().report(&error)
            }
            Err(error) => return Err(error),
        }
        *columns.last_sample.lock() = Some(key);
        Ok(())
    }

    fn existing_columns(&self) -> Result<Vec<ExistingColumn>> {
        let collection = self.collection;
        let recent_seq = first_recent_seq(self.end_seq, collection.columns.stripe_rows());
        let files = collection.column_files()?;
        let files: Vec<&Arc<ColumnFile>> = files.values().collect();
        let mut existing_columns = Vec::new();
        for field_files in files.chunk_by(|a, b| a.field_id == b.field_id) {
            let Some(target) = collection.target_of(field_files)? else { continue };
            let mut bytes = 0;
            for file in field_files {
                self.cancel.check()?;
                bytes += file.size_bytes(collection)?;
            }
            let row_count = field_files.iter().map(|file| live_row_count(file)).sum();
            let recent_files =
                &field_files[field_files.partition_point(|file| file.seqs.start < recent_seq)..];
            existing_columns.push(ExistingColumn {
                target,
                size: self.column_size(bytes, row_count),
                has_vanished: !recent_files.is_empty()
                    && !recent_files.iter().any(|file| file.has_values(collection)),
            });
        }
        Ok(existing_columns)
    }

    /// `None` for so few rows that the headers of the files would decide the size.
    fn column_size(&self, bytes: u64, row_count: u64) -> Option<ColumnSize> {
        let bytes_per_row = bytes as f64 / row_count as f64;
        (row_count >= self.collection.columns.min_leaves_for_columns())
            .then_some(ColumnSize { bytes_per_row, end_seq: self.end_seq })
    }

    fn average_record_size(&self) -> Result<AverageRecordSize> {
        let ledger = &self.collection.ledger;
        let archived_bytes = ledger.archived_part()?.map_or(0, |part| part.bytes);
        let erased_count = erased_count_in(&self.collection.erasures.load(), &(0..self.end_seq));
        let live_count = self.end_seq.saturating_sub(erased_count).max(1);
        Ok(AverageRecordSize {
            stored_bytes: (ledger.bytes_on_disk() + archived_bytes) as f64 / live_count as f64,
            document_bytes: self.view.body_bytes as f64 / self.view.end_seq.max(1) as f64,
        })
    }

    /// The memory for all passes of the step.
    fn memory_bytes(&self) -> u64 {
        let bytes = self.env.tuning.memory_bytes / COLUMN_MEMORY_DIVISOR;
        // While the database closes, writes need no more memory.
        if self.is_closing() { 2 * bytes } else { bytes }
    }

    /// One worker for each pass. There are several only if a caller waits.
    fn workers(&self, column_count: usize) -> Workers {
        let columns = &self.collection.columns;
        let row_bytes = ROW_MEMORY_BYTES.max(column_count as u64 * TYPICAL_ROW_MEMORY_BYTES);
        let pass_count = self.memory_bytes() / (row_bytes * columns.stripe_rows());
        let is_awaited = self.is_closing() || columns.has_import_begun();
        Workers::for_host(&self.env.host).at_most(if is_awaited { pass_count as usize } else { 1 })
    }

    fn plan(
        &self,
        required_fields: &[Target],
        other_fields: &[Target],
        pass_count_max: usize,
    ) -> Result<Vec<Pass>> {
        let columns = &self.collection.columns;
        let stripe_rows = columns.stripe_rows();
        let tail_rows = columns.min_leaves_for_columns();
        let has_written = self.changes.first_due_seq(self.end_seq, tail_rows).is_some();
        let is_tail_queried = columns.demand.lock().is_worth_building(self.end_seq % stripe_rows);
        let planner = Planner {
            files: &self.collection.column_files()?,
            changes: &self.changes,
            required_fields,
            other_fields,
            has_revisions: self.view.descriptor.settings.revisions,
            may_catch_up: self.may_catch_up(),
            should_complete_tail: is_tail_queried || (self.is_closing() && has_written),
            end_seq: self.end_seq,
            archived_end_seq: self.archived_end_seq,
            stripe_rows,
            tail_rows,
        };
        Ok(planner.next_passes(pass_count_max))
    }

    /// Fails if the disk is nearly full. Then deletes the columns of archived stripes that are not required, because
    /// they grow without a limit while the archive keeps the local ledger small.
    fn check_space(&self, required_fields: &[Target]) -> Result<()> {
        let needed_bytes = FREE_WAL_COUNT_MIN * self.env.tuning.log_bytes_max;
        let result = self
            .env
            .check_reserve_unused()
            .and_then(|()| self.collection.check_space(self.env, "making columns", needed_bytes));
        if result.is_err() {
            let required_ids = self.column_ids(required_fields);
            self.collection.retain_columns(|file| {
                file.seqs.end > self.archived_end_seq || required_ids.contains(&file.field_id)
            })?;
        }
        result
    }

    /// Runs the passes. A damaged stripe is remembered, and does not stop the others.
    fn encode(&self, passes: &[Pass], workers: &Workers) -> Result<Vec<EncodedFile>> {
        let collection = self.collection;
        let memory_bytes = self.memory_bytes() / passes.len() as u64;
        // Closing completes a pass that has begun for an import or a named field, but does not wait for a guess.
        let is_awaited =
            collection.columns.has_import_begun() || !self.policy.named_fields().is_empty();
        let deadline_us = self.close_deadline_us.filter(|_| !is_awaited).unwrap_or(u64::MAX);
        let clock = &*self.env.host.clock;
        let check_deadline = || {
            if clock.monotonic_us() < deadline_us {
                return Ok(());
            }
            Err(Error::new(Code::Closed, "the database is being closed"))
        };
        let run_pass = |pass: &Pass, cancel: &dyn Cancellation| {
            let encode = || collection.encode_files(pass, memory_bytes, cancel);
            if pass.may_fetch { encode() } else { without_archive(encode) }
        };
        let results = match passes {
            [pass] => vec![run_pass(pass, &|| self.cancel.check().and_then(|()| check_deadline()))],
            _ => workers.map_owned(passes, |pass| Ok(run_pass(pass, &check_deadline)))?,
        };
        let mut files = Vec::new();
        for (pass, result) in passes.iter().zip(results) {
            match result {
                Err(error) if error.code() == Code::Corrupt => {
                    self.env.file_pool.damage_registry().report(&error);
                    collection.columns.changes.lock().damaged_stripes.insert(pass.seqs.start);
                }
                result => files.extend(result?),
            }
        }
        Ok(files)
    }
}

/// Runs `read`, but fails instead of fetching an archived segment.
fn without_archive<T>(read: impl FnOnce() -> Result<T>) -> Result<T> {
    try_without_archive(read).unwrap_or_else(|| {
        Err(Error::new(Code::Internal, "making columns of local records has needed the archive"))
    })
}

fn live_row_count(file: &ColumnFile) -> u64 {
    file.row_count().saturating_sub(file.erased_count)
}

impl OpenCollection {
    /// The field of these files. `None` if they have [`REPLACED_DISTANCE_COLUMN`], or if none can be read.
    fn target_of(&self, files: &[&Arc<ColumnFile>]) -> Result<Option<Target>> {
        let id = files.first().map(|file| file.field_id);
        let Some(id) = id.filter(|id| *id != field_id(REPLACED_DISTANCE_COLUMN)) else {
            return Ok(None);
        };
        if let Some(target) = self.columns.demand.lock().target_of(id) {
            return Ok(Some(target));
        }
        for file in files {
            match file.field_name(self) {
                Ok(Some(name)) => return Ok(Target::parse(&name).ok()),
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
}
