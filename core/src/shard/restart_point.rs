//! The file of a restart point: its content, its format, and replacing it atomically.
//!
//! Format: header 64 (kind 6, owner database id, number shard), `body_len u32, crc32c u32` of the body, then the body.
//! The body is `applied u64, last_time_us i64, clean u8, log generation u64, log offset u64, count u32`, then per
//! collection `id 16` and its ledger position. Optional sections follow. Each has a flag among the incompatible
//! features in the header. They are stored in this order:
//! - feature 2, signed checkpoints: `count u32`, then per collection `id 16, size u64, root 32`;
//! - feature 4, results of requests: see `RequestResults`;
//! - feature 8, the folder is a copy: `state u8, incarnation u64`;
//! - feature 16, the node belongs to a cluster: see `shard/member.rs`;
//! - feature 32, there are erased records: `count u32`, then per collection `id 16, removed_seq u64, runs u32`, and
//!   per run of lost erasures `first u64, last u64`;
//! - feature 64, the database has several groups: `count u32`, then the number of each other group as `u32`;
//! - feature 128, the folder is one of these groups: `database id 16, group u32`;
//! - feature 256, a backup of several groups: `count u32`, then per collection of the other groups `length u32` and
//!   its descriptor;
//! - feature 512, a light replica of group 0: no content;
//! - feature 1024, the mark of the clock: `seen_us i64, doubted_us i64, since_us i64, withheld_us i64, uptime_us u64`;
//! - feature 2048, a partial backup: the three lists of [`PartialBackup`], each after its `count u32`;
//! - feature 4096, collections can have runs of maps: no content;
//! - feature 1, two-phase commit: see `shard/prepared/encoding.rs`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::collection::{CollectionId, Descriptor};
use crate::disk::Vfs;
use crate::disk::fields::{Field, fields};
use crate::disk::header::{FileHeader, FileKind, body_of, decode_header, encode_file};
use crate::disk::if_exists::read_if_exists;
use crate::disk::replace::{FileReaders, FileReplacement, replace_file};
use crate::error::{Error, Result};
use crate::host::trusted_clock::ClockRecord;
use crate::ledger::LedgerPosition;
use crate::proof::Positions;
use crate::shard::entry::idempotency::RequestResults;
use crate::shard::entry::signed::TreeHead;
use crate::shard::environment::ShardEnv;
use crate::shard::member::MemberState;
use crate::shard::prepared::TwoPhaseState;
use crate::wal::WalPosition;

/// The file contains the state of two-phase commit. This section is always the last one.
const FEATURE_TWO_PHASE: u32 = 1;
/// The file contains signed checkpoints.
const FEATURE_SIGNED: u32 = 2;
/// The file contains stored results of requests.
const FEATURE_REQUESTS: u32 = 4;
/// The folder is a copy, see [`CopyState`].
const FEATURE_COPIED: u32 = 8;
/// The node belongs to a cluster.
const FEATURE_MEMBER: u32 = 16;
/// Collections have erased records.
const FEATURE_ERASED: u32 = 32;

/// The database has other groups.
const FEATURE_GROUPS: u32 = 64;
/// The folder belongs to a group of another database.
const FEATURE_PARENT: u32 = 128;
/// The folder is a backup of several groups, or was restored from one.
const FEATURE_FOREIGN_DESCRIPTORS: u32 = 256;
/// The folder has only the system collection of group 0.
const FEATURE_LIGHT: u32 = 512;
/// The file contains the mark of the clock.
const FEATURE_CLOCK: u32 = 1024;
/// The state of a backup lacks some groups.
const FEATURE_PARTIAL: u32 = 2048;
/// Collections can have runs of maps.
const FEATURE_MAPS: u32 = 4096;

/// The groups and collections that a backup has skipped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartialBackup {
    /// The numbers of these groups.
    pub groups: Vec<u32>,
    /// The names of their collections.
    pub names: Vec<String>,
    /// The collections that a backup folder has only for its earlier states.
    pub historic_collections: Vec<CollectionId>,
}

fields!(PartialBackup { groups, names, historic_collections });

