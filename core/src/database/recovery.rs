//! Opens a database: builds a running shard from the files. Each step depends only on the steps
//! before it. Nothing is repaired silently; the report lists everything that was removed.

pub(super) mod reserve_plan;
pub(crate) mod retrying_open;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use crate::collection::{CollectionDescriptor, CollectionId, CollectionSettings, CollectionStatus};
use crate::database::background::WorkerPool;
use crate::database::folder_lock::{is_locked, no_database_error, sync_parent};
use crate::database::groups::{check_group_identity, system_collection_name, worker_pool_for};
use crate::database::local_clients::ProcessKind;
pub use crate::database::recovery_report::RecoveryReport;
use crate::database::recovery_report::clock_jump_warning;
use crate::database::{Options, archive, encrypt, restored};
use crate::disk::{Vfs, VfsLock};
use crate::document::Document;
use crate::error::{Code, Error, IoResultExt, Result};
use crate::host::BackgroundMode;
use crate::ledger::LedgerBodySlot;
use crate::proof::{LeafKind, Positions};
use crate::shard::Shard;
use crate::shard::commit::committer::CommitWork;
use crate::shard::commit::state::LogBackend;
use crate::shard::entry::idempotency::IdempotencyKey;
use crate::shard::entry::{self, BatchBuilder, NewRecord, is_erasure_entry};
use crate::shard::environment::feature_level::FeatureLevels;
use crate::shard::environment::repair_scope::RepairScope;
use crate::shard::environment::{Durability, ShardEnv};
use crate::shard::placement::registration;
use crate::shard::read::KeyRange;
use crate::shard::replica::offline_replay;
use crate::shard::restart_point::{FolderCopyKind, ParentDatabase, RestartPoint};
use crate::shard::state::CollectionView;
use crate::wal::{self, ReplayOutcome, WalFrameKind, WalOptions, WalTail, WalWriter};

pub(crate) use crate::database::folder_lock::{acquire_folder_lock, wait_for_lock};

/// A command that is shorter than this erases expired records when it ends. So `hold set` never races with the expiry.
const COMMAND_EXPIRY_DELAY_US: u64 = 60_000_000;

/// The embedded database has one shard.
pub(crate) const SHARD_NUMBER: u32 = 0;

/// File that marks a folder with an incomplete copy of a cluster's data. It contains the last restart
/// point of the node whose data is replaced. If there is no such node, it contains the restart point
/// of an empty database.
pub(crate) const COPY_MARKER_FILE: &str = "copying";

/// The folders of a database.
pub(crate) const DATABASE_FOLDERS: [&str; 5] =
    ["log", "shard", "shard/0", "collections", "global_metadata"];

/// A running shard, its lock and the recovery report.
pub(super) struct RecoveredShard {
    pub shard: Arc<Shard>,
    pub lock: Option<Box<dyn VfsLock>>,
    pub report: RecoveryReport,
    /// The threads and resources that this database shares with others.
    pub worker_pool: Option<Arc<WorkerPool>>,
    /// How far a read-only opening has read the WAL, if it has read it.
    pub wal_tail: Option<WalTail>,
}

