//! Opens a database: builds a running shard from the files. Each step depends only on the steps
//! before it. Nothing is repaired silently; the report lists everything that was removed.

pub(crate) mod recheck;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use crate::collection::{CollectionId, Descriptor, Settings, Status};
use crate::database::background::Crew;
use crate::database::folder_lock::{is_locked, missing, sync_name};
use crate::database::groups::{check_part, crew_for, system_name};
pub use crate::database::opening::RecoveryReport;
use crate::database::opening::clock_doubt;
use crate::database::{Options, archive, encrypt, restored};
use crate::disk::{Vfs, VfsLock};
use crate::document::Document;
use crate::error::{Code, Error, Result, Storage};
use crate::host::Background;
use crate::ledger::Slot;
use crate::proof::{LeafKind, Positions};
use crate::shard::Shard;
use crate::shard::commit::committer::Work;
use crate::shard::commit::state::Journal;
use crate::shard::entry::requests::Mark;
use crate::shard::entry::{self, BatchBuilder, NewRecord, orders_erasure};
use crate::shard::environment::level::Levels;
use crate::shard::environment::repair_scope::RepairScope;
use crate::shard::environment::{Durability, Environment};
use crate::shard::placement::registration;
use crate::shard::read::KeyRange;
use crate::shard::replica::group_log;
use crate::shard::restart_point::{Copied, PartOf, RestartPoint};
use crate::shard::state::View;
use crate::wal::{self, FrameKind, LogOptions, LogWriter, Recovered};

pub(crate) use crate::database::folder_lock::{take_lock, wait_for_lock};

/// The embedded database has one shard.
pub(crate) const SHARD: u32 = 0;

/// File that marks a folder with an incomplete copy of a cluster's data. It contains the last restart
/// point of the node whose data is replaced. If there is no such node, it contains the restart point
/// of an empty database.
pub(crate) const COPYING: &str = "copying";

/// The folders of a database.
pub(crate) const FOLDERS: [&str; 5] = ["log", "shard", "shard/0", "collections", "global_metadata"];

/// A running shard, its lock and the recovery report.
pub(super) struct Opened {
    pub shard: Arc<Shard>,
    pub lock: Option<Box<dyn VfsLock>>,
    pub report: RecoveryReport,
    /// The threads and resources that this database shares with others.
    pub crew: Option<Arc<Crew>>,
}

