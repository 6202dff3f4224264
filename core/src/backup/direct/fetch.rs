//! Restores a direct backup from its bucket. The pieces of the needed logs, which are objects with whole
//! blocks, become a backup folder, which hashes each block again. The ordinary restore continues from there.
//! A *state* is a snapshot that can be restored. The *head* of the bucket leads to the *catalog*, which lists
//! the states and the pieces.
//!
//! If the bucket fails for some time, or if the next backup deletes a piece, the fetch continues with the newest
//! catalog. Logs only grow, so it keeps its state and all blocks that it has.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;

use super::BackupBucket;
use super::catalog::{BackupCatalog, LogPiece, StateObject, snapshot_digest};
use super::objects::ObjectUnpacker;
use super::previous_pieces::decode_leaves;
use crate::backup::earlier_states::no_state_error;
use crate::backup::mirror::BackupMirror;
use crate::backup::restore::{RestoreReport, RestoreScope, RestoreSource, load_backup};
use crate::backup::snapshot::{BackupSnapshot, SourceCollection};
use crate::collection::CollectionId;
use crate::database::Options;
use crate::document::Timestamp;
use crate::error::{Code, Error, Result};
use crate::host::Host;
use crate::host::cancel::Cancellation;
use crate::ledger::LedgerPosition;
use crate::shard::restart_point::RestartPoint;
use crate::shard::state::directory::PendingRestore;

/// A fetch fails if it has received nothing for this time.
const IDLE_TIMEOUT_US: u64 = 120 * 1_000_000;
/// Pause before the next attempt. Requests have longer ones of their own.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Pieces that are received at the same time. Each is in memory.
const CONCURRENT_PIECES: usize = 4;

/// A backup folder that is being filled.
struct BackupFetch<'a> {
    options: &'a Options,
    bucket: &'a dyn BackupBucket,
    folder: &'a Path,
    /// Only this group is restored. The system collection is always fetched.
    group: Option<u32>,
    /// Returns the time of the state to restore.
    choose_state: &'a dyn Fn(&BackupCatalog) -> Result<i64>,
    /// Accepts or refuses this state.
    check_state: &'a dyn Fn(&BackupCatalog, &BackupSnapshot) -> Result<()>,
    /// Ends the fetch with an error.
    cancel: &'a dyn Cancellation,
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
}

impl Options {
    /// [`Options::restore_to_blocks_or_time`] for the direct backup in `bucket`. It is fetched into the new folder `folder`, which
    /// the caller removes.
    #[doc(hidden)]
    pub fn restore_direct(
        &self,
        bucket: &dyn BackupBucket,
        folder: &Path,
        dir: &Path,
        last_blocks: &[(&str, u64)],
        time: Option<Timestamp>,
    ) -> Result<RestoreReport> {
        self.check_restore(dir, last_blocks, time)?;
        let address = bucket.address();
        if let Some(time) = time.filter(|_| self.restore_cluster_node_count.is_none())
            && let Some(source) = self.fetch_point_in_time(bucket, folder, dir, time)?
        {
            return self.restore_source(source, dir, last_blocks, &RestoreScope::SingleGroup);
        }
        let choose_state = |catalog: &BackupCatalog| {
            let target_time = time.unwrap_or(Timestamp::from_micros(i64::MAX));
            let chosen = catalog.states.range(..=target_time.micros()).next_back();
            chosen.map(|(time_us, _)| *time_us).ok_or_else(|| match catalog.states.keys().next() {
                Some(first_us) => no_state_error(Path::new(address), target_time, *first_us),
                None => Error::corrupt(Path::new(address), 0, "the catalog has no state"),
            })
        };
        let check_state = |catalog: &BackupCatalog, state: &BackupSnapshot| {
            let complete_us = catalog.last_complete_time_us(state.time_us);
            self.check_partial_state_accepted(state.partial.as_ref(), state.time_us, complete_us)?;
            if self.restore_cluster_node_count.is_some()
                && state.other_group_descriptors().is_empty()
            {
                Err(Error::invalid(format!(
                    "the backup in {address} has no collections in shards; restore it without --nodes"
                )))
            } else {
                Ok(())
            }
        };
        let group = self.restore_cluster_node_count.map(|_| 0);
        let cancel = || Ok(());
        let choose_state = &choose_state;
        let check_state = &check_state;
        let cancel = &cancel;
        let fetch =
            BackupFetch { options: self, bucket, folder, group, choose_state, check_state, cancel };
        let (source, state) = fetch.run()?;
        let scope = self.restore_cluster_node_count.map_or(RestoreScope::SingleGroup, |nodes| {
            RestoreScope::RootGroup(PendingRestore {
                backup: address.to_owned(),
                group: 0,
                time_us: state.time_us,
                sha256: snapshot_digest(&state),
                running_nodes_min: nodes,
                has_erasures: self.erasure_file.is_some(),
            })
        });
        Ok(self
            .restore_source(source, dir, last_blocks, &scope)?
            .warn_if_older(state.time_us, time))
    }