/// Opens the database in `dir`.
pub(super) fn open(dir: &Path, options: &Options) -> Result<RecoveredShard> {
    // Lock the folder, and read its restart point, or create the database.
    let vfs = &*options.host.vfs;
    let mut report = RecoveryReport::default();
    let (lock, has_concurrent_writer) = if options.read_only {
        (None, options.assumes_external_writer || is_locked(vfs, dir)?)
    } else {
        (Some(wait_for_lock(dir, options)?), false)
    };
    let group_identity =
        options.parent_group.as_ref().map(|parent| parent.group_identity(options.group_id));
    let (database_id, restart_point) = match RestartPoint::load(vfs, dir, SHARD_NUMBER)? {
        Some(stored) => stored,
        None if options.read_only || !options.create_if_missing => {
            return Err(
                match RestartPoint::read(vfs, &dir.join(COPY_MARKER_FILE), SHARD_NUMBER)? {
                    Some(_) => incomplete_copy_error(dir),
                    None => no_database_error(dir),
                },
            );
        }
        None => {
            report.created = true;
            create(dir, options, group_identity)?
        }
    };
    // Refuse options that do not fit the folder, and decide what has to be rebuilt.
    check_group_identity(dir, restart_point.parent_database, group_identity)?;
    report.clean = restart_point.clean_shutdown;
    let is_cluster_folder = restart_point.member_state.is_some();
    if is_cluster_folder != options.is_cluster_member && !options.read_only {
        return Err(cluster_mismatch_error(dir, is_cluster_folder));
    }
    if options.is_cluster_member && options.durability != Durability::Sync {
        return Err(Error::invalid(
            "invalid durability for a node of a cluster; use `sync`, which is the default",
        ));
    }
    let repair_scope = match restart_point.folder_copy_kind {
        None => options.repair_scope.clone(),
        Some(folder_copy_kind) => {
            // The restore of a damaged backup asks for a repair, which keeps what is readable.
            let copy_scope = repair_scope_for_copy(dir, folder_copy_kind, options.read_only)?;
            Some(
                options
                    .repair_scope
                    .clone()
                    .filter(|it| *it == RepairScope::All)
                    .unwrap_or(copy_scope),
            )
        }
    };
    // After a crash, make the names of files durable before recovery relies on them.
    let wal_ends_at_restart_point = !has_concurrent_writer
        && wal::log_ends_at(vfs, &dir.join("log"), restart_point.log_synced_position)?;
    // The first node of a cluster keeps the restart point of its last close as a single database while it writes.
    let was_closed_cleanly =
        wal_ends_at_restart_point && restart_point.clean_shutdown && !is_cluster_folder;
    if !options.read_only && !was_closed_cleanly {
        sync_directories(vfs, dir)?;
    }
    // Build the environment and an empty shard.
    let worker_pool = worker_pool_for(options, &restart_point);
    let mut env = ShardEnv::new(
        options.host.clone(),
        dir,
        database_id,
        options.tuning.clone(),
        options.durability,
        options.read_only,
        worker_pool.as_ref().map(|worker_pool| worker_pool.resources().clone()),
    );
    env.set_archive(options.open_archive(dir)?);
    report
        .warnings
        .extend(archive::unreachable_archive_warning(&env.archive).filter(|_| !options.read_only));
    env.feature_levels = match &options.parent_group {
        Some(parent) => parent.feature_levels().clone(),
        None => Arc::new(FeatureLevels::new(
            restart_point.member_state.as_ref().map(|member| member.identity.cluster_id),
        )),
    };
    report.warnings.extend(encrypt::unused_key_warning(options, dir)?);
    report.warnings.extend(options.resume_mobile_app_clock(&env)?);
    env.disk_reserve = options.disk_reserve.clone();
    env.repair_scope = repair_scope.clone();
    env.should_seal_each_write = options.should_seal_each_write;
    env.is_in_memory = options.is_in_memory;
    env.should_catch_up_columns = !options.is_mobile_app
        && options.process_kind != super::local_clients::ProcessKind::Command;
    env.shard_number = SHARD_NUMBER;
    env.group_id = options.group_id;
    env.root_database_id =
        group_identity.map_or(database_id, |group_identity| group_identity.database_id);
    env.has_external_writer = has_concurrent_writer;
    env.is_node_folder = is_cluster_folder;
    if options.process_kind == ProcessKind::Command {
        env.first_expiry_us = options.host.clock.monotonic_us() + COMMAND_EXPIRY_DELAY_US;
    }
    env.was_closed_cleanly = was_closed_cleanly;
    env.has_unsynced_ledgers = wal_ends_at_restart_point
        && !restart_point.clean_shutdown
        && !is_cluster_folder
        && repair_scope.is_none();
    let shard = Arc::new(Shard::new(Arc::new(env), restart_point.clone()));
    match repair_scope {
        Some(_) => shard.sealer.statistics.remove(&shard.env)?,
        None => shard.sealer.statistics.load(&shard.env)?,
    }
    // Load the system collection, and then each collection that it describes.
    // The predecessors of a log are the earlier logs with the same name.
    let predecessor_count = options
        .parent_group
        .as_ref()
        .map_or(Ok(0), |it| it.predecessor_count_for_group(options.group_id))?;
    shard.register_collections(vec![CollectionDescriptor {
        predecessor_count,
        ..system_descriptor(database_id, group_identity)
    }])?;
    let mut descriptors = load_descriptors(&shard).map_err(missing_file_as_corrupt)?;
    restart_point.merge_other_group_descriptors(&mut descriptors);
    if restart_point.folder_copy_kind.is_some() {
        for descriptor in descriptors.values_mut() {
            let position = restart_point.ledger_positions.get(&descriptor.id);
            descriptor.clamp_index_backfills_to(position.map_or(0, |position| position.end_seq));
            if restart_point.erasures_to_reapply.get(&descriptor.id).is_some_and(Positions::is_all)
            {
                // It was purged after the restored state. `begin_log_generation` logs this.
                descriptor.status = CollectionStatus::Purged;
            }
        }
    }
    shard.register_collections(descriptors.into_values().collect())?;
    registration::load_placement_directory(&shard)?;
    shard.env.feature_levels.load(&shard)?;
    if options.is_cluster_member {
        // The node can commit before it has applied its log.
        shard.clock_guard().check_for_jump_at_open()?;
        // `finish_recovery` does the rest once the log of the group has been applied.
        return Ok(RecoveredShard { shard, lock, report, worker_pool, wal_tail: None });
    }
    // Replay the log after the restart point. If another process is writing to it, the first read does this.
    let mut wal_tail = None;
    if !has_concurrent_writer && is_cluster_folder {
        replay_raft_log(&shard, &mut report)?;
    } else if !has_concurrent_writer {
        let replay_outcome = replay_wal(&shard, &restart_point, &mut report)?;
        if options.read_only {
            let (vfs, wal_dir) = (&options.host.vfs, dir.join("log"));
            wal_tail = Some(WalTail::after(vfs, &wal_dir, database_id.0, &replay_outcome)?);
        } else {
            open_wal(&shard, (replay_outcome.end.generation > 0).then_some(replay_outcome))?;
        }
    }
    shard.clock_guard().check_for_jump_at_open()?;
    finish_recovery(&shard, &mut report)?;
    if !options.read_only {
        write_system_genesis(&shard)?;
    }
    Ok(RecoveredShard { shard, lock, report, worker_pool, wal_tail })
}