/// Opens the database in `dir`.
pub(super) fn open(dir: &Path, options: &Options) -> Result<Opened> {
    // Lock the folder, and read its restart point, or create the database.
    let vfs = &*options.host.vfs;
    let mut report = RecoveryReport::default();
    let (lock, beside_writer) = match options.read_only {
        true => (None, options.assumes_writer || is_locked(vfs, dir)?),
        false => (Some(wait_for_lock(dir, options)?), false),
    };
    let part = options.parent.as_ref().map(|parent| parent.part(options.group));
    let (database_id, restart) = match RestartPoint::load(vfs, dir, SHARD)? {
        Some(found) => found,
        None if options.read_only || !options.create => {
            return Err(match RestartPoint::read(vfs, &dir.join(COPYING), SHARD)? {
                Some(_) => incomplete_copy(dir),
                None => missing(dir),
            });
        }
        None => {
            report.created = true;
            create(dir, options, part)?
        }
    };
    // Refuse options that do not fit the folder, and decide what has to be rebuilt.
    check_part(dir, restart.part_of, part)?;
    report.clean = restart.clean;
    let is_member = restart.member.is_some();
    if is_member != options.member && !options.read_only {
        return Err(other_kind(dir, is_member));
    }
    if options.member && options.durability != Durability::Sync {
        return Err(Error::invalid(
            "invalid durability for a node of a cluster; use `sync`, which is the default",
        ));
    }
    let repair = match restart.copied {
        None => options.repair.clone(),
        Some(copied) => {
            // The restore of a damaged backup asks for a repair, which keeps what is readable.
            let restored = made_of_copy(dir, copied, options.read_only)?;
            Some(options.repair.clone().filter(|it| *it == RepairScope::All).unwrap_or(restored))
        }
    };
    // After a crash, make the names of files durable before recovery relies on them.
    let is_closed = !beside_writer && wal::ends_at(vfs, &dir.join("log"), restart.log_synced)?;
    // The first node of a cluster keeps the restart point of its last close as a single database while it writes.
    let is_untouched = is_closed && restart.clean && !is_member;
    if !options.read_only && !is_untouched {
        sync_names(vfs, dir)?;
    }
    // Build the environment and an empty shard.
    let crew = crew_for(options, &restart);
    let mut env = Environment::new(
        options.host.clone(),
        dir,
        database_id,
        options.tuning.clone(),
        options.durability,
        options.read_only,
        crew.as_ref().map(|crew| crew.resources().clone()),
    );
    env.set_archive(options.archive_of(dir)?);
    report.warnings.extend(archive::unreachable(&env.archive).filter(|_| !options.read_only));
    env.levels = match &options.parent {
        Some(parent) => parent.levels().clone(),
        None => Arc::new(Levels::of(restart.member.as_ref().map(|member| member.identity.group))),
    };
    report.warnings.extend(encrypt::unused_key(options, dir)?);
    report.warnings.extend(options.begin_app(&env)?);
    env.repair = repair.clone();
    env.seals_each_write = options.seals_each_write;
    env.is_in_memory = options.is_in_memory;
    env.shard_number = SHARD;
    env.group = options.group;
    env.root_id = part.map_or(database_id, |part| part.database_id);
    env.beside_writer = beside_writer;
    env.is_untouched = is_untouched;
    env.has_unsynced_ledgers = is_closed && !restart.clean && !is_member && repair.is_none();
    let shard = Arc::new(Shard::new(Arc::new(env), restart.clone()));
    match repair {
        Some(_) => shard.sealer.statistics.remove(&shard.env)?,
        None => shard.sealer.statistics.load(&shard.env)?,
    }
    // Load the system collection, and then each collection that it describes.
    let predecessors =
        options.parent.as_ref().map_or(Ok(0), |it| it.predecessors(options.group))?;
    shard.register(vec![Descriptor { predecessors, ..system_descriptor(database_id, part) }])?;
    let mut descriptors = registry(&shard).map_err(missing_is_corrupt)?;
    restart.describe(&mut descriptors);
    if restart.copied.is_some() {
        for descriptor in descriptors.values_mut() {
            let position = restart.collections.get(&descriptor.id);
            descriptor.cut_indexes(position.map_or(0, |position| position.end_seq));
            if restart.lost_erasures.get(&descriptor.id).is_some_and(Positions::is_all) {
                // It was purged after the restored state. `begin_incarnation` logs this.
                descriptor.status = Status::Purged;
            }
        }
    }
    shard.register(descriptors.into_values().collect())?;
    registration::register(&shard)?;
    shard.env.levels.load(&shard)?;
    if options.member {
        // The node can commit before it has applied its log.
        shard.clock().check()?;
        // `finish` does the rest once the log of the group has been applied.
        return Ok(Opened { shard, lock, report, crew });
    }
    // Replay the log after the restart point, unless another process is writing to it.
    if !beside_writer && is_member {
        replay_group(&shard, &mut report)?;
    } else if !beside_writer {
        let recovered = replay(&shard, &restart, &mut report)?;
        if !options.read_only {
            open_log(&shard, recovered)?;
        }
    }
    shard.clock().check()?;
    finish(&shard, &mut report)?;
    if !options.read_only {
        write_system_genesis(&shard)?;
    }
    Ok(Opened { shard, lock, report, crew })
}

