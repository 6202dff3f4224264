//! Readers on real threads, while other threads transfer money between three databases. No reader may see a part of a
//! transaction.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use blockdb::document::Value;
use blockdb::internals::host::Clock;
use blockdb::internals::host::simulated::{SeededRng, SimRandom};
use blockdb::internals::shard::prepared::{PrepareParams, PrepareVote, TxnId, TxnVerdict};
use blockdb::internals::transaction::locks::{LockMode, LockStats, lock_id_for_key};
use blockdb::{Collection, Db, Durability, Options, Record, doc};
use blockdb_test_support::threads::SetFlagOnDrop;
use blockdb_tests::simulation::oracle;

use super::node::{TransferLeg, account_key};
use super::{ACCOUNTS_PER_SHARD, INITIAL_BALANCE};

const SHARDS: u32 = 3;

/// Three real databases with background threads.
struct ThreadedShards {
    dbs: Vec<Db>,
    _dir: tempfile::TempDir,
}

impl ThreadedShards {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        let open = |number: u32| {
            let path = dir.path().join(number.to_string());
            let options = Options::new().durability(Durability::None);
            let db = options.open(path).expect("it opens");
            let settings = blockdb::CollectionOptions::new().revisions(true);
            let accounts = db.create_collection("accounts", settings).expect("created");
            for number in 0..ACCOUNTS_PER_SHARD {
                accounts
                    .insert((account_key(number), doc! { "balance": INITIAL_BALANCE }))
                    .expect("new");
            }
            db
        };
        let dbs = (0..SHARDS).map(open).collect();
        ThreadedShards { dbs, _dir: dir }
    }

    fn accounts(&self, shard: u32) -> Collection {
        self.dbs[shard as usize].collection("accounts")
    }

    /// Evaluates `change` for the accounts of each shard under locks, and commits. It decides, calls `on_decided`, and then
    /// resolves the shards in random order.
    fn transfer(
        &self,
        legs: &[TransferLeg],
        change: impl Fn(i64, &TransferLeg) -> i64,
        rng: &mut SeededRng,
        on_decided: impl FnOnce(),
    ) {
        use blockdb::internals::shard::entry::{BatchBuilder, NewRecord};
        use blockdb::proof::LeafKind;
        let clock = blockdb::internals::host::real::RealClock::new();
        let txn = TxnId::new(clock.wall_us(), &SimRandom::new(rng.next_u64()));
        let mut participants: Vec<u32> = legs.iter().map(|leg| leg.shard).collect();
        participants.sort_unstable();
        participants.dedup();
        let primary = participants[rng.next_below(participants.len() as u64) as usize];
        let mut lock_owners = Vec::new();
        for shard in &participants {
            let database = self.dbs[*shard as usize].database();
            let id = database.shard.snapshot().by_name("accounts").expect("there").collection.id;
            let mut lock_owner = database.locks.new_owner();
            let shard_legs = legs.iter().filter(|leg| leg.shard == *shard);
            let locks = shard_legs
                .map(|leg| lock_id_for_key(id, account_key(leg.account).as_bytes()))
                .collect();
            let deadline = database.locks.deadline_in_ms(60_000);
            lock_owner
                .lock_all(locks, LockMode::Exclusive, deadline)
                .expect("nobody waits in a cycle");
            lock_owners.push(lock_owner);
        }
        let mut votes = Vec::new();
        for (shard, lock_owner) in participants.iter().zip(lock_owners) {
            let database = self.dbs[*shard as usize].database();
            let collection =
                database.shard.snapshot().by_name("accounts").expect("there").collection.clone();
            let _collection_guard = collection.collection_lock.read();
            let view = database.shard.snapshot().by_name("accounts").expect("there").clone();
            let mut batch = BatchBuilder::new(
                database.shard.write_permit().expect("a log of its own"),
                Some(txn.0),
            );
            batch.begin_collection_part(collection.id);
            for leg in legs.iter().filter(|leg| leg.shard == *shard) {
                let key = account_key(leg.account);
                let newest =
                    collection.newest_revision(key.as_bytes(), view.end_seq).expect("readable");
                let newest = newest.expect("an account");
                let record = self.accounts(*shard).get(&key).expect("locked").expect("there");
                let Ok(Some(Value::Int(balance))) = record.document.get("balance") else {
                    panic!("no balance in {record:?}")
                };
                let body = doc! { "balance": change(balance, leg) };
                // The `rank` of a key's entry is its revision.
                batch.add_record(&NewRecord {
                    kind: LeafKind::Record,
                    key: Some(key.as_bytes()),
                    revision: newest.rank + 1,
                    prev_seq: Some(newest.seq),
                    schema_version: 0,
                    actor: None,
                    body: body.as_bytes(),
                    salt: [1; 16],
                });
            }
            let params = PrepareParams {
                txn,
                attempt: 1,
                primary_shard: primary,
                local_shard: *shard,
                participants: participants.clone(),
            };
            let prepared = database.shard.two_phase_participant().prepare(
                params,
                batch.finish(),
                Box::new(lock_owner),
            );
            let digest = Some(prepared.expect("prepared"));
            votes.push(PrepareVote { shard: *shard, digest });
        }
        let primary = &self.dbs[primary as usize].database().shard;
        let (verdict, time_us) = primary
            .two_phase_participant()
            .decide(txn, TxnVerdict::Commit, 1, votes)
            .expect("all are prepared");
        on_decided();
        let first_index = rng.next_below(3) as usize;
        for number in 0..participants.len() {
            let shard = participants[(first_index + number) % participants.len()];
            (0..rng.next_below(20)).for_each(|_| std::thread::yield_now());
            let shard = &self.dbs[shard as usize].database().shard;
            shard.two_phase_participant().resolve(txn, verdict, time_us).expect("decided");
        }
        primary.two_phase_participant().acknowledge_all_resolved(txn).expect("all have resolved");
    }

    /// Reads the first account of a shard in a transaction, by a scan or by a query.
    fn balance_in_transaction(&self, shard: u32, uses_query: bool) -> i64 {
        let found = self.dbs[shard as usize].transaction(|tx| {
            let accounts = tx.collection("accounts");
            if uses_query {
                accounts.find(doc! { "$key": account_key(0) })?.first()
            } else {
                accounts.scan_prefix(&account_key(0))?.next().transpose()
            }
        });
        balance_of(&found.expect("in time").expect("an account"))
    }

    fn assert_clean(self) {
        for db in &self.dbs {
            assert_eq!(db.database().locks.stats(), LockStats::default());
            assert!(!db.database().shard.two_phase_participant().has_prepared_txns());
            oracle::verify(db).expect("clean");
        }
    }
}

