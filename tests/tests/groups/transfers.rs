//! Transfers between accounts in different groups, audits of all accounts, and the check of what they have left.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use blockdb::{
    CommitInfo, Db, Record, RequestId, Result, TransactionOptions, Value, WrittenInfo, doc,
};

use crate::clients::{is_outcome_unknown, no_lock_wait_options, none_if_transient};
use crate::tasks::{CheckResult, lock_ignoring_poison};
use crate::world::{GROUPS, SimCluster, error_text};

/// At first, each is in the group with the number of its position.
pub const COLLECTIONS: [&str; 3] = ["a", "b", "c"];
/// The keys of the accounts in each collection.
pub const ACCOUNTS: [&str; 2] = ["x", "y"];
pub const INITIAL_BALANCE: i64 = 1_000;
const TOTAL_BALANCE: i64 = INITIAL_BALANCE * (COLLECTIONS.len() * ACCOUNTS.len()) as i64;

/// A collection, an account, and the change of its balance.
type Leg = (&'static str, &'static str, i64);

/// The outcome that the client of a transfer has received.
#[derive(Clone, Debug)]
enum ReportedOutcome {
    Unknown,
    Refused,
    Committed(CommitInfo),
}

type Transfer = (Vec<Leg>, ReportedOutcome);

/// The transfers of a run. Each revision of an account has the number of its transfer, which begins at 1.
#[derive(Clone, Default)]
pub struct Transfers(Arc<Mutex<Vec<Transfer>>>);

fn int_field(record: &Record, field: &str) -> i64 {
    match record.document.get(field) {
        Ok(Some(Value::Int(number))) => number,
        found => panic!("{field} of {record:?} is {found:?}"),
    }
}

fn total_balance(records: &[Record]) -> i64 {
    records.iter().map(|record| int_field(record, "balance")).sum()
}

/// Checks that a database has only whole transfers.
pub fn check_total_balance(db: &Db) -> CheckResult {
    let mut records = Vec::new();
    for name in COLLECTIONS {
        for key in ACCOUNTS {
            records.extend(db.collection(name).get(key).map_err(error_text)?);
        }
    }
    match total_balance(&records) {
        TOTAL_BALANCE => Ok(()),
        _ => Err(format!("the database has a part of a transfer: {records:?}")),
    }
}

pub fn written_info(record: &Record) -> WrittenInfo {
    let Record { collection, key, seq, revision, .. } = record.clone();
    WrittenInfo { collection, key, seq, revision }
}

/// Returns all records of a collection. Exactly one group must have it.
pub fn collection_records(cluster: &SimCluster, name: &str) -> CheckResult<Vec<Record>> {
    let leaders = GROUPS.into_iter().filter_map(|group| cluster.leader(group));
    let owners: Vec<_> = leaders.filter(|it| it.shard().snapshot().by_name(name).is_ok()).collect();
    let [owner] = &owners[..] else { return Err(format!("{} groups have {name}", owners.len())) };
    owner.db.collection(name).revisions(None, None).and_then(Iterator::collect).map_err(error_text)
}

impl Transfers {
    /// Moves money between accounts of `collection_count` collections.
    pub fn transfer(&self, cluster: &SimCluster, collection_count: usize) -> CheckResult {
        let first_collection_index = cluster.random_below(3) as usize;
        let amount = 1 + cluster.random_below(50) as i64;
        let leg = |i: usize| {
            let change = if i == 0 { amount * (1 - collection_count as i64) } else { amount };
            (COLLECTIONS[(first_collection_index + i) % 3], cluster.pick_random(&ACCOUNTS), change)
        };
        let legs: Vec<Leg> = (0..collection_count).map(leg).collect();
        lock_ignoring_poison(&self.0).push((legs.clone(), ReportedOutcome::Unknown));
        let transfer_number = lock_ignoring_poison(&self.0).len();
        let id = RequestId::expiring("transfer", &transfer_number.to_string());
        let commit_mode = cluster.random_below(3);
        let result = cluster.request_any_node(|db| {
            let tx = db.begin(no_lock_wait_options())?;
            for (name, key, change) in &legs {
                let accounts = tx.collection(name);
                let account = accounts.get_for_update(key)?.expect("accounts are never removed");
                let balance = int_field(&account, "balance") + change;
                accounts.put(
                    key,
                    doc! { "balance": balance, "by": transfer_number as i64 },
                    None,
                )?;
            }
            match commit_mode {
                0 => tx.commit(),
                1 => tx.commit_once(&id),
                _ => tx.commit_briefly(&id),
            }
        });
        let reported = match result {
            Ok(commit) => ReportedOutcome::Committed(commit),
            Err(error) if is_outcome_unknown(&error) && commit_mode == 0 => {
                ReportedOutcome::Unknown
            }
            Err(error) if is_outcome_unknown(&error) => {
                cluster.count_event("outcome looked up");
                let found =
                    cluster.retry_until_ok(|| cluster.request_any_node(|db| db.committed(&id)))?;
                if found.as_ref().is_some_and(|commit| commit.records.len() != collection_count) {
                    return Err(format!(
                        "transfer {transfer_number} has only a part of a result: {found:?}"
                    ));
                }
                found.map_or(ReportedOutcome::Refused, ReportedOutcome::Committed)
            }
            refused => none_if_transient(refused).map(|_| ReportedOutcome::Refused)?,
        };
        cluster.trace_event(format!("transfer {transfer_number}: {reported:?}"));
        cluster.count_event(match reported {
            ReportedOutcome::Unknown => "transfer unknown",
            ReportedOutcome::Refused => "transfer refused",
            ReportedOutcome::Committed(_) => "transfer committed",
        });
        lock_ignoring_poison(&self.0)[transfer_number - 1].1 = reported;
        Ok(())
    }

