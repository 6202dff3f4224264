//! *Twins* are transactions with the same name that run at the same time, on any nodes. Exactly one of them may commit.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use blockdb::{Db, Reason, RequestId, Result, Value, doc};

use crate::clients::{no_lock_wait_options, none_if_transient};
use crate::tasks::{CheckResult, lock_ignoring_poison};
use crate::transfers::{COLLECTIONS, Transfers, collection_records};
use crate::world::SimCluster;
use crate::{RandomFaults, Workload};

const TWINS: Workload = Workload { name: "twins", faulty_tasks: &["twin"], run: twins };
const TWIN_COUNT: usize = 3;
/// Each name has twins of its own. They share a cluster, because its start takes longer than they do.
const NAME_COUNT: usize = 3;

/// The outcome that the client of an attempt has received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Committed,
    AlreadyCommitted,
    NotStored,
    Unknown,
}

/// A name, and the attempts of all twins to write under it.
struct NamedWrite {
    name: String,
    /// Each is in another group.
    collections: Vec<&'static str>,
    has_same_keys: bool,
    /// The outcome of each attempt. Its records have its index.
    outcomes: Mutex<Vec<Outcome>>,
}

impl NamedWrite {
    fn random(cluster: &SimCluster, number: usize) -> Self {
        let first = cluster.random_below(3) as usize;
        let count = 1 + cluster.random_below(2) as usize;
        NamedWrite {
            name: format!("twins-{number}"),
            collections: (first..first + count).map(|index| COLLECTIONS[index % 3]).collect(),
            has_same_keys: cluster.random_below(2) == 0,
            outcomes: Mutex::default(),
        }
    }

    /// Repeats the transaction as a task queue would, until it is known to be committed.
    fn run_twin(&self, cluster: &SimCluster) -> CheckResult {
        while matches!(self.attempt(cluster)?, Outcome::NotStored | Outcome::Unknown) {
            cluster.scheduler.sleep_us(cluster.random_below(300_000));
        }
        Ok(())
    }

    fn attempt(&self, cluster: &SimCluster) -> CheckResult<Outcome> {
        let mut outcomes = lock_ignoring_poison(&self.outcomes);
        let attempt = outcomes.len();
        outcomes.push(Outcome::Unknown);
        drop(outcomes);
        let outcome = match cluster.request_any_node(|db| Ok(self.write(cluster, db, attempt))) {
            // The node has crashed, so its response is lost.
            Err(_) => Outcome::Unknown,
            Ok(Ok(())) => Outcome::Committed,
            Ok(Err(error)) if error.reason() == Some(Reason::AlreadyCommitted) => {
                Outcome::AlreadyCommitted
            }
            Ok(Err(error)) if error.outcome_unknown() => {
                cluster.count_event("twin unknown");
                Outcome::Unknown
            }
            Ok(refused) => none_if_transient(refused).map(|_| Outcome::NotStored)?,
        };
        cluster.trace_event(format!("attempt {attempt} of {}: {outcome:?}", self.name));
        lock_ignoring_poison(&self.outcomes)[attempt] = outcome;
        Ok(outcome)
    }

    fn write(&self, cluster: &SimCluster, db: &Db, attempt: usize) -> Result<()> {
        let tx = db.begin_once(no_lock_wait_options(), &RequestId::from_name(&self.name)?)?;
        // Other twins begin and commit meanwhile.
        cluster.scheduler.sleep_us(cluster.random_below(40_000));
        let key = format!("{}/{}", self.name, if self.has_same_keys { 0 } else { attempt });
        for collection in &self.collections {
            tx.collection(collection).put(&key, doc! { "attempt": attempt as i64 }, None)?;
        }
        tx.commit().map(drop).inspect_err(|error| {
            if error.reason() == Some(Reason::AlreadyCommitted) {
                cluster.count_event(match self.collections.len() {
                    1 => "twin refused by one group",
                    _ => "twin refused by two groups",
                });
            }
        })
    }

    /// Checks that all collections have the record of the same attempt, and no other.
    fn check(&self, cluster: &SimCluster) -> CheckResult {
        let mut stored = BTreeMap::<usize, Vec<&str>>::new();
        for collection in &self.collections {
            for record in collection_records(cluster, collection)? {
                if record.key.starts_with(&self.name)
                    && let Ok(Some(Value::Int(attempt))) = record.document.get("attempt")
                {
                    stored.entry(attempt as usize).or_default().push(collection);
                }
            }
        }
        let outcomes = lock_ignoring_poison(&self.outcomes);
        let agrees = |(attempt, outcome): (usize, &Outcome)| match outcome {
            Outcome::Committed => stored.contains_key(&attempt),
            Outcome::AlreadyCommitted | Outcome::NotStored => !stored.contains_key(&attempt),
            Outcome::Unknown => true,
        };
        if stored.values().eq([&self.collections]) && outcomes.iter().enumerate().all(agrees) {
            return Ok(());
        }
        Err(format!("the attempts of {} ended as {outcomes:?}, and left {stored:?}", self.name))
    }
}

fn twins(cluster: &Arc<SimCluster>) -> CheckResult {
    let writes: Vec<_> =
        (0..NAME_COUNT).map(|number| Arc::new(NamedWrite::random(cluster, number))).collect();
    for write in writes.iter().flat_map(|write| std::iter::repeat_n(write.clone(), TWIN_COUNT)) {
        cluster.spawn_client("twin", move |cluster| write.run_twin(cluster));
    }
    cluster.stop_faults_and_quiesce();
    writes.iter().try_for_each(|write| write.check(cluster))?;
    Transfers::check_no_locks_left(cluster)
}

#[test]
fn transactions_with_the_same_name_commit_once_despite_faults() {
    let test = "transactions_with_the_same_name_commit_once_despite_faults";
    // Most unknown outcomes come from crashes. An error with an unknown outcome is too rare to occur with each seed.
    let required_events = ["twin refused by one group", "twin refused by two groups", "crash"];
    TWINS.run_with_random_faults(
        test,
        1_000,
        RandomFaults { count_max: 6, point_count: 150 },
        &required_events,
    );
}
