//! Operations on the whole database: each group answers for its own collections, and the responses are
//! combined. The *directory* names the group of each collection, which is its *placement*.

use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::feed::groups_with_prefix;
use crate::access::AccessGuard;
use crate::api::Db;
use crate::api::engine::{CollectionInfos, Engine};
use crate::api::info::CollectionInfo;
use crate::api::operation::database::VerifyDatabase;
use crate::api::operation::erasure::ErasureFileResponse;
use crate::api::operation::subjects::{EraseSubject, ExportSubject};
use crate::api::operation::{self, Operation, OperationControl};
use crate::api::record::Record;
use crate::database::stats::DatabaseStats;
use crate::document::Document;
use crate::embedded::EmbeddedEngine;
use crate::erasure::erasure_file::ErasureFile;
use crate::erasure::subjects::{SubjectExport, SubjectReport};
use crate::error::Result;
use crate::multi_raft::rpc::calls::{
    CallContext, GroupCall, LONG_CALL_TIMEOUT, RESPONSE_PAGE_BYTES, define_rpc_messages,
};
use crate::multi_raft::rpc::router::GroupRouter;
use crate::multi_raft::rpc::wire::{from_json, to_json};
use crate::shard::metrics::EffortStats;
use crate::shard::open_transactions::TransactionStats;
use crate::sorting::SizeOptimizedSort;
use crate::verify::verdict::ReportSource;
use crate::verify::{Interrupted, VerifyReport};

define_rpc_messages! {
    /// Executes an operation whose rights were checked. Returns its response as JSON.
    struct PerformOperationCall as "Perform" { path: String, arguments: Document, actor: Option<String>, is_idempotent: bool, }
    /// Describes the first collections after the name `after_name`, as JSON. Also returns whether there are more.
    struct ListCollectionsCall as "List" { prefix: String, after_name: Option<String>, }
    /// Whether a collection of the group has a log with this name, or has had one.
    struct HasLogCall as "HasLog" { log_name: String, }
    /// Reads one revision of a record, or the newest one.
    struct GetRecordCall as "Get" { collection: String, key: String, revision: Option<u64>, }
}

impl GroupCall for PerformOperationCall {
    type Reply = String;
    const TIMEOUT: Duration = LONG_CALL_TIMEOUT;

    fn is_idempotent(&self) -> bool {
        self.is_idempotent
    }

    fn handle(&self, context: &CallContext<'_>) -> Result<String> {
        let db = Db::of_database(context.database().clone())?;
        let engine = EmbeddedEngine::with_actor(
            context.database().clone(),
            self.actor.as_deref().map(Arc::from),
        );
        let db = Db { engine: Arc::new(engine), ..db };
        let perform = || {
            operation::find_operation(&self.path)?.perform(
                &db,
                &self.arguments,
                &OperationControl::default(),
            )
        };
        // `not_leader` would promise that a write had no effect.
        if self.is_idempotent { context.linearizable_read(perform) } else { perform() }
    }
}

impl GroupCall for ListCollectionsCall {
    type Reply = (Vec<String>, bool);

    fn handle(&self, context: &CallContext<'_>) -> Result<Self::Reply> {
        context.linearizable_read(|| {
            let mut infos = Vec::new();
            let mut bytes = 0;
            for info in EmbeddedEngine::new(context.database().clone())
                .collections(&self.prefix, self.after_name.as_deref())?
            {
                if bytes >= RESPONSE_PAGE_BYTES {
                    return Ok((infos, true));
                }
                let json = to_json(&info?)?;
                bytes += json.len();
                infos.push(json);
            }
            Ok((infos, false))
        })
    }
}

impl GroupCall for HasLogCall {
    type Reply = bool;

    fn handle(&self, context: &CallContext<'_>) -> Result<bool> {
        context.linearizable_read(|| Ok(context.database().has_log(&self.log_name)))
    }
}

impl GroupCall for GetRecordCall {
    type Reply = Option<Record>;

    fn handle(&self, context: &CallContext<'_>) -> Result<Option<Record>> {
        context.linearizable_read(|| {
            EmbeddedEngine::new(context.database().clone()).get(
                &self.collection,
                &self.key,
                self.revision,
            )
        })
    }
}

/// Lists the collections of all groups by name.
pub(super) struct CollectionLister {
    router: Arc<GroupRouter>,
    /// Fetched collections that were not returned yet.
    buffered: std::vec::IntoIter<CollectionInfo>,
    next_request: Option<ListCollectionsCall>,
}