    /// Reads all accounts in one transaction, from a snapshot of all groups (a cut) or with locks. It must see
    /// whole transfers, and all acknowledged ones.
    pub fn audit(&self, cluster: &SimCluster, uses_snapshot: bool) -> CheckResult {
        let earlier_transfers = lock_ignoring_poison(&self.0).clone();
        let options =
            if uses_snapshot { TransactionOptions::read_only() } else { no_lock_wait_options() };
        let read = |db: &Db| -> Result<Vec<Record>> {
            let tx = db.begin(options)?;
            let mut records = Vec::new();
            for name in COLLECTIONS {
                records
                    .extend(tx.collection(name).scan(ACCOUNTS[0]..)?.collect::<Result<Vec<_>>>()?);
                cluster.sleep_message_latency();
            }
            tx.commit().map(|_| records)
        };
        let Some(records) = none_if_transient(cluster.request_any_node(read))? else {
            return Ok(());
        };
        cluster.count_event(if uses_snapshot { "audit with a cut" } else { "audit with locks" });
        if total_balance(&records) != TOTAL_BALANCE {
            return Err(format!("an audit sees a part of a transfer: {records:?}"));
        }
        for (_, reported) in earlier_transfers {
            let ReportedOutcome::Committed(commit) = reported else { continue };
            for write in commit.records {
                let is_older = |seen: &Record| {
                    (&seen.collection, &seen.key) == (&write.collection, &write.key)
                        && seen.revision < write.revision
                };
                if records.iter().any(is_older) {
                    return Err(format!("an audit lacks the acknowledged {write:?}"));
                }
            }
        }
        Ok(())
    }

    /// Starts clients that make transfers and audits at the same time.
    pub fn spawn_clients(&self, cluster: &Arc<SimCluster>) {
        for count in [2, 2, 3] {
            let transfers = self.clone();
            cluster.spawn_client("transfer", move |cluster| transfers.transfer(cluster, count));
        }
        let transfers = self.clone();
        cluster.spawn_client("audit", move |cluster| {
            transfers.audit(cluster, cluster.random_below(3) > 0)
        });
    }

    /// Compares the logs of the collections with the outcomes that the clients have received.
    pub fn check(&self, cluster: &SimCluster) -> CheckResult {
        // For each transfer, its records and the changes that they have made.
        let mut writes_by_transfer = BTreeMap::<usize, Vec<(WrittenInfo, Leg)>>::new();
        for name in COLLECTIONS {
            let mut balances = ACCOUNTS.map(|_| INITIAL_BALANCE);
            for record in collection_records(cluster, name)? {
                let Some(account_index) = ACCOUNTS.iter().position(|key| *key == record.key) else {
                    continue;
                };
                let change = int_field(&record, "balance") - balances[account_index];
                balances[account_index] += change;
                let transfer_writes =
                    writes_by_transfer.entry(int_field(&record, "by") as usize).or_default();
                transfer_writes
                    .push((written_info(&record), (name, ACCOUNTS[account_index], change)));
            }
        }
        for (transfer_number, (legs, reported)) in (1..).zip(lock_ignoring_poison(&self.0).iter()) {
            let (records, changes): (Vec<_>, Vec<_>) =
                writes_by_transfer.remove(&transfer_number).unwrap_or_default().into_iter().unzip();
            let is_complete =
                changes.len() == legs.len() && legs.iter().all(|it| changes.contains(it));
            let is_right = match reported {
                ReportedOutcome::Unknown => is_complete || changes.is_empty(),
                ReportedOutcome::Refused => changes.is_empty(),
                ReportedOutcome::Committed(it) => {
                    is_complete && it.records.iter().all(|it| records.contains(it))
                }
            };
            if !is_right {
                return Err(format!(
                    "transfer {transfer_number} of {legs:?} ended as {reported:?}, and left {records:?} {changes:?}"
                ));
            }
        }
        Ok(())
    }

    /// Checks that no lock is left: a transaction can lock all accounts.
    pub fn check_no_locks_left(cluster: &SimCluster) -> CheckResult {
        let lock_all = |db: &Db| {
            let tx = db.begin(no_lock_wait_options())?;
            for name in COLLECTIONS {
                ACCOUNTS
                    .iter()
                    .try_for_each(|key| tx.collection(name).get_for_update(key).map(drop))?;
            }
            Ok(())
        };
        cluster.retry_until_ok(|| cluster.request_any_node(lock_all))
    }
}
