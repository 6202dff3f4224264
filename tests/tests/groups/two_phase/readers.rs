//! Readers on real threads, while other threads transfer money between three databases. No reader may see a part of a
//! transaction.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use blockdb::document::Value;
use blockdb::internals::host::Clock;
use blockdb::internals::host::simulated::{SeededRng, SimRandom};
use blockdb::internals::shard::prepared::{PrepareParams, PrepareVote, TxnId, TxnVerdict};
use blockdb::internals::transaction::locks::{LockMode, LockStats, key_lock};
use blockdb::{Collection, Db, Durability, Options, Record, doc};
use blockdb_tests::simulation::oracle;

use super::node::{Leg, account};
use super::{ACCOUNTS, BALANCE};

const SHARDS: u32 = 3;

/// Signals the readers that the writers have ended, even after a panic.
struct Over<'a>(&'a AtomicBool);

impl Drop for Over<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

/// Three real databases with background threads.
struct Threads {
    nodes: Vec<Db>,
    _dir: tempfile::TempDir,
}

impl Threads {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        let open = |number: u32| {
            let path = dir.path().join(number.to_string());
            let options = Options::new().durability(Durability::None);
            let db = options.open(path).expect("it opens");
            let settings = blockdb::CollectionOptions::new().revisions(true);
            let accounts = db.create_collection("accounts", settings).expect("created");
            for number in 0..ACCOUNTS {
                accounts.insert((account(number), doc! { "balance": BALANCE })).expect("new");
            }
            db
        };
        let nodes = (0..SHARDS).map(open).collect();
        Threads { nodes, _dir: dir }
    }

    fn accounts(&self, shard: u32) -> Collection {
        self.nodes[shard as usize].collection("accounts")
    }

    /// Evaluates `change` for the accounts of each shard under locks, and commits. It decides, calls `told`, and then
    /// resolves the shards in random order.
    fn transfer(
        &self,
        legs: &[Leg],
        change: impl Fn(i64, &Leg) -> i64,
        dice: &mut SeededRng,
        told: impl FnOnce(),
    ) {
        use blockdb::internals::shard::entry::{BatchBuilder, NewRecord};
        use blockdb::proof::LeafKind;
        let clock = blockdb::internals::host::real::RealClock::new();
        let txn = TxnId::new(clock.wall_us(), &SimRandom::new(dice.next_u64()));
        let mut participants: Vec<u32> = legs.iter().map(|leg| leg.shard).collect();
        participants.sort_unstable();
        participants.dedup();
        let primary = participants[dice.below(participants.len() as u64) as usize];
        let mut owners = Vec::new();
        for shard in &participants {
            let database = self.nodes[*shard as usize].database();
            let id = database.shard.snapshot().by_name("accounts").expect("there").collection.id;
            let mut owner = database.locks.begin();
            let own = legs.iter().filter(|leg| leg.shard == *shard);
            let locks = own.map(|leg| key_lock(id, account(leg.account).as_bytes())).collect();
            let deadline = database.locks.deadline_in_ms(60_000);
            owner.lock_all(locks, LockMode::Exclusive, deadline).expect("nobody waits in a cycle");
            owners.push(owner);
        }
        let mut digests = Vec::new();
        for (shard, owner) in participants.iter().zip(owners) {
            let database = self.nodes[*shard as usize].database();
            let collection =
                database.shard.snapshot().by_name("accounts").expect("there").collection.clone();
            let _gate = collection.collection_lock.read();
            let view = database.shard.snapshot().by_name("accounts").expect("there").clone();
            let mut batch = BatchBuilder::new(
                database.shard.write_permit().expect("a log of its own"),
                Some(txn.0),
            );
            batch.begin_part(collection.id);
            for leg in legs.iter().filter(|leg| leg.shard == *shard) {
                let key = account(leg.account);
                let newest =
                    collection.newest_revision(key.as_bytes(), view.end_seq).expect("readable");
                let newest = newest.expect("an account");
                let record = self.accounts(*shard).get(&key).expect("locked").expect("there");
                let Ok(Some(Value::Int(balance))) = record.document.get("balance") else {
                    panic!("no balance in {record:?}")
                };
                let body = doc! { "balance": change(balance, leg) };
                batch.add_record(&NewRecord {
                    kind: LeafKind::Record,
                    key: Some(key.as_bytes()),
                    revision: newest.rank + 1,
                    prev_seq: Some(newest.seq),
                    schema: 0,
                    actor: None,
                    body: body.as_bytes(),
                    salt: [1; 16],
                });
            }
            let terms = PrepareParams {
                txn,
                attempt: 1,
                primary,
                local_shard: *shard,
                participants: participants.clone(),
            };
            let prepared =
                database.shard.participant().prepare(terms, batch.finish(), Box::new(owner));
            let digest = Some(prepared.expect("prepared"));
            digests.push(PrepareVote { shard: *shard, digest });
        }
        let primary = &self.nodes[primary as usize].database().shard;
        let (verdict, time_us) = primary
            .participant()
            .decide(txn, TxnVerdict::Commit, 1, digests)
            .expect("all are prepared");
        told();
        let from = dice.below(3) as usize;
        for number in 0..participants.len() {
            let shard = participants[(from + number) % participants.len()];
            (0..dice.below(20)).for_each(|_| std::thread::yield_now());
            let shard = &self.nodes[shard as usize].database().shard;
            shard.participant().resolve(txn, verdict, time_us).expect("decided");
        }
        primary.participant().acknowledge(txn).expect("all have resolved");
    }

    /// Reads the first account of a shard in a transaction, by a scan or by a query.
    fn balance_in_transaction(&self, shard: u32, by_query: bool) -> i64 {
        let found = self.nodes[shard as usize].transaction(|tx| {
            let accounts = tx.collection("accounts");
            match by_query {
                true => accounts.find(doc! { "$key": account(0) })?.first(),
                false => accounts.scan_prefix(&account(0))?.next().transpose(),
            }
        });
        balance_of(&found.expect("in time").expect("an account"))
    }

    fn finish(self) {
        for db in &self.nodes {
            assert_eq!(db.database().locks.stats(), LockStats::default());
            assert!(!db.database().shard.participant().has_prepared());
            oracle::verify(db).expect("clean");
        }
    }
}

