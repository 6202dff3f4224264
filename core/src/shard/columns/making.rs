//! Builds column files. One step chooses the fields, deletes the files of all others, and builds the missing files of
//! one stripe, in one pass over its leaves. The newest stripes come first, because most queries concern them. During
//! an import and during shutdown, a step runs several passes at once, each on its own thread.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use super::demand::LeafBytes;
use super::{ColumnFile, Files, REPLACES, erased_in, field_id};
use crate::collection::Descriptor;
use crate::collection::columns::ColumnChoice;
use crate::disk::found::remove_found;
use crate::disk::replace::{Replacement, Synced};
use crate::document::Value;
use crate::error::{Code, Error, Result, Storage};
use crate::host::cancel::{Cancel, CancelFlag};
use crate::host::parallel::Workers;
use crate::host::sync::atomic::Ordering;
use crate::ledger::StoredLeaf;
use crate::proof::LeafKind;
use crate::query::column::{Builder, RowReader};
use crate::query::{Reached, Target};
use crate::shard::environment::Environment;
use crate::shard::environment::column_queue::{MEMORY_SHARE, ROW_MEMORY_BYTES};
use crate::shard::open_collection::OpenCollection;
use crate::shard::read::find::encoded;
use crate::shard::state::View;

/// The bytes that the different values of a column may have for each row.
const ROW_VALUE_BYTES: usize = 64;
/// Columns are built only while the disk has free space for this many full WALs, so that they never fill it.
const FREE_LOGS_MIN: u64 = 4;

/// What a column contains: the values of a field, or with `None` those of [`REPLACES`].
type Wanted = Option<Target>;
/// The leaves of a stripe, and columns that it lacks.
type Pass = (Range<u64>, Vec<Wanted>);

fn name(wanted: &Wanted) -> &str {
    wanted.as_ref().map_or(REPLACES, Target::as_str)
}

/// The value of a leaf in the column [`REPLACES`]. An erased revision still replaces the one before it.
pub fn replaced_distance(leaf: &StoredLeaf) -> Reached<'static> {
    let prev_seq = leaf.prev_seq.filter(|_| leaf.kind == LeafKind::Record);
    let distance =
        prev_seq.and_then(|prev_seq| i64::try_from(leaf.seq.checked_sub(prev_seq)?).ok());
    Reached::One(Cow::Owned(distance.map_or(Value::Null, Value::Int)))
}

impl OpenCollection {
    /// Whether the collection has columns or is imported into, or `descriptor` names some.
    pub(in crate::shard) fn may_have_columns(&self, descriptor: &Descriptor) -> bool {
        descriptor.settings.columns.is_some()
            || self.columns.has_folder.load(Ordering::Relaxed)
            || self.columns.has_import()
    }
}

impl View {
    /// Runs one step, and returns whether another one is needed. During shutdown, only named fields get files, except
    /// after an import, an erasure or a repair.
    pub(in crate::shard) fn make_columns(
        &self,
        env: &Environment,
        is_closing: bool,
        cancel: &dyn Cancel,
    ) -> Result<bool> {
        let collection = &self.collection;
        let _turn = collection.columns.turn.lock();
        // A purge may have deleted the files since the view was taken.
        if collection.dropped.load(Ordering::Acquire) {
            return Ok(false);
        }
        // Choose the fields that get columns, and delete the files of all others.
        let choice = ColumnChoice::parse(self.descriptor.settings.columns.as_deref())?;
        let used = self.used_fields(env, &choice, is_closing)?;
        let mut wanted: Vec<Wanted> =
            choice.named().iter().chain(&used).cloned().map(Some).collect();
        if self.descriptor.settings.revisions && !wanted.is_empty() {
            wanted.push(None);
        }
        let ids: Vec<u64> = wanted.iter().map(|one| field_id(name(one))).collect();
        // The files in memory are made again as soon as they may be stored.
        let storable = collection.storable_fields(&self.descriptor.settings)?;
        collection.keep_columns(|file| {
            ids.contains(&file.field)
                && (file.unstored.is_none() || !storable.contains(&file.field))
        })?;
        if is_closing && !collection.columns.are_all_due() {
            wanted.retain(|one| {
                one.as_ref().map_or(!choice.named().is_empty(), |it| !used.contains(it))
            });
        }
        // Plan as many passes over stripes as fit into the memory budget.
        let one_bytes = collection.columns.stripe_rows() * ROW_MEMORY_BYTES;
        let fields_max = (env.tuning.memory_bytes / MEMORY_SHARE / one_bytes).max(1) as usize;
        let is_urgent = is_closing || collection.columns.has_import();
        let workers = Workers::of(&env.host).at_most(if is_urgent { usize::MAX } else { 1 });
        let mut passes =
            collection.next_passes(&wanted, is_closing, fields_max, workers.count())?;
        // During shutdown, writes need no more memory.
        let mut fields_left = if is_closing { 2 * fields_max } else { fields_max };
        passes.retain(|(_, fields)| {
            let fits = fields.len() <= fields_left;
            fields_left = fields_left.saturating_sub(fields.len());
            fits
        });
        if passes.is_empty() {
            collection.columns.demand.lock().missed = 0;
            return Ok(false);
        }
        // Encode the columns, in parallel if there are several passes.
        collection.check_space(env, "making columns", FREE_LOGS_MIN * env.tuning.log_bytes_max)?;
        let made = match &passes[..] {
            [pass] => vec![collection.encode_files(pass, cancel)],
            // A database that is closed after an import needs these files anyway, so they are not cancelled.
            _ => workers.map_each(&passes, |pass| {
                Ok(collection.encode_files(pass, &CancelFlag::default()))
            })?,
        };
        // Write the files. A damaged stripe is remembered, and does not stop the others.
        for ((seqs, _), files) in passes.iter().zip(made) {
            match files {
                Err(error) if error.code() == Code::Corrupt => {
                    env.pool.damages().note(&error);
                    collection.columns.demand.lock().damaged.push(seqs.start);
                }
                files => collection.write_files(files?, &storable)?,
            }
        }
        env.workers.advance();
        Ok(true)
    }