fn read_balance(collection: &Collection, number: u64, read_kind: u64) -> i64 {
    let key = account_key(number);
    let record = match read_kind % 3 {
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
    let shards = ThreadedShards::new();
    let acked_balance = AtomicI64::new(INITIAL_BALANCE);
    let writers_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for reader in 0..2 {
            let shards = &shards;
            let acked_balance = &acked_balance;
            let writers_done = &writers_done;
            scope.spawn(move || {
                let mut rng = SeededRng::new(reader);
                let mut newest = INITIAL_BALANCE;
                while !writers_done.load(Ordering::Acquire) {
                    let acked_before_read = acked_balance.load(Ordering::Acquire);
                    let accounts = shards.accounts(rng.next_below(u64::from(SHARDS)) as u32);
                    let found = read_balance(&accounts, 0, rng.next_u64());
                    assert!(
                        found >= acked_before_read,
                        "answered {acked_before_read}, and {found} is read"
                    );
                    assert!(found >= newest, "read {newest} elsewhere, and {found} here");
                    newest = found;
                }
            });
        }
        let _done_guard = SetFlagOnDrop(&writers_done);
        let mut rng = SeededRng::new(5);
        let legs: Vec<TransferLeg> =
            (0..SHARDS).map(|shard| TransferLeg { shard, account: 0, delta: 1 }).collect();
        let count = if blockdb_tests::is_debug_build() { 200 } else { 2_000 };
        for _ in 0..count {
            let on_decided = || {
                acked_balance.fetch_add(1, Ordering::AcqRel);
            };
            shards.transfer(&legs, |balance, leg| balance + leg.delta, &mut rng, on_decided);
        }
    });
    shards.assert_clean();
}

