//! A backup of all groups in a folder. It has the form of the backup of one group, so it is restored as one database.
//!
//! All groups end their blocks in one snapshot. The node that writes the backup then fetches the leaves that its
//! folder lacks, and hashes them again (`backup/mirror.rs`). A direct backup uses the same snapshot
//! (`direct_backup.rs`).

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Weak};

use super::scatter_gather::GetRecordCall;
use super::timestamps::RecordTimestampCall;
use crate::api::engine::Engine;
use crate::backup::direct::leaders::BackupLeaders;
use crate::backup::mirror::BackupMirror;
use crate::backup::partial::cannot_skip_group_error;
use crate::backup::references::{BackupPassOutcome, repeat_backup_until_complete};
use crate::backup::retention::BackupRetention;
use crate::backup::snapshot::{BackupSnapshot, SourceCollection};
use crate::backup::{BackupReport, SNAPSHOT_ATTEMPTS_MAX, erased_too_fast_error};
use crate::collection::descriptor::Tombstone;
use crate::collection::{CollectionDescriptor, CollectionId};
use crate::database::archive::garbage_collection::ArchiveUsage;
use crate::database::other_groups::{OtherGroups, TenantUsage};
use crate::database::proofs::timestamps::StoredTimestamp;
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::host::supervision;
use crate::ledger::{BackupSourceArchive, SegmentReference};
use crate::multi_raft::placement::collection_mover::ReadLeavesCall;
use crate::multi_raft::rpc::calls::{CallContext, GroupCall, define_rpc_messages};
use crate::multi_raft::rpc::router::{GroupRouter, upgrade_router};
use crate::multi_raft::transactions::consistent_snapshot::ConsistentSnapshot;
use crate::multi_raft::transactions::named_writes::ReadWrittenPartCall;
use crate::named_writes::written::{FoundPart, WrittenPart};
use crate::proof::LeafKind;
use crate::shard::entry::Actor;
use crate::shard::log_generation::SealedSnapshot;
use crate::shard::placement::transfer::TransferLeaf;
use crate::shard::prepared::TxnId;
use crate::shard::restart_point::PartialBackup;

define_rpc_messages! {
    /// Ends all blocks while a consistent snapshot holds commits back. Returns the time, and the collections that
    /// belong into a backup.
    struct SealForBackupCall as "EndBlocks" { snapshot_id: TxnId, }
    /// Returns the number of the archived leaves of a collection, and the reference to the segment with leaf `seq`.
    struct GetSegmentReferenceCall as "Refer" { id: CollectionId, seq: u64, }
}

impl GroupCall for GetSegmentReferenceCall {
    type Reply = (u64, Option<SegmentReference>);

    fn handle(&self, context: &CallContext<'_>) -> Result<Self::Reply> {
        let ledger = &context.shard().collection(self.id)?.ledger;
        Ok((ledger.archived_end_seq()?, ledger.newest_reference_at(self.seq)?))
    }
}

impl GroupCall for SealForBackupCall {
    type Reply = (i64, Vec<SourceCollection>);

    fn handle(&self, context: &CallContext<'_>) -> Result<Self::Reply> {
        let shard = context.shard();
        let snapshot = context
            .capture_while_commits_held(self.snapshot_id, || SealedSnapshot::seal_all(shard))?;
        Ok((snapshot.time_us, SourceCollection::list(shard, &snapshot)?))
    }
}

impl GroupRouter {
    /// Ends the blocks of all groups that are not in `excluded_groups`, in one snapshot.
    pub(super) fn seal_for_backup(
        self: &Arc<Self>,
        excluded_groups: &[u32],
    ) -> Result<BackupSnapshot> {
        let directory = self.newest_directory()?;
        if let Some(group) = excluded_groups.iter().find(|it| !directory.groups.contains_key(it)) {
            return Err(cannot_skip_group_error(*group));
        }
        let snapshot = ConsistentSnapshot::take(self, excluded_groups, |snapshot_id| {
            SealForBackupCall { snapshot_id }
        })
        .map_err(|error| {
            match error.code() == Code::Unavailable && !directory.groups.is_empty() {
                true => error.note(
                    "scheduled backups can leave out a lost group: set backup.without_groups",
                ),
                false => error,
            }
        })?;
        let time_us =
            snapshot.replies.iter().map(|(time_us, _)| *time_us).max().unwrap_or_default();
        let skipped = snapshot
            .directory
            .placements
            .iter()
            .filter(|(_, it)| excluded_groups.contains(&it.group));
        let names = skipped.map(|(name, _)| name.clone()).collect();
        let partial = PartialBackup {
            groups: excluded_groups.to_vec(),
            collection_names: names,
            historic_collections: Vec::new(),
        };
        let mut collections = Vec::new();
        for (group, (_, sources)) in snapshot.leaders.into_keys().zip(snapshot.replies) {
            collections.extend(sources.into_iter().map(|source| (group, source)));
        }
        Ok(BackupSnapshot {
            time_us,
            collections,
            partial: (!excluded_groups.is_empty()).then_some(partial),
        })
    }