    /// The fields that have columns because queries use them, or because they were imported.
    fn used_fields(
        &self,
        env: &Environment,
        choice: &ColumnChoice,
        is_closing: bool,
    ) -> Result<Vec<Target>> {
        let collection = &self.collection;
        let mut sizes = Vec::new();
        let rows = collection.columns.stripe_rows();
        let end_seq = collection.ledger.position().end_seq;
        let imported = collection.columns.demand.lock().take_import(end_seq, rows, is_closing);
        let mut offered = imported.map_or(Ok(Vec::new()), |seqs| self.usual_fields(seqs))?;
        let lost = std::mem::take(&mut collection.columns.demand.lock().lost_fields);
        if !lost.is_empty() {
            let usual = self.usual_fields(0..end_seq)?.into_iter();
            offered.extend(usual.filter(|target| lost.contains(&field_id(target.as_str()))));
        }
        let files = collection.column_files()?;
        let files: Vec<&Arc<ColumnFile>> = files.values().collect();
        for of_field in files.chunk_by(|a, b| a.field == b.field) {
            let Some(target) = collection.target_of(of_field)? else { continue };
            // The values of a short stripe repeat less, so whole ones show better what a field needs.
            let longest = of_field.iter().map(|file| file.rows()).max().unwrap_or(rows);
            let whole = of_field.iter().filter(|file| file.rows() == longest);
            let bytes = whole.clone().map(|file| file.bytes(collection)).sum::<Result<u64>>()?;
            sizes.push((target, bytes as f64 / (whole.count() as u64 * longest) as f64));
        }
        let leaf_bytes = LeafBytes {
            stored: collection.ledger.bytes_on_disk() as f64 / end_seq.max(1) as f64,
            document: self.body_bytes as f64 / self.end_seq.max(1) as f64,
        };
        let now_us = env.host.clock.monotonic_us();
        let mut demand = collection.columns.demand.lock();
        demand.note_files(&sizes, &offered);
        Ok(demand.chosen(|target| choice.leaves_open(target), leaf_bytes, now_us))
    }
}

impl OpenCollection {
    /// The field of these files. `None` if they have [`REPLACES`], or if none can be read.
    fn target_of(&self, files: &[&Arc<ColumnFile>]) -> Result<Option<Target>> {
        let Some(field) = files.first().map(|it| it.field).filter(|id| *id != field_id(REPLACES))
        else {
            return Ok(None);
        };
        if let Some(target) = self.columns.demand.lock().target_of(field) {
            return Ok(Some(target));
        }
        for file in files {
            match file.read(self) {
                Ok(Some(content)) => return Ok(Target::parse(&content.field).ok()),
                Ok(None) => {}
                Err(error) if error.code() == Code::Unsupported => {}
                Err(error) if error.code() == Code::Corrupt => {
                    self.columns.work.pool.damages().note(&error);
                }
                Err(error) => return Err(error),
            }
            self.columns.forget(file);
        }
        Ok(None)
    }