/// Identifies the database and the group to which the folder of a shard belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ParentDatabase {
    /// The id of the database, which is that of the system collection of group 0.
    pub database_id: CollectionId,
    /// The number of the group.
    pub group: u32,
}

fields!(ParentDatabase { database_id, group });

/// State of a folder that is a copy, and not a database in normal use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyState {
    /// A backup: ledgers without a log. Later backups add to it.
    Backup,
    /// A restore that has not copied everything yet.
    Restoring,
    /// A restored database with all its ledgers. The next opening rebuilds tables and indexes, and starts the given
    /// generation of each log.
    Restored {
        /// Number of the new log among the logs with the same name.
        log_generation: u64,
    },
    /// All ledgers of another node of the cluster. The next opening rebuilds tables and indexes.
    Replica,
}

impl Field for CopyState {
    fn put(&self, out: &mut Vec<u8>) {
        let state: (u8, u64) = match *self {
            CopyState::Backup => (1, 0),
            CopyState::Restoring => (2, 0),
            CopyState::Restored { log_generation } => (3, log_generation),
            CopyState::Replica => (4, 0),
        };
        state.put(out);
    }

    fn take(from: &mut &[u8]) -> Option<Self> {
        match <(u8, u64)>::take(from)? {
            (1, 0) => Some(CopyState::Backup),
            (2, 0) => Some(CopyState::Restoring),
            (3, log_generation) if log_generation > 0 => {
                Some(CopyState::Restored { log_generation })
            }
            (4, 0) => Some(CopyState::Replica),
            _ => None,
        }
    }
}

/// A collection with erased records: its value in `removed_seqs`, and the runs of its lost erasures.
type RemovalRow = (CollectionId, u64, Vec<(u64, u64)>);

fields!(WalPosition { generation, offset });
fields!(ClockRecord { seen_us, doubted_us, since_us, withheld_us, uptime_us });

/// The state from which recovery starts. The default is that of a new, empty database.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RestartPoint {
    /// The records of all entries up to this index are in the ledgers.
    pub applied: u64,
    /// Time of the newest entry, in microseconds since the epoch.
    pub last_time_us: i64,
    /// Whether the database was closed properly. The log then ends exactly at `log_synced`.
    pub clean_shutdown: bool,
    /// Position up to which the log is durable. Invalid data before it is corruption and not an interrupted write.
    pub log_synced: WalPosition,
    /// Durable end of each collection's ledger.
    pub collections: BTreeMap<CollectionId, LedgerPosition>,
    /// The last signed checkpoint of each collection, as of `applied` or later.
    pub signed: BTreeMap<CollectionId, TreeHead>,
    /// Two-phase commit as of `applied`.
    pub two_phase: TwoPhaseState,
    /// Stored results of requests, as of `applied` or later.
    pub requests: RequestResults,
    /// State of a copied folder. `None` for a database in normal use.
    pub copy_state: Option<CopyState>,
    /// State of a cluster node. `None` if the database is not replicated.
    pub member: Option<MemberState>,
    /// For each collection with erased records, the first erasure leaf whose documents may still be in files, as of
    /// `applied` or later. The log does not count.
    pub removed_seqs: BTreeMap<CollectionId, u64>,
    /// After a restore of an earlier state: records whose erasures are in the blocks that were left out. The next
    /// opening logs them again. All positions mean that the collection was purged since.
    pub lost_erasures: BTreeMap<CollectionId, Positions>,
    /// The numbers of the other groups of the database, in ascending order. Only group 0 has them.
    pub groups: Vec<u32>,
    /// The database to which this group belongs, and its number there. `None` for group 0.
    pub parent: Option<ParentDatabase>,
    /// In a backup: the collections that were in other groups than 0. The first opening after a restore records them
    /// in the system collection.
    pub foreign_descriptors: Vec<Descriptor>,
    /// Whether this is a light replica of group 0 (`shard/replica/light.rs`).
    pub is_light: bool,
    /// When the database last ran, and any clock jump that it distrusts. `None` if it trusts the clock and ran until
    /// its last commit.
    pub clock: Option<ClockRecord>,
    /// In a backup: what its state lacks. `None` if it is complete.
    pub partial: Option<PartialBackup>,
    /// Whether collections can have runs of maps, which erasures must reach.
    pub has_maps: bool,
}

