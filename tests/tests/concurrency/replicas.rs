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
use blockdb::internals::transaction::locks::{LockMode, LockOwner, LockStats, lock_id_for_key};
use blockdb::proof::{Hash, LeafKind};
use blockdb::{
    Code, CollectionOptions, Db, Error, IndexOptions, LogBound, Options, Result, Transaction,
    TransactionOptions, Value, doc,
};
use blockdb_tests::simulation::campaign::{CaseId, TestCampaign};
use blockdb_tests::simulation::insert_outcomes::InsertOutcomes;
use blockdb_tests::simulation::{mix_seeds, tiny_tuning};
use bytes::Bytes;

const NODES: usize = 3;
const STEPS: u64 = 150;
const KEYS: u64 = 60;

/// The outcome of a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProposalOutcome {
    /// The group accepts it, and all nodes apply it.
    Agreed,
    /// The group refuses it.
    Refused,
    /// The group accepts it, but the answer is lost.
    Unanswered,
    /// It is delayed, and may arrive after another node has become the leader.
    Delayed,
}

#[derive(Default)]
struct SharedGroupLog {
    /// The accepted entries since the group was formed.
    entries: Vec<Bytes>,
    /// Proposals that are in transit. They may be accepted later, or never.
    delayed_entries: Vec<Bytes>,
    /// The index of the node whose proposals the group accepts.
    leader: usize,
    /// The outcome of the next proposal. `None` lets the group accept it.
    next_outcome: Option<ProposalOutcome>,
}

/// The connection of one node to the group.
struct GroupMember {
    log: Arc<Mutex<SharedGroupLog>>,
    node: usize,
    shard: Arc<Shard>,
    /// The index of the last entry before the group was formed.
    base_index: u64,
}

impl GroupMember {
    fn log(&self) -> MutexGuard<'_, SharedGroupLog> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Applies accepted entries that this node has not applied yet, at most `count`.
    fn catch_up(&self, count: usize) -> Result<()> {
        for _ in 0..count {
            let next = self.shard.snapshot().applied_index + 1;
            let entry = self.log().entries.get((next - self.base_index - 1) as usize).cloned();
            let Some(entry) = entry else { break };
            self.shard.apply_replicated(RaftPosition { term: 1, index: next }, &entry)?;
        }
        Ok(())
    }
}

impl Consensus for GroupMember {
    fn propose(&self, entry: Bytes) -> Result<()> {
        let outcome = {
            let mut log = self.log();
            let outcome = log.next_outcome.take().unwrap_or(ProposalOutcome::Agreed);
            if log.leader != self.node || outcome == ProposalOutcome::Refused {
                return Err(Error::new(Code::NotLeader, "another node leads"));
            }
            match outcome {
                ProposalOutcome::Delayed => log.delayed_entries.push(entry),
                _ => log.entries.push(entry),
            }
            outcome
        };
        match outcome {
            ProposalOutcome::Agreed => self.catch_up(usize::MAX),
            _ => Err(Error::new(Code::Timeout, "no answer")),
        }
    }
}

struct ReplicaGroup {
    dbs: Vec<Db>,
    members: Vec<Arc<GroupMember>>,
    log: Arc<Mutex<SharedGroupLog>>,
    rng: SeededRng,
    /// The expected values of the field `v`.
    insert_outcomes: InsertOutcomes,
    /// Open transactions that have written one key.
    open_transactions: Vec<OpenTransaction>,
    next_value: i64,
    /// The number of occurrences of each event.
    event_counts: EventCounts,
}

type EventCounts = BTreeMap<&'static str, u64>;

/// Events that must occur in every run. Otherwise the run proves little.
const REQUIRED_EVENTS: [&str; 7] = [
    "written",
    "refused",
    "unanswered",
    "late",
    "refused to a node that leads no more",
    "committed by a transaction",
    "refused to a transaction of another epoch",
];

/// A transaction that has written one key.
struct OpenTransaction {
    node: usize,
    tx: Transaction,
    key: String,
    value: i64,
}

fn error_text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

impl ReplicaGroup {
    fn new(seed: u64) -> Result<ReplicaGroup> {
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
        let log = Arc::new(Mutex::new(SharedGroupLog::default()));
        let mut dbs = Vec::new();
        let mut members = Vec::new();
        for node in 0..NODES {
            let disk = disk.process_crash_image();
            let db = options(host(&disk, mix_seeds(seed, node as u64 + 1))).open("/db")?;
            let shard = db.database().shard.clone();
            let base_index = shard.snapshot().applied_index;
            let member = Arc::new(GroupMember { log: log.clone(), node, shard, base_index });
            member.shard.join_group(member.clone())?;
            dbs.push(db);
            members.push(member);
        }
        let bases: Vec<u64> = members.iter().map(|member| member.base_index).collect();
        assert!(bases.iter().all(|base| *base == bases[0]), "{bases:?}");
        Ok(ReplicaGroup {
            dbs,
            members,
            log,
            rng: SeededRng::new(seed),
            insert_outcomes: InsertOutcomes::default(),
            open_transactions: Vec::new(),
            next_value: 0,
            event_counts: EventCounts::new(),
        })
    }