    /// The next `count` passes, each for at most `fields_max` columns.
    fn next_passes(
        &self,
        wanted: &[Wanted],
        is_closing: bool,
        fields_max: usize,
        count: usize,
    ) -> Result<Vec<Pass>> {
        let files = self.column_files()?;
        let rows = self.columns.stripe_rows();
        let end_seq = self.ledger.position().end_seq;
        let demand = self.columns.demand.lock();
        let last = end_seq / rows * rows..end_seq;
        let lacking = |seqs: Range<u64>, is_due: &dyn Fn(u64) -> bool| {
            let lacks = |one: &&Wanted| covered_end(&files, one, &seqs) < seqs.end;
            let missing: Vec<Wanted> = wanted.iter().filter(lacks).cloned().collect();
            let covered = missing.iter().map(|one| covered_end(&files, one, &seqs)).min()?;
            (is_due(covered) && !demand.damaged.contains(&seqs.start)).then_some((seqs, missing))
        };
        let is_last_due = |covered: u64| {
            let is_much = end_seq - covered >= self.columns.rows_min();
            let is_worth =
                demand.is_worth(end_seq - last.start) && end_seq >= self.columns.rows_min();
            is_worth || (is_much && (is_closing || covered == last.start))
        };
        // Whole stripes come first. They show better how large the columns of a field are.
        let whole = (0..end_seq / rows).rev().map(|number| number * rows..(number + 1) * rows);
        let whole = whole.filter_map(|seqs| lacking(seqs, &|_| true));
        let passes = whole.chain(lacking(last.clone(), &is_last_due)).flat_map(|(seqs, all)| {
            let size = all.len().div_ceil(all.len().div_ceil(fields_max));
            all.chunks(size).map(|some| (seqs.clone(), some.to_vec())).collect::<Vec<_>>()
        });
        Ok(passes.take(count).collect())
    }

    /// Returns the files of a pass, each with its bytes.
    fn encode_files(&self, pass: &Pass, cancel: &dyn Cancel) -> Result<Vec<(ColumnFile, Vec<u8>)>> {
        // The ledger hides the documents of these. If more are erased meanwhile, their removal deletes the files.
        let (seqs, wanted) = pass;
        let erased = erased_in(&self.erasures_for_table(), &pass.0);
        let encode = |(one, builder)| {
            let file = ColumnFile::new(field_id(name(one)), seqs.clone(), erased);
            let head = file.head(self)?.ok_or_else(|| self.ends_early(seqs))?;
            let bytes = file.encode(self, name(one), head, builder);
            Ok((file, bytes))
        };
        wanted.iter().zip(self.collect_rows(seqs, wanted, cancel)?).map(encode).collect()
    }

    /// Keeps a file in memory if it has no value, unless its field is among the `storable` ones.
    fn write_files(&self, files: Vec<(ColumnFile, Vec<u8>)>, storable: &[u64]) -> Result<()> {
        let vfs = &**self.columns.work.pool.vfs();
        let dir = self.columns_dir();
        // Users may delete the folder at any time.
        vfs.create_dir(&dir).during("create folder", &dir)?;
        self.columns.note_folder();
        for (mut file, bytes) in files {
            if storable.contains(&file.field) || file.has_values(self) {
                // A power loss may take the file away, but must not damage it.
                let path = self.column_path(&file);
                let written = Replacement::of(&path).synced(Synced::Content).write(vfs, &bytes);
                written.inspect_err(|_| self.columns.has_strays.store(true, Ordering::Release))?;
            } else {
                file.unstored = Some(bytes.into());
            }
            let mut files = self.columns.files.lock();
            let shorter = files.get_or_insert_default().insert(file.key(), Arc::new(file));
            drop(files);
            shorter.map_or(Ok(()), |file| remove_found(vfs, &self.column_path(&file)))?;
        }
        Ok(())
    }

    fn collect_rows(
        &self,
        seqs: &Range<u64>,
        wanted: &[Wanted],
        cancel: &dyn Cancel,
    ) -> Result<Vec<Builder>> {
        let bytes_max = self.columns.stripe_rows() as usize * ROW_VALUE_BYTES;
        let mut builders: Vec<Builder> = wanted.iter().map(|_| Builder::new(bytes_max)).collect();
        let mut reader = RowReader::new(wanted.iter().map(Option::as_ref));
        let mut leaves = self.ledger.iter(seqs.start, true);
        for seq in seqs.clone() {
            cancel.check()?;
            let leaf = leaves.next().transpose()?.filter(|leaf| leaf.seq == seq);
            let leaf = leaf.ok_or_else(|| self.ends_early(seqs))?;
            let document = leaf.record_document();
            let record = document.as_ref().map(|document| encoded(&leaf, document)).transpose()?;
            if let Some(document) = &document {
                reader.begin(document.borrowed());
            }
            for (column, (one, builder)) in wanted.iter().zip(&mut builders).enumerate() {
                match (one, &record) {
                    (None, _) => builder.push(&replaced_distance(&leaf).into()),
                    (Some(target), Some(record)) => {
                        builder.push(&reader.values(column, target, record)?)
                    }
                    (Some(_), None) => builder.push_gap(),
                }
            }
        }
        Ok(builders)
    }

    fn ends_early(&self, seqs: &Range<u64>) -> Error {
        Error::corrupt(&self.dir, 0, format!("the ledger lacks a leaf before {}", seqs.end))
    }
}

/// The end of the leaves of a stripe that a column has.
fn covered_end(files: &Files, wanted: &Wanted, seqs: &Range<u64>) -> u64 {
    let file = files.get(&(field_id(name(wanted)), seqs.start));
    file.filter(|file| !file.is_outdated()).map_or(seqs.start, |file| file.seqs.end)
}