/// Completes the opening after the log has been applied.
pub(super) fn finish_recovery(shard: &Shard, report: &mut RecoveryReport) -> Result<()> {
    let env = &shard.env;
    let last_commit_us = shard.snapshot().last_time_us;
    env.key_generator.generate_keys_after(last_commit_us);
    assert!(shard.recovery.is_replaying(), "an opening is completed once");
    shard.recovery.finish();
    let applied_index = shard.current_state().applied_index;
    shard.moved_collections.set_all_move_indexes(applied_index);
    // Add the warnings to the report.
    if !env.read_only
        && !shard.is_replica()
        && shard.current_state().multi_group_directory().is_some()
    {
        report.warnings.push(
            "this folder has only group 0 of a restored cluster: run `blockdb cluster init` on it, start it, and let the other \
             nodes join"
                .to_owned(),
        );
    }
    if env.read_only && shard.current_state().multi_group_directory().is_some() {
        // A light replica of group 0 has a catalog instead of the collections, except for the system collection.
        let visible_collections = match shard.current_state().light_replica_catalog {
            Some(_) => "the system collection",
            None => "the collections of group 0",
        };
        report.warnings.push(format!(
            "the cluster of this node has several groups, and its folder shows only {visible_collections}: connect to a running node for \
             the others"
        ));
    }
    report.record_clock_skew(env.host.clock.wall_us(), last_commit_us);
    report.add_torn_tail_and_clock_warnings(env.read_only, last_commit_us);
    report.add_damage_warnings(&env.file_pool.damage_registry().list());
    if !env.read_only {
        report.warnings.extend(clock_jump_warning(shard.purger.expiry_lag_ms(shard)));
    }
    // The descriptor of a new collection can still be in the writer's log, which is not read here.
    if !env.has_external_writer {
        check_all_have_descriptors(shard, &env.dir)?;
    }
    if env.read_only || can_defer_block_writes(shard) {
        return Ok(());
    }
    let write_result = shard.write_sealed_blocks().map(drop);
    // The ledgers of a running replica can be behind its log at any time.
    if write_result.is_err() && (shard.is_replica() || has_required_blocks(shard)) {
        defer_if_disk_full(env, write_result)
    } else {
        write_result
    }
}