#[test]
fn a_reader_with_shared_locks_at_all_shards_sees_the_whole_sum() {
    let shards = ThreadedShards::new();
    let writers_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let shards = &shards;
        let writers_done = &writers_done;
        let _done_guard = SetFlagOnDrop(writers_done);
        let writers: Vec<_> = (0..2)
            .map(|writer| {
                scope.spawn(move || {
                    let mut rng = SeededRng::new(writer);
                    for _ in 0..300 {
                        let from = rng.next_below(u64::from(SHARDS)) as u32;
                        let leg = |shard, delta, account| TransferLeg { shard, account, delta };
                        let delta = rng.next_below(9) as i64;
                        let legs = [
                            leg(from, -delta, rng.next_below(ACCOUNTS_PER_SHARD)),
                            leg((from + 1) % SHARDS, delta, rng.next_below(ACCOUNTS_PER_SHARD)),
                        ];
                        shards.transfer(&legs, |old, leg| old + leg.delta, &mut rng, || {});
                    }
                })
            })
            .collect();
        scope.spawn(move || {
            while !writers_done.load(Ordering::Acquire) {
                let mut lock_owners = Vec::new();
                for db in &shards.dbs {
                    let database = db.database();
                    let state = database.shard.snapshot();
                    let id = state.by_name("accounts").expect("there").collection.id;
                    let locks = (0..ACCOUNTS_PER_SHARD)
                        .map(|n| lock_id_for_key(id, account_key(n).as_bytes()));
                    let mut lock_owner = database.locks.new_owner();
                    let deadline = database.locks.deadline_in_ms(60_000);
                    lock_owner
                        .lock_all(locks.collect(), LockMode::Shared, deadline)
                        .expect("in order");
                    lock_owners.push(lock_owner);
                }
                let sum: i64 = (0..SHARDS)
                    .flat_map(|shard| (0..ACCOUNTS_PER_SHARD).map(move |number| (shard, number)))
                    .map(|(shard, number)| read_balance(&shards.accounts(shard), number, number))
                    .sum();
                assert_eq!(sum, i64::from(SHARDS) * ACCOUNTS_PER_SHARD as i64 * INITIAL_BALANCE);
            }
        });
        writers.into_iter().for_each(|writer| writer.join().expect("no panic"));
    });
    shards.assert_clean();
}

#[test]
fn a_scan_in_a_transaction_contains_every_transaction_that_was_answered_before() {
    let shards = ThreadedShards::new();
    let legs: Vec<TransferLeg> =
        (0..SHARDS).map(|shard| TransferLeg { shard, account: 0, delta: 1 }).collect();
    let mut rng = SeededRng::new(6);
    let count = if blockdb_tests::is_debug_build() { 100 } else { 1_000 };
    for number in 1..=count {
        std::thread::scope(|scope| {
            let shards = &shards;
            let on_decided = || {
                for shard in 0..SHARDS {
                    scope.spawn(move || {
                        let found = shards.balance_in_transaction(shard, number % 2 == 0);
                        assert_eq!(found, INITIAL_BALANCE + number, "shard {shard}");
                    });
                }
            };
            shards.transfer(&legs, |balance, leg| balance + leg.delta, &mut rng, on_decided);
        });
    }
    shards.assert_clean();
}
