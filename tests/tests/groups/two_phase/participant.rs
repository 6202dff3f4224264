//! The steps of a transaction on one of its shards: how long prepared records and their locks last, which operations
//! they prevent, and which times a shard assigns.

use blockdb::document::Value;
use blockdb::internals::disk::simulated::CrashMode;
use blockdb::internals::host::Clock;
use blockdb::internals::host::simulated::SimRandom;
use blockdb::internals::limits::TOMBSTONE_MS;
use blockdb::internals::shard::entry::idempotency::{IdempotencyKey, RequestResult};
use blockdb::internals::shard::prepared::{PrepareParams, PrepareVote, TxnId, TxnVerdict};
use blockdb::internals::transaction::locks::LockStats;
use blockdb::{
    Code, Durability, IndexOptions, LogBound, Result, Timestamp, Transaction, TransactionOptions,
    doc,
};
use blockdb_tests::simulation::crash_images::Crash;
use blockdb_tests::simulation::{SimMachine, oracle};

use super::node::{Leg, Look, Node, account};
use super::{ACCOUNTS, BALANCE, machine};

/// Creates one shard, and a transfer that it shares with another shard. It is also the home shard.
fn alone(seed: u64) -> (Node, PrepareParams, [Leg; 2]) {
    let node = Node::new(machine(seed)).expect("a node");
    let txn = TxnId::new(node.machine.clock.wall_us(), &SimRandom::new(seed));
    let terms =
        PrepareParams { txn, attempt: 1, primary: 0, local_shard: 0, participants: vec![0, 1] };
    let legs = [0, 1].map(|account| Leg { shard: 0, account, delta: 5 });
    (node, terms, legs)
}

fn shares(digest: [u8; 32]) -> Vec<PrepareVote> {
    (0..2).map(|shard| PrepareVote { shard, digest: Some(digest) }).collect()
}

#[test]
fn a_prepared_transaction_outlives_the_log_segment_that_held_it() {
    let (mut node, terms, legs) = alone(11);
    let digest = node.prepare(&terms, &legs).expect("prepared");
    let segments = |node: &Node| {
        let files = node.machine.disk.files().into_iter();
        let names = files.filter(|path| path.to_string_lossy().contains("/wal_"));
        names.map(|path| path.display().to_string()).collect::<Vec<_>>()
    };
    let before = segments(&node);
    let others = node.db().create_collection("others", Default::default()).expect("created");
    for number in 0..600 {
        others.insert((format!("o-{number}"), doc! { "pad": "x".repeat(100) })).expect("free");
        node.db().run_background().expect("it works");
    }
    node.db().settle().expect("it settles");
    assert!(before.iter().all(|old| !segments(&node).contains(old)), "the log was not recycled");
    for crash in [None, Some(CrashMode::M3)] {
        node.crash(Crash { power_loss: crash, seed: 3 }).expect("it opens");
        assert_eq!(node.participant().prepared()[0].digest, digest);
        let refused = node.db().collection("accounts").put(&account(1), doc! {}, None);
        assert_eq!(refused.expect_err("locked").code(), Code::LockTimeout);
    }
    let (verdict, time_us) = node
        .participant()
        .decide(terms.txn, TxnVerdict::Commit, 1, shares(digest))
        .expect("complete");
    assert_eq!(verdict, TxnVerdict::Commit);
    let landed = node.participant().resolve(terms.txn, verdict, time_us).expect("decided");
    assert_eq!(node.participant().resolve(terms.txn, verdict, time_us).expect("again"), landed);
    let record = node.db().collection("accounts").get(&account(0)).expect("free").expect("there");
    assert_eq!((record.revision, record.seq), (2, landed.first_seqs[0]));
    assert_eq!(record.transaction, Some(terms.txn.to_string()));
    node.participant().acknowledge(terms.txn).expect("all have resolved");
    assert_eq!(node.db().database().locks.stats(), LockStats::default());
    node.reopen().expect("it opens");
    // After all participants have resolved, the decision has the time of the records.
    assert_eq!(node.participant().decision(terms.txn), Some((TxnVerdict::Commit, landed.time_us)));
    oracle::verify(node.db()).expect("clean");
}

