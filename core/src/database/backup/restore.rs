//! Restore: creates a new database from a backup, in its newest state or an earlier one. Single
//! collections can be restored up to an earlier block.
//!
//! The ledgers are copied in the same way as for a backup. Then the restart point marks the copy as
//! complete and stores the new incarnation of its logs. The following open builds tables and
//! indexes, continues each log under its new origin, and removes the mark. A partial copy
//! cannot be opened, and the restore can be repeated in its folder. An open for writing accepts a
//! complete copy, but does not log the postponed erasures of a file. So messages advise to delete the
//! folder of an interrupted restore, which is right at every step.

use std::collections::BTreeMap;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::collection::{CollectionId, Descriptor, SYSTEM_NAME, Status};
use crate::database::backup::copy::{Archived, Copy, check_folder, take_folder};
use crate::database::backup::original::Original;
use crate::database::backup::{partial, spread, states};
use crate::database::erasure::file::{AppliedErasures, ErasureFile};
use crate::database::folder_lock::{is_url, refuse_no_folder};
use crate::database::recovery::{FOLDERS, SHARD, make_folders, take_lock};
use crate::database::{Database, Options};
use crate::disk::Vfs;
use crate::disk::encryption::folder::id_in;
use crate::document::{Document, Timestamp};
use crate::error::{Code, Error, Result};
use crate::ledger::{Destination, Ledger, Slot, StoredLeaf};
use crate::proof::{Erasure, LeafKind, Positions};
use crate::shard::background::restart::{Copied, RestartPoint};
use crate::shard::commit::acts::Act;
use crate::shard::placement::directory::{Awaited, Directory};
use crate::shard::state::collection_not_found;
use crate::text::hex;

/// The result of a restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreReport {
    /// The time of the state in the backup that was used, RFC 3339.
    #[serde(default)]
    pub time: String,
    /// The live collections, sorted by name.
    pub collections: Vec<RestoredCollection>,
    /// The effect of [`Options::apply_erasures`]. `None` without a file of erasures.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub erasures: Option<AppliedErasures>,
    /// The groups and collections that the state lacks, after [`Options::accept_partial`]. `None` if it is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lacks: Option<String>,
}

/// A state in a backup folder.
pub(super) struct Source<'a> {
    pub dir: &'a Path,
    pub database_id: CollectionId,
    /// The restart point of the folder.
    pub whole: RestartPoint,
    /// The state. Of its positions, only the number of leaves is used.
    pub promised: RestartPoint,
    /// The collections of the state that other groups restore.
    pub elsewhere: Vec<Original>,
}

/// What a restore creates.
pub(super) enum Scope {
    /// A database with one group.
    Whole,
    /// Group 0 of a cluster that awaits its other groups. Each of them gets this value with its own number.
    Root(Awaited),
    /// One of these groups, with the incarnation of its group 0. It gets a new system collection.
    #[cfg_attr(not(all(feature = "cluster", feature = "client")), allow(dead_code))]
    Group { incarnation: u64 },
}

/// One collection as it was restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredCollection {
    /// Its name.
    pub name: String,
    /// Records, all revisions.
    pub records: u64,
    /// Blocks.
    pub blocks: u64,
    /// Leaves, block headers included.
    pub leaves: u64,
    /// The Merkle root over the leaves, hexadecimal. It equals the root in the backup.
    pub root: String,
}

/// Creates a database in the new folder `dir` from the backup in `backup`. `blocks` names
/// collections with the last block to restore; others are restored completely.
///
/// Every block is hashed again and compared with the backup. The new database has the same records
/// and proofs, but its logs have new origins. Clients that have seen a new origin refuse the old
/// database from then on. Checkpoints that the old database signed after the backup are not
/// contradicted.
///
/// - `not_found`: there is no backup in `backup`; `collection_not_found`: it has no collection of
///   that name;
/// - `invalid_argument`: `dir` is not empty, or the collection has no such block;
/// - `corrupt`: the backup is damaged; the error names the place.
///
/// ```
/// # let dir = tempfile::tempdir().unwrap();
/// # let (data, copy, again) = (dir.path().join("a"), dir.path().join("b"), dir.path().join("c"));
/// use blockdb::{Db, doc};
/// let db = Db::open(&data)?;
/// db.create_collection("events", Default::default())?.insert(("e-1", doc! {}))?;
/// db.backup(&copy)?;
/// blockdb::restore(&copy, &again, &[])?;
/// assert_eq!(Db::open(&again)?.collection("events").count()?, 1);
/// # Ok::<(), blockdb::Error>(())
/// ```
pub fn restore(
    backup: impl AsRef<Path>,
    dir: impl AsRef<Path>,
    blocks: &[(&str, u64)],
) -> Result<RestoreReport> {
    Options::new().restore(backup, dir, blocks)
}

