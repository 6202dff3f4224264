//! A backup that is made from the verified leaves of a server, on a machine that has no access to the server's files.
//!
//! ```text
//!   server ──verified leaves──▶ append_leaf ──whole blocks──▶ ledgers ──▶ finish_deferring: restart point
//! ```
//!
//! The folder is an ordinary backup ([`crate::backup`]), which later calls extend. The restart point is
//! replaced last, so an interrupted call leaves the previous state valid. With a master key the folder is encrypted,
//! with keys of its own.

mod kept;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use crate::archive::Archive;
use crate::backup::copy::{Copy, take_folder};
use crate::backup::keep::Keep;
use crate::backup::original::{Original, Originals};
use crate::backup::references::{Aligned, Pass};
use crate::backup::restore::{descriptors, erasures_from};
use crate::backup::{BackupReport, check_own, newer, states};
use crate::collection::{CollectionId, Descriptor, Status};
use crate::database::{Database, Options};
use crate::disk::VfsLock;
use crate::document::{Document, Timestamp};
use crate::error::{Code, Error, Result};
use crate::host::Host;
use crate::host::cancel::Cancel;
use crate::ledger::{ArchivedSource, Ledger, LedgerPosition, Reference, Slot, StoredLeaf};
use crate::maps::audit::{Audit, Finding};
use crate::proof::answer::Statement;
use crate::proof::{Erasure, Leaf, LeafKind, Positions, hash_leaf};
use crate::shard::restart_point::{Copied, Partial, RestartPoint};

pub use kept::{CopiedLog, Kept};

/// A backup folder that grows by verified leaves.
#[derive(Debug)]
pub struct Mirror {
    database_id: CollectionId,
    host: Host,
    dir: PathBuf,
    /// The folder of the database whose master key it needs, if that is on this machine.
    source_dir: Option<PathBuf>,
    copy: Copy,
    restart: RestartPoint,
    /// The logs to which this run has appended.
    growing: BTreeMap<CollectionId, Growing>,
    /// The system collections of further groups that were copied.
    of_groups: BTreeSet<CollectionId>,
    /// The erasures and purges that are not yet carried out in this folder.
    kept: BTreeMap<CollectionId, Kept>,
    _lock: Box<dyn VfsLock>,
}

/// The copy of one log.
#[derive(Debug)]
struct Growing {
    ledger: Ledger,
    next_seq: u64,
    /// The leaves after the last whole block.
    leaves: Vec<StoredLeaf>,
    first_erasure: Option<u64>,
    /// The new records without a document whose erasure leaves have not arrived yet.
    unexplained: Positions,
    /// Whether one of the new leaves is a map commitment, or can be one.
    has_statement: bool,
    /// Bytes of the blocks that were added.
    bytes: u64,
}

impl Mirror {
    /// Opens the folder `dir`, which is created if it is missing. `database_id` is the id of the server's system
    /// collection. `options` have the master key. Errors are those of [`super::BackupManager::write`].
    pub fn open(options: &Options, dir: &Path, database_id: CollectionId) -> Result<Self> {
        let mirror = Mirror::take(
            options.host.clone(),
            &options.archive_of(dir)?,
            options.tuning.ledger_segment_bytes,
            dir,
            database_id,
        )?;
        if let Some(encryption) = mirror.host.vfs.encryption() {
            // An earlier call may have begun the folder without a master key.
            encryption.begin(dir, true)?;
        }
        mirror.copy.begin_backup(&mirror.restart, database_id)?;
        Ok(mirror)
    }

    /// Opens a backup of a node of a cluster with several groups. It is encrypted with the keys of the node, like
    /// every backup.
    pub fn of_database(database: &Database, dir: &Path) -> Result<Self> {
        let env = &database.shard.env;
        let encryption = env.host.vfs.encryption();
        encryption.iter().try_for_each(|encryption| encryption.share_keys(&env.dir, dir))?;
        let mirror = Mirror::take(
            env.host.clone(),
            &env.archive,
            env.tuning.ledger_segment_bytes,
            dir,
            env.database_id,
        )?;
        env.archive.check_backup(&dir.to_string_lossy(), mirror.restart.collections.is_empty())?;
        encryption.iter().try_for_each(|encryption| encryption.inherit_keys(&env.dir, dir))?;
        mirror.copy.begin_backup(&mirror.restart, env.database_id)?;
        Ok(Mirror { source_dir: Some(env.dir.clone()), ..mirror })
    }