#[test]
fn a_read_that_ends_before_a_prepared_transaction_does_not_wait_for_it() {
    let (node, terms, legs) = alone(13);
    let digest = node.prepare(&terms, &legs).expect("prepared");
    let accounts = node.db().collection("accounts");
    let last = accounts.insert(("later", doc! {})).expect("not locked");
    let until = |bound: LogBound| accounts.changes(None, bound)?.collect::<Result<Vec<_>>>();
    let waiting = until(LogBound::Open).expect_err("not decided");
    assert!(
        waiting.detail().contains(&format!("`blockdb export accounts --until {}`", last.timestamp)),
        "{waiting}"
    );
    let after_last = Timestamp::from_micros(last.timestamp.micros() + 1);
    assert_eq!(until(after_last.into()).expect_err("not decided").code(), Code::LockTimeout);
    let bounds = [last.timestamp.into(), last.seq.into(), LogBound::from(&last)];
    let read = || bounds.map(|bound| until(bound).expect("it ends before the transaction"));
    let before = read();
    assert!(before.iter().all(|records| records.last() == Some(&last)));
    assert_eq!(accounts.erasures(LogBound::Open, LogBound::Open).expect("listed").len(), 0);

    let (verdict, time_us) = node
        .participant()
        .decide(terms.txn, TxnVerdict::Commit, 1, shares(digest))
        .expect("complete");
    node.participant().resolve(terms.txn, verdict, time_us).expect("decided");
    assert_eq!(read(), before);
}

#[test]
fn a_resolve_is_not_older_than_its_decision_nor_than_its_shard() {
    let (node, terms, legs) = alone(12);
    let last_us = node.shard().snapshot().last_time_us;
    // Each group of entries is a microsecond later than the one before.
    let is_just_after = |time_us: i64| (0..100).contains(&(time_us - last_us - 60_000_000));
    let terms = PrepareParams { primary: 1, ..terms };
    for (number, decided_us) in [(1, last_us + 60_000_000), (2, last_us - 60_000_000)] {
        let txn = TxnId::new(node.machine.clock.wall_us(), &SimRandom::new(number));
        let terms = PrepareParams { txn, ..terms.clone() };
        node.prepare(&terms, &legs).expect("prepared");
        let landed =
            node.participant().resolve(txn, TxnVerdict::Commit, decided_us).expect("prepared");
        assert!(is_just_after(landed.time_us), "{}", landed.time_us);
        assert!(is_just_after(node.shard().snapshot().last_time_us));
    }
    let later = node.db().collection("others");
    node.db().create_collection("others", Default::default()).expect("created");
    let record = later.insert(("k", doc! {})).expect("free");
    assert!(is_just_after(record.timestamp.micros()), "{}", record.timestamp);
}

#[test]
fn commit_times_grow_from_resolve_to_resolve_so_that_a_resumed_feed_misses_nothing() {
    let (node, terms, legs) = alone(17);
    let prepare = |number: u64, legs: &[Leg]| {
        let txn = TxnId::new(node.machine.clock.wall_us(), &SimRandom::new(number));
        let terms = PrepareParams { txn, primary: 1, ..terms.clone() };
        node.prepare(&terms, legs).expect("prepared");
        txn
    };
    let others = [2, 3].map(|account| Leg { shard: 0, account, delta: 5 });
    let first = prepare(1, &legs);
    let second = prepare(2, &others);
    // Both are decided at the same time, which is later than all commits of this shard.
    let decided_us = node.shard().snapshot().last_time_us + 60_000_000;
    let resolve =
        |txn| node.participant().resolve(txn, TxnVerdict::Commit, decided_us).expect("prepared");
    let earlier = resolve(first);
    let seen = node.db().changes("", None).expect("a feed");
    let last = seen.last().expect("the first transaction").expect("readable");
    let later = resolve(second);
    assert!(earlier.time_us < later.time_us, "{} and {}", earlier.time_us, later.time_us);
    let resumed = node.db().changes("", Some(&last.cursor)).expect("a feed");
    assert_eq!(resumed.count(), 3, "two accounts and the trace of the second transaction");
}