impl RestartPoint {
    /// Returns the path of a shard's file. `dir` is the folder of the database.
    pub fn path(dir: &Path, shard: u32) -> PathBuf {
        dir.join("shard").join(shard.to_string()).join("restart")
    }

    /// Replaces the descriptors of collections that have left group 0 by those in their other groups.
    pub fn merge_foreign_descriptors(&self, descriptors: &mut BTreeMap<CollectionId, Descriptor>) {
        for other in &self.foreign_descriptors {
            if descriptors.get(&other.id).is_none_or(|local| !local.status.is_owned_here()) {
                descriptors.insert(other.id, other.clone());
            }
        }
    }

    /// Encodes the file.
    pub fn encode(&self, database_id: CollectionId, shard: u32) -> Vec<u8> {
        let mut body = Vec::with_capacity(64 + self.collections.len() * 160);
        (self.applied, self.last_time_us, self.clean_shutdown, self.log_synced).put(&mut body);
        self.collections.put(&mut body);
        let removed = self.removed_seqs.iter().map(|(id, removed_seq)| {
            let runs = self.lost_erasures.get(id).map_or(&[][..], Positions::runs);
            (*id, *removed_seq, runs.to_vec())
        });
        let removed: Vec<RemovalRow> = removed.collect();
        let signed = Some(&self.signed).filter(|signed| !signed.is_empty());
        let requests = Some(&self.requests).filter(|requests| !requests.is_empty());
        let two_phase = Some(&self.two_phase).filter(|state| !state.is_empty());
        let features = put_section(FEATURE_SIGNED, signed, &mut body)
            | put_section(FEATURE_REQUESTS, requests, &mut body)
            | put_section(FEATURE_COPIED, self.copy_state.as_ref(), &mut body)
            | put_section(FEATURE_MEMBER, self.member.as_ref(), &mut body)
            | put_section(FEATURE_ERASED, Some(&removed).filter(|all| !all.is_empty()), &mut body)
            | put_section(
                FEATURE_GROUPS,
                Some(&self.groups).filter(|all| !all.is_empty()),
                &mut body,
            )
            | put_section(FEATURE_PARENT, self.parent.as_ref(), &mut body)
            | put_section(
                FEATURE_FOREIGN_DESCRIPTORS,
                Some(&self.foreign_descriptors).filter(|all| !all.is_empty()),
                &mut body,
            )
            | if self.is_light { FEATURE_LIGHT } else { 0 }
            | if self.has_maps { FEATURE_MAPS } else { 0 }
            | put_section(FEATURE_CLOCK, self.clock.as_ref(), &mut body)
            | put_section(FEATURE_PARTIAL, self.partial.as_ref(), &mut body)
            | put_section(FEATURE_TWO_PHASE, two_phase, &mut body);
        let header =
            FileHeader { kind: FileKind::RestartPoint, owner: database_id.0, number: shard };
        encode_file(header.encode_with_features(features), &body)
    }

    /// Decodes a file. Also returns the id of the database, which recovery learns from this file.
    pub fn decode(bytes: &[u8], shard: u32, path: &Path) -> Result<(CollectionId, RestartPoint)> {
        let header = decode_header(bytes, path)?;
        let owner: [u8; 16] = header[40..56].try_into().expect("sixteen bytes");
        let identity = FileHeader { kind: FileKind::RestartPoint, owner, number: shard };
        let known = FEATURE_TWO_PHASE
            | FEATURE_SIGNED
            | FEATURE_REQUESTS
            | FEATURE_COPIED
            | FEATURE_MEMBER
            | FEATURE_ERASED
            | FEATURE_GROUPS
            | FEATURE_PARENT
            | FEATURE_FOREIGN_DESCRIPTORS
            | FEATURE_CLOCK
            | FEATURE_PARTIAL
            | FEATURE_MAPS
            | FEATURE_LIGHT;
        let features = identity.check_with_features(known, header, path)?;
        let mut rest = body_of(bytes, path)?;
        let point = decode_body(features, &mut rest).filter(|_| rest.is_empty());
        let malformed = || Error::corrupt(path, 72, "the restart point is malformed");
        Ok((CollectionId(owner), point.ok_or_else(malformed)?))
    }

