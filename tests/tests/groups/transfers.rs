//! Transfers between accounts in different groups, audits of all accounts, and the check of what they have left.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use blockdb::{
    CommitInfo, Db, Record, RequestId, Result, TransactionOptions, Value, WrittenInfo, doc,
};

use crate::clients::{impatient, is_unknown, unless_disturbed};
use crate::tasks::{Checked, locked};
use crate::world::{GROUPS, World, text};

/// At first, each is in the group with the number of its position.
pub const COLLECTIONS: [&str; 3] = ["a", "b", "c"];
/// The keys of the accounts in each collection.
pub const ACCOUNTS: [&str; 2] = ["x", "y"];
pub const BALANCE: i64 = 1_000;
const TOTAL: i64 = BALANCE * (COLLECTIONS.len() * ACCOUNTS.len()) as i64;

/// A collection, an account, and the change of its balance.
type Leg = (&'static str, &'static str, i64);

/// The answer that the client of a transfer has received.
#[derive(Clone, Debug)]
enum Reported {
    Unknown,
    Refused,
    Committed(CommitInfo),
}

type Transfer = (Vec<Leg>, Reported);

/// The transfers of a run. Each revision of an account has the number of its transfer, which begins at 1.
#[derive(Clone, Default)]
pub struct Transfers(Arc<Mutex<Vec<Transfer>>>);

fn number(record: &Record, field: &str) -> i64 {
    match record.document.get(field) {
        Ok(Some(Value::Int(number))) => number,
        found => panic!("{field} of {record:?} is {found:?}"),
    }
}

fn sum(records: &[Record]) -> i64 {
    records.iter().map(|record| number(record, "balance")).sum()
}

/// Checks that a database has only whole transfers.
pub fn check_sum(db: &Db) -> Checked {
    let mut records = Vec::new();
    for name in COLLECTIONS {
        for key in ACCOUNTS {
            records.extend(db.collection(name).get(key).map_err(text)?);
        }
    }
    match sum(&records) {
        TOTAL => Ok(()),
        _ => Err(format!("the database has a part of a transfer: {records:?}")),
    }
}

pub fn written(record: &Record) -> WrittenInfo {
    let Record { collection, key, seq, revision, .. } = record.clone();
    WrittenInfo { collection, key, seq, revision }
}

/// Returns all records of a collection. Exactly one group must have it.
pub fn records_of(world: &World, name: &str) -> Checked<Vec<Record>> {
    let leaders = GROUPS.into_iter().filter_map(|group| world.leader(group));
    let owners: Vec<_> = leaders.filter(|it| it.shard().snapshot().by_name(name).is_ok()).collect();
    let [owner] = &owners[..] else { return Err(format!("{} groups have {name}", owners.len())) };
    owner.db.collection(name).changes(None, None).and_then(Iterator::collect).map_err(text)
}

impl Transfers {
    /// Moves money between accounts of `count` collections.
    pub fn transfer(&self, world: &World, count: usize) -> Checked {
        let first = world.below(3) as usize;
        let amount = 1 + world.below(50) as i64;
        let leg = |at: usize| {
            let change = if at == 0 { amount * (1 - count as i64) } else { amount };
            (COLLECTIONS[(first + at) % 3], world.pick(&ACCOUNTS), change)
        };
        let legs: Vec<Leg> = (0..count).map(leg).collect();
        locked(&self.0).push((legs.clone(), Reported::Unknown));
        let by = locked(&self.0).len();
        let id = RequestId::named("transfer", &by.to_string());
        let way = world.below(3);
        let result = world.ask(|db| {
            let tx = db.begin(impatient())?;
            for (name, key, change) in &legs {
                let accounts = tx.collection(name);
                let account = accounts.get_for_update(key)?.expect("accounts are never removed");
                let balance = number(&account, "balance") + change;
                accounts.put(key, doc! { "balance": balance, "by": by as i64 }, None)?;
            }
            match way {
                0 => tx.commit(),
                1 => tx.commit_once(&id),
                _ => tx.commit_briefly(&id),
            }
        });
        let reported = match result {
            Ok(commit) => Reported::Committed(commit),
            Err(error) if is_unknown(&error) && way == 0 => Reported::Unknown,
            Err(error) if is_unknown(&error) => {
                world.count("outcome looked up");
                let found = world.persist(|| world.ask(|db| db.committed(&id)))?;
                if found.as_ref().is_some_and(|commit| commit.records.len() != count) {
                    return Err(format!("transfer {by} has only a part of a result: {found:?}"));
                }
                found.map_or(Reported::Refused, Reported::Committed)
            }
            refused => unless_disturbed(refused).map(|_| Reported::Refused)?,
        };
        world.note(format!("transfer {by}: {reported:?}"));
        world.count(match reported {
            Reported::Unknown => "transfer unknown",
            Reported::Refused => "transfer refused",
            Reported::Committed(_) => "transfer committed",
        });
        locked(&self.0)[by - 1].1 = reported;
        Ok(())
    }

