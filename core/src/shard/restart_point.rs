//! The file of a restart point: its content, its format, and replacing it atomically.
//!
//! Format: header 64 (kind 6, owner database id, number shard), `body_len u32, crc32c u32` of the body, then the body.
//! The body is `applied u64, last_time_us i64, clean u8, log generation u64, log offset u64, count u32`, then per
//! collection `id 16` and its ledger position. Optional sections follow. Each has a flag among the incompatible
//! features in the header. They are stored in this order:
//! - feature 2, signed checkpoints: `count u32`, then per collection `id 16, size u64, root 32`;
//! - feature 4, results of requests: see `RequestResults`;
//! - feature 8, the folder is a copy: `state u8, log_generation u64`;
//! - feature 16, the node belongs to a cluster: see `shard/member.rs`;
//! - feature 32, there are erased records: `count u32`, then per collection `id 16, first_unremoved_seq u64,
//!   runs u32`, and per run of lost erasures `first u64, last u64`;
//! - feature 64, the database has several groups: `count u32`, then the number of each other group as `u32`;
//! - feature 128, the folder is one of these groups: `database id 16, group u32`;
//! - feature 256, a backup of several groups: `count u32`, then per collection of the other groups `length u32` and
//!   its descriptor;
//! - feature 512, a light replica of group 0: no content;
//! - feature 1024, the persisted state of the trusted clock: the fields of [`ClockDoubtRecord`], 8 bytes each;
//! - feature 2048, a partial backup: the three lists of [`PartialBackup`], each after its `count u32`;
//! - feature 4096, collections can have runs of maps: no content;
//! - feature 1, two-phase commit: see `shard/prepared/encoding.rs`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::collection::{CollectionDescriptor, CollectionId};
use crate::disk::Vfs;
use crate::disk::atomic_replace::{FileReadPermission, FileReplacement, replace_file};
use crate::disk::fields::{BinaryField, impl_binary_field};
use crate::disk::header::{
    FileHeader, FileKind, checksum_verified_body, decode_header, encode_file,
};
use crate::disk::if_exists::read_if_exists;
use crate::error::{Error, Result};
use crate::host::trusted_clock::ClockDoubtRecord;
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
const FEATURE_SIGNED_HEADS: u32 = 2;
/// The file contains stored results of requests.
const FEATURE_REQUESTS: u32 = 4;
/// The folder is a copy, see [`FolderCopyKind`].
const FEATURE_COPY_STATE: u32 = 8;
/// The node belongs to a cluster.
const FEATURE_MEMBER: u32 = 16;
/// Collections have erased records.
const FEATURE_ERASED: u32 = 32;

/// The database has other groups.
const FEATURE_GROUPS: u32 = 64;
/// The folder belongs to a group of another database.
const FEATURE_PARENT: u32 = 128;
/// The folder is a backup of several groups, or was restored from one.
const FEATURE_OTHER_GROUP_DESCRIPTORS: u32 = 256;
/// The folder has only the system collection of group 0.
const FEATURE_LIGHT_REPLICA: u32 = 512;
/// The file contains the persisted state of the trusted clock.
const FEATURE_CLOCK: u32 = 1024;
/// The state of a backup lacks some groups.
const FEATURE_PARTIAL_BACKUP: u32 = 2048;
/// Collections can have runs of maps.
const FEATURE_MAPS: u32 = 4096;

/// The groups and collections that a backup has skipped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartialBackup {
    /// The numbers of these groups.
    pub groups: Vec<u32>,
    /// The names of their collections.
    pub collection_names: Vec<String>,
    /// The collections that a backup folder has only for its earlier states.
    pub historic_collections: Vec<CollectionId>,
}

impl_binary_field!(PartialBackup { groups, collection_names, historic_collections });

/// Identifies the database and the group to which the folder of a shard belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ParentDatabase {
    /// The id of the database, which is that of the system collection of group 0.
    pub database_id: CollectionId,
    /// The number of the group.
    pub group: u32,
}

impl_binary_field!(ParentDatabase { database_id, group });