    /// Fetches the logs of the first state after `time`, and returns their state at this time. Returns `None` if a
    /// stored state has to be restored instead. A later fetch into `folder` continues this one.
    fn fetch_point_in_time<'a>(
        &self,
        bucket: &dyn BackupBucket,
        folder: &'a Path,
        dir: &Path,
        time: Timestamp,
    ) -> Result<Option<RestoreSource<'a>>> {
        let needs_stored_state = Cell::new(false);
        let fallback_error = || {
            needs_stored_state.set(true);
            Error::new(Code::NotFound, "no later state has this moment")
        };
        let choose_state =
            |catalog: &BackupCatalog| match catalog.states.range(time.micros()..).next() {
                Some((time_us, state)) if *time_us > time.micros() && !state.is_partial => {
                    Ok(*time_us)
                }
                _ => Err(fallback_error()),
            };
        let fetch = BackupFetch {
            options: self,
            bucket,
            folder,
            group: None,
            choose_state: &choose_state,
            check_state: &|_, _| Ok(()),
            cancel: &|| Ok(()),
        };
        let source = match fetch.run() {
            Err(_) if needs_stored_state.get() => return Ok(None),
            fetched => fetched?.0,
        };
        let point_in_time = source.restart_point_at(self, dir, time)?;
        let RestoreSource {
            database_id,
            newest_restart_point,
            other_group_collections,
            truncated_logs,
            ..
        } = source;
        Ok(point_in_time.map(|target| RestoreSource {
            dir: folder,
            database_id,
            newest_restart_point,
            target_restart_point: target,
            other_group_collections,
            truncated_logs,
        }))
    }

    /// Restores the group of these options, which is not group 0, into `dir`. Its logs get `generation`. The backup is
    /// fetched into the new folder `folder`, which the caller removes.
    #[cfg(all(feature = "cluster", feature = "client"))]
    pub(crate) fn restore_group(
        &self,
        bucket: &dyn BackupBucket,
        (folder, dir): (&Path, &Path),
        pending_restore: &PendingRestore,
        generation: u64,
        cancel: &dyn Cancellation,
    ) -> Result<RestoreReport> {
        let replaced_error = || {
            let detail = format!(
                "the backup in {} no longer has the state of {}, from which group 0 was restored; restore the cluster again",
                pending_restore.backup,
                Timestamp::from_micros(pending_restore.time_us)
            );
            Error::new(Code::NotFound, detail)
        };
        let choose_state = |catalog: &BackupCatalog| {
            let is_retained = catalog.states.contains_key(&pending_restore.time_us);
            is_retained.then_some(pending_restore.time_us).ok_or_else(replaced_error)
        };
        let check_state = |_: &BackupCatalog, state: &BackupSnapshot| {
            (snapshot_digest(state) == pending_restore.sha256)
                .then_some(())
                .ok_or_else(replaced_error)
        };
        let group = Some(pending_restore.group);
        let choose_state = &choose_state;
        let check_state = &check_state;
        let fetch =
            BackupFetch { options: self, bucket, folder, group, choose_state, check_state, cancel };
        let (source, _) = fetch.run()?;
        self.restore_source(source, dir, &[], &RestoreScope::Group { generation })
    }
}

