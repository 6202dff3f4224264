//! Fetches a direct backup for a restore. The pieces of the needed logs, which are objects with whole blocks, become a
//! backup folder, which hashes each block again.
//! A *state* is a snapshot that can be restored. The *head* of the bucket leads to the *catalog*, which lists
//! the states and the pieces.
//!
//! If the bucket fails for some time, or if the next backup deletes a piece, the fetch continues with the newest
//! catalog. Logs only grow, so it keeps its state and all blocks that it has.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;

use super::BackupBucket;
use super::catalog::{BackupCatalog, CatalogStateEntry, LogPiece, StateObject};
use super::objects::ObjectUnpacker;
use super::previous_pieces::{decode_leaves, get_contents};
use super::tail::Tail;
use crate::backup::mirror::BackupMirror;
use crate::backup::restore::{RestoreSource, load_backup};
use crate::backup::snapshot::{BackupSnapshot, SourceCollection};
use crate::collection::CollectionId;
use crate::database::Options;
use crate::disk::damage::none_if_corrupt;
use crate::error::{Code, Error, Result};
use crate::host::Host;
use crate::host::cancel::Cancellation;
use crate::ledger::LedgerPosition;
use crate::proof::{LeafKind, Positions};
use crate::shard::restart_point::RestartPoint;

/// A fetch fails if it has received nothing for this time.
const IDLE_TIMEOUT_US: u64 = 120 * 1_000_000;
/// Pause before the next attempt. Requests have longer ones of their own.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Pieces that are received at the same time. Each is in memory.
const CONCURRENT_PIECES: usize = 4;

/// What to fetch.
pub(super) struct BackupFetch<'a> {
    pub options: &'a Options,
    pub bucket: &'a dyn BackupBucket,
    /// Only this group is restored. The system collection is always fetched.
    pub group: Option<u32>,
    /// Of the states in the tail, the last one until this time can be chosen, and the newest one.
    pub until_us: i64,
    /// Returns the time of the state to restore.
    pub choose_state: &'a dyn Fn(&BackupCatalog) -> Result<i64>,
    /// Accepts or refuses this state.
    pub check_state: &'a dyn Fn(&BackupCatalog, &BackupSnapshot) -> Result<()>,
    /// Ends the fetch with an error.
    pub cancel: &'a dyn Cancellation,
}

/// The result of a fetch. Times are microseconds since the epoch.
pub(super) struct FetchedBackup<'a> {
    /// What to restore from the folder.
    pub source: RestoreSource<'a>,
    /// The chosen state, with all groups.
    pub state: BackupSnapshot,
    /// The time of the newest state before the tail, when the fetch began.
    pub stored_state_us: Option<i64>,
    /// When the next erased documents leave the backup.
    pub removal_us: Option<i64>,
    /// The damage at which the tail ends.
    pub tail_damage: Option<Error>,
}

/// What a fetch has received so far.
#[derive(Default)]
struct FetchProgress {
    /// The chosen state, and the folder that receives its logs. `None` until a catalog has been read.
    target: Option<(StateObject, BackupMirror)>,
    /// When the last piece or the first head was received, in monotonic microseconds.
    last_received_us: Option<u64>,
    /// The logs that end before a lost piece, with its error. The tree cannot continue without its leaves.
    truncated_logs: BTreeMap<CollectionId, Error>,
    /// The records that were received without their documents.
    missing_documents: BTreeMap<CollectionId, Positions>,
    stored_state_us: Option<i64>,
    tail_damage: Option<Error>,
}