/// Restores the whole database as the last backup until `time` found it. See [`Options::restore_at`].
///
/// ```
/// # let dir = tempfile::tempdir().unwrap();
/// # let (copy, again) = (dir.path().join("a"), dir.path().join("b"));
/// use blockdb::{Code, Db, Options, Timestamp};
/// let db = Db::open(":memory:")?;
/// db.create_collection("events", Default::default())?;
/// db.backup(&copy)?;
/// let time = Options::new().backup_times(&copy)?[0];
/// blockdb::restore_at(&copy, &again, time)?;
/// let earlier = Timestamp::from_micros(time.micros() - 1);
/// let error = blockdb::restore_at(&copy, dir.path().join("c"), earlier).unwrap_err();
/// assert_eq!(error.code(), Code::NotFound);
/// # Ok::<(), blockdb::Error>(())
/// ```
pub fn restore_at(
    backup: impl AsRef<Path>,
    dir: impl AsRef<Path>,
    time: Timestamp,
) -> Result<RestoreReport> {
    Options::new().restore_at(backup, dir, time)
}

impl Options {
    /// Lets a restore erase the records again that a file of erasures lists. `file` is the text that
    /// [`Db::erasures`](crate::Db::erasures) has returned. The report says what was not applied.
    pub fn apply_erasures(mut self, file: Option<&str>) -> Self {
        self.erasures = file.map(Into::into);
        self
    }

    /// [`restore`] with these options. The new logs are signed if the signing keys are available.
    pub fn restore(
        &self,
        backup: impl AsRef<Path>,
        dir: impl AsRef<Path>,
        blocks: &[(&str, u64)],
    ) -> Result<RestoreReport> {
        self.restore_state(backup.as_ref(), dir.as_ref(), blocks, None)
    }

    /// Restores the whole database as the last backup until `time` found it. [`Options::backup_times`]
    /// returns the states that the backup has. All transactions are complete.
    ///
    /// Documents that were erased since are missing, and collections that were purged since are
    /// purged. The errors are those of [`restore`]; `not_found` if the backup has no state of `time`
    /// or before.
    pub fn restore_at(
        &self,
        backup: impl AsRef<Path>,
        dir: impl AsRef<Path>,
        time: Timestamp,
    ) -> Result<RestoreReport> {
        self.restore_state(backup.as_ref(), dir.as_ref(), &[], Some(time))
    }

    /// [`Options::restore_at`] if there is a time, and otherwise [`Options::restore`]. Language bindings have one call for
    /// both.
    #[doc(hidden)]
    pub fn restore_given(
        &self,
        backup: impl AsRef<Path>,
        dir: impl AsRef<Path>,
        blocks: &[(&str, u64)],
        time: Option<Timestamp>,
    ) -> Result<RestoreReport> {
        check_choice(blocks, time)?;
        self.restore_state(backup.as_ref(), dir.as_ref(), blocks, time)
    }

    /// The checks of [`Options::restore_given`] that need no backup, for callers that must fetch it first. It changes
    /// nothing.
    #[doc(hidden)]
    pub fn check_restore(
        &self,
        dir: &Path,
        blocks: &[(&str, u64)],
        time: Option<Timestamp>,
    ) -> Result<()> {
        check_choice(blocks, time)?;
        if self.restored_nodes.is_some_and(|nodes| nodes == 0 || !blocks.is_empty()) {
            return Err(Error::invalid(
                "a restore that keeps the groups needs at least one node, and cannot end at earlier blocks",
            ));
        }
        check_name(dir)?;
        check_folder(&*self.host.vfs, dir, |found| check_new(found, dir))
    }