fn balance(collection: &Collection, number: u64, look: u64) -> i64 {
    let key = account(number);
    let record = match look % 3 {
        0 => collection.get(&key).expect("in time"),
        1 => collection.scan_prefix(&key).first().expect("in time"),
        _ => {
            let found = collection.find(doc! { "$key": key }).expect("in time");
            found.first().expect("in time")
        }
    };
    balance_of(&record.expect("an account"))
}

fn balance_of(record: &Record) -> i64 {
    match record.document.get("balance") {
        Ok(Some(Value::Int(balance))) => balance,
        found => panic!("a balance is {found:?}"),
    }
}

#[test]
fn a_plain_reader_never_sees_an_answered_transaction_at_one_shard_and_not_at_another() {
    let threads = Threads::new();
    let answered = AtomicI64::new(BALANCE);
    let over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for reader in 0..2 {
            let threads = &threads;
            let answered = &answered;
            let over = &over;
            scope.spawn(move || {
                let mut dice = SeededRng::new(reader);
                let mut newest = BALANCE;
                while !over.load(Ordering::Acquire) {
                    let known = answered.load(Ordering::Acquire);
                    let accounts = threads.accounts(dice.below(u64::from(SHARDS)) as u32);
                    let found = balance(&accounts, 0, dice.next_u64());
                    assert!(found >= known, "answered {known}, and {found} is read");
                    assert!(found >= newest, "read {newest} elsewhere, and {found} here");
                    newest = found;
                }
            });
        }
        let _over = Over(&over);
        let mut dice = SeededRng::new(5);
        let legs: Vec<Leg> = (0..SHARDS).map(|shard| Leg { shard, account: 0, delta: 1 }).collect();
        let count = if blockdb_tests::is_debug_build() { 200 } else { 2_000 };
        for _ in 0..count {
            let told = || {
                answered.fetch_add(1, Ordering::AcqRel);
            };
            threads.transfer(&legs, |balance, leg| balance + leg.delta, &mut dice, told);
        }
    });
    threads.finish();
}

#[test]
fn a_reader_with_shared_locks_at_all_shards_sees_the_whole_sum() {
    let threads = Threads::new();
    let over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let threads = &threads;
        let over = &over;
        let _over = Over(over);
        let writers: Vec<_> = (0..2)
            .map(|writer| {
                scope.spawn(move || {
                    let mut dice = SeededRng::new(writer);
                    for _ in 0..300 {
                        let from = dice.below(u64::from(SHARDS)) as u32;
                        let leg = |shard, delta, account| Leg { shard, account, delta };
                        let delta = dice.below(9) as i64;
                        let legs = [
                            leg(from, -delta, dice.below(ACCOUNTS)),
                            leg((from + 1) % SHARDS, delta, dice.below(ACCOUNTS)),
                        ];
                        threads.transfer(&legs, |old, leg| old + leg.delta, &mut dice, || {});
                    }
                })
            })
            .collect();
        scope.spawn(move || {
            while !over.load(Ordering::Acquire) {
                let mut owners = Vec::new();
                for db in &threads.nodes {
                    let database = db.database();
                    let state = database.shard.snapshot();
                    let id = state.by_name("accounts").expect("there").collection.id;
                    let locks = (0..ACCOUNTS).map(|n| key_lock(id, account(n).as_bytes()));
                    let mut owner = database.locks.begin();
                    let deadline = database.locks.deadline_in_ms(60_000);
                    owner.lock_all(locks.collect(), LockMode::Shared, deadline).expect("in order");
                    owners.push(owner);
                }
                let sum: i64 = (0..SHARDS)
                    .flat_map(|shard| (0..ACCOUNTS).map(move |number| (shard, number)))
                    .map(|(shard, number)| balance(&threads.accounts(shard), number, number))
                    .sum();
                assert_eq!(sum, i64::from(SHARDS) * ACCOUNTS as i64 * BALANCE);
            }
        });
        writers.into_iter().for_each(|writer| writer.join().expect("no panic"));
    });
    threads.finish();
}

#[test]
fn a_scan_in_a_transaction_contains_every_transaction_that_was_answered_before() {
    let threads = Threads::new();
    let legs: Vec<Leg> = (0..SHARDS).map(|shard| Leg { shard, account: 0, delta: 1 }).collect();
    let mut dice = SeededRng::new(6);
    let count = if blockdb_tests::is_debug_build() { 100 } else { 1_000 };
    for number in 1..=count {
        std::thread::scope(|scope| {
            let threads = &threads;
            let told = || {
                for shard in 0..SHARDS {
                    scope.spawn(move || {
                        let found = threads.balance_in_transaction(shard, number % 2 == 0);
                        assert_eq!(found, BALANCE + number, "shard {shard}");
                    });
                }
            };
            threads.transfer(&legs, |balance, leg| balance + leg.delta, &mut dice, told);
        });
    }
    threads.finish();
}
