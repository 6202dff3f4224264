//! Operations on the whole database: each group answers for its own collections, and the responses are combined.

use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::feed::groups_of;
use crate::access::Guard;
use crate::api::Db;
use crate::api::engine::{CollectionInfos, Engine};
use crate::api::info::CollectionInfo;
use crate::api::operation::database::Verify;
use crate::api::operation::erasure::ErasureText;
use crate::api::operation::subjects::{EraseSubject, ExportSubject};
use crate::api::operation::{self, Answer, Control, Operation};
use crate::api::record::Record;
use crate::database::stats::DatabaseStats;
use crate::document::Document;
use crate::embedded::Embedded;
use crate::erasure::file::ErasureFile;
use crate::erasure::subjects::{SubjectExport, SubjectReport};
use crate::error::Result;
use crate::shard::operations::EffortStats;
use crate::shard::sessions::TransactionStats;
use crate::sharding::messages::calls::{Call, CallContext, LONG, PART_BYTES, messages};
use crate::sharding::messages::hub::Hub;
use crate::sharding::messages::wire::{from_json, to_json};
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

impl Call for Perform {
    type Reply = String;
    const WITHIN: Duration = LONG;

    fn can_repeat(&self) -> bool {
        self.can_repeat
    }

    fn answer(&self, at: &CallContext<'_>) -> Result<String> {
        let db = Db::of_database(at.database().clone())?;
        let engine = Embedded::by(at.database().clone(), self.actor.as_deref().map(Arc::from));
        let db = Db { engine: Arc::new(engine), ..db };
        let perform =
            || operation::find(&self.path)?.perform(&db, &self.arguments, &Control::default());
        // `not_leader` would promise that a write had no effect.
        if self.can_repeat { at.newest(perform) } else { perform() }
    }
}

impl Call for List {
    type Reply = (Vec<String>, bool);

