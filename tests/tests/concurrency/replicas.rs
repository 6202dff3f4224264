//! Replicas of a shard. All of them must have the same leaves, and each write must be applied once or not at all. This
//! must hold for every leader, and if proposals are refused, delayed or left unanswered.
//!
//! Here the group is a shared list of entries. The tests of the module `cluster` cover real groups, with a log on each
//! node, elections and a network.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use blockdb::internals::host::Host;
use blockdb::internals::host::simulated::{SeededRng, SimClock};
use blockdb::internals::shard::Shard;
use blockdb::internals::shard::entry::{BatchBuilder, NewRecord, Proposal};
use blockdb::internals::shard::member::RaftPosition;
use blockdb::internals::shard::prepared::{PrepareParams, PrepareVote, TxnId, TxnVerdict};
use blockdb::internals::shard::replica::consensus::Consensus;
use blockdb::internals::transaction::locks::{LockMode, LockOwner, LockStats, key_lock};
use blockdb::proof::{Hash, LeafKind};
use blockdb::{
    Code, CollectionOptions, Db, Error, IndexOptions, LogBound, Options, Result, Transaction,
    TransactionOptions, Value, doc,
};
use blockdb_tests::simulation::campaign::{Campaign, CaseId};
use blockdb_tests::simulation::insert_outcomes::InsertOutcomes;
use blockdb_tests::simulation::{mix_seeds, tiny_tuning};
use bytes::Bytes;

const NODES: usize = 3;
const STEPS: u64 = 150;
const KEYS: u64 = 60;

/// The outcome of a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    /// The group accepts it, and all nodes apply it.
    Agreed,
    /// The group refuses it.
    Refused,
    /// The group accepts it, but the answer is lost.
    Unanswered,
    /// It is delayed, and may arrive after another node has become the leader.
    Late,
}

#[derive(Default)]
struct Log {
    /// The accepted entries since the group was formed.
    entries: Vec<Bytes>,
    late: Vec<Bytes>,
    leader: usize,
    fate: Option<Fate>,
}

/// The connection of one node to the group.
struct Member {
    log: Arc<Mutex<Log>>,
    node: usize,
    shard: Arc<Shard>,
    /// The index of the last entry before the group was formed.
    base: u64,
}

impl Member {
    fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Applies accepted entries that this node has not applied yet, at most `count`.
    fn catch_up(&self, count: usize) -> Result<()> {
        for _ in 0..count {
            let next = self.shard.snapshot().applied + 1;
            let entry = self.log().entries.get((next - self.base - 1) as usize).cloned();
            let Some(entry) = entry else { break };
            self.shard.apply_replicated(RaftPosition { term: 1, index: next }, &entry)?;
        }
        Ok(())
    }
}

impl Consensus for Member {
    fn propose(&self, entry: Bytes) -> Result<()> {
        let fate = {
            let mut log = self.log();
            let fate = log.fate.take().unwrap_or(Fate::Agreed);
            if log.leader != self.node || fate == Fate::Refused {
                return Err(Error::new(Code::NotLeader, "another node leads"));
            }
            match fate {
                Fate::Late => log.late.push(entry),
                _ => log.entries.push(entry),
            }
            fate
        };
        match fate {
            Fate::Agreed => self.catch_up(usize::MAX),
            _ => Err(Error::new(Code::Timeout, "no answer")),
        }
    }
}

struct World {
    dbs: Vec<Db>,
    members: Vec<Arc<Member>>,
    log: Arc<Mutex<Log>>,
    dice: SeededRng,
    /// The expected values of the field `v`.
    claims: InsertOutcomes,
    /// Open transactions that have written one key.
    open: Vec<Open>,
    next_value: i64,
    /// The number of occurrences of each event.
    seen: Seen,
}

type Seen = BTreeMap<&'static str, u64>;

/// Events that must occur in every run. Otherwise the run proves little.
const WANTED: [&str; 7] = [
    "written",
    "refused",
    "unanswered",
    "late",
    "refused to a node that leads no more",
    "committed by a transaction",
    "refused to a transaction of another epoch",
];

/// A transaction that has written one key.
struct Open {
    node: usize,
    tx: Transaction,
    key: String,
    value: i64,
}

fn name(error: impl std::fmt::Display) -> String {
    error.to_string()
}

