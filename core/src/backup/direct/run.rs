//! Drives one attempt of a direct backup. The node that does this handles only the catalog and the states.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;

use super::catalog::{Catalog, Form, ListedState, Piece, SentLog, SentState, digest_of};
use super::objects::{Packer, StoredObject, Unpacker};
use super::outdated::Outdated;
use super::part::{self, Delivery, Examined, Gap, Growth, LogEnd};
use super::salvage::salvage_catalog;
use super::{Attempt, Bucket, Head, Sent};
use crate::backup::original::{Original, Originals};
use crate::backup::partial::not_further;
use crate::backup::{BackupManager, BackupReport, CUTS_MAX, is_damage_of, is_lost, newer};
use crate::collection::CollectionId;
use crate::disk::encryption::WrappedKey;
use crate::disk::fields::Field;
use crate::error::{Code, Error, Reason, Result};
use crate::host::supervision;
use crate::ledger::{Depth, Reference};
use crate::proof::Positions;
use crate::shard::Shard;
use crate::shard::environment::Environment;
use crate::shard::environment::level::Level;
use crate::shard::incarnation::Cut;

/// The most logs or gaps that one call to a group names.
const LOGS_OF_CALL_MAX: usize = 64;
/// The progress is stored at this interval, so that an interruption loses little work.
const PROGRESS_US: u64 = 300 * 1_000_000;

/// The leaders of the groups of a database.
pub trait Leaders {
    /// Takes a consistent snapshot of all groups except `skipped_groups`. This ends their blocks.
    fn cut(&self, without: &[u32]) -> Result<Originals>;

    /// Lets a group compare logs with their earlier ends.
    fn examine(&self, group: u32, growths: Vec<Growth>) -> Result<Vec<Examined>>;

    /// Lets groups pack and store their first gaps, all at the same time. With `uses_references`, they do not copy
    /// archived segments.
    fn send(
        &self,
        bucket: &dyn Bucket,
        packer: &Packer,
        refers: bool,
        gaps: Vec<(u32, Vec<Gap>)>,
    ) -> Vec<Result<Delivery>>;
}

/// A database outside of a cluster is its only group.
impl Leaders for BackupManager<'_> {
    fn cut(&self, without: &[u32]) -> Result<Originals> {
        without.first().map_or(Ok(()), |group| Err(not_further(*group)))?;
        self.scope.check_one_group("backed up")?;
        let cut = Cut::everywhere(self.shard)?;
        if cut.state.groups().is_some() {
            let detail = "the database has shards, which only its cluster can back up";
            return Err(Error::new(Code::PreconditionFailed, detail));
        }
        let collections = Original::all_of(self.shard, &cut)?.into_iter().map(|it| (0, it));
        Ok(Originals { time_us: cut.time_us, collections: collections.collect(), partial: None })
    }

    fn examine(&self, _: u32, growths: Vec<Growth>) -> Result<Vec<Examined>> {
        growths.iter().map(|growth| part::examine(self.shard, growth)).collect()
    }

    fn send(
        &self,
        bucket: &dyn Bucket,
        packer: &Packer,
        refers: bool,
        gaps: Vec<(u32, Vec<Gap>)>,
    ) -> Vec<Result<Delivery>> {
        let send = |(_, gaps): (u32, Vec<Gap>)| {
            let (delivery, objects) =
                part::pack(self.shard, packer, &gaps, (!refers).then_some(bucket))?;
            bucket.put(objects).map(|()| delivery)
        };
        gaps.into_iter().map(send).collect()
    }
}

impl BackupManager<'_> {
    /// Stores the objects of the next direct backup. In a cluster, the leader of each group sends its own blocks.
    ///
    /// - `integrity_violation`: the backup has records that this database does not have;
    /// - `corrupt`: a block of the database, or the catalog of the backup is damaged;
    /// - `unavailable`: the bucket or a group does not respond.
    pub fn send_direct(&self, attempt: &Attempt<'_>) -> Result<Sent> {
        self.scope.check_writable()?;
        match self.scope.other_groups() {
            Some(others) => others.send_backup(attempt),
            None => send_with(self.shard, self, attempt),
        }
    }
}