/// State of a folder that is a copy, and not a database in normal use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FolderCopyKind {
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

impl BinaryField for FolderCopyKind {
    fn encode_to(&self, out: &mut Vec<u8>) {
        let state: (u8, u64) = match *self {
            FolderCopyKind::Backup => (1, 0),
            FolderCopyKind::Restoring => (2, 0),
            FolderCopyKind::Restored { log_generation } => (3, log_generation),
            FolderCopyKind::Replica => (4, 0),
        };
        state.encode_to(out);
    }

    fn decode_from(from: &mut &[u8]) -> Option<Self> {
        match <(u8, u64)>::decode_from(from)? {
            (1, 0) => Some(FolderCopyKind::Backup),
            (2, 0) => Some(FolderCopyKind::Restoring),
            (3, log_generation) if log_generation > 0 => {
                Some(FolderCopyKind::Restored { log_generation })
            }
            (4, 0) => Some(FolderCopyKind::Replica),
            _ => None,
        }
    }
}

/// A collection with erased records: its value in `first_unremoved_erasure_seqs`, and the runs of its lost erasures.
type ErasureStateRow = (CollectionId, u64, Vec<(u64, u64)>);

impl_binary_field!(WalPosition { generation, offset });
impl_binary_field!(ClockDoubtRecord {
    last_run_us,
    doubted_us,
    doubt_start_us,
    min_age_doubted_us,
    doubt_start_uptime_us
});

/// The state from which recovery starts. The default is that of a new, empty database.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RestartPoint {
    /// The records of all entries up to this index are in the ledgers.
    pub applied_index: u64,
    /// Time of the newest entry, in microseconds since the epoch.
    pub last_time_us: i64,
    /// Whether the database was closed properly. The log then ends exactly at `log_synced_position`.
    pub clean_shutdown: bool,
    /// Position up to which the log is durable. Invalid data before it is corruption and not an interrupted write.
    pub log_synced_position: WalPosition,
    /// Durable end of each collection's ledger.
    pub ledger_positions: BTreeMap<CollectionId, LedgerPosition>,
    /// The last signed checkpoint of each collection, as of `applied_index` or later.
    pub signed_tree_heads: BTreeMap<CollectionId, TreeHead>,
    /// Two-phase commit as of `applied_index`.
    pub two_phase: TwoPhaseState,
    /// Stored results of requests, as of `applied_index` or later.
    pub request_results: RequestResults,
    /// State of a copied folder. `None` for a database in normal use.
    pub folder_copy_kind: Option<FolderCopyKind>,
    /// State of a cluster node. `None` if the database is not replicated.
    pub member_state: Option<MemberState>,
    /// For each collection with erased records, the first erasure leaf whose documents may still be in files, as of
    /// `applied_index` or later. The log does not count.
    pub first_unremoved_erasure_seqs: BTreeMap<CollectionId, u64>,
    /// After a restore of an earlier state: records whose erasures are in the blocks that were left out. The next
    /// opening logs them again. All positions mean that the collection was purged since.
    pub erasures_to_reapply: BTreeMap<CollectionId, Positions>,
    /// The numbers of the other groups of the database, in ascending order. Only group 0 has them.
    pub other_groups: Vec<u32>,
    /// The database to which this group belongs, and its number there. `None` for group 0.
    pub parent_database: Option<ParentDatabase>,
    /// In a backup: the collections that were in other groups than 0. The first opening after a restore records them
    /// in the system collection.
    pub other_group_descriptors: Vec<CollectionDescriptor>,
    /// Whether this is a light replica of group 0 (`shard/replica/light_replica.rs`).
    pub is_light_replica: bool,
    /// When the database last ran, and any clock jump that it distrusts. `None` if it trusts the clock and ran until
    /// its last commit.
    pub clock_record: Option<ClockDoubtRecord>,
    /// In a backup: what its state lacks. `None` if it is complete.
    pub partial_backup: Option<PartialBackup>,
    /// Whether collections can have runs of maps, which erasures must reach.
    pub has_proof_maps: bool,
}