/// Lets a server start although a step of its opening has found the disk full. The sealer repeats the step.
pub(super) fn defer_if_disk_full(env: &ShardEnv, step_result: Result<()>) -> Result<()> {
    match step_result {
        Err(error) if error.code() == Code::StorageFull && env.disk_reserve.is_some() => {
            env.check_healthy()
        }
        result => result,
    }
}

/// Whether the sealer's thread can write the blocks of the replayed records while callers already
/// read them from memory.
fn can_defer_block_writes(shard: &Shard) -> bool {
    let env = &shard.env;
    env.host.background_mode == BackgroundMode::Threads
        && !shard.is_replica()
        && has_required_blocks(shard)
}

/// Whether the ledgers have all blocks that the rest of the opening needs.
fn has_required_blocks(shard: &Shard) -> bool {
    if shard.env.repair_scope.is_some() {
        return false;
    }
    // Proofs need all blocks that a signed checkpoint contains. A purge that is completed after the
    // opening must find all records in the ledger.
    let is_complete = |view: &CollectionView| {
        let signed_size = view.last_signed_checkpoint.map_or(0, |signed| signed.size);
        signed_size <= view.collection.ledger.position().end_seq
            && (view.descriptor.status != CollectionStatus::Purged
                || view.collection.seal_queue.lock().is_empty())
    };
    shard.snapshot().collections.values().all(is_complete)
}

/// The error for opening a cluster node as a single database, or the reverse. Writes outside the
/// group would be unknown to the other nodes.
fn cluster_mismatch_error(dir: &Path, is_member: bool) -> Error {
    let dir = dir.display();
    Error::invalid(if is_member {
        format!(
            "{dir} belongs to a node of a cluster; start it with `blockdb --db {dir} serve` and \
             connect to it, or open it read-only. If the administrator's token is lost, add `--new-admin` to `serve`"
        )
    } else {
        format!(
            "{dir} belongs to no cluster; `blockdb --db {dir} cluster init` makes it the first node \
             of one"
        )
    })
}

/// What must be rebuilt in a folder that was copied. Returns an error if the copy cannot be opened.
fn repair_scope_for_copy(
    dir: &Path,
    folder_copy_kind: FolderCopyKind,
    read_only: bool,
) -> Result<RepairScope> {
    let path = dir.display();
    match folder_copy_kind {
        FolderCopyKind::Restored { .. } | FolderCopyKind::Replica if !read_only => {
            Ok(RepairScope::Restored)
        }
        FolderCopyKind::Restored { .. } | FolderCopyKind::Restoring => {
            Err(restored::unfinished_restore_error(dir))
        }
        FolderCopyKind::Replica => Err(Error::invalid(format!(
            "{path} has an unfinished copy of a cluster's data; start its node to complete it: \
             `blockdb --db {path} serve`"
        ))),
        FolderCopyKind::Backup => Err(Error::invalid(format!(
            "{path} is a backup; restore it to create a database from it"
        ))),
    }
}

