//! Operations on the whole database: each group answers for its own collections, and the responses are combined.

use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::feed::groups_with_prefix;
use crate::access::AccessGuard;
use crate::api::Db;
use crate::api::engine::{CollectionInfos, Engine};
use crate::api::info::CollectionInfo;
use crate::api::operation::database::Verify;
use crate::api::operation::erasure::ErasureText;
use crate::api::operation::subjects::{EraseSubject, ExportSubject};
use crate::api::operation::{self, Control, Operation, OperationResponse};
use crate::api::record::Record;
use crate::database::stats::DatabaseStats;
use crate::document::Document;
use crate::embedded::EmbeddedEngine;
use crate::erasure::erasure_file::ErasureFile;
use crate::erasure::subjects::{SubjectExport, SubjectReport};
use crate::error::Result;
use crate::shard::metrics::EffortStats;
use crate::shard::open_transactions::TransactionStats;
use crate::sharding::rpc::calls::{
    CallContext, GroupCall, LONG_CALL_TIMEOUT, RESPONSE_PAGE_BYTES, messages,
};
use crate::sharding::rpc::router::GroupRouter;
use crate::sharding::rpc::wire::{from_json, to_json};
use crate::sorting::ColdSort;
use crate::verify::verdict::ReportSource;
use crate::verify::{Interrupted, VerifyReport};

messages! {
    /// Executes an operation whose rights were checked. Returns its response as JSON.
    struct Perform { path: String, arguments: Document, actor: Option<String>, can_repeat: bool, }
    /// Describes the first collections after the name `last`, as JSON. Also returns whether there are more.
    struct List { prefix: String, last: Option<String>, }
    /// Whether a collection of the group has a log with this name, or has had one.
    struct HasLog { log_name: String, }
    /// Reads one revision of a record, or the newest one.
    struct Get { collection: String, key: String, revision: Option<u64>, }
}

impl GroupCall for Perform {
    type Reply = String;
    const TIMEOUT: Duration = LONG_CALL_TIMEOUT;

    fn is_idempotent(&self) -> bool {
        self.can_repeat
    }

    fn handle(&self, context: &CallContext<'_>) -> Result<String> {
        let db = Db::of_database(context.database().clone())?;
        let engine = EmbeddedEngine::with_actor(
            context.database().clone(),
            self.actor.as_deref().map(Arc::from),
        );
        let db = Db { engine: Arc::new(engine), ..db };
        let perform =
            || operation::find(&self.path)?.perform(&db, &self.arguments, &Control::default());
        // `not_leader` would promise that a write had no effect.
        if self.can_repeat { context.linearizable_read(perform) } else { perform() }
    }
}

impl GroupCall for List {
    type Reply = (Vec<String>, bool);