impl RestartPoint {
    /// The position up to which the WAL is known to be synced. `None` if there was no WAL yet.
    pub(crate) fn synced_end(&self) -> Option<WalPosition> {
        (self.log_synced_position.generation > 0).then_some(self.log_synced_position)
    }

    /// Returns the path of a shard's file. `dir` is the folder of the database.
    pub fn path(dir: &Path, shard: u32) -> PathBuf {
        dir.join("shard").join(shard.to_string()).join("restart")
    }

    /// Replaces the descriptors of collections that have left group 0 by those in their other groups.
    pub fn merge_other_group_descriptors(
        &self,
        descriptors: &mut BTreeMap<CollectionId, CollectionDescriptor>,
    ) {
        for descriptor in &self.other_group_descriptors {
            if descriptors
                .get(&descriptor.id)
                .is_none_or(|local| !local.status.is_owned_by_this_group())
            {
                descriptors.insert(descriptor.id, descriptor.clone());
            }
        }
    }

    /// Encodes the file.
    pub fn encode(&self, database_id: CollectionId, shard: u32) -> Vec<u8> {
        let mut body = Vec::with_capacity(64 + self.ledger_positions.len() * 160);
        (self.applied_index, self.last_time_us, self.clean_shutdown, self.log_synced_position)
            .encode_to(&mut body);
        self.ledger_positions.encode_to(&mut body);
        let removal_rows =
            self.first_unremoved_erasure_seqs.iter().map(|(id, first_unremoved_seq)| {
                let runs = self.erasures_to_reapply.get(id).map_or(&[][..], Positions::runs);
                (*id, *first_unremoved_seq, runs.to_vec())
            });
        let removal_rows: Vec<ErasureStateRow> = removal_rows.collect();
        let signed_heads =
            Some(&self.signed_tree_heads).filter(|signed_heads| !signed_heads.is_empty());
        let requests = Some(&self.request_results).filter(|requests| !requests.is_empty());
        let two_phase = Some(&self.two_phase).filter(|state| !state.is_empty());
        let features = put_section(FEATURE_SIGNED_HEADS, signed_heads, &mut body)
            | put_section(FEATURE_REQUESTS, requests, &mut body)
            | put_section(FEATURE_COPY_STATE, self.folder_copy_kind.as_ref(), &mut body)
            | put_section(FEATURE_MEMBER, self.member_state.as_ref(), &mut body)
            | put_section(
                FEATURE_ERASED,
                Some(&removal_rows).filter(|items| !items.is_empty()),
                &mut body,
            )
            | put_section(
                FEATURE_GROUPS,
                Some(&self.other_groups).filter(|items| !items.is_empty()),
                &mut body,
            )
            | put_section(FEATURE_PARENT, self.parent_database.as_ref(), &mut body)
            | put_section(
                FEATURE_OTHER_GROUP_DESCRIPTORS,
                Some(&self.other_group_descriptors).filter(|items| !items.is_empty()),
                &mut body,
            )
            | if self.is_light_replica { FEATURE_LIGHT_REPLICA } else { 0 }
            | if self.has_proof_maps { FEATURE_MAPS } else { 0 }
            | put_section(FEATURE_CLOCK, self.clock_record.as_ref(), &mut body)
            | put_section(FEATURE_PARTIAL_BACKUP, self.partial_backup.as_ref(), &mut body)
            | put_section(FEATURE_TWO_PHASE, two_phase, &mut body);
        let header =
            FileHeader { kind: FileKind::RestartPoint, owner_id: database_id.0, number: shard };
        encode_file(header.encode_with_features(features), &body)
    }