/// [`BackupManager::send_direct`] with these leaders. `root` is group 0 on this machine.
pub fn send_with(root: &Shard, leaders: &dyn Leaders, attempt: &Attempt<'_>) -> Result<Sent> {
    let mut run = Run::begin(&root.env, leaders, attempt)?;
    // The size of a bucket is unknown.
    run.refers = run.env.archive.settings().refers(run.has_references);
    run.can_copy = root.env.levels.all_read(Level::OwnedArchives);
    let error = match run.complete() {
        Err(error) if error.code() == Code::Unavailable && run.has_progress => error,
        done => return done,
    };
    Err(match run.note_progress() {
        Ok(()) => error,
        Err(_) => error.note("the next attempt sends the last blocks again"),
    })
}

/// An attempt in progress.
struct Run<'a> {
    env: &'a Environment,
    leaders: &'a dyn Leaders,
    attempt: &'a Attempt<'a>,
    catalog: Catalog,
    /// The catalog that it continues, until its pieces have been used to fill gaps.
    outdated: Option<Outdated<'a>>,
    packer: Packer,
    wrapped_key: Option<WrappedKey>,
    report: BackupReport,
    /// Whether the last backup has references to archived segments.
    has_references: bool,
    /// Whether this backup replaces its copies of archived segments by references.
    refers: bool,
    /// Whether all leaders can copy archived segments. Earlier versions always refer to them.
    can_copy: bool,
    /// Whether pieces were sent since the progress was stored.
    has_progress: bool,
    /// When the progress is stored next, in monotonic microseconds.
    progress_us: u64,
}

impl<'a> Run<'a> {
    /// Reads the catalog that the attempt continues, and chooses the key.
    fn begin(
        env: &'a Environment,
        leaders: &'a dyn Leaders,
        attempt: &'a Attempt<'a>,
    ) -> Result<Self> {
        // Begin with an empty catalog and without a key.
        let database_id = env.database_id;
        let address = attempt.bucket.address();
        env.archive.check_backup(address, attempt.base.is_none())?;
        let mut run = Run {
            env,
            leaders,
            attempt,
            catalog: Catalog { database_id, logs: BTreeMap::new(), states: BTreeMap::new() },
            outdated: None,
            packer: Packer { prefix: attempt.prefix.to_owned(), key: None },
            wrapped_key: attempt.base.and_then(|head| head.key.clone()),
            report: BackupReport::default(),
            has_references: false,
            refers: false,
            can_copy: false,
            has_progress: false,
            progress_us: env.host.clock.monotonic_us() + PROGRESS_US,
        };
        // Load the catalog and the key of the backup that this attempt continues.
        let mut earlier = None;
        if let Some(head) = attempt.base {
            let unpacker = Unpacker::new(&env.host, attempt.bucket, head, false)?;
            run.catalog = match is_held(attempt, &head.catalog) {
                true => unpacker.read(&head.catalog)?,
                false => salvage_catalog(attempt, &unpacker, head, database_id)?,
            };
            run.has_references = run.catalog.pieces().any(Piece::is_reference);
            run.packer.key.clone_from(&unpacker.key);
            let logs = run.catalog.logs.clone();
            let key = unpacker.key.clone();
            let own = Unpacker::with_key(attempt.bucket, key);
            run.outdated = Some(Outdated { unpacker: own, logs, erased: BTreeMap::new() });
            earlier = Some(unpacker);
        }
        if run.catalog.database_id != database_id {
            let other = run.catalog.database_id;
            return Err(Error::invalid(format!(
                "{address} has the backups of another database, {other}; use another bucket or prefix"
            )));
        }
        // A rule of the bucket may have deleted old objects.
        run.catalog.states.retain(|_, state| is_held(attempt, &state.object));

        // The run is ready, unless the backup needs a new key.
        let encryption = env.host.vfs.encryption();
        let next = encryption.map(|it| it.next_backup_key(&env.dir, run.wrapped_key.as_ref()));
        let Some((key, wrapped)) = next.transpose()?.flatten() else { return Ok(run) };
        // Another key needs all pieces again, and groups that are left out cannot send theirs.
        if earlier.is_some() && !attempt.without.is_empty() {
            let detail = format!(
                "the backup in {address} is not encrypted, and only a complete backup can encrypt it; use a new prefix"
            );
            let has_key = run.wrapped_key.is_some();
            return if has_key {
                Ok(run)
            } else {
                Err(Error::new(Code::PreconditionFailed, detail))
            };
        }
        // Switch to the new key. All pieces have to be sent again, and the earlier states are
        // encrypted with it now.
        run.packer.key = Some(key);
        run.wrapped_key = Some(wrapped);
        run.catalog.logs.values_mut().for_each(|log| log.pieces.clear());
        if let Some(earlier) = earlier {
            for (time_us, listed) in std::mem::take(&mut run.catalog.states) {
                let object = run.store(&earlier.read::<SentState>(&listed.object)?)?;
                run.catalog.states.insert(time_us, ListedState { object, ..listed });
            }
        }
        Ok(run)
    }