#[test]
fn operations_on_a_collection_with_a_prepared_transaction_are_refused_and_name_it() {
    let (node, terms, legs) = alone(13);
    node.prepare(&terms, &legs).expect("prepared");
    let accounts = node.db().collection("accounts");
    let refusals = [
        accounts.set_schema(&doc! { "type": "object" }).map(drop),
        accounts.create_index("another", &["x"], IndexOptions::default()).map(drop),
        accounts.drop_index("by_balance"),
        accounts.configure(&[("block_records".to_owned(), Value::Int(9))]).map(drop),
        node.db().drop_collection("accounts", false).map(drop),
    ];
    for refusal in refusals {
        let error = refusal.expect_err("something is prepared");
        assert_eq!(error.code(), Code::Conflict);
        assert!(error.detail().contains(&terms.txn.to_string()), "{error}");
    }
    let (verdict, time_us) =
        node.participant().decide(terms.txn, TxnVerdict::Abort, 1, Vec::new()).expect("home");
    node.participant().resolve(terms.txn, verdict, time_us).expect("decided");
    accounts.drop_index("by_balance").expect("nothing is prepared any more");
}

#[test]
fn a_unique_index_is_not_ready_while_something_is_prepared() {
    let (node, terms, legs) = alone(14);
    let transfers = node.db().collection("transfers");
    let building = IndexOptions { unique: true, background: true, ..IndexOptions::default() };
    transfers.create_index("one", &["legs"], building).expect("it begins");
    transfers.insert(("other", doc! { "legs": 2 })).expect("no double yet");
    node.prepare(&terms, &legs).expect("evaluated without the index's locks");
    let state = || transfers.indexes().expect("listed")[0].state.clone();
    for _ in 0..3 {
        node.db().settle().expect("it settles");
        assert_eq!(state(), "building");
    }
    let digest = node.participant().prepared()[0].digest;
    let (verdict, time_us) = node
        .participant()
        .decide(terms.txn, TxnVerdict::Commit, 1, shares(digest))
        .expect("complete");
    node.participant().resolve(terms.txn, verdict, time_us).expect("decided");
    node.db().settle().expect("it settles");
    assert_eq!(state(), "failed");
}

#[test]
fn steps_are_durable_in_mode_interval_too() {
    let machine = SimMachine { durability: Durability::Interval(60_000), ..machine(15) };
    let mut node = Node::new(machine).expect("a node");
    let txn = TxnId::new(node.machine.clock.wall_us(), &SimRandom::new(15));
    let terms =
        PrepareParams { txn, attempt: 1, primary: 0, local_shard: 0, participants: vec![0, 1] };
    let digest = node.prepare(&terms, &[Leg { shard: 0, account: 0, delta: 5 }]).expect("free");
    node.crash(Crash { power_loss: Some(CrashMode::M0), seed: 1 }).expect("it opens");
    assert_eq!(node.participant().prepared().len(), 1);
    node.participant().decide(txn, TxnVerdict::Commit, 1, shares(digest)).expect("complete");
    node.crash(Crash { power_loss: Some(CrashMode::M0), seed: 2 }).expect("it opens");
    let (verdict, time_us) = node.participant().decision(txn).expect("decided");
    node.participant().resolve(txn, verdict, time_us).expect("decided");
    node.crash(Crash { power_loss: Some(CrashMode::M0), seed: 3 }).expect("it opens");
    assert!(node.shows(txn).expect("readable"));
}

#[test]
fn a_read_only_opening_does_not_wait_for_prepared_transactions() {
    let (mut node, terms, legs) = alone(16);
    node.prepare(&terms, &legs).expect("prepared");
    node.reopen().expect("it opens");
    let disk = node.machine.disk.process_crash_image();
    let reader = node.machine.with_disk(disk, 1).open_read_only().expect("it opens");
    let error = reader.collection("accounts").get(&account(0)).expect_err("undecided");
    assert_eq!(error.code(), Code::LockTimeout);
    assert!(reader.collection("accounts").get(&account(3)).expect("free").is_some());
    oracle::verify(&reader).expect("clean");
}

/// Counts the accounts in a transaction, each time with another kind of read.
const COUNTS: [fn(&Transaction) -> Result<u64>; 4] = [
    |tx| Ok(tx.collection("accounts").scan(..)?.count() as u64),
    |tx| Ok(tx.collection("accounts").scan_prefix("a-")?.count() as u64),
    |tx| Ok(tx.collection("accounts").find(doc! { "balance": { "$gt": 0 } })?.all()?.len() as u64),
    |tx| tx.collection("accounts").count(),
];