/// Completes the opening after the log has been applied.
pub(super) fn finish(shard: &Shard, report: &mut RecoveryReport) -> Result<()> {
    let env = &shard.env;
    let last_commit_us = shard.snapshot().last_time_us;
    env.keys.continue_after(last_commit_us);
    assert!(shard.opening.is_running(), "an opening is completed once");
    shard.opening.end();
    let applied = shard.current().applied;
    shard.departed.postpone(applied);
    // Add the warnings to the report.
    if !env.read_only && !shard.is_replica() && shard.current().groups().is_some() {
        report.warnings.push(
            "this folder has only group 0 of a restored cluster: run `blockdb cluster init` on it, start it, and let the other \
             nodes join"
                .to_owned(),
        );
    }
    if env.read_only && shard.current().groups().is_some() {
        let shown = match shard.current().light {
            Some(_) => "the system collection",
            None => "the collections of group 0",
        };
        report.warnings.push(format!(
            "the cluster of this node has several groups, and its folder shows only {shown}: connect to a running node for \
             the others"
        ));
    }
    report.note_clock(env.host.clock.wall_us(), last_commit_us);
    report.warn(env.read_only, last_commit_us);
    report.warn_of_damage(&env.pool.damages().list());
    if !env.read_only {
        report.warnings.extend(clock_doubt(shard.purges.clock_doubt_ms(shard)));
    }
    // The descriptor of a new collection can still be in the writer's log, which is not read here.
    if !env.beside_writer {
        check_all_claimed(shard, &env.dir)?;
    }
    if env.read_only || can_write_later(shard) { Ok(()) } else { shard.write_blocks().map(drop) }
}

/// Whether the sealer's thread can write the blocks of the replayed records while callers already
/// read them from memory.
fn can_write_later(shard: &Shard) -> bool {
    let env = &shard.env;
    if env.host.background != Background::Threads || env.repair.is_some() || shard.is_replica() {
        return false;
    }
    // Proofs need all blocks that a signed checkpoint contains. A purge that is completed after the
    // opening must find all records in the ledger.
    let is_complete = |view: &View| {
        let signed_size = view.signed.map_or(0, |signed| signed.size);
        signed_size <= view.collection.ledger.position().end_seq
            && (view.descriptor.status != Status::Purged
                || view.collection.sealing.lock().is_empty())
    };
    shard.snapshot().collections.values().all(is_complete)
}

/// The error for opening a cluster node as a single database, or the reverse. Writes outside the
/// group would be unknown to the other nodes.
fn other_kind(dir: &Path, is_member: bool) -> Error {
    let dir = dir.display();
    Error::invalid(match is_member {
        true => format!(
            "{dir} belongs to a node of a cluster; start it with `blockdb --db {dir} serve` and \
             connect to it, or open it read-only. If the administrator's token is lost, add `--new-admin` to `serve`"
        ),
        false => format!(
            "{dir} belongs to no cluster; `blockdb --db {dir} cluster init` makes it the first node \
             of one"
        ),
    })
}

/// What must be rebuilt in a folder that was copied. Returns an error if the copy cannot be opened.
fn made_of_copy(dir: &Path, copied: Copied, read_only: bool) -> Result<RepairScope> {
    let shown = dir.display();
    match copied {
        Copied::Whole { .. } | Copied::Replica if !read_only => Ok(RepairScope::Restored),
        Copied::Whole { .. } | Copied::Unfinished => Err(restored::unfinished(dir)),
        Copied::Replica => Err(Error::invalid(format!(
            "{shown} has an unfinished copy of a cluster's data; start its node to complete it: \
             `blockdb --db {shown} serve`"
        ))),
        Copied::Backup => Err(Error::invalid(format!(
            "{shown} is a backup; restore it to create a database from it"
        ))),
    }
}

/// Syncs folders in which a killed process may have created or renamed entries without a sync: the
/// folder of the restart point, on which all later steps depend; the folder of the collections,
/// because a listed collection is assumed to be durable; and the folder of the rendered registry. After
/// a complete close, only the name of the restart point may not be durable. The first step that depends
/// on it stores a new one.
fn sync_names(vfs: &dyn Vfs, dir: &Path) -> Result<()> {
    let restart = RestartPoint::path(dir, SHARD);
    let collections = dir.join("collections");
    let registry = dir.join("global_metadata");
    for folder in [restart.parent().unwrap_or(dir), &collections, &registry] {
        vfs.sync_dir(folder).during("sync folder", folder)?;
    }
    Ok(())
}

