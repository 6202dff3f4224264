//! What clients observe while a collection moves: results of requests, receipts, and the events of the feed.

use std::sync::{Arc, Mutex};

use blockdb::proof::VerifierKeys;
use blockdb::{
    Db, Event, OperationList, OperationResult, OperationResults, RequestId, Result, VerifyOptions,
    check, doc,
};

use crate::clients::{no_lock_wait_options, none_if_transient};
use crate::tasks::{CheckResult, lock_ignoring_poison};
use crate::transfers::{COLLECTIONS, collection_records, written_info};
use crate::world::{SimCluster, error_text};

/// The collection that moves.
pub const MOVING_COLLECTION: &str = "b";

#[derive(Clone)]
struct RecordedRequest {
    key: String,
    id: RequestId,
    operations: OperationList,
    results: OperationResults,
}

#[derive(Default)]
pub struct Observations {
    requests: Mutex<Vec<RecordedRequest>>,
    /// Each with the key of its record.
    receipts: Mutex<Vec<(String, Vec<u8>)>>,
    events: Mutex<Vec<Event>>,
}

fn send_idempotent_request(
    cluster: &SimCluster,
    id: &RequestId,
    operations: &OperationList,
) -> CheckResult<OperationResults> {
    cluster.retry_until_ok(|| {
        cluster.request_any_node(|db| db.run_once(operations, no_lock_wait_options(), id))
    })
}

impl Observations {
    /// Starts a writer and a reader of the feed. `round` makes the keys unique.
    pub fn spawn_clients(self: &Arc<Self>, cluster: &Arc<SimCluster>, round: usize) {
        let writer = self.clone();
        let reader = self.clone();
        cluster.spawn_client("writer", move |cluster| {
            (0..3).try_for_each(|i| writer.write(cluster, format!("k{round}-{i}")))?;
            writer.prove(cluster, format!("k{round}-{}", cluster.random_below(3)))
        });
        cluster.spawn_client("feed", move |cluster| {
            (0..2).try_for_each(|_| none_if_transient(reader.read_feed(cluster)).map(drop))
        });
    }

    /// Puts a key into the moving collection, and sometimes into another one. A second execution would add a revision.
    fn write(&self, cluster: &SimCluster, key: String) -> CheckResult {
        let mut operations = OperationList::default();
        for name in [MOVING_COLLECTION, cluster.pick_random(&["a", "c"])]
            .into_iter()
            .take(1 + cluster.random_below(2) as usize)
        {
            operations.put(name, &key, doc! { "text": "kept" }, None);
        }
        // Names are records of group 0, and the results of other ids move with their collection.
        let id = match cluster.random_below(2) {
            0 => RequestId::named("writer", &key),
            _ => RequestId::expiring("writer", &key),
        };
        let results = send_idempotent_request(cluster, &id, &operations)?;
        lock_ignoring_poison(&self.requests).push(RecordedRequest { key, id, operations, results });
        Ok(())
    }

    fn prove(&self, cluster: &SimCluster, key: String) -> CheckResult {
        let receipt = cluster.retry_until_ok(|| {
            cluster.request_any_node(|db| db.collection(MOVING_COLLECTION).prove(&key))
        })?;
        lock_ignoring_poison(&self.receipts).push((key, receipt));
        Ok(())
    }

    /// Reads the feed of all collections after the last event.
    fn read_feed(&self, cluster: &SimCluster) -> Result<()> {
        let cursor = lock_ignoring_poison(&self.events).last().map(|event| event.cursor.clone());
        let read = |db: &Db| db.changes("", cursor.as_deref())?.collect::<Result<Vec<_>>>();
        let events = cluster.request_any_node(read)?;
        lock_ignoring_poison(&self.events).extend(events);
        Ok(())
    }

    /// Repeats the earlier requests, or `count` of them. Each must return its first result.
    pub fn repeat_requests(&self, cluster: &SimCluster, count: usize) -> CheckResult {
        let requests = lock_ignoring_poison(&self.requests).clone();
        for RecordedRequest { key, id, operations, results } in
            requests.into_iter().rev().take(count)
        {
            let repeated_results = send_idempotent_request(cluster, &id, &operations)?;
            cluster.count_event("request repeated");
            if repeated_results != results {
                return Err(format!(
                    "request {key} returned {results:?}, and then {repeated_results:?}"
                ));
            }
        }
        Ok(())
    }

    /// Compares everything with the logs of the collections. The moving one is in `group`.
    pub fn check(&self, cluster: &SimCluster, group: u32) -> CheckResult {
        self.repeat_requests(cluster, usize::MAX)?;
        cluster.retry_until_ok(|| self.read_feed(cluster))?;
        let events = lock_ignoring_poison(&self.events).clone();
        let mut all_records = Vec::new();
        for name in COLLECTIONS {
            let records = collection_records(cluster, name)?;
            let feed_records = events
                .iter()
                .map(|event| event.record().unwrap())
                .filter(|it| it.collection == name);
            if !feed_records.clone().eq(&records) {
                let feed_records = Vec::from_iter(feed_records.map(|it| it.seq));
                let stored = Vec::from_iter(records.iter().map(|it| it.seq));
                return Err(format!(
                    "the feed of {name} had {feed_records:?}, and its log has {stored:?}"
                ));
            }
            all_records.extend(records);
        }
        for RecordedRequest { key, operations, results, .. } in
            lock_ignoring_poison(&self.requests).iter()
        {
            let stored = all_records.iter().filter(|record| record.key == *key);
            let stored: Vec<_> =
                stored.map(|it| OperationResult::Written(written_info(it))).collect();
            if stored.len() != operations.len()
                || !stored.iter().all(|it| results.results.contains(it))
            {
                return Err(format!("request {key} returned {results:?}, and left {stored:?}"));
            }
        }
        let keys = cluster.leader(0).ok_or("no leader")?.db.verifier_key().map_err(error_text)?;
        let keys = VerifierKeys::parse(&keys).map_err(error_text)?;
        let group_leader = cluster.leader(group).ok_or("no leader")?;
        for (key, receipt) in lock_ignoring_poison(&self.receipts).iter() {
            let proven = check(receipt, &keys).map_err(error_text)?.record;
            // The log in the last group must continue the checkpoint of each receipt.
            let collection = Some(proven.collection.clone());
            let expect = Some(receipt.clone());
            let options = VerifyOptions { collection, expect, ..Default::default() };
            let report =
                group_leader.db.database().verify(&options, &|_, _| {}).map_err(error_text)?;
            let is_stored =
                all_records.iter().any(|record| written_info(record) == written_info(&proven));
            if proven.key != *key || !is_stored || !report.is_clean() {
                return Err(format!("the receipt of {key} has {proven:?}: {report:?}"));
            }
        }
        Ok(())
    }
}