    fn backup_once(
        self: &Arc<Self>,
        dir: &Path,
        retention: &BackupRetention,
        excluded_groups: &[u32],
    ) -> Result<(BackupReport, BackupPassOutcome)> {
        let mut mirror = BackupMirror::open_for_database(&self.group_zero_database, dir)?;
        let uses_references =
            mirror.uses_references(&self.group_zero_database.shard.env.archive)?;
        for _ in 0..SNAPSHOT_ATTEMPTS_MAX {
            let snapshot = self.seal_for_backup(excluded_groups)?;
            let mut lacks_documents = false;
            let collections = snapshot
                .collections
                .iter()
                .map(|(group, source)| BackedUpCollection { router: self, group: *group, source });
            for collection in collections.clone() {
                lacks_documents |= collection.fetch_missing_leaves(&mut mirror, uses_references)?;
            }
            // They may have been erased after the snapshot. The next snapshot contains the leaves that say so.
            if !lacks_documents {
                let mut sources = BTreeMap::new();
                for collection in collections {
                    let end_seq =
                        if uses_references { collection.archive_reference(u64::MAX)?.0 } else { 0 };
                    let reference_at =
                        Box::new(move |seq| Ok(collection.archive_reference(seq)?.1));
                    let id = collection.source.descriptor.id;
                    sources.insert(id, BackupSourceArchive { end_seq, reference_at });
                }
                return mirror.finish_backup(&snapshot, retention, &sources);
            }
        }
        Err(erased_too_fast_error())
    }
}

/// A collection as of the snapshot of a backup, and the group that had it then.
#[derive(Clone, Copy)]
struct BackedUpCollection<'a> {
    router: &'a Arc<GroupRouter>,
    group: u32,
    source: &'a SourceCollection,
}

impl BackedUpCollection<'_> {
    /// Calls [`GetSegmentReferenceCall`], if this node has an archive.
    fn archive_reference(self, seq: u64) -> Result<(u64, Option<SegmentReference>)> {
        let BackedUpCollection { router, group, source: SourceCollection { descriptor, .. } } =
            self;
        if !router.group_zero_database.shard.env.archive.settings().moves_segments() {
            return Ok((0, None));
        }
        let call = GetSegmentReferenceCall { id: descriptor.id, seq };
        match router.call(group, &call) {
            Err(error) if error.code() == Code::CollectionNotFound => {
                router.with_group_of(&descriptor.name, |group| router.call(group, &call))
            }
            response => response,
        }
    }

    /// Adds the leaves of a collection that the backup lacks. Returns whether some of them are records without a
    /// document.
    fn fetch_missing_leaves(
        self,
        mirror: &mut BackupMirror,
        uses_references: bool,
    ) -> Result<bool> {
        let BackedUpCollection { router, group, source } = self;
        let CollectionDescriptor { id, name, .. } = &source.descriptor;
        let mut lacks_documents = false;
        // The end of the archived segment whose leaves are being copied. `None` after the last such segment.
        let mut segment_end_seq = uses_references.then_some(0);
        while mirror.leaf_count(*id) < source.end_seq {
            supervision::check_caller_rights()?;
            let call = ReadLeavesCall { id: *id, first_seq: mirror.leaf_count(*id) };
            if segment_end_seq.is_some_and(|end_seq| end_seq <= call.first_seq) {
                let (_, reference) = self.archive_reference(call.first_seq)?;
                let reference = reference.filter(|it| it.end_seq() < source.end_seq);
                segment_end_seq = reference.as_ref().map(SegmentReference::end_seq);
                if reference.map_or(Ok(false), |it| mirror.append_reference(*id, &it))? {
                    continue;
                }
            }
            let leaves = match router.call(group, &call) {
                // It has moved since the snapshot. Its leaves are the same in every group.
                Err(error) if error.code() == Code::CollectionNotFound => {
                    router.with_group_of(name, |group| router.call(group, &call))?
                }
                leaves => leaves?,
            };
            if leaves.is_empty() {
                let detail =
                    format!("the leader of its group lacks leaf {} of {name:?}", call.first_seq);
                return Err(Error::new(Code::Unavailable, detail));
            }
            let leaf_count = segment_end_seq.unwrap_or(source.end_seq) - call.first_seq;
            for encoded_leaf in leaves.into_iter().take(leaf_count as usize) {
                let leaf = encoded_leaf.decode()?;
                lacks_documents |=
                    leaf.kind == LeafKind::Record && encoded_leaf.salted_body.is_none();
                mirror
                    .append_leaf(&leaf, encoded_leaf.salted_body)
                    .map_err(|error| error.note(format!("in collection {name:?}")))?;
            }
        }
        Ok(lacks_documents)
    }
}