    /// Refuses [`Options::keep_groups`] for `backup`, which is a backup folder or has the files of one.
    #[doc(hidden)]
    pub fn check_one_group(&self, backup: &Path) -> Result<()> {
        match self.restored_nodes {
            None => Ok(()),
            Some(_) => Err(Error::invalid(format!(
                "the backup in {} can only be restored as one group; --nodes needs a backup that was sent to a bucket without \
                 backup.copy",
                backup.display()
            ))),
        }
    }

    fn restore_state(
        &self,
        backup: &Path,
        dir: &Path,
        blocks: &[(&str, u64)],
        time: Option<Timestamp>,
    ) -> Result<RestoreReport> {
        self.check_one_group(backup)?;
        let vfs = &*self.host.vfs;
        let (database_id, whole) =
            load_backup(vfs, backup).map_err(|error| explain_encrypted(vfs, backup, error))?;
        let promised = partial::without_earlier(match time {
            None => whole.clone(),
            Some(time) => states::at(vfs, backup, database_id, &whole, time)?,
        });
        if let Some(partial) = &promised.partial {
            let time_us = promised.last_time_us;
            self.check_partial(
                Some(partial),
                time_us,
                states::complete_until(vfs, backup, time_us)?,
            )?;
        }
        let source = Source { dir: backup, database_id, whole, promised, elsewhere: Vec::new() };
        self.restore_source(source, dir, blocks, &Scope::Whole)
    }