#[test]
fn a_scan_in_a_transaction_does_not_miss_records_that_are_committed_and_not_visible_yet() {
    let (node, terms, legs) = alone(18);
    let digest = node.prepare(&terms, &legs).expect("prepared");
    // From here on, the coordinator tells its client that the transfer is committed.
    let (verdict, time_us) = node
        .participant()
        .decide(terms.txn, TxnVerdict::Commit, 1, shares(digest))
        .expect("complete");
    let begin = || node.db().begin(TransactionOptions::default()).expect("a transaction");
    for count in COUNTS {
        let refused = count(&begin()).expect_err("the old balances are not valid any more");
        assert_eq!(refused.code(), Code::LockTimeout);
        assert!(refused.detail().contains(&terms.txn.to_string()), "{refused}");
    }
    let others = begin().collection("accounts").scan("a-2"..).map(Iterator::count);
    assert_eq!(others.expect("nothing is prepared in this range"), 2);
    node.participant().resolve(terms.txn, verdict, time_us).expect("decided");
    for count in COUNTS {
        assert_eq!(count(&begin()).expect("nothing is prepared"), ACCOUNTS);
    }
    assert_eq!(node.db().database().locks.stats(), LockStats::default());
}

const REQUEST: IdempotencyKey =
    IdempotencyKey { request_slot: [7; 16], number: 1, digest: 5, ttl_seconds: 3_600 };

/// Repeats the request. Returns its stored result, or `None` if it would be executed now.
fn repeat(node: &Node) -> Result<Option<RequestResult>> {
    REQUEST.execute_once(node.shard(), 0, |answer| Ok(Some(answer.clone())), || Ok(None))
}

#[test]
fn a_request_is_not_executed_again_as_soon_as_its_transaction_is_committed() {
    let (mut node, terms, legs) = alone(19);
    let digest = node.prepare_for(Some(REQUEST), &terms, &legs).expect("prepared");
    assert_eq!(repeat(&node).expect("not decided"), None);
    node.db().make_restart_point().expect("it is stored");
    let (verdict, time_us) = node
        .participant()
        .decide(terms.txn, TxnVerdict::Commit, 1, shares(digest))
        .expect("complete");
    for power_loss in [None, Some(CrashMode::M3)] {
        assert_eq!(repeat(&node).expect_err("not resolved").code(), Code::LockTimeout);
        node.db().make_restart_point().expect("it is stored");
        node.crash(Crash { power_loss, seed: 4 }).expect("it opens");
    }
    let landed = node.participant().resolve(terms.txn, verdict, time_us).expect("decided");
    let answer = repeat(&node).expect("resolved").expect("the result is stored");
    assert_eq!((answer.txn, answer.time_us), (Some(terms.txn.0), landed.time_us));
    let first_seqs: Vec<u64> = answer.parts.iter().map(|(_, first_seq, _)| *first_seq).collect();
    assert_eq!(first_seqs, landed.first_seqs);
    node.reopen().expect("it opens");
    assert_eq!(repeat(&node).expect("resolved"), Some(answer));
}

#[test]
fn of_two_transactions_for_one_request_the_home_commits_one() {
    let (node, terms, legs) = alone(20);
    let others = [2, 3].map(|account| Leg { shard: 0, account, delta: 5 });
    let txn = TxnId::new(node.machine.clock.wall_us(), &SimRandom::new(21));
    let second = PrepareParams { txn, ..terms.clone() };
    let digests = [(&terms, &legs), (&second, &others)].map(|(terms, legs)| {
        node.prepare_for(Some(REQUEST), terms, legs).expect("not decided, and other accounts")
    });
    let decide = |txn, verdict, digest| node.participant().decide(txn, verdict, 1, shares(digest));
    decide(terms.txn, TxnVerdict::Commit, digests[0]).expect("the first one");
    let refused = decide(second.txn, TxnVerdict::Commit, digests[1]).expect_err("executed before");
    assert_eq!(refused.code(), Code::Conflict);
    decide(second.txn, TxnVerdict::Abort, digests[1]).expect("it is not decided yet");
}

#[test]
fn the_home_closes_a_transaction_only_with_the_digests_of_all_others() {
    let (node, terms, legs) = alone(22);
    let other = |digest| vec![PrepareVote { shard: 1, digest }];
    for incomplete in [Vec::new(), other(None), shares([1; 32])] {
        let refused = node.close_transfer(&terms, &legs, &incomplete).expect_err("incomplete");
        assert_eq!(refused.code(), Code::Conflict);
        assert_eq!(
            (node.participant().prepared().len(), node.participant().decision(terms.txn)),
            (0, None)
        );
    }
    let complete = other(Some([1; 32]));
    let closed = node.close_transfer(&terms, &legs, &complete).expect("complete");
    assert!(node.shows(terms.txn).expect("nothing is prepared"));
    let (verdict, decided_us) =
        node.participant().decision(terms.txn).expect("kept for the others");
    assert!(verdict == TxnVerdict::Commit && decided_us <= closed.time_us);
    let again = node.close_transfer(&terms, &legs, &complete).expect("the locks are free");
    assert_eq!(again, closed);
    assert_eq!(node.db().database().locks.stats(), LockStats::default());
}