impl World {
    fn new(seed: u64) -> Result<World> {
        let disk = blockdb::internals::disk::simulated::SimDisk::new();
        let host = |disk: &blockdb::internals::disk::simulated::SimDisk, seed| {
            Host::simulated(Arc::new(disk.clone()), SimClock::new(1_700_000_000_000_000), seed)
        };
        let options = |host| Options::new().tuning(tiny_tuning()).host(host);
        let db = options(host(&disk, seed)).open("/db")?;
        let things = db.create_collection("things", CollectionOptions::new().block_records(7))?;
        things.create_index(
            "by_v",
            &["v"],
            IndexOptions { unique: true, ..IndexOptions::default() },
        )?;
        db.close()?;
        let log = Arc::new(Mutex::new(Log::default()));
        let mut dbs = Vec::new();
        let mut members = Vec::new();
        for node in 0..NODES {
            let disk = disk.process_crash_image();
            let db = options(host(&disk, mix_seeds(seed, node as u64 + 1))).open("/db")?;
            let shard = db.database().shard.clone();
            let base = shard.snapshot().applied;
            let member = Arc::new(Member { log: log.clone(), node, shard, base });
            member.shard.join_group(member.clone())?;
            dbs.push(db);
            members.push(member);
        }
        let bases: Vec<u64> = members.iter().map(|member| member.base).collect();
        assert!(bases.iter().all(|base| *base == bases[0]), "{bases:?}");
        Ok(World {
            dbs,
            members,
            log,
            dice: SeededRng::new(seed),
            claims: InsertOutcomes::default(),
            open: Vec::new(),
            next_value: 0,
            seen: Seen::new(),
        })
    }

    fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Elects a leader, which may be the same node again. Delayed entries arrive before the election, after it or
    /// never.
    fn elect(&mut self, node: usize) -> Result<(), String> {
        for _ in 0..2 {
            let arrives = self.dice.chance(1, 2);
            let mut log = self.log();
            if arrives {
                let late = std::mem::take(&mut log.late);
                log.entries.extend(late);
            }
            log.leader = node;
            drop(log);
            self.members[node].shard.open_epoch().map_err(name)?;
        }
        Ok(())
    }

    fn step(&mut self) -> Result<(), String> {
        let leader = self.log().leader;
        let node = match self.dice.chance(1, 6) {
            true => self.dice.below(NODES as u64) as usize,
            false => leader,
        };
        match self.dice.below(12) {
            0 => {
                let node = self.dice_node();
                return self.elect(node);
            }
            1 => {
                if self.dice.chance(1, 2) {
                    let mut log = self.log();
                    let late = std::mem::take(&mut log.late);
                    log.entries.extend(late);
                }
                let node = self.dice_node();
                let count = self.dice.below(4) as usize;
                return self.members[node].catch_up(count).map_err(name);
            }
            2 => {
                // Begun here and committed later. Other nodes may write the key in between.
                let Ok(tx) = self.dbs[node].begin(TransactionOptions::default()) else {
                    return Ok(());
                };
                let key = format!("t{}", self.dice.below(8));
                let value = self.value();
                if self.open.iter().any(|open| open.key == key) {
                    return Ok(());
                }
                if tx.collection("things").insert((key.clone(), doc! { "v": value })).is_ok() {
                    self.open.push(Open { node, tx, key, value });
                }
                return Ok(());
            }
            3 if !self.open.is_empty() => {
                let at = self.dice.below(self.open.len() as u64) as usize;
                let Open { tx, key, value, .. } = self.open.swap_remove(at);
                let outcome = tx.commit().map(drop);
                match &outcome {
                    Ok(()) => self.count("committed by a transaction"),
                    Err(error) if error.code() == Code::Conflict => {
                        self.count("refused to a transaction of another epoch");
                    }
                    Err(_) => {}
                }
                return self.claims.record(&key, value, &outcome);
            }
            4 => {
                let key = format!("t{}", self.dice.below(8));
                // An open transaction on this node would block the insert.
                if self.open.iter().any(|open| open.node == node && open.key == key) {
                    return Ok(());
                }
                return self.insert(node, key);
            }
            _ => {}
        }
        let fate = match self.dice.below(10) {
            0 => Some(Fate::Refused),
            1 => Some(Fate::Unanswered),
            2 => Some(Fate::Late),
            _ => None,
        };
        match fate {
            Some(Fate::Refused) => self.count("refused"),
            Some(Fate::Unanswered) => self.count("unanswered"),
            Some(Fate::Late) => self.count("late"),
            Some(Fate::Agreed) | None => {}
        }
        self.log().fate = fate;
        let key = format!("k{}", self.dice.below(KEYS));
        let done = self.insert(node, key);
        self.log().fate = None;
        done
    }

    fn count(&mut self, what: &'static str) {
        *self.seen.entry(what).or_default() += 1;
    }