    /// Restores the part `scope` of a state.
    pub(super) fn restore_source(
        &self,
        source: Source<'_>,
        dir: &Path,
        blocks: &[(&str, u64)],
        scope: &Scope,
    ) -> Result<RestoreReport> {
        let Source { dir: backup, database_id, whole, mut promised, elsewhere } = source;
        let file = self.erasures.as_deref().map(|text| ErasureFile::for_restore(text, database_id));
        let file = file.transpose()?;
        let segment_bytes = self.tuning.ledger_segment_bytes;
        let archive = self.archive_of(dir)?;
        let source = Copy::new(&self.host, backup, segment_bytes).with_archive(&archive);
        let stored = |id: &CollectionId| {
            source.ledger(*id, whole.collections.get(id).copied().unwrap_or_default())
        };
        // The ledgers that can have archived segments, and what the archive lacks of them by now.
        let mut followed = BTreeMap::new();
        for id in promised.collections.keys() {
            let ledger = stored(id);
            if ledger.position().segment > 1 {
                let lacking = ledger.follow_archive()?;
                followed.insert(*id, (ledger, lacking));
            }
        }
        let ledger = |id: &CollectionId| {
            followed.get(id).map_or_else(|| stored(id), |(ledger, _)| ledger.for_reading())
        };
        let system_end = |point: &RestartPoint| {
            point.collections.get(&database_id).map_or(0, |system| system.end_seq)
        };
        let system_seq = system_end(&promised);
        let mut newest = descriptors(&ledger(&database_id), u64::MAX)?;
        let mut descriptors = match system_seq == system_end(&whole) {
            true => newest.clone(),
            false => descriptors(&ledger(&database_id), system_seq)?,
        };
        whole.describe(&mut newest);
        promised.describe(&mut descriptors);
        let is_purged = |descriptors: &BTreeMap<CollectionId, Descriptor>, id: &CollectionId| {
            descriptors.get(id).is_some_and(|each| each.status == Status::Purged)
        };
        let ends = ends(&descriptors, blocks, ledger)?;

        let vfs = &*self.host.vfs;
        let mut next = RestartPoint { copied: Some(Copied::Unfinished), ..RestartPoint::default() };
        let (lock, system_id, incarnation, abandoned) = match scope {
            Scope::Group { incarnation } => {
                // The caller has emptied the folder, and its keys are those of the node.
                let lock = take_lock(vfs, dir, true)?;
                make_folders(vfs, dir, &FOLDERS)?;
                next.part_of = self.parent.as_ref().map(|parent| parent.part(self.group));
                promised.collections.remove(&database_id);
                (lock, CollectionId::random(&*self.host.random), *incarnation, Vec::new())
            }
            Scope::Whole | Scope::Root(_) => {
                check_name(dir)?;
                let (lock, ()) = take_folder(vfs, dir, |found| check_new(found, dir))?;
                if let Some(encryption) = vfs.encryption() {
                    encryption.begin(dir, false)?;
                }
                let absent = descriptors.values();
                let absent = absent.filter(|it| !promised.collections.contains_key(&it.id));
                (lock, database_id, self.next_incarnation(&newest), spread::abandoned(absent))
            }
        };
        if self.parent.is_none() {
            archive.set_lineage(incarnation);
        }
        let target = Copy::new(&self.host, dir, segment_bytes).with_archive(&archive);
        target.store(&next, system_id)?;

        let time = Timestamp::from_micros(promised.last_time_us).to_string();
        let lacks = promised.partial.as_ref().map(partial::lacking);
        let (mut report, mut requested) =
            (RestoreReport { time, lacks, ..RestoreReport::default() }, Vec::new());
        for (id, promised) in &promised.collections {
            let from = ledger(id);
            // The log of a purged collection does not grow, and its last checkpoint stays valid.
            let is_dropped = descriptors.get(id).is_some_and(|each| each.status == Status::Dropped);
            let is_purged_by_file =
                is_dropped && file.as_ref().is_some_and(|file| file.has_purge_of(*id, &from));
            let lacking = followed.get(id).map(|(_, it)| it.clone()).unwrap_or_default();
            let is_purged_since =
                (is_purged(&newest, id) || is_purged_by_file || lacking.is_purged)
                    && !is_purged(&descriptors, id);
            let end_seq = match is_purged_since {
                true => from.position().end_seq,
                false => ends.get(id).copied().unwrap_or(promised.end_seq),
            };
            let descriptor = descriptors.get(id).filter(|_| *id != database_id);
            let mut listed = Positions::default();
            if let Some(file) = &file {
                let applied = report.erasures.get_or_insert_default();
                if is_purged_by_file {
                    applied.records += from.position().records;
                } else if let Some(descriptor) = descriptor.filter(|_| !is_purged_since) {
                    let mut due = file.due(descriptor, &from, end_seq, applied)?;
                    listed = std::mem::take(&mut due.now);
                    requested.push((*id, due));
                    // Documents of hidden records are not copied.
                    from.hide(&listed);
                }
            }
            let place = archive.own_place().filter(|_| archive.settings().moves_segments());
            let to =
                place.map(|place| Destination { place, folder: archive.folder(database_id, id) });
            let archived = to.as_ref().map_or(Archived::Copied, Archived::Sent);
            let copied = target.grow(*id, Default::default(), &from, end_seq, archived)?;
            from.release();
            let status = match is_purged_since {
                true => Some(Status::Purged),
                false => descriptor.map(|each| each.status),
            };
            // The backup may have been interrupted before it erased the documents of purged
            // collections.
            let end = match status {
                Some(Status::Purged) => target.purge(*id, copied.end)?,
                _ => copied.end,
            };
            next.collections.insert(*id, end);
            if is_purged_since {
                next.removed.insert(*id, 0);
                next.lost_erasures.insert(*id, Positions::all());
            } else if let Some(removed_seq) = whole.removed.get(id) {
                next.removed.insert(*id, *removed_seq);
                let lost = erasures_after(&from, end_seq)?;
                if !lost.is_empty() {
                    next.lost_erasures.insert(*id, lost);
                }
            }
            if from.archived_end()? > 0 && status != Some(Status::Purged) {
                // The objects may have documents that the log has erased, and lack some that it has not.
                next.removed.insert(*id, 0);
                listed.add(&lacking.missing.within(0, end_seq));
            }
            if !listed.is_empty() {
                next.removed.entry(*id).or_insert(0);
                next.lost_erasures.entry(*id).or_default().add(&listed);
            }
            if let Some(descriptor) = descriptor.filter(|_| status == Some(Status::Live)) {
                report.collections.push(RestoredCollection {
                    name: descriptor.name.clone(),
                    records: copied.end.records,
                    blocks: copied.end.blocks,
                    leaves: copied.end.end_seq,
                    root: hex(&target.ledger(*id, copied.end).root()?),
                });
            }
        }
        report.collections.sort_by(|a, b| a.name.cmp(&b.name));
        for (id, signed) in &whole.signed {
            // Of the others, the log continues under a new origin.
            if promised.signed.contains_key(id)
                || next.lost_erasures.get(id).is_some_and(Positions::is_all)
            {
                target.take_note(*id, &source.note_folder(*id))?;
                next.signed.insert(*id, *signed);
            }
        }
        // Computed from the restored blocks, because blocks that a wrong clock dated in the future
        // may have been left out.
        next.last_time_us =
            next.collections.values().map(|end| end.last_time_us).max().unwrap_or_default();
        next.clock = promised.clock;
        next.described = promised.described;
        next.described.extend(abandoned.iter().cloned());
        next.copied = Some(Copied::Whole { incarnation });
        target.store(&next, system_id)?;
        drop((lock, target));

        let options = Options { create: false, read_only: false, repair: None, ..self.clone() };
        let database = Database::open(dir, &options)?;
        for descriptor in &abandoned {
            Act::begin(&database.shard)?.record(descriptor, None)?;
        }
        if let Scope::Root(awaited) = scope {
            let live = elsewhere.iter().filter(|it| it.descriptor.status == Status::Live);
            spread::note_logs(&database, live.filter(|it| !is_purged(&newest, &it.descriptor.id)))?;
            let before = Directory::of_ledger(&ledger(&database_id), system_seq)?;
            let lacks = promised.partial.map(|partial| partial.groups).unwrap_or_default();
            spread::await_groups(&database, &before, &lacks, awaited, self.erasures.as_deref())?;
        }
        if let (Some(file), Some(applied)) = (&file, &mut report.erasures) {
            for (id, due) in &requested {
                database.postpone_listed(*id, due, applied)?;
            }
            let blocks = next.collections.iter().map(|(id, end)| (*id, end.blocks));
            let others = elsewhere.iter().map(|it| (it.descriptor.id, u64::MAX));
            file.note_later(&blocks.chain(others).collect(), applied);
        }
        database.close()?;
        Ok(report)
    }