    /// Reads the file of a shard. Returns `None` if it does not exist.
    pub fn load(
        vfs: &dyn Vfs,
        dir: &Path,
        shard: u32,
    ) -> Result<Option<(CollectionId, RestartPoint)>> {
        Self::read(vfs, &Self::path(dir, shard), shard)
    }

    /// Reads a restart point that is stored in the file `path`. Returns `None` if the file does not exist.
    pub fn read(
        vfs: &dyn Vfs,
        path: &Path,
        shard: u32,
    ) -> Result<Option<(CollectionId, RestartPoint)>> {
        let bytes = read_if_exists(vfs, path, usize::MAX)?;
        bytes.map(|bytes| Self::decode(&bytes, shard, path)).transpose()
    }

    /// Replaces the file of a shard, atomically and durably.
    pub fn store(
        &self,
        vfs: &dyn Vfs,
        dir: &Path,
        database_id: CollectionId,
        shard: u32,
    ) -> Result<()> {
        let path = Self::path(dir, shard);
        let bytes = self.encode(database_id, shard);
        match self.member {
            // The id of the cluster is a secret of its nodes.
            Some(_) => FileReplacement::new(&path).readers(FileReaders::Group).write(vfs, &bytes),
            None => replace_file(vfs, &path, &bytes),
        }
    }

    /// Stores a changed copy as the restart point of an open shard. After a failure, this one is unchanged.
    pub(in crate::shard) fn update(
        &mut self,
        env: &ShardEnv,
        change: impl FnOnce(&mut RestartPoint),
    ) -> Result<()> {
        let mut next = self.clone();
        change(&mut next);
        next.store(&*env.host.vfs, &env.dir, env.database_id, env.shard_number)?;
        *self = next;
        Ok(())
    }
}

/// Appends a section, if there is one. Returns the features that the file has because of it.
fn put_section(feature: u32, section: Option<&impl Field>, body: &mut Vec<u8>) -> u32 {
    section.map_or(0, |section| {
        section.put(body);
        feature
    })
}

fn decode_body(features: u32, rest: &mut &[u8]) -> Option<RestartPoint> {
    fn take<T: Field>(is_present: bool, rest: &mut &[u8]) -> Option<Option<T>> {
        if is_present { T::take(rest).map(Some) } else { Some(None) }
    }
    let has = |feature: u32| features & feature != 0;
    // The fields are read in the order in which they are written here.
    let mut point = RestartPoint {
        applied: Field::take(rest)?,
        last_time_us: Field::take(rest)?,
        clean_shutdown: Field::take(rest)?,
        log_synced: Field::take(rest)?,
        collections: Field::take(rest)?,
        signed: take(has(FEATURE_SIGNED), rest)?.unwrap_or_default(),
        requests: take(has(FEATURE_REQUESTS), rest)?.unwrap_or_default(),
        copy_state: take(has(FEATURE_COPIED), rest)?,
        member: take(has(FEATURE_MEMBER), rest)?,
        ..RestartPoint::default()
    };
    let removed: Option<Vec<RemovalRow>> = take(has(FEATURE_ERASED), rest)?;
    for (id, removed_seq, runs) in removed.into_iter().flatten() {
        point.removed_seqs.insert(id, removed_seq);
        if !runs.is_empty() {
            point.lost_erasures.insert(id, Positions::from_runs(runs));
        }
    }
    point.groups = take(has(FEATURE_GROUPS), rest)?.unwrap_or_default();
    point.parent = take(has(FEATURE_PARENT), rest)?;
    point.foreign_descriptors = take(has(FEATURE_FOREIGN_DESCRIPTORS), rest)?.unwrap_or_default();
    point.is_light = has(FEATURE_LIGHT);
    point.has_maps = has(FEATURE_MAPS);
    point.clock = take(has(FEATURE_CLOCK), rest)?;
    point.partial = take(has(FEATURE_PARTIAL), rest)?;
    point.two_phase = take(has(FEATURE_TWO_PHASE), rest)?.unwrap_or_default();
    let is_possible = point.collections.values().all(LedgerPosition::is_consistent);
    is_possible.then_some(point)
}