    fn take(
        host: Host,
        archive: &Arc<Archive>,
        segment_bytes: u64,
        dir: &Path,
        database_id: CollectionId,
    ) -> Result<Self> {
        let check = |found| check_own(found, database_id, dir);
        let (lock, restart) = take_folder(&*host.vfs, dir, check)?;
        let copy = Copy::new(&host, dir, segment_bytes).with_archive(archive);
        let dir = dir.to_owned();
        let growing = BTreeMap::new();
        Ok(Mirror {
            database_id,
            host,
            dir,
            source_dir: None,
            copy,
            restart,
            growing,
            of_groups: BTreeSet::new(),
            kept: BTreeMap::new(),
            _lock: lock,
        })
    }

    /// Whether this run of the backup refers to archived segments.
    pub fn refers(&self, archive: &Archive) -> Result<bool> {
        self.copy.refers(archive, &self.restart)
    }

    /// The number of leaves that the folder has of a log.
    pub fn size(&self, id: CollectionId) -> u64 {
        match self.growing.get(&id) {
            Some(growing) => growing.next_seq,
            None => self.restart.collections.get(&id).map_or(0, |end| end.end_seq),
        }
    }

    /// Whether `leaf` shows that the folder has another history of its log: it is at the position of the folder's last
    /// leaf, which is the header of a block and so covers all earlier ones, but it differs.
    pub fn is_contradicted_by(&self, leaf: &Leaf) -> bool {
        let end = self.restart.collections.get(&CollectionId(leaf.collection));
        end.is_some_and(|end| leaf.seq + 1 == end.end_seq && hash_leaf(&leaf.encode()) != end.head)
    }

    /// Whether the folder has leaves of a log, and the erasure leaf of each missing document among them. A record can
    /// be erased while the leaves before its erasure are copied.
    pub fn is_whole(&self, id: CollectionId) -> bool {
        self.size(id) > 0 && self.growing.get(&id).is_none_or(|it| it.unexplained.is_empty())
    }

    /// Adds the next leaf of its log. Leaves that the folder already has are ignored. `salted_body` is the salt and
    /// the body; `None` for block headers and erased documents.
    ///
    /// Returns `integrity_violation` if the leaf does not continue the log in the folder.
    pub fn put(&mut self, leaf: &Leaf, opening: Option<([u8; 16], Bytes)>) -> Result<()> {
        let id = CollectionId(leaf.collection);
        if leaf.seq < self.size(id) {
            return Ok(());
        }
        let growing = self.growing(id)?;
        if leaf.seq != growing.next_seq {
            let detail = format!("leaf {} of collection {id} is missing", growing.next_seq);
            return Err(Error::new(Code::IntegrityViolation, detail));
        }
        match leaf.kind {
            LeafKind::BlockHeader => {
                growing.bytes += growing.ledger.append_received(&growing.leaves, leaf)?;
                growing.leaves.clear();
            }
            kind => {
                if kind == LeafKind::Erasure {
                    growing.first_erasure.get_or_insert(leaf.seq);
                }
                growing.has_statement |= kind == LeafKind::Settings
                    && opening.as_ref().is_none_or(|(_, body)| Statement::is_claimed(kind, body));
                match &opening {
                    None => growing.unexplained.push_last(leaf.seq),
                    Some((_, body)) if kind == LeafKind::Erasure => {
                        let body = Document::from_canonical(body.clone())?;
                        growing
                            .unexplained
                            .remove(&Erasure::from_document(&body, leaf.seq)?.positions);
                    }
                    Some(_) => {}
                }
                growing.leaves.push(stored(leaf, opening));
            }
        }
        growing.next_seq += 1;
        Ok(())
    }