    fn answer(&self, at: &CallContext<'_>) -> Result<Self::Reply> {
        at.newest(|| {
            let mut infos = Vec::new();
            let mut bytes = 0;
            for info in Embedded::new(at.database().clone())
                .collections(&self.prefix, self.last.as_deref())?
            {
                if bytes >= PART_BYTES {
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

impl Call for HasLog {
    type Reply = bool;

    fn answer(&self, at: &CallContext<'_>) -> Result<bool> {
        at.newest(|| Ok(at.database().has_log(&self.log_name)))
    }
}

impl Call for Get {
    type Reply = Option<Record>;

    fn answer(&self, at: &CallContext<'_>) -> Result<Option<Record>> {
        at.newest(|| {
            Embedded::new(at.database().clone()).get(&self.collection, &self.key, self.revision)
        })
    }
}

/// Lists the collections of all groups by name.
pub(super) struct CollectionLister {
    hub: Arc<Hub>,
    /// Fetched collections that were not returned yet.
    ready: std::vec::IntoIter<CollectionInfo>,
    rest: Option<List>,
}

impl CollectionLister {
    /// Fetches the first part at once, so that its error is that of this call.
    pub fn begin(hub: &Arc<Hub>, prefix: &str, last: Option<&str>) -> Result<CollectionInfos> {
        let mut lister = Self { hub: hub.clone(), ready: Default::default(), rest: None };
        lister.fetch(List { prefix: prefix.to_owned(), last: last.map(str::to_owned) })?;
        Ok(Box::new(lister))
    }

    /// Fetches the first collections of a list, and notes the call for the rest.
    fn fetch(&mut self, list: List) -> Result<()> {
        let parts = self.hub.without_switches(|directory| {
            self.hub.call_all(&groups_of(directory, &list.prefix), &list)
        })?;
        let mut infos = Vec::<CollectionInfo>::new();
        let mut ends = Vec::new();
        for (part, has_more) in parts {
            infos.extend(
                part.iter().map(|json| from_json(json)).collect::<Result<Vec<CollectionInfo>>>()?,
            );
            ends.extend(infos.last().filter(|_| has_more).map(|last| last.name.clone()));
        }
        let end = ends.into_iter().min();
        infos.retain(|info| end.as_ref().is_none_or(|end| info.name <= *end));
        infos.cold_sort_by(|a, b| a.name.cmp(&b.name));
        self.rest = end.map(|end| List { last: Some(end), ..list });
        self.ready = infos.into_iter();
        Ok(())
    }
}

impl Iterator for CollectionLister {
    type Item = Result<CollectionInfo>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.ready.len() == 0
            && let Err(error) = self.rest.take().map(|rest| self.fetch(rest))?
        {
            return Some(Err(error));
        }
        self.ready.next().map(Ok)
    }
}

/// An operation that all groups execute. Its methods combine their responses, as JSON.
pub(super) struct ScatterGather<'a> {
    pub hub: &'a Arc<Hub>,
    pub perform: &'a Perform,
    /// The rights of the caller.
    pub guard: Option<&'a Guard>,
}

impl ScatterGather<'_> {
    /// Returns the response of the leader of group 0, to which `add` has added those of the other groups.
    pub fn sum<A: Serialize + DeserializeOwned>(&self, add: fn(&mut A, &A)) -> Result<String> {
        let parts = self.scatter(self.perform)?;
        let (root, others) = parts.split_first().expect("group 0 is among them");
        let mut whole: A = from_json(root)?;
        for json in others {
            add(&mut whole, &from_json(json)?);
        }
        to_json(&whole)
    }

    /// Erases the records about a person in all groups.
    pub fn erase_subject(&self) -> Result<String> {
        let operation: EraseSubject = self.perform.arguments.deserialize()?;
        let mut whole = SubjectReport::default();
        for json in self.scatter_with(&operation.limited(&self.hub.root, self.guard)?)? {
            whole.add(answer_of(&json)?);
        }
        to_json(&whole)
    }

    /// Returns a page of the records about a person in all groups.
    pub fn export_subject(&self) -> Result<String> {
        let operation: ExportSubject = self.perform.arguments.deserialize()?;
        let parts = self.scatter_with(&operation.limited(&self.hub.root, self.guard)?)?;
        let parts = parts.iter().map(|json| answer_of(json)).collect::<Result<_>>()?;
        to_json(&SubjectExport::combined(parts)?)
    }

    /// Returns one file with the erasures of all groups.
    pub fn erasures(&self) -> Result<String> {
        let parts = self.scatter(self.perform)?;
        let texts = parts.iter().map(|json| Ok(from_json::<ErasureText>(json)?.text));
        let texts = texts.collect::<Result<Vec<String>>>()?;
        let (root, others) = texts.split_first().expect("group 0 is among them");
        to_json(&ErasureText { text: ErasureFile::join(root, others)? })
    }

    /// Verifies all groups, one after the other, or the log that a checkpoint or a receipt names.
    pub fn verify(&self, control: &Control<'_>) -> Result<String> {
        let ScatterGather { hub, perform, .. } = *self;
        let options = perform.arguments.deserialize::<Verify>()?.options(control)?;
        let (whole, is_complete) = hub.try_without_switches(|directory| {
            let groups = directory.founded();
            let mut whole = VerifyReport::default();
            let mut owners = std::collections::BTreeMap::new();
            for log_name in options.claimed_logs()? {
                let has_log = hub.call_all(&groups, &HasLog { log_name: log_name.clone() })?;
                let found = groups.iter().zip(has_log).find(|(_, has_log)| *has_log);
                // After a restore, a collection continues logs with other numbers.
                let name = log_name.split('~').next().unwrap_or_default();
                let owner = found.map_or(directory.group_of(name), |(group, _)| *group);
                owners.insert(log_name, owner);
            }
            for (done, group) in groups.iter().enumerate() {
                if control.is_stopped() {
                    whole
                        .not_checked
                        .push(format!("group {group}: the run was interrupted before it"));
                    let collection = format!("group {group}");
                    whole.interrupted.get_or_insert(Interrupted { collection, from_block: 0 });
                    continue;
                }
                let own = options.of_group(&|log_name| owners.get(log_name) == Some(group))?;
                let arguments = Document::from_serialize(&Verify::of(&own))?;
                let answer = hub.call(*group, &Perform { arguments, ..perform.clone() })?;
                whole.add(answer_of(&answer)?);
                (control.progress)(done as u64 + 1, groups.len() as u64);
            }
            Ok(whole)
        })?;
        let mut whole = whole?;
        if !is_complete {
            whole
                .not_checked
                .push("collections that have moved between groups during the run".to_owned());
        }
        whole.collections.cold_sort_by(|a, b| a.name.cmp(&b.name));
        whole.assess(&options, ReportSource::Folder)?;
        to_json(&whole)
    }

    /// Executes the operation with other arguments in all groups. The groups do not know the rights of the caller, so
    /// the arguments must contain them.
    fn scatter_with(&self, arguments: &impl Operation) -> Result<Vec<String>> {
        let arguments = Document::from_serialize(arguments)?;
        self.scatter(&Perform { arguments, ..self.perform.clone() })
    }

    fn scatter(&self, perform: &Perform) -> Result<Vec<String>> {
        self.hub.without_switches(|directory| self.hub.call_all(&directory.founded(), perform))
    }
}

/// Reads the response of a group, whose leader may run an earlier build.
fn answer_of<A: Answer>(json: &str) -> Result<A> {
    let mut answer: A = from_json(json)?;
    answer.complete();
    Ok(answer)
}

/// Returns the statistics of the replicas of one node, of which the first is that of group 0. Leaves out replicas that
/// were closed meanwhile.
pub fn stats_of_node(replicas: &[Db]) -> Result<DatabaseStats> {
    let (root, others) = replicas.split_first().expect("every node has group 0");
    let mut whole = root.database().stats()?;
    for part in others.iter().filter_map(|db| db.database().stats().ok()) {
        add_stats(&mut whole, &part);
    }
    Ok(whole)
}

/// Adds the statistics that each group has for itself. The other statistics belong to a node, and stay those of
/// `total`.
pub fn add_stats(whole: &mut DatabaseStats, part: &DatabaseStats) {
    whole.collections += part.collections;
    whole.applied += part.applied;
    whole.clock_doubt_ms = whole.clock_doubt_ms.max(part.clock_doubt_ms);
    whole.expired_records += part.expired_records;
    whole.purged_collections += part.purged_collections;
    whole.waiting_for_locks += part.waiting_for_locks;
    whole.log_bytes += part.log_bytes;
    whole.memtable_bytes += part.memtable_bytes;
    whole.pending_bytes += part.pending_bytes;
    whole.level0_tables_max = whole.level0_tables_max.max(part.level0_tables_max);
    for (sum, EffortStats { count, total_us, bytes }) in [
        (&mut whole.log_syncs, part.log_syncs),
        (&mut whole.flushes, part.flushes),
        (&mut whole.compactions, part.compactions),
        (&mut whole.stalls, part.stalls),
        (&mut whole.slowdowns, part.slowdowns),
    ] {
        sum.count += count;
        sum.total_us += total_us;
        sum.bytes += bytes;
    }
    let TransactionStats { active, committed, rolled_back, expired, deadlocks, failed } =
        part.transactions;
    let sum = &mut whole.transactions;
    sum.active += active;
    sum.committed += committed;
    sum.rolled_back += rolled_back;
    sum.expired += expired;
    sum.deadlocks += deadlocks;
    sum.failed += failed;
}