impl CollectionLister {
    /// Fetches the first part at once, so that its error is that of this call.
    pub fn begin(
        router: &Arc<GroupRouter>,
        prefix: &str,
        after_name: Option<&str>,
    ) -> Result<CollectionInfos> {
        let mut lister =
            Self { router: router.clone(), buffered: Default::default(), next_request: None };
        lister.fetch(ListCollectionsCall {
            prefix: prefix.to_owned(),
            after_name: after_name.map(str::to_owned),
        })?;
        Ok(Box::new(lister))
    }

    /// Fetches the first collections of a list, and notes the call for the rest.
    fn fetch(&mut self, request: ListCollectionsCall) -> Result<()> {
        let pages = self.router.with_stable_placements(|directory| {
            self.router
                .broadcast_to_leaders(&groups_with_prefix(directory, &request.prefix), &request)
        })?;
        let mut infos = Vec::<CollectionInfo>::new();
        let mut page_ends = Vec::new();
        for (page, has_more) in pages {
            infos.extend(
                page.iter().map(|json| from_json(json)).collect::<Result<Vec<CollectionInfo>>>()?,
            );
            page_ends.extend(infos.last().filter(|_| has_more).map(|last| last.name.clone()));
        }
        let complete_until = page_ends.into_iter().min();
        infos.retain(|info| {
            complete_until.as_ref().is_none_or(|complete_until| info.name <= *complete_until)
        });
        infos.size_optimized_sort_by(|a, b| a.name.cmp(&b.name));
        self.next_request = complete_until.map(|complete_until| ListCollectionsCall {
            after_name: Some(complete_until),
            ..request
        });
        self.buffered = infos.into_iter();
        Ok(())
    }
}

impl Iterator for CollectionLister {
    type Item = Result<CollectionInfo>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.buffered.len() == 0
            && let Err(error) = self.next_request.take().map(|request| self.fetch(request))?
        {
            return Some(Err(error));
        }
        self.buffered.next().map(Ok)
    }
}

/// An operation that all groups execute. Its methods combine their responses, as JSON.
pub(super) struct ScatterGather<'a> {
    pub router: &'a Arc<GroupRouter>,
    pub call: &'a PerformOperationCall,
    /// The rights of the caller.
    pub guard: Option<&'a AccessGuard>,
}

impl ScatterGather<'_> {
    /// Returns the response of the leader of group 0, to which `add` has added those of the other groups.
    pub fn sum_responses<A: Serialize + DeserializeOwned>(
        &self,
        add: fn(&mut A, &A),
    ) -> Result<String> {
        let responses = self.scatter(self.call)?;
        let (group_zero_response, others) = responses.split_first().expect("group 0 is among them");
        let mut total: A = from_json(group_zero_response)?;
        for json in others {
            add(&mut total, &from_json(json)?);
        }
        to_json(&total)
    }

    /// Erases the records about a person in all groups.
    pub fn erase_subject(&self) -> Result<String> {
        let operation: EraseSubject = self.call.arguments.deserialize()?;
        let mut total = SubjectReport::default();
        for json in self.scatter_with_arguments(
            &operation.restrict_to_caller(&self.router.group_zero_database, self.guard)?,
        )? {
            total.add(from_json(&json)?);
        }
        to_json(&total)
    }

    /// Returns a page of the records about a person in all groups.
    pub fn export_subject(&self) -> Result<String> {
        let operation: ExportSubject = self.call.arguments.deserialize()?;
        let responses = self.scatter_with_arguments(
            &operation.restrict_to_caller(&self.router.group_zero_database, self.guard)?,
        )?;
        let responses = responses.iter().map(|json| from_json(json)).collect::<Result<_>>()?;
        to_json(&SubjectExport::combined(responses)?)
    }

    /// Returns one file with the erasures of all groups.
    pub fn collect_erasures(&self) -> Result<String> {
        let responses = self.scatter(self.call)?;
        let texts = responses.iter().map(|json| Ok(from_json::<ErasureFileResponse>(json)?.text));
        let texts = texts.collect::<Result<Vec<String>>>()?;
        let (group_zero_text, others) = texts.split_first().expect("group 0 is among them");
        to_json(&ErasureFileResponse { text: ErasureFile::merge_texts(group_zero_text, others)? })
    }

    /// Verifies all groups, one after the other, or the log that a checkpoint or a receipt names.
    pub fn verify(&self, control: &OperationControl<'_>) -> Result<String> {
        let ScatterGather { router, call, .. } = *self;
        let options = call.arguments.deserialize::<VerifyDatabase>()?.options(control)?;
        let (total, were_placements_stable) = router.try_with_stable_placements(|directory| {
            let groups = directory.bootstrapped_groups();
            let mut total = VerifyReport::default();
            let mut group_by_log = std::collections::BTreeMap::new();
            for log_name in options.log_names_in_evidence()? {
                let has_log = router
                    .broadcast_to_leaders(&groups, &HasLogCall { log_name: log_name.clone() })?;
                let owning_group = groups.iter().zip(has_log).find(|(_, has_log)| *has_log);
                // After a restore, a collection continues logs with other numbers.
                let name = log_name.split('~').next().unwrap_or_default();
                let owning_group_id =
                    owning_group.map_or(directory.group_of(name), |(group, _)| *group);
                group_by_log.insert(log_name, owning_group_id);
            }
            for (index, group) in groups.iter().enumerate() {
                if control.is_stopped() {
                    total
                        .not_checked
                        .push(format!("group {group}: the run was interrupted before it"));
                    let collection = format!("group {group}");
                    total.interrupted.get_or_insert(Interrupted { collection, from_block: 0 });
                    continue;
                }
                let group_options =
                    options.for_group(&|log_name| group_by_log.get(log_name) == Some(group))?;
                let arguments =
                    Document::from_serialize(&VerifyDatabase::from_options(&group_options))?;
                let response =
                    router.call(*group, &PerformOperationCall { arguments, ..call.clone() })?;
                total.merge(from_json(&response)?);
                (control.progress)(index as u64 + 1, groups.len() as u64);
            }
            Ok(total)
        })?;
        let mut total = total?;
        if !were_placements_stable {
            total
                .not_checked
                .push("collections that have moved between groups during the run".to_owned());
        }
        total.collections.size_optimized_sort_by(|a, b| a.name.cmp(&b.name));
        total.set_assessment(&options, ReportSource::LocalFiles)?;
        to_json(&total)
    }

    /// Executes the operation with other arguments in all groups. The groups do not know the rights of the caller, so
    /// the arguments must contain them.
    fn scatter_with_arguments(&self, arguments: &impl Operation) -> Result<Vec<String>> {
        let arguments = Document::from_serialize(arguments)?;
        self.scatter(&PerformOperationCall { arguments, ..self.call.clone() })
    }

    fn scatter(&self, call: &PerformOperationCall) -> Result<Vec<String>> {
        self.router.with_stable_placements(|directory| {
            self.router.broadcast_to_leaders(&directory.bootstrapped_groups(), call)
        })
    }
}