    /// Adds an archived segment of the log `id`, unless the folder has a part of it or cannot use references. Returns
    /// whether it was added. Leaves must follow.
    pub(crate) fn put_reference(
        &mut self,
        id: CollectionId,
        reference: &Reference,
    ) -> Result<bool> {
        let growing = self.growing(id)?;
        if reference.first_seq() != growing.next_seq || !growing.ledger.takes_references()? {
            return Ok(false);
        }
        growing.ledger.append_reference(reference)?;
        // It may have erasure leaves.
        growing.first_erasure.get_or_insert(growing.next_seq);
        growing.next_seq = reference.end_seq();
        Ok(true)
    }

    /// The copy of the log `id`, ready to grow.
    fn growing(&mut self, id: CollectionId) -> Result<&mut Growing> {
        Ok(match self.growing.entry(id) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let start = self.restart.collections.get(&id).copied().unwrap_or_default();
                let ledger = self.copy.begin(id, start)?;
                let next_seq = start.end_seq;
                let leaves = Vec::new();
                new.insert(Growing {
                    ledger,
                    next_seq,
                    leaves,
                    first_erasure: None,
                    unexplained: Positions::default(),
                    has_statement: false,
                    bytes: 0,
                })
            }
        })
    }

    /// Audits the new map commitments of the log `id`, and passes the findings to `report`. The audit's runs stay in
    /// the folder for the next call, and erasures reach them. Call this before [`BackupMirror::finish_deferring`],
    /// which removes documents that the audit can need.
    pub fn audit(
        &self,
        id: CollectionId,
        cancel: &dyn Cancel,
        report: &mut dyn FnMut(Vec<Finding>) -> Result<()>,
    ) -> Result<()> {
        let folder = self.copy.maps(id);
        let growing = self.growing.get(&id);
        let Some(growing) = growing.filter(|_| self.is_whole(id)) else { return Ok(()) };
        if !growing.has_statement
            && (growing.first_erasure.is_none() || !Audit::has_begun(&folder)?)
        {
            return Ok(());
        }
        let mut audit = Audit::resume(&growing.ledger, &folder, cancel)?;
        // Report before storing, so that a crash repeats a finding instead of losing it.
        report(audit.run(&|_| true)?)?;
        audit.store()
    }

    /// Records that `id` is the system collection of another group than 0. It must be copied before
    /// [`BackupMirror::finish_deferring`].
    pub fn note_group(&mut self, id: CollectionId) {
        self.of_groups.insert(id);
    }

    /// The end of [`BackupMirror::finish_deferring`].
    fn finish(mut self) -> Result<BackupReport> {
        self.growing.retain(|_, growing| growing.unexplained.is_empty());
        let report = self.sync()?;
        self.describe_groups()?;
        self.store(&BTreeMap::new())?.outcome?;
        self.finish_encryption()?;
        Ok(report)
    }

    /// Replaces the system collections of further groups by the descriptors in them, because a backup has the form of
    /// one group. Fails if no group has described a collection as its own, because it has moved meanwhile. A restore
    /// would delete it.
    fn describe_groups(&mut self) -> Result<()> {
        if self.of_groups.is_empty() {
            return Ok(());
        }
        self.restart.described.clear();
        for id in &self.of_groups {
            let end = self.restart.collections.remove(id).unwrap_or_default();
            let found = descriptors(&self.copy.ledger(*id, end), u64::MAX)?.into_values();
            self.restart.described.extend(found.filter(|it| it.id != *id && it.status.is_own()));
        }
        let all = self.descriptors()?;
        let is_copied = |it: &&Descriptor| self.restart.collections.contains_key(&it.id);
        match all.values().filter(is_copied).find(|it| !it.status.is_own()) {
            None => Ok(()),
            Some(Descriptor { name, .. }) => {
                let detail = format!(
                    "collection {name:?} has moved between groups while it was copied; the next round tries again"
                );
                Err(Error::new(Code::Unavailable, detail))
            }
        }
    }

    /// The newest descriptors of all collections.
    fn descriptors(&self) -> Result<BTreeMap<CollectionId, Descriptor>> {
        let system =
            self.copy.ledger(self.database_id, self.restart.collections[&self.database_id]);
        let mut descriptors = descriptors(&system, u64::MAX)?;
        self.restart.describe(&mut descriptors);
        Ok(descriptors)
    }

    /// Like [`BackupMirror::finish_deferring`], for a backup of `snapshot`. Keeps the earlier states that `retention`
    /// includes. `sources` are the logs of `snapshot`. Also returns whether blocks were fetched for references.
    pub fn finish_backup(
        mut self,
        state: &Originals,
        keep: &Keep,
        sources: &BTreeMap<CollectionId, ArchivedSource<'_>>,
    ) -> Result<(BackupReport, Pass)> {
        let vfs = self.host.vfs.clone();
        let before = self.restart.clone();
        let mut report = self.sync()?;
        let others = self.compare(state.collections.iter().map(|(_, original)| original))?;
        if let Some(id) = others.keys().next().filter(|_| state.partial.is_none()) {
            return Err(newer(&self.dir, format!("collection {id} is missing")));
        }

        // The collections of groups that were left out stay in the folder, for the earlier states.
        report.collections -= others.len() as u64;
        report.records -= others.values().map(|end| end.records).sum::<u64>();
        let earlier = before.described.iter().filter(|it| others.contains_key(&it.id)).cloned();
        self.restart.described = state.described().into_iter().chain(earlier).collect();
        let earlier = others.into_keys().collect();
        self.restart.partial = state.partial.clone().map(|it| Partial { earlier, ..it });
        self.restart.last_time_us = state.time_us;
        let is_mixed = state.partial.is_some() || before.partial.is_some();
        if is_mixed && !before.collections.is_empty() {
            // A crash may have prevented the copy of the last state, which the new one must not replace.
            states::add(&*vfs, &self.dir, self.database_id, &before, keep)?;
            // The groups that were left out may have had the latest time.
            self.restart.last_time_us = state.time_us.max(before.last_time_us + 1);
        }
        let Aligned { referred, has_fetched, outcome } = self.store(sources)?;
        states::add(&*vfs, &self.dir, self.database_id, &self.restart, keep)?;
        self.finish_encryption()?;
        outcome.map(|()| (BackupReport { referred, ..report }, Pass::stored(has_fetched)))
    }

    /// Like [`BackupMirror::finish_deferring`], for a folder that must end with `sources`. `described` are the newest
    /// descriptors.
    pub(super) fn finish_copy<'o>(
        mut self,
        originals: impl Iterator<Item = &'o Original>,
        described: Vec<Descriptor>,
    ) -> Result<()> {
        self.sync()?;
        self.compare(originals)?;
        self.restart.described = described;
        self.store(&BTreeMap::new())?.outcome?;
        self.finish_encryption()
    }

    /// Checks that the logs end with `sources`, and stores the last checkpoints of dropped ones. Returns the other
    /// logs.
    fn compare<'o>(
        &mut self,
        originals: impl Iterator<Item = &'o Original>,
    ) -> Result<BTreeMap<CollectionId, LedgerPosition>> {
        let mut ends = self.restart.collections.clone();
        for Original { descriptor, end_seq, head, last_note } in originals {
            let end = ends.remove(&descriptor.id).unwrap_or_default();
            if (end.end_seq, end.head) != (*end_seq, *head) {
                return Err(newer(
                    &self.dir,
                    format!("the log of {} was rolled back or rewritten", descriptor.name),
                ));
            }
            if let Some((signed, text)) = last_note
                && self.restart.signed.insert(descriptor.id, *signed) != Some(*signed)
            {
                self.copy.put_note(descriptor.id, text.as_bytes())?;
            }
        }
        Ok(ends)
    }

    /// Makes the new blocks durable, and enters them in the restart point without storing it. The report leaves out
    /// the system collections of further groups, because the backup does not keep them.
    fn sync(&mut self) -> Result<BackupReport> {
        let mut report = BackupReport::default();
        for (id, growing) in &self.growing {
            let before = self.restart.collections.get(id).copied().unwrap_or_default();
            let end = growing.ledger.sync()?;
            if !self.of_groups.contains(id) {
                report.blocks += end.blocks - before.blocks;
                report.bytes += growing.bytes;
            }
            self.restart.collections.insert(*id, end);
            if let Some(seq) = growing.first_erasure {
                self.restart.removed.entry(*id).or_insert(seq);
            }
        }
        self.growing.clear();
        if !self.restart.collections.contains_key(&self.database_id) {
            let detail = "a copy needs the collection _system, which describes all others";
            return Err(Error::invalid(detail));
        }
        for (_, end) in
            self.restart.collections.iter().filter(|(id, _)| !self.of_groups.contains(*id))
        {
            report.collections += 1;
            report.records += end.records;
        }
        let ends = self.restart.collections.values();
        self.restart.last_time_us = ends.map(|end| end.last_time_us).max().unwrap_or_default();
        self.restart.clean = true;
        self.restart.copied = Some(Copied::Backup);
        Ok(report)
    }

    /// Stores the restart point, archives the same segments as `sources`, and removes the documents that were erased
    /// or purged.
    fn store(&mut self, sources: &BTreeMap<CollectionId, ArchivedSource<'_>>) -> Result<Aligned> {
        let aligned = self.copy.align(&mut self.restart, self.database_id, sources)?;
        self.erase()?;
        self.purge().map(|()| aligned)
    }

    fn finish_encryption(&self) -> Result<()> {
        if let Some(encryption) = self.host.vfs.encryption() {
            if let Some(source_dir) = &self.source_dir {
                let now = Timestamp::from_micros(self.host.clock.wall_us());
                encryption.follow_master(source_dir, &self.dir, now)?;
            }
            encryption.encrypt_files(&self.dir, &mut |_| Ok(()))?;
            encryption.finish(&self.dir)?;
        }
        Ok(())
    }

    /// Removes the documents of purged collections. A restore would not return them either.
    fn purge(&self) -> Result<()> {
        let ends = &self.restart.collections;
        for (id, descriptor) in self.descriptors()? {
            if let Some(end) = ends.get(&id).filter(|_| descriptor.status == Status::Purged)
                && !self.kept.contains_key(&id)
            {
                self.copy.purge(id, *end)?;
            }
        }
        Ok(())
    }

    /// Removes the documents of records that were copied before their erasure.
    fn erase(&mut self) -> Result<()> {
        let mut is_changed = false;
        for (id, removed_seq) in &mut self.restart.removed {
            let Some(end) = self.restart.collections.get_mut(id) else { continue };
            if *removed_seq >= end.end_seq {
                continue;
            }
            // Erasure leaves in archived segments name only records in such segments.
            let ledger = self.copy.ledger(*id, *end);
            let mut due = erasures_from(&ledger, ledger.archived_end()?.max(*removed_seq))?;
            let kept = self.kept.get(id);
            kept.iter().for_each(|kept| due.remove(&kept.erased));
            if !due.is_empty() {
                *end = self.copy.erase(*id, *end, &due)?;
            }
            let first_kept = kept.and_then(|kept| kept.first_erasure).unwrap_or(u64::MAX);
            *removed_seq = first_kept.clamp(*removed_seq, end.end_seq);
            is_changed = true;
        }
        if is_changed { self.copy.store(&self.restart, self.database_id) } else { Ok(()) }
    }
}

/// A verified leaf as a ledger stores it.
pub(crate) fn stored(leaf: &Leaf, opening: Option<([u8; 16], Bytes)>) -> StoredLeaf {
    StoredLeaf {
        seq: leaf.seq,
        kind: leaf.kind,
        key: leaf.key.clone().map(Bytes::from),
        is_key_in_body: false,
        revision: leaf.revision,
        prev_seq: leaf.prev_seq,
        time_us: leaf.time_us,
        schema: leaf.schema,
        txn: leaf.txn.clone().map(Bytes::from),
        actor: leaf.actor.clone(),
        commit_alg: leaf.commit_alg,
        body_len: leaf.body_len,
        slot: match opening {
            Some((salt, body)) => Slot::Live { salt, body },
            None => Slot::Erased(leaf.commitment),
        },
    }
}