    fn dice_node(&mut self) -> usize {
        self.dice.below(NODES as u64) as usize
    }

    fn value(&mut self) -> i64 {
        self.next_value += 1;
        self.next_value
    }

    fn insert(&mut self, node: usize, key: String) -> Result<(), String> {
        let value = self.value();
        let things = self.dbs[node].collection("things");
        let leads = self.log().leader == node;
        let outcome = things.insert((key.clone(), doc! { "v": value })).map(drop);
        match &outcome {
            Ok(()) => self.count("written"),
            Err(error) if error.code() == Code::NotLeader && !leads => {
                self.count("refused to a node that leads no more");
            }
            Err(_) => {}
        }
        self.claims.record(&key, value, &outcome)
    }

    /// Prepares an insert of `key` on the leader, as a transaction that concerns no other shard.
    fn prepare(&self, node: usize, key: &str) -> Result<(TxnId, Hash)> {
        let (terms, proposal, owner) = self.evaluate(node, key)?;
        let txn = terms.txn;
        Ok((txn, self.members[node].shard.participant().prepare(terms, proposal, Box::new(owner))?))
    }

    /// Evaluates an insert of `key` under its lock.
    fn evaluate(&self, node: usize, key: &str) -> Result<(PrepareParams, Proposal, LockOwner)> {
        let database = self.dbs[node].database();
        let shard = &database.shard;
        let locks = &database.locks;
        let things = shard.snapshot().by_name("things")?.collection.id;
        let permit = shard.write_permit()?;
        let mut owner = locks.begin();
        let lock = key_lock(things, key.as_bytes());
        owner.lock(lock, LockMode::Exclusive, locks.deadline_in_ms(0))?;
        let txn = TxnId::new(shard.env.host.clock.wall_us(), &*shard.env.host.random);
        let document = doc! { "v": 1 };
        let mut batch = BatchBuilder::new(permit, Some(txn.0));
        batch.begin_part(things);
        batch.add_record(&NewRecord {
            kind: LeafKind::Record,
            key: Some(key.as_bytes()),
            revision: 1,
            prev_seq: None,
            schema: 0,
            actor: None,
            body: document.as_bytes(),
            salt: [7; 16],
        });
        let terms =
            PrepareParams { txn, attempt: 1, primary: 0, local_shard: 0, participants: vec![0] };
        Ok((terms, batch.finish(), owner))
    }

    /// Checks that the leader locks the prepared insert of `key`. Commits it, and checks that all nodes have the record and
    /// no locks.
    fn complete(&self, node: usize, key: &str, txn: TxnId, digest: Hash) {
        let refused = self.dbs[node].collection("things").insert((key, doc! { "v": 2 }));
        assert_eq!(refused.expect_err("it is locked").code(), Code::LockTimeout);
        let leader = &self.members[node].shard;
        let shares = vec![PrepareVote { shard: 0, digest: Some(digest) }];
        let decided = leader.participant().decide(txn, TxnVerdict::Commit, 1, shares);
        let (verdict, decided_us) = decided.expect("it is prepared");
        leader.participant().resolve(txn, verdict, decided_us).expect("it is decided");
        self.check_committed(key);
    }

    /// Applies all entries, and checks that each node has the record `key` and no locks.
    fn check_committed(&self, key: &str) {
        for (db, member) in self.dbs.iter().zip(&self.members) {
            member.catch_up(usize::MAX).expect("every entry can be applied");
            assert!(db.collection("things").get(key).expect("readable").is_some());
            assert_eq!(db.database().locks.stats(), LockStats::default());
        }
    }

    /// Applies all entries on all nodes. The nodes must then be equal and hold the acknowledged writes.
    fn finish(mut self) -> Result<Seen, String> {
        self.open.clear();
        let leader = self.dice_node();
        self.elect(leader)?;
        self.members[leader].shard.seal_all().map_err(name)?;
        let mut ends = Vec::new();
        for (db, member) in self.dbs.iter().zip(&self.members) {
            member.catch_up(usize::MAX).map_err(name)?;
            member.shard.write_blocks().map_err(name)?;
            member.shard.env.check_healthy().map_err(name)?;
            let state = member.shard.snapshot();
            let view = state.by_name("things").map_err(name)?;
            let tiles = view.collection.ledger.tiles();
            let size = view.collection.ledger.position().end_seq;
            let root = blockdb::proof::root_at(&tiles, size).map_err(name)?;
            ends.push((size, root));
            let mut found: BTreeMap<String, i64> = BTreeMap::new();
            for record in db.collection("things").changes(None, None).map_err(name)? {
                let record = record.map_err(name)?;
                let Ok(Some(Value::Int(value))) = record.document.get("v") else {
                    return Err(format!("no value in {record:?}"));
                };
                if found.insert(record.key.clone(), value).is_some() {
                    return Err(format!("{} is there twice", record.key));
                }
            }
            self.claims.check(&found)?;
        }
        match ends.iter().all(|end| *end == ends[0]) {
            true => Ok(self.seen),
            false => Err(format!("the replicas differ: {ends:?}")),
        }
    }
}