    /// Reads all accounts in one transaction, with a cut or with locks. It must see whole transfers, and all acknowledged ones.
    pub fn audit(&self, world: &World, is_cut: bool) -> Checked {
        let before = locked(&self.0).clone();
        let options = if is_cut { TransactionOptions::read_only() } else { impatient() };
        let read = |db: &Db| -> Result<Vec<Record>> {
            let tx = db.begin(options)?;
            let mut records = Vec::new();
            for name in COLLECTIONS {
                records
                    .extend(tx.collection(name).scan(ACCOUNTS[0]..)?.collect::<Result<Vec<_>>>()?);
                world.travel();
            }
            tx.commit().map(|_| records)
        };
        let Some(records) = unless_disturbed(world.ask(read))? else { return Ok(()) };
        world.count(if is_cut { "audit with a cut" } else { "audit with locks" });
        if sum(&records) != TOTAL {
            return Err(format!("an audit sees a part of a transfer: {records:?}"));
        }
        for (_, reported) in before {
            let Reported::Committed(commit) = reported else { continue };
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
    pub fn begin_load(&self, world: &Arc<World>) {
        for count in [2, 2, 3] {
            let transfers = self.clone();
            world.client("transfer", move |world| transfers.transfer(world, count));
        }
        let transfers = self.clone();
        world.client("audit", move |world| transfers.audit(world, world.below(3) > 0));
    }

    /// Compares the logs of the collections with the answers that the clients have received.
    pub fn check(&self, world: &World) -> Checked {
        // For each transfer, its records and the changes that they have made.
        let mut found = BTreeMap::<usize, Vec<(WrittenInfo, Leg)>>::new();
        for name in COLLECTIONS {
            let mut balances = ACCOUNTS.map(|_| BALANCE);
            for record in records_of(world, name)? {
                let Some(at) = ACCOUNTS.iter().position(|key| *key == record.key) else { continue };
                let change = number(&record, "balance") - balances[at];
                balances[at] += change;
                let of_transfer = found.entry(number(&record, "by") as usize).or_default();
                of_transfer.push((written(&record), (name, ACCOUNTS[at], change)));
            }
        }
        for (by, (legs, reported)) in (1..).zip(locked(&self.0).iter()) {
            let (records, changes): (Vec<_>, Vec<_>) =
                found.remove(&by).unwrap_or_default().into_iter().unzip();
            let is_whole =
                changes.len() == legs.len() && legs.iter().all(|it| changes.contains(it));
            let is_right = match reported {
                Reported::Unknown => is_whole || changes.is_empty(),
                Reported::Refused => changes.is_empty(),
                Reported::Committed(it) => {
                    is_whole && it.records.iter().all(|it| records.contains(it))
                }
            };
            if !is_right {
                return Err(format!(
                    "transfer {by} of {legs:?} ended as {reported:?}, and left {records:?} {changes:?}"
                ));
            }
        }
        Ok(())
    }

    /// Checks that no lock is left: a transaction can lock all accounts.
    pub fn check_free(world: &World) -> Checked {
        let lock_all = |db: &Db| {
            let tx = db.begin(impatient())?;
            for name in COLLECTIONS {
                ACCOUNTS
                    .iter()
                    .try_for_each(|key| tx.collection(name).get_for_update(key).map(drop))?;
            }
            Ok(())
        };
        world.persist(|| world.ask(lock_all))
    }
}