    fn log(&self) -> MutexGuard<'_, SharedGroupLog> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Elects a leader, which may be the same node again. Delayed entries arrive before the election, after it or
    /// never.
    fn elect(&mut self, node: usize) -> Result<(), String> {
        for _ in 0..2 {
            let arrives = self.rng.chance(1, 2);
            let mut log = self.log();
            if arrives {
                let delayed = std::mem::take(&mut log.delayed_entries);
                log.entries.extend(delayed);
            }
            log.leader = node;
            drop(log);
            self.members[node].shard.open_write_epoch().map_err(error_text)?;
        }
        Ok(())
    }

    fn run_random_event(&mut self) -> Result<(), String> {
        let leader = self.log().leader;
        let node = match self.rng.chance(1, 6) {
            true => self.rng.next_below(NODES as u64) as usize,
            false => leader,
        };
        match self.rng.next_below(12) {
            0 => {
                let node = self.random_node();
                return self.elect(node);
            }
            1 => {
                if self.rng.chance(1, 2) {
                    let mut log = self.log();
                    let delayed = std::mem::take(&mut log.delayed_entries);
                    log.entries.extend(delayed);
                }
                let node = self.random_node();
                let count = self.rng.next_below(4) as usize;
                return self.members[node].catch_up(count).map_err(error_text);
            }
            2 => {
                // Begun here and committed later. Other nodes may write the key in between.
                let Ok(tx) = self.dbs[node].begin(TransactionOptions::default()) else {
                    return Ok(());
                };
                let key = format!("t{}", self.rng.next_below(8));
                let value = self.new_value();
                if self.open_transactions.iter().any(|open| open.key == key) {
                    return Ok(());
                }
                if tx.collection("things").insert((key.clone(), doc! { "v": value })).is_ok() {
                    self.open_transactions.push(OpenTransaction { node, tx, key, value });
                }
                return Ok(());
            }
            3 if !self.open_transactions.is_empty() => {
                let index = self.rng.next_below(self.open_transactions.len() as u64) as usize;
                let OpenTransaction { tx, key, value, .. } =
                    self.open_transactions.swap_remove(index);
                let outcome = tx.commit().map(drop);
                match &outcome {
                    Ok(()) => self.count_event("committed by a transaction"),
                    Err(error) if error.code() == Code::Conflict => {
                        self.count_event("refused to a transaction of another epoch");
                    }
                    Err(_) => {}
                }
                return self.insert_outcomes.record(&key, value, &outcome);
            }
            4 => {
                let key = format!("t{}", self.rng.next_below(8));
                // An open transaction on this node would block the insert.
                if self.open_transactions.iter().any(|open| open.node == node && open.key == key) {
                    return Ok(());
                }
                return self.insert(node, key);
            }
            _ => {}
        }
        let proposal_outcome = match self.rng.next_below(10) {
            0 => Some(ProposalOutcome::Refused),
            1 => Some(ProposalOutcome::Unanswered),
            2 => Some(ProposalOutcome::Delayed),
            _ => None,
        };
        match proposal_outcome {
            Some(ProposalOutcome::Refused) => self.count_event("refused"),
            Some(ProposalOutcome::Unanswered) => self.count_event("unanswered"),
            Some(ProposalOutcome::Delayed) => self.count_event("late"),
            Some(ProposalOutcome::Agreed) | None => {}
        }
        self.log().next_outcome = proposal_outcome;
        let key = format!("k{}", self.rng.next_below(KEYS));
        let result = self.insert(node, key);
        self.log().next_outcome = None;
        result
    }

    fn count_event(&mut self, event: &'static str) {
        *self.event_counts.entry(event).or_default() += 1;
    }

    fn random_node(&mut self) -> usize {
        self.rng.next_below(NODES as u64) as usize
    }

    fn new_value(&mut self) -> i64 {
        self.next_value += 1;
        self.next_value
    }

