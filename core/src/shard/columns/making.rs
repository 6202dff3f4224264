//! Making column files. One step chooses the fields, deletes the files of all others, and makes the missing files of one
//! stripe, in one pass over its leaves. The newest stripes come first, because most questions concern them.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use super::queue::{MEMORY_SHARE, ROW_MEMORY_BYTES};
use super::{ColumnFile, Files, REPLACES, erased_in, field_id};
use crate::collection::Descriptor;
use crate::collection::columns::ColumnChoice;
use crate::collection::query::column::{Builder, RowValues};
use crate::collection::query::{Reached, Target};
use crate::disk::found::remove_found;
use crate::disk::replace::{Replacement, Synced};
use crate::document::Value;
use crate::error::{Code, Error, Result, Storage};
use crate::host::cancel::Cancel;
use crate::host::sync::atomic::Ordering;
use crate::ledger::StoredLeaf;
use crate::proof::LeafKind;
use crate::shard::environment::Environment;
use crate::shard::open_collection::OpenCollection;
use crate::shard::read::find::encoded;
use crate::shard::state::View;

/// The bytes that the different values of a column may have for each row.
const ROW_VALUE_BYTES: usize = 64;
/// Columns are only made while the disk has room for so many full logs. They must not be what fills it.
const FREE_LOGS_MIN: u64 = 4;

/// What a column contains: the values of a field, or with `None` those of [`REPLACES`].
type Wanted = Option<Target>;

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
    /// Returns whether another step is needed. While the database is closed, only named fields get files, except after an import.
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
        let choice = ColumnChoice::parse(self.descriptor.settings.columns.as_deref())?;
        let used = self.used_fields(env, &choice)?;
        let mut wanted: Vec<Wanted> =
            choice.named().iter().chain(&used).cloned().map(Some).collect();
        if self.descriptor.settings.revisions && !wanted.is_empty() {
            wanted.push(None);
        }
        let ids: Vec<u64> = wanted.iter().map(|one| field_id(name(one))).collect();
        collection.keep_columns(|file| ids.contains(&file.field))?;
        if is_closing && !collection.columns.has_import() {
            wanted.retain(|one| {
                one.as_ref().map_or(!choice.named().is_empty(), |it| !used.contains(it))
            });
        }
        let Some((seqs, mut missing)) = collection.next_stripe(&wanted, is_closing)? else {
            collection.columns.demand.lock().missed = 0;
            return Ok(false);
        };
        collection.check_space(env, "making columns", FREE_LOGS_MIN * env.tuning.log_bytes_max)?;
        let one_bytes = collection.columns.stripe_rows() * ROW_MEMORY_BYTES;
        missing.truncate((env.tuning.memory_bytes / MEMORY_SHARE / one_bytes).max(1) as usize);
        match collection.make_files(&seqs, &missing, cancel) {
            Err(error) if error.code() == Code::Corrupt => {
                env.pool.damages().note(&error);
                collection.columns.demand.lock().damaged.push(seqs.start);
            }
            made => made?,
        }
        env.workers.advance();
        Ok(true)
    }

    /// The fields that have columns because queries use them, or because they were imported.
    fn used_fields(&self, env: &Environment, choice: &ColumnChoice) -> Result<Vec<Target>> {
        let (collection, mut sizes) = (&self.collection, Vec::new());
        let (rows, end_seq) =
            (collection.columns.stripe_rows(), collection.ledger.position().end_seq);
        let imported = collection.columns.demand.lock().take_import(end_seq, rows);
        let offered = imported.map(|seqs| self.usual_fields(seqs)).transpose()?;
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
        let leaf_bytes = collection.ledger.bytes_on_disk() as f64 / end_seq.max(1) as f64;
        let (now_us, mut demand) =
            (env.host.clock.monotonic_us(), collection.columns.demand.lock());
        demand.note_files(&sizes, &offered.unwrap_or_default());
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

    /// The leaves of the next stripe that needs files, and the columns that it lacks.
    fn next_stripe(
        &self,
        wanted: &[Wanted],
        is_closing: bool,
    ) -> Result<Option<(Range<u64>, Vec<Wanted>)>> {
        let (files, rows) = (self.column_files()?, self.columns.stripe_rows());
        let (end_seq, demand) = (self.ledger.position().end_seq, self.columns.demand.lock());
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
        let mut whole = (0..end_seq / rows).rev().map(|number| number * rows..(number + 1) * rows);
        Ok(whole
            .find_map(|seqs| lacking(seqs, &|_| true))
            .or_else(|| lacking(last.clone(), &is_last_due)))
    }

    fn make_files(&self, seqs: &Range<u64>, wanted: &[Wanted], cancel: &dyn Cancel) -> Result<()> {
        // The ledger hides the documents of these. If more are erased meanwhile, their removal deletes the files.
        let erased = erased_in(&self.erasures_for_table(), seqs);
        let builders = self.collect_rows(seqs, wanted, cancel)?;
        let (vfs, dir) = (&**self.columns.work.pool.vfs(), self.columns_dir());
        if !self.columns.has_folder.load(Ordering::Relaxed) {
            vfs.create_dir(&dir).during("create folder", &dir)?;
            self.columns.note_folder();
        }
        for (one, builder) in wanted.iter().zip(builders) {
            let file = ColumnFile::new(field_id(name(one)), seqs.clone(), erased);
            let head = file.head(self)?.ok_or_else(|| self.ends_early(seqs))?;
            let (path, bytes) =
                (self.column_path(&file), file.encode(self, name(one), head, builder));
            // A power loss may take the file away, but must not damage it.
            let written = Replacement::of(&path).synced(Synced::Content).write(vfs, &bytes);
            written.inspect_err(|_| self.columns.has_strays.store(true, Ordering::Release))?;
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
        let mut leaves = self.ledger.iter(seqs.start, true);
        for seq in seqs.clone() {
            cancel.check()?;
            let leaf = leaves.next().transpose()?.filter(|leaf| leaf.seq == seq);
            let leaf = leaf.ok_or_else(|| self.ends_early(seqs))?;
            let document = leaf.record_document();
            let record = document.as_ref().map(|document| encoded(&leaf, document)).transpose()?;
            for (one, builder) in wanted.iter().zip(&mut builders) {
                match (one, &record) {
                    (None, _) => builder.push(&replaced_distance(&leaf).into()),
                    (Some(target), Some(record)) => builder.push(&RowValues::of(record, target)?),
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