    /// Takes snapshots until the pieces are complete for one of them.
    fn complete(&mut self) -> Result<Sent> {
        let known: BTreeSet<CollectionId> = self.catalog.logs.keys().copied().collect();
        let mut left_out = BTreeSet::new();
        for _ in 0..CUTS_MAX {
            let mut cut = self.leaders.cut(self.attempt.without)?;
            cut.collections.retain(|(_, it)| !left_out.contains(&it.descriptor.id));
            self.report.left_out = left_out.len() as u64;
            let advanced = self.advance(&cut);
            let has_advanced = advanced.is_ok();
            match advanced.and_then(|()| self.drop_references(&cut)).and_then(|()| self.fill(&cut))
            {
                Ok(true) => return self.finish(cut),
                // A restored database must have the erasure of each missing document. The next snapshot contains it.
                Ok(false) => {}
                Err(error) if error.code() == Code::Conflict => {}
                Err(error) if has_advanced && is_lost(&error) && self.fill_from_outdated()? => {}
                Err(error) => {
                    // Skip a damaged collection if it is purged and no earlier backup has it.
                    let bucket = Path::new(self.attempt.bucket.address());
                    let logs = self.catalog.logs.iter();
                    let mut ids = logs
                        .filter(|(_, it)| it.original.is_purged() && !it.gaps().is_empty())
                        .map(|(id, _)| *id);
                    let found =
                        ids.find(|id| !known.contains(id) && is_damage_of(*id, &error, bucket));
                    let id = found.ok_or(error)?;
                    self.catalog.logs.remove(&id);
                    left_out.insert(id);
                }
            }
        }
        let detail =
            "records are erased or collections move faster than a backup can follow; try again";
        Err(Error::new(Code::Unavailable, detail))
    }

    /// Fills gaps from the last backup, after a leader has failed to read their leaves. Returns whether it has filled
    /// one.
    fn fill_from_outdated(&mut self) -> Result<bool> {
        // A backup with references must not hide that an object is lost.
        let Some(outdated) = self.outdated.take().filter(|_| !self.refers) else {
            return Ok(false);
        };
        outdated.fill(&self.env.host, self.attempt.bucket, &self.packer, &mut self.catalog.logs)
    }