    /// An incarnation that no log of this database has had, here or in copies that continued after
    /// the backup. Other copies add one per dropped collection, while the clock in milliseconds
    /// grows much faster.
    fn next_incarnation(&self, descriptors: &BTreeMap<CollectionId, Descriptor>) -> u64 {
        let newest = descriptors.values().map(Descriptor::incarnation).max().unwrap_or(1);
        let now_ms = self.host.clock.wall_us() / 1000;
        u64::try_from(now_ms).unwrap_or(0).max(newest.saturating_add(1))
    }
}

pub(in crate::database) fn load_backup(
    vfs: &dyn Vfs,
    dir: &Path,
) -> Result<(CollectionId, RestartPoint)> {
    match RestartPoint::load(vfs, dir, SHARD)? {
        Some((_, point))
            if point.copied == Some(Copied::Backup) && point.collections.is_empty() =>
        {
            let detail = format!(
                "there is no backup in {}, because the first one is not complete; run it again",
                dir.display()
            );
            Err(Error::new(Code::NotFound, detail))
        }
        Some((id, point)) if point.copied == Some(Copied::Backup) => Ok((id, point)),
        Some(_) => Err(Error::invalid(format!("{} is a database, not a backup", dir.display()))),
        None => {
            let detail = format!("there is no backup in {}", dir.display());
            Err(Error::new(Code::NotFound, detail))
        }
    }
}

/// Replaces the error for an encrypted file. Its advice is for `open`, which has other options.
fn explain_encrypted(vfs: &dyn Vfs, backup: &Path, error: Error) -> Error {
    let lacks_key = error.code() == Code::InvalidArgument && vfs.encryption().is_none();
    if !lacks_key || !matches!(id_in(vfs, backup), Ok(Some(_))) {
        return error;
    }
    Error::invalid(format!(
        "the backup in {} is encrypted; set the environment variable BLOCKDB_MASTER_KEY to its master key, or to the \
         path of a file with this key",
        backup.display()
    ))
}

/// The error for a folder whose restore is running or was interrupted.
pub(in crate::database) fn unfinished(dir: &Path) -> Error {
    let dir = dir.display();
    Error::invalid(format!(
        "the restore into {dir} has not finished; if it was interrupted, delete this folder, and repeat the restore \
         with the same options: `blockdb --db {dir} restore BACKUP`"
    ))
}