/// The error for a folder with the file [`COPY_MARKER_FILE`] and without a restart point.
fn incomplete_copy(dir: &Path) -> Error {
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
    part_of: Option<PartOf>,
) -> Result<(CollectionId, RestartPoint)> {
    let vfs = &*options.host.vfs;
    let replaced = RestartPoint::read(vfs, &dir.join(COPYING), SHARD)?;
    if replaced.as_ref().is_some_and(|(_, restart)| restart.member.is_some()) {
        return Err(other_kind(dir, true));
    }
    let is_empty = refuse_remains(vfs, dir);
    is_empty.map_err(|error| if replaced.is_some() { incomplete_copy(dir) } else { error })?;
    if replaced.is_some() {
        // An attempt to join a cluster has copied nothing. Its mark must not remain: it would allow a
        // later attempt to delete this database, if the database lost its restart point.
        let mark = dir.join(COPYING);
        vfs.unlink(&mark).during("remove", &mark)?;
    }
    // All groups use the keys of the database.
    if let Some(encryption) = vfs.encryption().filter(|_| part_of.is_none()) {
        encryption.begin(dir, false)?;
    }
    make_folders(vfs, dir, &FOLDERS)?;
    let id = CollectionId::random(&*options.host.random);
    let restart = RestartPoint { part_of, ..RestartPoint::default() };
    restart.store(vfs, dir, id, SHARD)?;
    Ok((id, restart))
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
    sync_name(vfs, dir)
}