    /// Checks that the logs of `snapshot` continue those in the catalog, and removes the pieces that have to be sent
    /// again.
    fn advance(&mut self, cut: &Originals) -> Result<()> {
        let attempt = self.attempt;
        let mismatch = |what: String| newer(Path::new(attempt.bucket.address()), what);
        let ids: BTreeSet<CollectionId> =
            cut.collections.iter().map(|(_, original)| original.descriptor.id).collect();
        for (_, log) in self.catalog.logs.iter().filter(|(id, _)| !ids.contains(*id)) {
            // The earlier states need its pieces, and it cannot send any.
            if cut.partial.is_none() || !log.gaps().is_empty() {
                let name = &log.original.descriptor.name;
                return Err(mismatch(format!("collection {name:?} is missing")));
            }
        }
        // Find the logs that their leaders have to compare with the catalog.
        let mut changed = BTreeMap::<u32, Vec<(Growth, &Original)>>::new();
        for (group, original) in &cut.collections {
            let now = LogEnd::of(original);
            let new = || SentLog { original: original.clone(), pieces: BTreeMap::new() };
            let log = self.catalog.logs.entry(now.id).or_insert_with(new);
            log.pieces.retain(|_, piece| is_held(attempt, &piece.object));
            let before = LogEnd::of(&log.original);
            // Segments can move to the archive and back while a log stays the same. Sending one piece again would save
            // little.
            match before.head == now.head && log.pieces.len() < 2 {
                true => log.advance(original.clone(), &Positions::default()),
                false => {
                    changed.entry(*group).or_default().push((Growth { before, now }, original))
                }
            }
        }
        // Remove the pieces whose records were erased or archived since.
        for (group, all) in &changed {
            for some in all.chunks(LOGS_OF_CALL_MAX) {
                let growths = some.iter().map(|(growth, _)| *growth).collect();
                for ((growth, original), erased) in
                    some.iter().zip(self.leaders.examine(*group, growths)?)
                {
                    let name = &original.descriptor.name;
                    let (erased, archived_end) = erased.ok_or_else(|| {
                        mismatch(format!("the log of {name} was rolled back or rewritten"))
                    })?;
                    let erased = Positions::from_runs(erased);
                    if let Some(outdated) = &mut self.outdated {
                        outdated.erased.entry(growth.now.id).or_default().add(&erased);
                    }
                    let refers = self.refers;
                    let log = self.log(growth.now.id);
                    log.advance(Original::clone(original), &erased);
                    if refers {
                        log.align(archived_end);
                    }
                }
            }
        }
        Ok(())
    }

    /// Removes the references that this backup must not keep: all of them if it has copies. Otherwise those that do
    /// not name the current objects of this database. Their leaders then send them again, and fail if an object is
    /// lost.
    fn drop_references(&mut self, cut: &Originals) -> Result<()> {
        let archive = &self.env.archive;
        let bucket = self.attempt.bucket;
        let unpacker = Unpacker::with_key(bucket, self.packer.key.clone());
        let is_sound = |piece: &Piece| {
            supervision::check_rights()?;
            let checked = unpacker.read::<Reference>(&piece.object).and_then(|reference| {
                Ok(reference.is_current(archive)?
                    && reference.check(archive, Depth::Length).map(|()| true)?)
            });
            // A replaced object is `unavailable` too, without the reason of an outage.
            checked.or_else(|error| {
                if error.reason() == Some(Reason::ArchiveUnavailable) {
                    Err(error)
                } else {
                    Ok(false)
                }
            })
        };
        for (_, original) in &cut.collections {
            let keeps = self.refers || !self.can_copy;
            let id = original.descriptor.id;
            for (first_seq, piece) in self.log(id).pieces.clone() {
                if piece.is_reference() && !(keeps && is_sound(&piece)?) {
                    self.log(id).pieces.remove(&first_seq);
                }
            }
        }
        Ok(())
    }

    fn log(&mut self, id: CollectionId) -> &mut SentLog {
        self.catalog.logs.get_mut(&id).expect("`advance` has added all logs of the cut")
    }