/// Syncs folders in which a killed process may have created or renamed entries without a sync: the
/// folder of the restart point, on which all later steps depend; the folder of the collections,
/// because a listed collection is assumed to be durable; and the folder of the rendered registry. After
/// a complete close, only the name of the restart point may not be durable. The first step that depends
/// on it stores a new one.
fn sync_directories(vfs: &dyn Vfs, dir: &Path) -> Result<()> {
    let restart_point = RestartPoint::path(dir, SHARD_NUMBER);
    let collections = dir.join("collections");
    let metadata_dir = dir.join("global_metadata");
    for folder in [restart_point.parent().unwrap_or(dir), &collections, &metadata_dir] {
        vfs.sync_dir(folder).during("sync folder", folder)?;
    }
    Ok(())
}

/// The error for a folder with the file [`COPY_MARKER_FILE`] and without a restart point.
fn incomplete_copy_error(dir: &Path) -> Error {
    Error::invalid(format!(
        "{} has only an incomplete copy of the data of a cluster; start its node again with the same \
         `blockdb serve` command, which copies the data again",
        dir.display()
    ))
}

/// Creates a new database. The database exists as soon as its restart point is stored, which is the
/// last step.
fn create(
    dir: &Path,
    options: &Options,
    group_identity: Option<ParentDatabase>,
) -> Result<(CollectionId, RestartPoint)> {
    let vfs = &*options.host.vfs;
    let replaced_restart_point =
        RestartPoint::read(vfs, &dir.join(COPY_MARKER_FILE), SHARD_NUMBER)?;
    if replaced_restart_point
        .as_ref()
        .is_some_and(|(_, restart_point)| restart_point.member_state.is_some())
    {
        return Err(cluster_mismatch_error(dir, true));
    }
    let orphan_check = check_no_orphaned_data(vfs, dir);
    orphan_check.map_err(|error| {
        if replaced_restart_point.is_some() { incomplete_copy_error(dir) } else { error }
    })?;
    if replaced_restart_point.is_some() {
        // An attempt to join a cluster has copied nothing. Its mark must not remain: it would allow a
        // later attempt to delete this database, if the database lost its restart point.
        let marker_path = dir.join(COPY_MARKER_FILE);
        vfs.unlink(&marker_path).during("remove", &marker_path)?;
    }
    // All groups use the keys of the database.
    if let Some(encryption) = vfs.encryption().filter(|_| group_identity.is_none()) {
        encryption.enable_encryption(dir, false)?;
    }
    make_folders(vfs, dir, &DATABASE_FOLDERS)?;
    let id = CollectionId::random(&*options.host.random);
    let restart_point = RestartPoint { parent_database: group_identity, ..RestartPoint::default() };
    restart_point.store(vfs, dir, id, SHARD_NUMBER)?;
    Ok((id, restart_point))
}

/// Creates the folders below `dir` and syncs their names and that of `dir`. `folders` lists parents
/// before their children.
pub(crate) fn make_folders(vfs: &dyn Vfs, dir: &Path, folders: &[&str]) -> Result<()> {
    for folder in folders {
        let path = dir.join(folder);
        vfs.create_dir(&path).during("create folder", &path)?;
    }
    for path in [dir.join("shard"), dir.to_owned()] {
        vfs.sync_dir(&path).during("sync folder", &path)?;
    }
    sync_parent(vfs, dir)
}