    fn insert(&mut self, node: usize, key: String) -> Result<(), String> {
        let value = self.new_value();
        let things = self.dbs[node].collection("things");
        let is_leader = self.log().leader == node;
        let outcome = things.insert((key.clone(), doc! { "v": value })).map(drop);
        match &outcome {
            Ok(()) => self.count_event("written"),
            Err(error) if error.code() == Code::NotLeader && !is_leader => {
                self.count_event("refused to a node that leads no more");
            }
            Err(_) => {}
        }
        self.insert_outcomes.record(&key, value, &outcome)
    }

    /// Prepares an insert of `key` on the leader, as a transaction that concerns no other shard.
    fn prepare(&self, node: usize, key: &str) -> Result<(TxnId, Hash)> {
        let (params, proposal, owner) = self.lock_and_build_insert(node, key)?;
        let txn = params.txn;
        Ok((
            txn,
            self.members[node].shard.two_phase_participant().prepare(
                params,
                proposal,
                Box::new(owner),
            )?,
        ))
    }

    /// Evaluates an insert of `key` under its lock.
    fn lock_and_build_insert(
        &self,
        node: usize,
        key: &str,
    ) -> Result<(PrepareParams, Proposal, LockOwner)> {
        let database = self.dbs[node].database();
        let shard = &database.shard;
        let locks = &database.locks;
        let things = shard.snapshot().by_name("things")?.collection.id;
        let permit = shard.write_permit()?;
        let mut owner = locks.new_owner();
        let lock = lock_id_for_key(things, key.as_bytes());
        owner.lock(lock, LockMode::Exclusive, locks.deadline_in_ms(0))?;
        let txn = TxnId::new(shard.env.host.clock.wall_us(), &*shard.env.host.random);
        let document = doc! { "v": 1 };
        let mut batch = BatchBuilder::new(permit, Some(txn.0));
        batch.begin_collection_part(things);
        batch.add_record(&NewRecord {
            kind: LeafKind::Record,
            key: Some(key.as_bytes()),
            revision: 1,
            prev_seq: None,
            schema_version: 0,
            actor: None,
            body: document.as_bytes(),
            salt: [7; 16],
        });
        let params = PrepareParams {
            txn,
            attempt: 1,
            primary_shard: 0,
            local_shard: 0,
            participants: vec![0],
        };
        Ok((params, batch.finish(), owner))
    }