/// A folder with data but without a restart point is a damaged database. It must not be treated as
/// empty.
pub(crate) fn refuse_remains(vfs: &dyn Vfs, dir: &Path) -> Result<()> {
    for folder in ["log", "collections"] {
        let path = dir.join(folder);
        let Ok(entries) = vfs.list(&path) else { continue };
        let data = |name: &str| name.starts_with("wal_") || name.starts_with("col_");
        if entries.iter().any(|entry| data(&entry.name)) {
            let path = RestartPoint::path(dir, SHARD);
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
fn system_descriptor(database_id: CollectionId, part: Option<PartOf>) -> Descriptor {
    Descriptor {
        id: database_id,
        name: system_name(part),
        predecessors: 0,
        status: Status::Live,
        created_us: 0,
        created_by: None,
        settings: Settings { revisions: true, ..Settings::default() },
        tombstone: None,
        schema: None,
        indexes: Vec::new(),
        next_index_id: 0,
        holds: Vec::new(),
        postponed_seq: None,
        recovered_seq: None,
        recovered_from: None,
        import_profile: None,
        journal: None,
    }
}

/// Reports a file that a manifest names but that does not exist as `corrupt`.
fn missing_is_corrupt(error: Error) -> Error {
    let source = std::error::Error::source(&error);
    let not_found = source
        .and_then(|source| source.downcast_ref::<std::io::Error>())
        .is_some_and(|source| source.kind() == std::io::ErrorKind::NotFound);
    match error.place() {
        Some((path, _)) if not_found => Error::corrupt(path, 0, "the file is missing"),
        _ => error,
    }
}

/// The descriptors in the sealed part of the system collection.
fn registry(shard: &Shard) -> Result<BTreeMap<CollectionId, Descriptor>> {
    let state = shard.snapshot();
    let view = &state.collections[&state.system];
    let mut descriptors = BTreeMap::new();
    for leaf in view.scan(&KeyRange::prefix(b"collection/")) {
        if let Slot::Live { body, .. } = leaf?.slot {
            let descriptor = Descriptor::from_document(&Document::from_canonical(body)?)?;
            descriptors.insert(descriptor.id, descriptor);
        }
    }
    Ok(descriptors)
}

/// Applies the log entries after the restart point.
fn replay(
    shard: &Shard,
    restart: &RestartPoint,
    report: &mut RecoveryReport,
) -> Result<Option<Recovered>> {
    let env = &shard.env;
    let records_before = records(shard);
    assert_eq!(shard.snapshot().applied, restart.applied, "the replay begins at the restart point");
    let mut next_index = restart.applied + 1;
    let mut each = |frame: wal::Frame| {
        if frame.kind == FrameKind::Entry && orders_erasure(&frame.payload, env.database_id)? {
            // A crash may have interrupted the erasure, so the log may still contain the documents.
            shard.erasure.note_due();
        }
        if frame.kind != FrameKind::Entry || frame.index <= restart.applied {
            return Ok(());
        }
        if frame.index != next_index {
            return Err(Error::new(
                Code::Corrupt,
                format!("gap in the log: expected entry {next_index}, found {}", frame.index),
            ));
        }
        let txn = (frame.txn != [0; 16]).then_some(frame.txn);
        let entry = entry::decode(frame.payload.clone(), txn)?;
        let request = Mark::decode(&frame.request_id);
        shard.replay(frame.index, entry, request, frame.position)?;
        next_index += 1;
        report.entries_replayed += 1;
        Ok(())
    };
    let recovered = wal::replay(
        &env.host.vfs,
        &env.dir.join("log"),
        env.database_id.0,
        (restart.log_synced.generation > 0).then_some(restart.log_synced),
        0,
        &mut each,
    )?;
    assert_eq!(shard.snapshot().applied, next_index - 1, "only the replay applies entries");
    report.records_replayed = records(shard).saturating_sub(records_before);
    let cut_at =
        recovered.cut_at.map(|at| (env.dir.join("log").join(wal::segment_name(at.generation)), at));
    report.note_cut(recovered.bytes_cut, cut_at, recovered.cut_whole_frame);
    report.clean = recovered.clean;
    Ok((recovered.end.generation > 0).then_some(recovered))
}

/// Applies the log of the group of a stopped cluster node, which contains its unsealed records.
fn replay_group(shard: &Shard, report: &mut RecoveryReport) -> Result<()> {
    let records_before = records(shard);
    let dir = shard.env.dir.join("raft");
    let replayed = group_log::replay(shard, &dir)?;
    report.entries_replayed = replayed.applied;
    report.records_replayed = records(shard).saturating_sub(records_before);
    if replayed.unknown == 0 {
        shard.opening.note_current();
    } else {
        report.warnings.push(format!(
            "the last {} log entries with writes are not shown, because this node does not know whether the other nodes have \
             stored them: start it to find out",
            replayed.unknown
        ));
    }
    Ok(())
}

/// Records of all collections except the system collection.
fn records(shard: &Shard) -> u64 {
    let state = shard.snapshot();
    let own = state.collections.iter().filter(|(id, _)| **id != state.system);
    own.map(|(_, view)| view.records).sum()
}

fn open_log(shard: &Shard, recovered: Option<Recovered>) -> Result<()> {
    let env = &shard.env;
    assert!(!env.read_only && !env.beside_writer, "only the holder of the lock writes the log");
    let options = LogOptions {
        segment_bytes: env.tuning.log_segment_bytes,
        database_id: env.database_id.0,
        syncs_each_group: env.durability == Durability::Sync,
    };
    let dir = env.dir.join("log");
    let log = LogWriter::open(env.host.vfs.clone(), &dir, options, recovered.as_ref())?;
    shard.committer.lock_state().journal = Journal::Own(Box::new(log));
    Ok(())
}

/// Returns `corrupt` if a collection in the restart point is missing in the system collection.
fn check_all_claimed(shard: &Shard, dir: &Path) -> Result<()> {
    match shard.opening.unclaimed() {
        None => Ok(()),
        Some(id) => Err(Error::corrupt(
            &RestartPoint::path(dir, SHARD),
            72,
            format!("collection {id} is not in the system collection"),
        )),
    }
}

/// Writes the first leaf of a new database.
fn write_system_genesis(shard: &Shard) -> Result<()> {
    let state = shard.snapshot();
    let view = &state.collections[&state.system];
    if view.end_seq > 0 {
        return Ok(());
    }
    let body = view.descriptor.genesis_body(shard.env.root_id)?;
    let salt: [u8; 16] = shard.env.host.random.array();
    let mut batch = BatchBuilder::new(shard.permit()?, None);
    batch.part(state.system);
    batch.record(&NewRecord::unkeyed(LeafKind::Genesis, &body, salt));
    shard.commit(Work::Write(batch.finish())).map(drop)
}