    /// Decodes a file. Also returns the id of the database, which recovery learns from this file.
    pub fn decode(bytes: &[u8], shard: u32, path: &Path) -> Result<(CollectionId, RestartPoint)> {
        let header = decode_header(bytes, path)?;
        let database_id: [u8; 16] = header[40..56].try_into().expect("sixteen bytes");
        let expected_header =
            FileHeader { kind: FileKind::RestartPoint, owner_id: database_id, number: shard };
        let known_features = FEATURE_TWO_PHASE
            | FEATURE_SIGNED_HEADS
            | FEATURE_REQUESTS
            | FEATURE_COPY_STATE
            | FEATURE_MEMBER
            | FEATURE_ERASED
            | FEATURE_GROUPS
            | FEATURE_PARENT
            | FEATURE_OTHER_GROUP_DESCRIPTORS
            | FEATURE_CLOCK
            | FEATURE_PARTIAL_BACKUP
            | FEATURE_MAPS
            | FEATURE_LIGHT_REPLICA;
        let features = expected_header.check_with_features(known_features, header, path)?;
        let mut rest = checksum_verified_body(bytes, path)?;
        let point = decode_body(features, &mut rest).filter(|_| rest.is_empty());
        let malformed_error = || Error::corrupt(path, 72, "the restart point is malformed");
        Ok((CollectionId(database_id), point.ok_or_else(malformed_error)?))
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
        match self.member_state {
            // The id of the cluster is a secret of its nodes.
            Some(_) => FileReplacement::new(&path)
                .readable_by(FileReadPermission::Group)
                .write(vfs, &bytes),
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
        next.store(&*env.host.vfs, &env.dir, env.system_collection_id, env.shard_number)?;
        *self = next;
        Ok(())
    }
}

/// Appends a section, if there is one. Returns the features that the file has because of it.
fn put_section(feature: u32, section: Option<&impl BinaryField>, body: &mut Vec<u8>) -> u32 {
    section.map_or(0, |section| {
        section.encode_to(body);
        feature
    })
}

fn decode_body(features: u32, rest: &mut &[u8]) -> Option<RestartPoint> {
    fn take_section<T: BinaryField>(is_present: bool, rest: &mut &[u8]) -> Option<Option<T>> {
        if is_present { T::decode_from(rest).map(Some) } else { Some(None) }
    }
    let has_feature = |feature: u32| features & feature != 0;
    // The fields are read in the order in which they are written here.
    let mut point = RestartPoint {
        applied_index: BinaryField::decode_from(rest)?,
        last_time_us: BinaryField::decode_from(rest)?,
        clean_shutdown: BinaryField::decode_from(rest)?,
        log_synced_position: BinaryField::decode_from(rest)?,
        ledger_positions: BinaryField::decode_from(rest)?,
        signed_tree_heads: take_section(has_feature(FEATURE_SIGNED_HEADS), rest)?
            .unwrap_or_default(),
        request_results: take_section(has_feature(FEATURE_REQUESTS), rest)?.unwrap_or_default(),
        folder_copy_kind: take_section(has_feature(FEATURE_COPY_STATE), rest)?,
        member_state: take_section(has_feature(FEATURE_MEMBER), rest)?,
        ..RestartPoint::default()
    };
    let removal_rows: Option<Vec<ErasureStateRow>> =
        take_section(has_feature(FEATURE_ERASED), rest)?;
    for (id, first_unremoved_seq, runs) in removal_rows.into_iter().flatten() {
        point.first_unremoved_erasure_seqs.insert(id, first_unremoved_seq);
        if !runs.is_empty() {
            point.erasures_to_reapply.insert(id, Positions::from_runs(runs));
        }
    }
    point.other_groups = take_section(has_feature(FEATURE_GROUPS), rest)?.unwrap_or_default();
    point.parent_database = take_section(has_feature(FEATURE_PARENT), rest)?;
    point.other_group_descriptors =
        take_section(has_feature(FEATURE_OTHER_GROUP_DESCRIPTORS), rest)?.unwrap_or_default();
    point.is_light_replica = has_feature(FEATURE_LIGHT_REPLICA);
    point.has_proof_maps = has_feature(FEATURE_MAPS);
    point.clock_record = take_section(has_feature(FEATURE_CLOCK), rest)?;
    point.partial_backup = take_section(has_feature(FEATURE_PARTIAL_BACKUP), rest)?;
    point.two_phase = take_section(has_feature(FEATURE_TWO_PHASE), rest)?.unwrap_or_default();
    let is_consistent = point.ledger_positions.values().all(LedgerPosition::is_consistent);
    is_consistent.then_some(point)
}