/// Refuses a time together with blocks.
fn check_choice(blocks: &[(&str, u64)], time: Option<Timestamp>) -> Result<()> {
    match time.is_some() && !blocks.is_empty() {
        true => Err(Error::invalid("at and blocks are both given; use only one of them")),
        false => Ok(()),
    }
}

/// Refuses a name for the new database that is not that of a folder.
fn check_name(dir: &Path) -> Result<()> {
    if is_url(dir) {
        return Err(Error::invalid(format!(
            "{dir:?} is not a folder; restore into a new folder, and start a server with this folder"
        )));
    }
    refuse_no_folder(dir)
}

/// Accepts an empty folder and one with a partial copy.
fn check_new(found: Option<(CollectionId, RestartPoint)>, dir: &Path) -> Result<()> {
    match found {
        None => Ok(()),
        Some((_, point)) if point.copied == Some(Copied::Unfinished) => Ok(()),
        Some((_, RestartPoint { copied: Some(Copied::Whole { .. }), .. })) => Err(unfinished(dir)),
        Some(_) => Err(Error::invalid(format!(
            "there is a database in {} already; restore the backup into a new folder",
            dir.display()
        ))),
    }
}

/// The newest descriptor of each collection, read from the leaves of the system collection before
/// `end_seq`.
pub(in crate::database) fn descriptors(
    system: &Ledger,
    end_seq: u64,
) -> Result<BTreeMap<CollectionId, Descriptor>> {
    let mut newest = BTreeMap::new();
    for leaf in system.iter(0, true) {
        let leaf = leaf?;
        if leaf.seq >= end_seq {
            break;
        }
        if let (Some(key), Slot::Live { body, .. }) = (&leaf.key, leaf.slot)
            && Descriptor::is_key(key)
        {
            let descriptor = Descriptor::from_document(&Document::from_canonical(body)?)?;
            newest.insert(descriptor.id, descriptor);
        }
    }
    Ok(newest)
}

/// The records before `end_seq` that are erased by later leaves. Their documents are missing in the backup, too.
fn erasures_after(ledger: &Ledger, end_seq: u64) -> Result<Positions> {
    Ok(erasures_from(ledger, end_seq)?.within(0, end_seq))
}

/// The records that the leaves from `first_seq` on erase.
pub(in crate::database) fn erasures_from(ledger: &Ledger, first_seq: u64) -> Result<Positions> {
    let mut erased = Positions::default();
    for leaf in ledger.iter(first_seq, false).for_hashing() {
        let leaf = leaf?;
        if leaf.kind == LeafKind::Erasure
            && let Some(StoredLeaf { slot: Slot::Live { body, .. }, .. }) = ledger.read(leaf.seq)?
        {
            let erasure = Erasure::from_document(&Document::from_canonical(body)?, leaf.seq)?;
            erased.add(&erasure.positions);
        }
    }
    Ok(erased)
}

/// The ends of the ledgers of the collections in `blocks`.
fn ends(
    descriptors: &BTreeMap<CollectionId, Descriptor>,
    blocks: &[(&str, u64)],
    ledger: impl Fn(&CollectionId) -> Ledger,
) -> Result<BTreeMap<CollectionId, u64>> {
    let mut ends = BTreeMap::new();
    for (name, block) in blocks {
        if *name == SYSTEM_NAME {
            return Err(Error::invalid(
                "the system collection cannot be restored to an earlier block, because it \
                 describes all other collections",
            ));
        }
        let mut live = descriptors.iter().filter(|(_, each)| each.status == Status::Live);
        let found = live.find(|(_, each)| each.name == *name);
        let (id, _) = found.ok_or_else(|| collection_not_found(name))?;
        let from = ledger(id);
        let Some((header, _)) = from.header(*block)? else {
            let blocks = from.position().blocks;
            return Err(Error::invalid(format!(
                "block {block} of {name} does not exist: the backup has {blocks} blocks of it, \
                 numbered from 0"
            )));
        };
        if ends.insert(*id, header.first_seq + header.count + 1).is_some() {
            return Err(Error::invalid(format!("two blocks are given for {name}")));
        }
    }
    Ok(ends)
}