#[test]
fn replicas_are_equal_and_each_write_is_there_once_whichever_node_leads() {
    let test = "replicas_are_equal_and_each_write_is_there_once_whichever_node_leads";
    Campaign::begin("replicas", test, 2_000).run_rounds(|campaign, seed| {
        let walks: Vec<u64> = match campaign.step {
            Some(step) => vec![step],
            None => (0..campaign.cases).collect(),
        };
        let seen = Mutex::new(Seen::new());
        campaign.for_each_parallel(&walks, |number| {
            let name =
                CaseId { seed, workload: "walk".to_owned(), step: Some(*number), crash: None };
            campaign.run_case(&name, || {
                let mut world =
                    World::new(mix_seeds(seed, *number)).map_err(|error| error.to_string())?;
                world.elect(0)?;
                for step in 0..STEPS {
                    world.step().map_err(|what| format!("walk {number}, step {step}: {what}"))?;
                }
                let own = world.finish().map_err(|what| format!("walk {number}: {what}"))?;
                let mut seen = seen.lock().unwrap_or_else(PoisonError::into_inner);
                own.into_iter().for_each(|(what, count)| *seen.entry(what).or_default() += count);
                Ok(1)
            });
        });
        let seen = seen.into_inner().unwrap_or_else(PoisonError::into_inner);
        println!("{seen:?}");
        for what in
            WANTED.iter().filter(|_| campaign.step.is_none() && !campaign.has_too_many_failures())
        {
            let count = seen.get(what).copied().unwrap_or(0);
            assert!(
                count >= campaign.cases / 10,
                "{what}: {count} times in {} walks",
                campaign.cases
            );
        }
    });
}

#[test]
fn the_next_leader_holds_the_locks_of_a_prepared_transaction() {
    let mut world = World::new(1).unwrap();
    world.elect(0).unwrap();
    let (txn, digest) = world.prepare(0, "p").unwrap();
    world.elect(1).unwrap();
    world.complete(1, "p", txn, digest);
}

#[test]
fn a_former_leader_applies_a_prepare_whose_locks_its_own_calls_hold() {
    let mut world = World::new(2).unwrap();
    world.elect(0).unwrap();
    let outdated = world.dbs[0].begin(TransactionOptions::default()).unwrap();
    outdated.collection("things").insert(("p", doc! { "v": 3 })).unwrap();
    world.elect(1).unwrap();
    let (txn, digest) = world.prepare(1, "p").unwrap();
    world.members[0].catch_up(usize::MAX).unwrap();
    // The node leads again, while the transaction is still open.
    world.elect(0).unwrap();
    assert_eq!(outdated.commit().unwrap_err().code(), Code::Conflict);
    world.complete(0, "p", txn, digest);
}

#[test]
fn a_leader_applies_its_own_late_prepare_whose_locks_another_call_holds() {
    let mut world = World::new(3).unwrap();
    world.elect(0).unwrap();
    let outdated = world.dbs[0].begin(TransactionOptions::default()).unwrap();
    world.log().fate = Some(Fate::Late);
    assert_eq!(world.prepare(0, "p").unwrap_err().code(), Code::Timeout);
    // The failed call has released its locks.
    outdated.collection("things").insert(("p", doc! { "v": 3 })).unwrap();
    let late = std::mem::take(&mut world.log().late);
    world.log().entries.extend(late);
    world.members[0].catch_up(usize::MAX).unwrap();
    world.elect(0).unwrap();
    assert_eq!(outdated.commit().unwrap_err().code(), Code::Conflict);
    let prepared = world.members[0].shard.participant().prepared();
    world.complete(0, "p", prepared[0].params.txn, prepared[0].digest);
}