impl BackupFetch<'_> {
    /// Fills `folder`.
    pub fn run<'f>(&self, folder: &'f Path) -> Result<FetchedBackup<'f>> {
        let mut progress = FetchProgress::default();
        let clock = &self.options.host.clock;
        let catalog = loop {
            let error = match self.fetch_missing(folder, &mut progress) {
                Ok(catalog) => break catalog,
                Err(error) => error,
            };
            // Before the first head, the address or the network may be wrong.
            let is_recent = |last_us: u64| clock.monotonic_us() < last_us + IDLE_TIMEOUT_US;
            if error.code() != Code::Unavailable
                || !progress.last_received_us.is_some_and(is_recent)
            {
                return Err(error);
            }
            self.cancel.check()?;
            self.bucket.sleep_before_retry(RETRY_DELAY);
        };
        let (state, mirror) = progress.target.expect("a successful update has chosen the state");
        let StateObject { snapshot, clock: clock_record } = state;
        let database_id = catalog.database_id;

        // The folder gets the newest ends and descriptors. They decide which documents are erased.
        let needed_collections: Vec<&(u32, SourceCollection)> =
            self.needed_collections(&snapshot, database_id).collect();
        let truncated_logs = progress.truncated_logs;
        let intact_collections = needed_collections
            .iter()
            .filter(|(_, it)| !truncated_logs.contains_key(&it.descriptor.id));
        let newest_sources =
            intact_collections.map(|(_, it)| &catalog.logs[&it.descriptor.id].source);
        let other_logs = catalog.logs.iter().filter(|(id, _)| **id != database_id);
        let descriptors = other_logs.map(|(_, log)| log.source.descriptor.clone()).collect();
        let mut retained = catalog.removals.by_collection();
        retained.retain(|_, _| self.options.undoes_removals);
        for (id, positions) in &mut retained {
            positions.remove(&progress.missing_documents.remove(id).unwrap_or_default());
        }
        let discarded_logs = mirror.discarded_logs();
        mirror.finish_copy(newest_sources, descriptors, retained)?;
        let (_, newest_restart_point) = load_backup(&*self.options.host.vfs, folder)?;

        // The restore ends each log where the chosen state ends it.
        let mut target_restart_point = RestartPoint {
            last_time_us: snapshot.time_us,
            clock_record,
            partial_backup: snapshot.partial.clone(),
            ..RestartPoint::default()
        };
        for (group, source) in needed_collections {
            let SourceCollection { descriptor, end_seq, last_checkpoint, .. } = source;
            let end = LedgerPosition { end_seq: *end_seq, ..LedgerPosition::default() };
            target_restart_point.ledger_positions.insert(descriptor.id, end);
            // A live log continues under a new origin.
            let keeps_checkpoint =
                !source.is_live() && !truncated_logs.contains_key(&descriptor.id);
            let last_checkpoint = last_checkpoint.as_ref().filter(|_| keeps_checkpoint);
            target_restart_point
                .signed_tree_heads
                .extend(last_checkpoint.map(|(signed, _)| (descriptor.id, *signed)));
            target_restart_point
                .other_group_descriptors
                .extend((*group != 0).then(|| descriptor.clone()));
        }
        let all_sources = snapshot.collections.iter().map(|(_, source)| source);
        let other_group_collections = all_sources
            .filter(|it| !target_restart_point.ledger_positions.contains_key(&it.descriptor.id));
        let other_group_collections = other_group_collections.cloned().collect();
        Ok(FetchedBackup {
            source: RestoreSource {
                dir: folder,
                database_id,
                newest_restart_point,
                target_restart_point,
                other_group_collections,
                truncated_logs,
                discarded_logs,
            },
            state: snapshot,
            stored_state_us: progress.stored_state_us,
            removal_us: catalog.removals.next_us(),
            tail_damage: progress.tail_damage,
        })
    }

    /// Returns the state to restore. Lists those of `tail` in `catalog` first.
    fn read_state(
        &self,
        unpacker: &ObjectUnpacker<'_>,
        catalog: &mut BackupCatalog,
        tail: &Tail,
    ) -> Result<StateObject> {
        let mut tail_states = BTreeMap::new();
        // If the newest stored state is damaged, the earlier ones can still be restored.
        if tail.len() > 0
            && let Some(stored) = none_if_corrupt(catalog.read_newest_state(unpacker))?
        {
            let object = catalog.states[&stored.snapshot.time_us].object.clone();
            for until_us in [self.until_us, i64::MAX] {
                let state = tail.state_until(stored.clone(), until_us);
                let entry = CatalogStateEntry::new(&state.snapshot, object.clone());
                catalog.states.insert(state.snapshot.time_us, entry);
                tail_states.insert(state.snapshot.time_us, state);
            }
        }
        let time_us = (self.choose_state)(catalog)?;
        let state = match tail_states.remove(&time_us) {
            Some(state) => state,
            None => unpacker.read(&catalog.states[&time_us].object)?,
        };
        (self.check_state)(catalog, &state.snapshot).map(|()| state)
    }

    /// The collections of `state` that this fetch needs.
    fn needed_collections<'s>(
        &self,
        state: &'s BackupSnapshot,
        database_id: CollectionId,
    ) -> impl Iterator<Item = &'s (u32, SourceCollection)> + use<'s> {
        let requested_group = self.group;
        state.collections.iter().filter(move |(group, source)| {
            requested_group.is_none_or(|requested_group| requested_group == *group)
                || source.descriptor.id == database_id
        })
    }

    /// Receives what the folder lacks of the newest catalog. Returns this catalog.
    fn fetch_missing(&self, folder: &Path, progress: &mut FetchProgress) -> Result<BackupCatalog> {
        let host = &self.options.host;
        let head = self.bucket.head()?;
        progress.last_received_us.get_or_insert_with(|| host.clock.monotonic_us());
        let unpacker = ObjectUnpacker::new(host, self.bucket, &head, true)?;
        let mut catalog: BackupCatalog = unpacker.read(&head.catalog)?;
        let tail = Tail::read(&unpacker, &head, &mut catalog)?;
        let (state, mirror) = match &mut progress.target {
            Some(target) => target,
            empty_target => {
                progress.stored_state_us = catalog.states.keys().next_back().copied();
                let state = self.read_state(&unpacker, &mut catalog, &tail)?;
                let mirror = BackupMirror::open(self.options, folder, catalog.database_id)?;
                empty_target.insert((state, mirror))
            }
        };
        progress.tail_damage = tail.damage.map(|(_, error)| error);

        let mut missing_pieces: Vec<(CollectionId, &LogPiece)> = Vec::new();
        progress.truncated_logs.clear();
        for (_, SourceCollection { descriptor, .. }) in
            self.needed_collections(&state.snapshot, catalog.database_id)
        {
            let log = catalog.logs.get(&descriptor.id).filter(|log| log.gaps().is_empty());
            let log = log.ok_or_else(|| {
                let detail =
                    format!("the catalog lacks blocks of collection {:?}", descriptor.name);
                Error::corrupt(&unpacker.path(&head.catalog), 0, detail)
            })?;
            if self.options.discards(descriptor, catalog.database_id) {
                mirror.discard_blocks(descriptor.id)?;
            }
            let leaf_count = mirror.leaf_count(descriptor.id);
            let pieces = log.pieces.values().filter(|piece| piece.end_seq > leaf_count);
            missing_pieces.extend(pieces.map(|piece| (descriptor.id, piece)));
        }
        for pieces in missing_pieces.chunks(CONCURRENT_PIECES) {
            self.cancel.check()?;
            let contents = get_contents(&unpacker, &Vec::from_iter(pieces.iter().map(|it| it.1)))?;
            for ((id, piece), content) in pieces.iter().zip(contents) {
                if progress.truncated_logs.contains_key(id) {
                    continue;
                }
                match add_piece(host, mirror, &unpacker, *id, piece, content) {
                    // A group that a cluster restores is tried again instead.
                    Err(error)
                        if error.code() == Code::Corrupt
                            && !self.options.is_rehearsal
                            && self.group.is_none()
                            && *id != catalog.database_id =>
                    {
                        progress.truncated_logs.insert(*id, error);
                    }
                    result => progress.missing_documents.entry(*id).or_default().add(&result?),
                }
                progress.last_received_us = Some(host.clock.monotonic_us());
            }
        }
        Ok(catalog)
    }
}