/// Returns the statistics of the replicas of one node, of which the first is that of group 0. Leaves out replicas that
/// were closed meanwhile.
pub fn stats_of_node(replicas: &[Db]) -> Result<DatabaseStats> {
    let (group_zero_replica, others) = replicas.split_first().expect("every node has group 0");
    let mut total = group_zero_replica.database().stats()?;
    for replica_stats in others.iter().filter_map(|db| db.database().stats().ok()) {
        add_group_stats(&mut total, &replica_stats);
    }
    Ok(total)
}

/// Adds the statistics that each group has for itself. The other statistics belong to a node, and stay those of
/// `total`.
pub fn add_group_stats(total: &mut DatabaseStats, group_stats: &DatabaseStats) {
    total.collections += group_stats.collections;
    total.applied += group_stats.applied;
    // The time by which expiry and purges are delayed, because the group distrusts its clock.
    total.clock_doubt_ms = total.clock_doubt_ms.max(group_stats.clock_doubt_ms);
    total.expired_records += group_stats.expired_records;
    total.purged_collections += group_stats.purged_collections;
    total.waiting_for_locks += group_stats.waiting_for_locks;
    total.log_bytes += group_stats.log_bytes;
    total.memtable_bytes += group_stats.memtable_bytes;
    total.pending_bytes += group_stats.pending_bytes;
    total.level0_tables_max = total.level0_tables_max.max(group_stats.level0_tables_max);
    for (sum, EffortStats { count, total_us, bytes }) in [
        (&mut total.log_syncs, group_stats.log_syncs),
        (&mut total.flushes, group_stats.flushes),
        (&mut total.compactions, group_stats.compactions),
        (&mut total.stalls, group_stats.stalls),
        (&mut total.slowdowns, group_stats.slowdowns),
    ] {
        sum.count += count;
        sum.total_us += total_us;
        sum.bytes += bytes;
    }
    let TransactionStats { active, committed, rolled_back, expired, deadlocks, failed } =
        group_stats.transactions;
    let sum = &mut total.transactions;
    sum.active += active;
    sum.committed += committed;
    sum.rolled_back += rolled_back;
    sum.expired += expired;
    sum.deadlocks += deadlocks;
    sum.failed += failed;
}