impl<'a> BackupFetch<'a> {
    /// Fills the folder. Returns what to restore from it, and the whole state.
    fn run(&self) -> Result<(RestoreSource<'a>, BackupSnapshot)> {
        let mut progress = FetchProgress::default();
        let clock = &self.options.host.clock;
        let catalog = loop {
            let error = match self.fetch_missing(&mut progress) {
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
        mirror.finish_copy(newest_sources, descriptors)?;
        let (_, newest_restart_point) = load_backup(&*self.options.host.vfs, self.folder)?;

        // The restore ends each log where the chosen state ends it.
        let mut target_restart_point = RestartPoint {
            last_time_us: snapshot.time_us,
            clock_record,
            partial_backup: snapshot.partial.clone(),
            ..RestartPoint::default()
        };
        for (group, SourceCollection { descriptor, end_seq, last_checkpoint, .. }) in
            needed_collections
        {
            let end = LedgerPosition { end_seq: *end_seq, ..LedgerPosition::default() };
            target_restart_point.ledger_positions.insert(descriptor.id, end);
            let last_checkpoint =
                last_checkpoint.as_ref().filter(|_| !truncated_logs.contains_key(&descriptor.id));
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
        Ok((
            RestoreSource {
                dir: self.folder,
                database_id,
                newest_restart_point,
                target_restart_point,
                other_group_collections,
                truncated_logs,
            },
            snapshot,
        ))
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
    fn fetch_missing(&self, progress: &mut FetchProgress) -> Result<BackupCatalog> {
        let host = &self.options.host;
        let head = self.bucket.head()?;
        progress.last_received_us.get_or_insert_with(|| host.clock.monotonic_us());
        let unpacker = ObjectUnpacker::new(host, self.bucket, &head, true)?;
        let catalog: BackupCatalog = unpacker.read(&head.catalog)?;
        let (state, mirror) = match &mut progress.target {
            Some(target) => target,
            empty_target => {
                let entry = &catalog.states[&(self.choose_state)(&catalog)?];
                let state: StateObject = unpacker.read(&entry.object)?;
                (self.check_state)(&catalog, &state.snapshot)?;
                empty_target.insert((
                    state,
                    BackupMirror::open(self.options, self.folder, catalog.database_id)?,
                ))
            }
        };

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
            let leaf_count = mirror.leaf_count(descriptor.id);
            let pieces = log.pieces.values().filter(|piece| piece.end_seq > leaf_count);
            missing_pieces.extend(pieces.map(|piece| (descriptor.id, piece)));
        }
        for pieces in missing_pieces.chunks(CONCURRENT_PIECES) {
            self.cancel.check()?;
            let names: Vec<&str> =
                pieces.iter().map(|(_, piece)| piece.object.name.as_str()).collect();
            for ((id, piece), content) in pieces.iter().zip(self.bucket.get(&names)?) {
                if progress.truncated_logs.contains_key(id) {
                    continue;
                }
                match add_piece(host, mirror, &unpacker, *id, piece, content) {
                    // A group that a cluster restores is tried again instead.
                    Err(error)
                        if error.code() == Code::Corrupt
                            && self.group.is_none()
                            && *id != catalog.database_id =>
                    {
                        progress.truncated_logs.insert(*id, error);
                    }
                    result => result?,
                }
                progress.last_received_us = Some(host.clock.monotonic_us());
            }
        }
        Ok(catalog)
    }
}

/// Adds a piece of the log `id`, whose `content` was received.
fn add_piece(
    host: &Host,
    mirror: &mut BackupMirror,
    unpacker: &ObjectUnpacker<'_>,
    id: CollectionId,
    piece: &LogPiece,
    content: Option<Bytes>,
) -> Result<()> {
    let object = &piece.object;
    let path = unpacker.path(&piece.object);
    let add = || {
        if piece.is_archive_reference() {
            let is_added = mirror.append_reference(id, &unpacker.unpack(object, content)?)?;
            return is_added.then_some(()).ok_or_else(archived_during_restore_error);
        }
        let leaves = decode_leaves(host, unpacker, id, piece, content)?;
        leaves.into_iter().try_for_each(|it| mirror.append_leaf(&it.decode()?, it.salted_body))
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