/// Adds a piece of the log `id`, whose `content` was received. Returns its new records that lack their documents.
fn add_piece(
    host: &Host,
    mirror: &mut BackupMirror,
    unpacker: &ObjectUnpacker<'_>,
    id: CollectionId,
    piece: &LogPiece,
    content: Option<Bytes>,
) -> Result<Positions> {
    let object = &piece.object;
    let path = unpacker.path(&piece.object);
    let add = || {
        if piece.is_archive_reference() {
            let is_added = mirror.append_reference(id, &unpacker.unpack(object, content)?)?;
            return is_added.then(Positions::default).ok_or_else(archived_during_restore_error);
        }
        let mut missing_documents = Positions::default();
        let known_count = mirror.leaf_count(id);
        for encoded in decode_leaves(host, unpacker, id, piece, content)? {
            let leaf = encoded.decode()?;
            if leaf.kind == LeafKind::Record
                && encoded.salted_body.is_none()
                && leaf.seq >= known_count
            {
                missing_documents.push_last(leaf.seq);
            }
            mirror.append_leaf(&leaf, encoded.salted_body)?;
        }
        Ok(missing_documents)
    };
    add().map_err(|error| match error.code() {
        Code::IntegrityViolation => Error::corrupt(&path, 0, error.detail()),
        _ => error,
    })
}

/// The error of a fetch that has a part of a segment, of which a newer backup has only the reference.
fn archived_during_restore_error() -> Error {
    Error::new(Code::Conflict, "a segment has moved to the archive during the restore; try again")
}