/// A folder with data but without a restart point is a damaged database. It must not be treated as
/// empty.
pub(crate) fn check_no_orphaned_data(vfs: &dyn Vfs, dir: &Path) -> Result<()> {
    for folder in ["log", "collections"] {
        let path = dir.join(folder);
        let Ok(entries) = vfs.list(&path) else { continue };
        let is_data = |name: &str| name.starts_with("wal_") || name.starts_with("col_");
        if entries.iter().any(|entry| is_data(&entry.name)) {
            let path = RestartPoint::path(dir, SHARD_NUMBER);
            return Err(Error::corrupt(
                &path,
                0,
                "the restart point is missing, but there is data",
            ));
        }
    }
    Ok(())
}

/// The initial descriptor of the system collection. It depends only on the id and the group.
fn system_descriptor(
    database_id: CollectionId,
    group_identity: Option<ParentDatabase>,
) -> CollectionDescriptor {
    CollectionDescriptor {
        id: database_id,
        name: system_collection_name(group_identity),
        predecessor_count: 0,
        status: CollectionStatus::Live,
        created_us: 0,
        created_by: None,
        settings: CollectionSettings { revisions: true, ..CollectionSettings::default() },
        tombstone: None,
        schema: None,
        indexes: Vec::new(),
        next_index_id: 0,
        holds: Vec::new(),
        postponed_erasure_seq: None,
        recovery_leaf_seq: None,
        generation_before_recovery: None,
        import_profile: None,
        follower_journal: None,
    }
}

/// Reports a file that a manifest names but that does not exist as `corrupt`.
fn missing_file_as_corrupt(error: Error) -> Error {
    let source = std::error::Error::source(&error);
    let is_not_found = source
        .and_then(|source| source.downcast_ref::<std::io::Error>())
        .is_some_and(|source| source.kind() == std::io::ErrorKind::NotFound);
    match error.file_and_offset() {
        Some((path, _)) if is_not_found => Error::corrupt(path, 0, "the file is missing"),
        _ => error,
    }
}

/// The descriptors in the sealed part of the system collection.
fn load_descriptors(shard: &Shard) -> Result<BTreeMap<CollectionId, CollectionDescriptor>> {
    let state = shard.snapshot();
    let view = &state.collections[&state.system_collection_id];
    let mut descriptors = BTreeMap::new();
    for leaf in view.scan(&KeyRange::prefix(b"collection/")) {
        if let LedgerBodySlot::Live { body, .. } = leaf?.body_slot {
            let descriptor = CollectionDescriptor::from_document(&Document::from_canonical(body)?)?;
            descriptors.insert(descriptor.id, descriptor);
        }
    }
    Ok(descriptors)
}

/// Applies the log entries after the restart point.
fn replay_wal(
    shard: &Shard,
    restart_point: &RestartPoint,
    report: &mut RecoveryReport,
) -> Result<ReplayOutcome> {
    let env = &shard.env;
    let records_before = count_records(shard);
    assert_eq!(
        shard.snapshot().applied_index,
        restart_point.applied_index,
        "the replay begins at the restart point"
    );
    let mut apply_frame = |frame: wal::WalFrame| {
        let is_applied = replay_frame(shard, restart_point.applied_index, frame)?;
        report.entries_replayed += u64::from(is_applied);
        Ok(())
    };
    let replay_outcome = wal::replay(
        &env.host.vfs,
        &env.dir.join("log"),
        env.system_collection_id.0,
        restart_point.synced_end(),
        0,
        &mut apply_frame,
    )?;
    report.records_replayed = count_records(shard).saturating_sub(records_before);
    let truncated_at = replay_outcome.torn_at.map(|position| {
        (env.dir.join("log").join(wal::segment_name(position.generation)), position)
    });
    report.record_torn_tail(
        replay_outcome.torn_bytes,
        truncated_at,
        replay_outcome.has_full_torn_frame,
    );
    report.clean = replay_outcome.was_closed_cleanly;
    Ok(replay_outcome)
}