    /// Checks that the leader locks the prepared insert of `key`. Commits it, and checks that all nodes have the record and
    /// no locks.
    fn commit_prepared(&self, node: usize, key: &str, txn: TxnId, digest: Hash) {
        let refused = self.dbs[node].collection("things").insert((key, doc! { "v": 2 }));
        assert_eq!(refused.expect_err("it is locked").code(), Code::LockTimeout);
        let leader = &self.members[node].shard;
        let votes = vec![PrepareVote { shard: 0, digest: Some(digest) }];
        let decided = leader.two_phase_participant().decide(txn, TxnVerdict::Commit, 1, votes);
        let (verdict, decided_us) = decided.expect("it is prepared");
        leader.two_phase_participant().resolve(txn, verdict, decided_us).expect("it is decided");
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
    fn finish(mut self) -> Result<EventCounts, String> {
        self.open_transactions.clear();
        let leader = self.random_node();
        self.elect(leader)?;
        self.members[leader].shard.seal_all().map_err(error_text)?;
        let mut tree_heads = Vec::new();
        for (db, member) in self.dbs.iter().zip(&self.members) {
            member.catch_up(usize::MAX).map_err(error_text)?;
            member.shard.write_sealed_blocks().map_err(error_text)?;
            member.shard.env.check_healthy().map_err(error_text)?;
            let state = member.shard.snapshot();
            let view = state.by_name("things").map_err(error_text)?;
            let tiles = view.collection.ledger.tiles();
            let size = view.collection.ledger.position().end_seq;
            let root = blockdb::proof::root_at(&tiles, size).map_err(error_text)?;
            tree_heads.push((size, root));
            let mut found: BTreeMap<String, i64> = BTreeMap::new();
            for record in db.collection("things").revisions(None, None).map_err(error_text)? {
                let record = record.map_err(error_text)?;
                let Ok(Some(Value::Int(value))) = record.document.get("v") else {
                    return Err(format!("no value in {record:?}"));
                };
                if found.insert(record.key.clone(), value).is_some() {
                    return Err(format!("{} is there twice", record.key));
                }
            }
            self.insert_outcomes.check(&found)?;
        }
        match tree_heads.iter().all(|tree_head| *tree_head == tree_heads[0]) {
            true => Ok(self.event_counts),
            false => Err(format!("the replicas differ: {tree_heads:?}")),
        }
    }
}

#[test]
fn replicas_are_equal_and_each_write_is_there_once_whichever_node_leads() {
    let test = "replicas_are_equal_and_each_write_is_there_once_whichever_node_leads";
    TestCampaign::begin("replicas", test, 2_000).run_rounds(|campaign, seed| {
        let walks: Vec<u64> = match campaign.selected_step {
            Some(step) => vec![step],
            None => (0..campaign.case_count).collect(),
        };
        let total_counts = Mutex::new(EventCounts::new());
        campaign.for_each_parallel(&walks, |number| {
            let case_id =
                CaseId { seed, workload: "walk".to_owned(), step: Some(*number), crash: None };
            campaign.run_case(&case_id, || {
                let mut group = ReplicaGroup::new(mix_seeds(seed, *number))
                    .map_err(|error| error.to_string())?;
                group.elect(0)?;
                for step in 0..STEPS {
                    group
                        .run_random_event()
                        .map_err(|label| format!("walk {number}, step {step}: {label}"))?;
                }
                let walk_counts =
                    group.finish().map_err(|label| format!("walk {number}: {label}"))?;
                let mut total_counts = total_counts.lock().unwrap_or_else(PoisonError::into_inner);
                walk_counts
                    .into_iter()
                    .for_each(|(label, count)| *total_counts.entry(label).or_default() += count);
                Ok(1)
            });
        });
        let total_counts = total_counts.into_inner().unwrap_or_else(PoisonError::into_inner);
        println!("{total_counts:?}");
        for label in REQUIRED_EVENTS
            .iter()
            .filter(|_| campaign.selected_step.is_none() && !campaign.has_too_many_failures())
        {
            let count = total_counts.get(label).copied().unwrap_or(0);
            assert!(
                count >= campaign.case_count / 10,
                "{label}: {count} times in {} walks",
                campaign.case_count
            );
        }
    });
}

#[test]
fn the_next_leader_holds_the_locks_of_a_prepared_transaction() {
    let mut group = ReplicaGroup::new(1).unwrap();
    group.elect(0).unwrap();
    let (txn, digest) = group.prepare(0, "p").unwrap();
    group.elect(1).unwrap();
    group.commit_prepared(1, "p", txn, digest);
}

#[test]
fn a_former_leader_applies_a_prepare_whose_locks_its_own_calls_hold() {
    let mut group = ReplicaGroup::new(2).unwrap();
    group.elect(0).unwrap();
    let outdated = group.dbs[0].begin(TransactionOptions::default()).unwrap();
    outdated.collection("things").insert(("p", doc! { "v": 3 })).unwrap();
    group.elect(1).unwrap();
    let (txn, digest) = group.prepare(1, "p").unwrap();
    group.members[0].catch_up(usize::MAX).unwrap();
    // The node leads again, while the transaction is still open.
    group.elect(0).unwrap();
    assert_eq!(outdated.commit().unwrap_err().code(), Code::Conflict);
    group.commit_prepared(0, "p", txn, digest);
}

#[test]
fn a_leader_applies_its_own_late_prepare_whose_locks_another_call_holds() {
    let mut group = ReplicaGroup::new(3).unwrap();
    group.elect(0).unwrap();
    let outdated = group.dbs[0].begin(TransactionOptions::default()).unwrap();
    group.log().next_outcome = Some(ProposalOutcome::Delayed);
    assert_eq!(group.prepare(0, "p").unwrap_err().code(), Code::Timeout);
    // The failed call has released its locks.
    outdated.collection("things").insert(("p", doc! { "v": 3 })).unwrap();
    let delayed = std::mem::take(&mut group.log().delayed_entries);
    group.log().entries.extend(delayed);
    group.members[0].catch_up(usize::MAX).unwrap();
    group.elect(0).unwrap();
    assert_eq!(outdated.commit().unwrap_err().code(), Code::Conflict);
    let prepared = group.members[0].shard.two_phase_participant().prepared_txns();
    group.commit_prepared(0, "p", prepared[0].params.txn, prepared[0].digest);
}

#[test]
fn a_combined_prepare_and_commit_is_one_entry_of_the_replicated_log() {
    let mut group = ReplicaGroup::new(5).unwrap();
    group.elect(0).unwrap();
    let prepare_and_commit = |group: &ReplicaGroup, node: usize| {
        let (params, proposal, owner) = group.lock_and_build_insert(node, "p").unwrap();
        group.members[node].shard.two_phase_participant().prepare_and_commit(
            params,
            proposal,
            Vec::new(),
            Box::new(owner),
        )
    };
    group.log().next_outcome = Some(ProposalOutcome::Refused);
    assert_eq!(prepare_and_commit(&group, 0).unwrap_err().code(), Code::NotLeader);
    assert!(group.dbs[0].collection("things").get("p").unwrap().is_none());
    group.elect(1).unwrap();
    let before = group.log().entries.len();
    prepare_and_commit(&group, 1).unwrap();
    assert_eq!(group.log().entries.len(), before + 1);
    group.check_committed("p");
}

#[test]
fn a_transaction_that_has_only_read_does_not_commit_after_another_node_has_led() {
    let mut group = ReplicaGroup::new(4).unwrap();
    group.elect(0).unwrap();
    let outdated = group.dbs[0].begin(TransactionOptions::default()).unwrap();
    assert!(outdated.collection("things").get("a").unwrap().is_none());
    group.elect(1).unwrap();
    for key in ["a", "b"] {
        group.dbs[1].collection("things").insert((key, doc! { "v": key })).unwrap();
    }
    group.elect(0).unwrap();
    // No serial order contains "b" and not "a".
    assert!(outdated.collection("things").get("b").unwrap().is_some());
    assert_eq!(outdated.commit().unwrap_err().code(), Code::Conflict);
}

#[test]
fn only_the_leader_refuses_a_position_beyond_the_log() {
    let mut group = ReplicaGroup::new(1).unwrap();
    group.elect(0).unwrap();
    let record = group.dbs[0].collection("things").insert(("a", doc! { "v": 1 })).unwrap();
    let count_after = |node: usize, bound: LogBound| {
        let changes = group.dbs[node].collection("things").revisions(bound, None);
        changes.map(|records| records.count()).map_err(|error| error.code())
    };
    // The second node has not applied the insert yet.
    let position_of_insert = LogBound::from(&record);
    assert_eq!(count_after(1, position_of_insert), Err(Code::Unavailable));
    let feed = group.dbs[1].changes("", Some(&position_of_insert.to_string()));
    assert_eq!(feed.err().map(|error| error.code()), Some(Code::Unavailable));
    group.members[1].catch_up(usize::MAX).unwrap();
    assert_eq!(count_after(1, position_of_insert), Ok(0));

    let beyond = LogBound::Place(blockdb::LogPosition::Seq(99));
    assert_eq!(count_after(1, beyond), Err(Code::Unavailable));
    assert_eq!(count_after(0, beyond), Err(Code::PreconditionFailed));
}

#[test]
fn a_node_that_lags_refuses_a_moment_of_which_it_may_lack_records() {
    let mut group = ReplicaGroup::new(1).unwrap();
    group.elect(0).unwrap();
    let things = |node: usize| group.dbs[node].collection("things");
    let first = things(0).insert(("a", doc! { "v": 1 })).unwrap();
    group.members[1].catch_up(usize::MAX).unwrap();
    let second = things(0).insert(("b", doc! { "v": 2 })).unwrap();
    let counts = |node: usize, as_of: LogBound| {
        let things = things(node);
        let mut groups = blockdb::Aggregate::new().by("v");
        groups.as_of = Some(as_of.to_string());
        let find = things.find(doc! {}).unwrap().as_of(as_of);
        let counts = [
            things.get_as_of("b", as_of).map(|found| 1 + found.iter().len()),
            things.scan(..).as_of(as_of).all().map(|all| all.len()),
            find.all().map(|all| all.len()),
            find.page(10, None).map(|page| page.records.len()),
            find.count().map(|count| count as usize),
            things.aggregate(&groups).map(|groups| groups.len()),
            things.revisions(None, as_of).map(Iterator::count),
        ];
        counts.map(|count| count.map_err(|error| error.code()))
    };
    let moments = [LogBound::from(&second), second.seq.into(), second.timestamp.into()];
    // Counts the reads that are complete only if this node still leads.
    let leader_read_count = || group.members[0].shard.epoch().leader_read_count();
    for as_of in moments {
        assert_eq!(counts(1, as_of), [Err(Code::Unavailable); 7], "{as_of}");
        let before = leader_read_count();
        assert_eq!(counts(0, as_of), [Ok(2); 7], "{as_of}");
        assert_eq!(leader_read_count(), before + 7, "the server must confirm the lead");
    }
    // A later entry shows that a moment is complete, even if it belongs to another collection.
    group.dbs[0].create_collection("others", CollectionOptions::new()).unwrap();
    group.members[1].catch_up(usize::MAX).unwrap();
    let before = leader_read_count();
    for node in [0, 1] {
        assert_eq!(counts(node, first.timestamp.into()), [Ok(1); 7]);
        moments.iter().for_each(|as_of| assert_eq!(counts(node, *as_of), [Ok(2); 7]));
    }
    assert_eq!(leader_read_count(), before);
}