#[test]
fn the_home_does_not_close_a_transaction_that_another_participant_has_aborted() {
    let (node, terms, legs) = alone(23);
    let complete = [PrepareVote { shard: 1, digest: Some([1; 32]) }];
    // Another participant has waited too long.
    node.participant().decide(terms.txn, TxnVerdict::Abort, 1, Vec::new()).expect("it is the home");
    let late = node.close_transfer(&terms, &legs, &complete).expect_err("aborted");
    assert_eq!(late.code(), Code::Conflict);
    assert!(!node.shows(terms.txn).expect("nothing is prepared"));
}

#[test]
fn every_kind_of_read_waits_for_a_prepared_transaction_and_names_it() {
    let (node, terms, legs) = alone(24);
    let terms = PrepareParams { primary: 1, ..terms };
    node.prepare(&terms, &legs).expect("prepared");
    for look in Look::ALL {
        let Err(refused) = node.sum(look) else { panic!("{look:?} returns the old balances") };
        assert_eq!(refused.code(), Code::LockTimeout, "{look:?}");
        assert!(refused.detail().contains(&terms.txn.to_string()), "{look:?}: {refused}");
    }
    let decided_us = node.machine.clock.wall_us();
    node.participant().resolve(terms.txn, TxnVerdict::Commit, decided_us).expect("prepared");
    for look in Look::ALL {
        assert_eq!(node.sum(look).expect("resolved"), ACCOUNTS as i64 * BALANCE + 10, "{look:?}");
    }
}

#[test]
fn the_first_decision_stays() {
    for (first, second) in
        [(TxnVerdict::Commit, TxnVerdict::Abort), (TxnVerdict::Abort, TxnVerdict::Commit)]
    {
        let (node, terms, legs) = alone(25);
        let digest = node.prepare(&terms, &legs).expect("prepared");
        let decide = |verdict| node.participant().decide(terms.txn, verdict, 1, shares(digest));
        let decision = decide(first).expect("it is the home");
        assert_eq!(decision.0, first);
        assert_eq!(decide(second).expect("decided before"), decision);
    }
}

#[test]
fn the_home_decides_to_commit_only_with_the_digests_of_all_participants() {
    let (node, terms, legs) = alone(26);
    let digest = node.prepare(&terms, &legs).expect("prepared");
    let own = || PrepareVote { shard: 0, digest: Some(digest) };
    for incomplete in
        [vec![own()], vec![own(), PrepareVote { shard: 1, digest: None }], shares([1; 32])]
    {
        let refused = node.participant().decide(terms.txn, TxnVerdict::Commit, 1, incomplete);
        assert_eq!(refused.expect_err("incomplete").code(), Code::Conflict);
        assert_eq!(node.participant().decision(terms.txn), None);
    }
}

#[test]
fn a_late_prepare_is_refused_after_an_abort_and_also_when_the_abort_is_forgotten() {
    let (node, terms, legs) = alone(27);
    let terms = PrepareParams { primary: 1, ..terms };
    let abort = |txn| {
        let decided_us = node.machine.clock.wall_us();
        node.participant()
            .resolve(txn, TxnVerdict::Abort, decided_us)
            .expect("nothing is prepared");
    };
    let refusal = || {
        let refused = node.prepare(&terms, &legs).expect_err("aborted");
        assert!(!node.participant().has_prepared());
        assert_eq!(node.db().database().locks.stats(), LockStats::default());
        refused.code()
    };
    abort(terms.txn);
    assert_eq!(refusal(), Code::Conflict);
    // The shard forgets old outcomes when it stores a new one.
    node.machine.clock.advance_us((TOMBSTONE_MS + 3_600_000) * 1000);
    abort(TxnId::new(node.machine.clock.wall_us(), &SimRandom::new(28)));
    assert_eq!(refusal(), Code::TransactionExpired);
}