impl OtherGroups for Weak<GroupRouter> {
    fn backup(
        &self,
        dir: &Path,
        retention: &BackupRetention,
        excluded_groups: &[u32],
    ) -> Result<BackupReport> {
        let router = upgrade_router(self)?;
        repeat_backup_until_complete(|| router.backup_once(dir, retention, excluded_groups))
    }

    fn backup_leaders(&self) -> Result<Box<dyn BackupLeaders>> {
        Ok(Box::new(upgrade_router(self)?))
    }

    fn read_leaves(&self, id: CollectionId, first_seq: u64) -> Result<Vec<TransferLeaf>> {
        let router = upgrade_router(self)?;
        // The directory does not name the groups of dropped collections. A lost group matters only if no other one has
        // the leaves.
        let mut outcome = Ok(Vec::new());
        for group in router.newest_directory()?.groups.keys() {
            match router.call(*group, &ReadLeavesCall { id, first_seq }) {
                Ok(leaves) if !leaves.is_empty() => return Ok(leaves),
                Err(error) if error.code() != Code::CollectionNotFound => outcome = Err(error),
                _ => {}
            }
        }
        outcome
    }

    fn whole_database(&self, actor: &Actor) -> Result<Arc<dyn Engine>> {
        Ok(upgrade_router(self)?.cluster_engine(actor.clone()))
    }

    fn read_written_part(&self, part: &WrittenPart, transaction: &str) -> Result<FoundPart> {
        let router = upgrade_router(self)?;
        let call = ReadWrittenPartCall { part: part.clone(), transaction: transaction.to_owned() };
        router.with_group_of(&part.collection, |group| router.call(group, &call))
    }

    fn read_document(&self, collection: &str, key: &str) -> Result<Option<Document>> {
        let router = upgrade_router(self)?;
        let call = GetRecordCall {
            collection: collection.to_owned(),
            key: key.to_owned(),
            revision: None,
        };
        Ok(router
            .with_group_of(collection, |group| router.call(group, &call))?
            .map(|record| record.document))
    }

    fn purge_dropped(&self, name: &str, actor: &Actor) -> Result<Vec<Tombstone>> {
        upgrade_router(self)?.purge_dropped(name, actor)
    }

    fn log_timestamp_token(&self, id: CollectionId, stamp: StoredTimestamp) -> Result<()> {
        let router = upgrade_router(self)?;
        let StoredTimestamp { checkpoint_text: text, authority, token } = stamp;
        router.call(
            0,
            &RecordTimestampCall { id, checkpoint_text: text, authority, token: token.into() },
        )
    }

    // With `Some`, the leaders verify their archived objects instead, and repair them if the value is true.
    fn archive_usage(&self, verify_with_repair: Option<bool>) -> Result<ArchiveUsage> {
        upgrade_router(self)?.collect_archive_usage(verify_with_repair)
    }

    fn tenant_usage(&self, tenant: &str, excluded_group: Option<u32>) -> TenantUsage {
        self.upgrade()
            .map(|router| router.usage_cache.tenant_total(tenant, excluded_group))
            .unwrap_or_default()
    }

    fn nodes_without_confirmed_removal(
        &self,
        group: u32,
        applied_index: u64,
        ids: &[CollectionId],
    ) -> Result<Vec<u64>> {
        upgrade_router(self)?.nodes_without_confirmed_removal(group, applied_index, ids)
    }
}