/// Applies the next frame of the WAL. Returns false if it has no entry after `restart_index`, that of the restart point.
pub(super) fn replay_frame(
    shard: &Shard,
    restart_index: u64,
    frame: wal::WalFrame,
) -> Result<bool> {
    if frame.kind != WalFrameKind::Entry {
        return Ok(false);
    }
    if is_erasure_entry(&frame.payload, shard.env.system_collection_id)? {
        // A crash may have interrupted the erasure, so the log may still contain the documents.
        shard.log_cleaner.request_cleaning();
    }
    if frame.index <= restart_index {
        return Ok(false);
    }
    let next_index = shard.current_state().applied_index + 1;
    if frame.index != next_index {
        return Err(Error::new(
            Code::Corrupt,
            format!("gap in the log: expected entry {next_index}, found {}", frame.index),
        ));
    }
    let txn = (frame.txn != [0; 16]).then_some(frame.txn);
    let entry = entry::decode(frame.payload.clone(), txn)?;
    let idempotency_key = IdempotencyKey::decode(&frame.request_id);
    shard.replay(frame.index, entry, idempotency_key, frame.end_position)?;
    Ok(true)
}

/// Applies the log of the group of a stopped cluster node, which contains its unsealed records.
fn replay_raft_log(shard: &Shard, report: &mut RecoveryReport) -> Result<()> {
    let records_before = count_records(shard);
    let dir = shard.env.dir.join("raft");
    let replay_outcome = offline_replay::replay(shard, &dir)?;
    report.entries_replayed = replay_outcome.applied_count;
    report.records_replayed = count_records(shard).saturating_sub(records_before);
    if replay_outcome.in_doubt_count == 0 {
        shard.recovery.mark_caught_up();
    } else {
        report.warnings.push(format!(
            "the last {} log entries with writes are not shown, because this node does not know whether the other nodes have \
             stored them: start it to find out",
            replay_outcome.in_doubt_count
        ));
    }
    Ok(())
}

/// Records of all collections except the system collection.
fn count_records(shard: &Shard) -> u64 {
    let state = shard.snapshot();
    let user_collections =
        state.collections.iter().filter(|(id, _)| **id != state.system_collection_id);
    user_collections.map(|(_, view)| view.record_count).sum()
}

fn open_wal(shard: &Shard, replay_outcome: Option<ReplayOutcome>) -> Result<()> {
    let env = &shard.env;
    assert!(
        !env.read_only && !env.has_external_writer,
        "only the holder of the lock writes the log"
    );
    let options = WalOptions {
        segment_bytes: env.tuning.log_segment_bytes,
        database_id: env.system_collection_id.0,
        syncs_each_group: env.durability == Durability::Sync,
    };
    let dir = env.dir.join("log");
    let log = WalWriter::open(env.host.vfs.clone(), &dir, options, replay_outcome.as_ref())?;
    shard.committer.lock_state().backend = LogBackend::Wal(Box::new(log));
    Ok(())
}

/// Returns `corrupt` if a collection in the restart point is missing in the system collection.
fn check_all_have_descriptors(shard: &Shard, dir: &Path) -> Result<()> {
    match shard.recovery.unregistered_collection() {
        None => Ok(()),
        Some(id) => Err(Error::corrupt(
            &RestartPoint::path(dir, SHARD_NUMBER),
            72,
            format!("collection {id} is not in the system collection"),
        )),
    }
}

/// Writes the first leaf of a new database.
fn write_system_genesis(shard: &Shard) -> Result<()> {
    let state = shard.snapshot();
    let view = &state.collections[&state.system_collection_id];
    if view.end_seq > 0 {
        return Ok(());
    }
    let body = view.descriptor.genesis_body(shard.env.root_database_id)?;
    let salt: [u8; 16] = shard.env.host.random.random_bytes();
    let mut batch = BatchBuilder::new(shard.write_permit()?, None);
    batch.begin_collection_part(state.system_collection_id);
    batch.add_record(&NewRecord::unkeyed(LeafKind::Genesis, &body, salt));
    shard.commit(CommitWork::Write(batch.finish())).map(drop)
}