    /// Lets the leaders send all gaps. Returns false if pieces may lack documents that were erased after the snapshot.
    fn fill(&mut self, cut: &Originals) -> Result<bool> {
        let mut queues = BTreeMap::<u32, VecDeque<Gap>>::new();
        for (group, original) in &cut.collections {
            let log = LogEnd::of(original);
            for gap in self.log(log.id).gaps() {
                let gap = Gap { log, first_seq: gap.start, end_seq: gap.end };
                queues.entry(*group).or_default().push_back(gap);
            }
        }
        let mut is_exact = true;
        while !queues.is_empty() {
            supervision::check_rights()?;
            self.env.check_not_stopping()?;
            let first = |gaps: &VecDeque<Gap>| -> Vec<Gap> {
                gaps.iter().take(LOGS_OF_CALL_MAX).copied().collect()
            };
            let calls = queues.iter().map(|(group, gaps)| (*group, first(gaps))).collect();
            let answers = self.leaders.send(
                self.attempt.bucket,
                &self.packer,
                self.refers || !self.can_copy,
                calls,
            );
            // The pieces of the other groups count, also if one group has failed.
            let mut outcome = Ok(());
            for (gaps, answer) in queues.values_mut().zip(answers) {
                let noted = answer.map(|delivery| {
                    is_exact &= !delivery.lacks_documents;
                    self.note_delivery(delivery, gaps);
                });
                outcome = outcome.and(noted);
            }
            outcome?;
            queues.retain(|_, gaps| !gaps.is_empty());
            if self.env.host.clock.monotonic_us() >= self.progress_us {
                self.note_progress()?;
            }
        }
        Ok(is_exact)
    }

    /// Adds pieces to the catalog, and removes their leaves from the beginning of `gaps`.
    fn note_delivery(&mut self, delivery: Delivery, gaps: &mut VecDeque<Gap>) {
        self.has_progress = true;
        self.report.blocks += delivery.blocks;
        for (id, first_seq, piece) in delivery.pieces {
            self.report.bytes += piece.object.bytes;
            if let Some(gap) = gaps.pop_front().filter(|gap| piece.end_seq < gap.end_seq) {
                gaps.push_front(Gap { first_seq: piece.end_seq, ..gap });
            }
            self.log(id).pieces.insert(first_seq, piece);
        }
    }

    fn note_progress(&mut self) -> Result<()> {
        (self.attempt.note_progress)(self.store_catalog()?)?;
        self.has_progress = false;
        self.progress_us = self.env.host.clock.monotonic_us() + PROGRESS_US;
        Ok(())
    }

    /// Stores the state of `snapshot`, and the catalog with it.
    fn finish(&mut self, mut cut: Originals) -> Result<Sent> {
        // From now on the catalog has the new state, so it must not be stored as progress.
        self.has_progress = false;
        let mut report = BackupReport { collections: cut.collections.len() as u64, ..self.report };
        for (_, original) in &cut.collections {
            for piece in self.log(original.descriptor.id).pieces.values() {
                report.records += piece.records;
                // A segment without records needs the archive too.
                report.referred += if piece.is_reference() { piece.records.max(1) } else { 0 };
            }
        }
        cut.time_us = self.catalog.time_of(&cut);
        let time_us = cut.time_us;
        let is_partial = cut.partial.is_some();
        let sha256 = digest_of(&cut);
        let object =
            self.store(&SentState { originals: cut, clock: self.env.clock_mark(time_us) })?;
        self.catalog.states.insert(time_us, ListedState { is_partial, sha256, object });
        self.catalog.thin_out(self.attempt.keep);

        let head = self.store_catalog()?;
        let objects = self.catalog.objects().chain([&head.catalog]);
        let objects = objects.map(|object| (object.name.clone(), object.bytes)).collect();
        let has_archived =
            self.catalog.pieces().any(|piece| matches!(piece.form, Form::Archived(..)));
        Ok(Sent { head, objects, has_archived, time_us, report })
    }

    fn store_catalog(&self) -> Result<Head> {
        Ok(Head { catalog: self.store(&self.catalog)?, key: self.wrapped_key.clone() })
    }

    fn store(&self, value: &impl Field) -> Result<StoredObject> {
        let (object, content) = self.packer.pack(&*self.env.host.random, value);
        self.attempt.bucket.put(vec![(object.name.clone(), content)])?;
        Ok(object)
    }
}

/// Whether the bucket had an object at the beginning of the attempt, or has got it since.
fn is_held(attempt: &Attempt<'_>, object: &StoredObject) -> bool {
    object.name.starts_with(attempt.prefix) || attempt.held.get(&object.name) == Some(&object.bytes)
}