#[test]
fn a_close_is_one_entry_of_the_replicated_log() {
    let mut world = World::new(5).unwrap();
    world.elect(0).unwrap();
    let close = |world: &World, node: usize| {
        let (terms, proposal, owner) = world.evaluate(node, "p").unwrap();
        world.members[node].shard.participant().prepare_and_commit(
            terms,
            proposal,
            Vec::new(),
            Box::new(owner),
        )
    };
    world.log().fate = Some(Fate::Refused);
    assert_eq!(close(&world, 0).unwrap_err().code(), Code::NotLeader);
    assert!(world.dbs[0].collection("things").get("p").unwrap().is_none());
    world.elect(1).unwrap();
    let before = world.log().entries.len();
    close(&world, 1).unwrap();
    assert_eq!(world.log().entries.len(), before + 1);
    world.check_committed("p");
}

#[test]
fn a_transaction_that_has_only_read_does_not_commit_after_another_node_has_led() {
    let mut world = World::new(4).unwrap();
    world.elect(0).unwrap();
    let outdated = world.dbs[0].begin(TransactionOptions::default()).unwrap();
    assert!(outdated.collection("things").get("a").unwrap().is_none());
    world.elect(1).unwrap();
    for key in ["a", "b"] {
        world.dbs[1].collection("things").insert((key, doc! { "v": key })).unwrap();
    }
    world.elect(0).unwrap();
    // No serial order contains "b" and not "a".
    assert!(outdated.collection("things").get("b").unwrap().is_some());
    assert_eq!(outdated.commit().unwrap_err().code(), Code::Conflict);
}

#[test]
fn only_the_leader_refuses_a_place_in_a_log() {
    let mut world = World::new(1).unwrap();
    world.elect(0).unwrap();
    let record = world.dbs[0].collection("things").insert(("a", doc! { "v": 1 })).unwrap();
    let count_after = |node: usize, place: LogBound| {
        let changes = world.dbs[node].collection("things").changes(place, None);
        changes.map(|records| records.count()).map_err(|error| error.code())
    };
    // The second node has not applied the insert yet.
    let read = LogBound::from(&record);
    assert_eq!(count_after(1, read), Err(Code::Unavailable));
    let feed = world.dbs[1].changes("", Some(&read.to_string()));
    assert_eq!(feed.err().map(|error| error.code()), Some(Code::Unavailable));
    world.members[1].catch_up(usize::MAX).unwrap();
    assert_eq!(count_after(1, read), Ok(0));

    let beyond = LogBound::Place(blockdb::LogPosition::Seq(99));
    assert_eq!(count_after(1, beyond), Err(Code::Unavailable));
    assert_eq!(count_after(0, beyond), Err(Code::PreconditionFailed));
}

#[test]
fn a_node_that_lags_refuses_a_moment_of_which_it_may_lack_records() {
    let mut world = World::new(1).unwrap();
    world.elect(0).unwrap();
    let things = |node: usize| world.dbs[node].collection("things");
    let first = things(0).insert(("a", doc! { "v": 1 })).unwrap();
    world.members[1].catch_up(usize::MAX).unwrap();
    let second = things(0).insert(("b", doc! { "v": 2 })).unwrap();
    let counts = |node: usize, moment: LogBound| {
        let things = things(node);
        let mut groups = blockdb::Aggregate::new().by("v");
        groups.as_of = Some(moment.to_string());
        let find = things.find(doc! {}).unwrap().as_of(moment);
        let counts = [
            things.get_as_of("b", moment).map(|found| 1 + found.iter().len()),
            things.scan(..).as_of(moment).all().map(|all| all.len()),
            find.all().map(|all| all.len()),
            find.page(10, None).map(|page| page.records.len()),
            find.count().map(|count| count as usize),
            things.aggregate(&groups).map(|groups| groups.len()),
            things.changes(None, moment).map(Iterator::count),
        ];
        counts.map(|count| count.map_err(|error| error.code()))
    };
    let moments = [LogBound::from(&second), second.seq.into(), second.timestamp.into()];
    let reads_as_leader = || world.members[0].shard.epoch().leader_read_count();
    for moment in moments {
        assert_eq!(counts(1, moment), [Err(Code::Unavailable); 7], "{moment}");
        let before = reads_as_leader();
        assert_eq!(counts(0, moment), [Ok(2); 7], "{moment}");
        assert_eq!(reads_as_leader(), before + 7, "the server must confirm the lead");
    }
    // A later entry shows that a moment is complete, even if it belongs to another collection.
    world.dbs[0].create_collection("others", CollectionOptions::new()).unwrap();
    world.members[1].catch_up(usize::MAX).unwrap();
    let before = reads_as_leader();
    for node in [0, 1] {
        assert_eq!(counts(node, first.timestamp.into()), [Ok(1); 7]);
        moments.iter().for_each(|moment| assert_eq!(counts(node, *moment), [Ok(2); 7]));
    }
    assert_eq!(reads_as_leader(), before);
}