    fn handle(&self, context: &CallContext<'_>) -> Result<Self::Reply> {
        context.linearizable_read(|| {
            let mut infos = Vec::new();
            let mut bytes = 0;
            for info in EmbeddedEngine::new(context.database().clone())
                .collections(&self.prefix, self.last.as_deref())?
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

impl GroupCall for HasLog {
    type Reply = bool;

    fn handle(&self, context: &CallContext<'_>) -> Result<bool> {
        context.linearizable_read(|| Ok(context.database().has_log(&self.log_name)))
    }
}

impl GroupCall for Get {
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
    next_request: Option<List>,
}

impl CollectionLister {
    /// Fetches the first part at once, so that its error is that of this call.
    pub fn begin(
        router: &Arc<GroupRouter>,
        prefix: &str,
        last: Option<&str>,
    ) -> Result<CollectionInfos> {
        let mut lister =
            Self { router: router.clone(), buffered: Default::default(), next_request: None };
        lister.fetch(List { prefix: prefix.to_owned(), last: last.map(str::to_owned) })?;
        Ok(Box::new(lister))
    }

    /// Fetches the first collections of a list, and notes the call for the rest.
    fn fetch(&mut self, list: List) -> Result<()> {
        let parts = self.router.without_switches(|directory| {
            self.router.call_all(&groups_with_prefix(directory, &list.prefix), &list)
        })?;
        let mut infos = Vec::<CollectionInfo>::new();
        let mut page_ends = Vec::new();
        for (part, has_more) in parts {
            infos.extend(
                part.iter().map(|json| from_json(json)).collect::<Result<Vec<CollectionInfo>>>()?,
            );
            page_ends.extend(infos.last().filter(|_| has_more).map(|last| last.name.clone()));
        }
        let end = page_ends.into_iter().min();
        infos.retain(|info| end.as_ref().is_none_or(|end| info.name <= *end));
        infos.cold_sort_by(|a, b| a.name.cmp(&b.name));
        self.next_request = end.map(|end| List { last: Some(end), ..list });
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
    pub call: &'a Perform,
    /// The rights of the caller.
    pub guard: Option<&'a AccessGuard>,
}

impl ScatterGather<'_> {
    /// Returns the response of the leader of group 0, to which `add` has added those of the other groups.
    pub fn sum<A: Serialize + DeserializeOwned>(&self, add: fn(&mut A, &A)) -> Result<String> {
        let parts = self.scatter(self.call)?;
        let (root, others) = parts.split_first().expect("group 0 is among them");
        let mut total: A = from_json(root)?;
        for json in others {
            add(&mut total, &from_json(json)?);
        }
        to_json(&total)
    }

    /// Erases the records about a person in all groups.
    pub fn erase_subject(&self) -> Result<String> {
        let operation: EraseSubject = self.call.arguments.deserialize()?;
        let mut total = SubjectReport::default();
        for json in
            self.scatter_with(&operation.restrict_to_caller(&self.router.root, self.guard)?)?
        {
            total.add(parse_response(&json)?);
        }
        to_json(&total)
    }

    /// Returns a page of the records about a person in all groups.
    pub fn export_subject(&self) -> Result<String> {
        let operation: ExportSubject = self.call.arguments.deserialize()?;
        let parts =
            self.scatter_with(&operation.restrict_to_caller(&self.router.root, self.guard)?)?;
        let parts = parts.iter().map(|json| parse_response(json)).collect::<Result<_>>()?;
        to_json(&SubjectExport::combined(parts)?)
    }

    /// Returns one file with the erasures of all groups.
    pub fn erasures(&self) -> Result<String> {
        let parts = self.scatter(self.call)?;
        let texts = parts.iter().map(|json| Ok(from_json::<ErasureText>(json)?.text));
        let texts = texts.collect::<Result<Vec<String>>>()?;
        let (root, others) = texts.split_first().expect("group 0 is among them");
        to_json(&ErasureText { text: ErasureFile::join(root, others)? })
    }

    /// Verifies all groups, one after the other, or the log that a checkpoint or a receipt names.
    pub fn verify(&self, control: &Control<'_>) -> Result<String> {
        let ScatterGather { router, call, .. } = *self;
        let options = call.arguments.deserialize::<Verify>()?.options(control)?;
        let (total, is_complete) = router.try_without_switches(|directory| {
            let groups = directory.bootstrapped_groups();
            let mut total = VerifyReport::default();
            let mut owners = std::collections::BTreeMap::new();
            for log_name in options.claimed_logs()? {
                let has_log = router.call_all(&groups, &HasLog { log_name: log_name.clone() })?;
                let owning_group = groups.iter().zip(has_log).find(|(_, has_log)| *has_log);
                // After a restore, a collection continues logs with other numbers.
                let name = log_name.split('~').next().unwrap_or_default();
                let owner = owning_group.map_or(directory.group_of(name), |(group, _)| *group);
                owners.insert(log_name, owner);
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
                    options.for_group(&|log_name| owners.get(log_name) == Some(group))?;
                let arguments = Document::from_serialize(&Verify::from_options(&group_options))?;
                let response = router.call(*group, &Perform { arguments, ..call.clone() })?;
                total.add(parse_response(&response)?);
                (control.progress)(index as u64 + 1, groups.len() as u64);
            }
            Ok(total)
        })?;
        let mut total = total?;
        if !is_complete {
            total
                .not_checked
                .push("collections that have moved between groups during the run".to_owned());
        }
        total.collections.cold_sort_by(|a, b| a.name.cmp(&b.name));
        total.assess(&options, ReportSource::Folder)?;
        to_json(&total)
    }

    /// Executes the operation with other arguments in all groups. The groups do not know the rights of the caller, so
    /// the arguments must contain them.
    fn scatter_with(&self, arguments: &impl Operation) -> Result<Vec<String>> {
        let arguments = Document::from_serialize(arguments)?;
        self.scatter(&Perform { arguments, ..self.call.clone() })
    }

    fn scatter(&self, perform: &Perform) -> Result<Vec<String>> {
        self.router.without_switches(|directory| {
            self.router.call_all(&directory.bootstrapped_groups(), perform)
        })
    }
}

/// Reads the response of a group, whose leader may run an earlier build.
fn parse_response<A: OperationResponse>(json: &str) -> Result<A> {
    let mut response: A = from_json(json)?;
    response.complete();
    Ok(response)
}

/// Returns the statistics of the replicas of one node, of which the first is that of group 0. Leaves out replicas that
/// were closed meanwhile.
pub fn stats_of_node(replicas: &[Db]) -> Result<DatabaseStats> {
    let (root, others) = replicas.split_first().expect("every node has group 0");
    let mut total = root.database().stats()?;
    for part in others.iter().filter_map(|db| db.database().stats().ok()) {
        add_stats(&mut total, &part);
    }
    Ok(total)
}

/// Adds the statistics that each group has for itself. The other statistics belong to a node, and stay those of
/// `total`.
pub fn add_stats(total: &mut DatabaseStats, part: &DatabaseStats) {
    total.collections += part.collections;
    total.applied += part.applied;
    total.clock_doubt_ms = total.clock_doubt_ms.max(part.clock_doubt_ms);
    total.expired_records += part.expired_records;
    total.purged_collections += part.purged_collections;
    total.waiting_for_locks += part.waiting_for_locks;
    total.log_bytes += part.log_bytes;
    total.memtable_bytes += part.memtable_bytes;
    total.pending_bytes += part.pending_bytes;
    total.level0_tables_max = total.level0_tables_max.max(part.level0_tables_max);
    for (sum, EffortStats { count, total_us, bytes }) in [
        (&mut total.log_syncs, part.log_syncs),
        (&mut total.flushes, part.flushes),
        (&mut total.compactions, part.compactions),
        (&mut total.stalls, part.stalls),
        (&mut total.slowdowns, part.slowdowns),
    ] {
        sum.count += count;
        sum.total_us += total_us;
        sum.bytes += bytes;
    }
    let TransactionStats { active, committed, rolled_back, expired, deadlocks, failed } =
        part.transactions;
    let sum = &mut total.transactions;
    sum.active += active;
    sum.committed += committed;
    sum.rolled_back += rolled_back;
    sum.expired += expired;
    sum.deadlocks += deadlocks;
    sum.failed += failed;
}
