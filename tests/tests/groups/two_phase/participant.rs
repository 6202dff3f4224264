//! The steps of a transaction on one of its shards: how long prepared records and their locks last, which
//! operations they prevent, and which times a shard assigns.
//!
//! The *home* of a transaction is its primary shard, whose log has the decision. It *decides* with the votes
//! of an attempt (here always 1), each participant *resolves* by applying the verdict, and the home then
//! *acknowledges* that all have done so. A vote has the digest of the participant's prepared records.

use blockdb::document::Value;
use blockdb::internals::disk::simulated::CrashMode;
use blockdb::internals::host::Clock;
use blockdb::internals::host::simulated::SimRandom;
use blockdb::internals::limits::TXN_OUTCOME_RETENTION_MS;
use blockdb::internals::shard::entry::idempotency::{IdempotencyKey, RequestResult};
use blockdb::internals::shard::prepared::{PrepareParams, PrepareVote, TxnId, TxnVerdict};
use blockdb::internals::transaction::locks::LockStats;
use blockdb::{
    Code, Durability, IndexOptions, LogBound, Result, Timestamp, Transaction, TransactionOptions,
    doc,
};
use blockdb_tests::simulation::crash_images::SimCrash;
use blockdb_tests::simulation::{SimMachine, oracle};

use super::node::{ReadKind, ShardNode, TransferLeg, account_key};
use super::{ACCOUNTS_PER_SHARD, INITIAL_BALANCE, new_machine};

/// Creates one shard, and a transfer that it shares with another shard. It is also the home shard.
fn node_with_transfer(seed: u64) -> (ShardNode, PrepareParams, [TransferLeg; 2]) {
    let node = ShardNode::new(new_machine(seed)).expect("a node");
    let txn = TxnId::new(node.machine.clock.wall_us(), &SimRandom::new(seed));
    let params = PrepareParams {
        txn,
        attempt: 1,
        primary_shard: 0,
        local_shard: 0,
        participants: vec![0, 1],
    };
    let legs = [0, 1].map(|account| TransferLeg { shard: 0, account, delta: 5 });
    (node, params, legs)
}

fn votes_with_digest(digest: [u8; 32]) -> Vec<PrepareVote> {
    (0..2).map(|shard| PrepareVote { shard, digest: Some(digest) }).collect()
}

#[test]
fn a_prepared_transaction_outlives_the_log_segment_that_held_it() {
    let (mut node, params, legs) = node_with_transfer(11);
    let digest = node.prepare(&params, &legs).expect("prepared");
    let segments = |node: &ShardNode| {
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
    // Waits until all writes are sealed and no background work is left.
    node.db().wait_until_idle().expect("it settles");
    assert!(before.iter().all(|old| !segments(&node).contains(old)), "the log was not recycled");
    for power_loss in [None, Some(CrashMode::LostDirEntries)] {
        node.crash(SimCrash { power_loss, seed: 3 }).expect("it opens");
        assert_eq!(node.participant().prepared_txns()[0].digest, digest);
        let rejection = node.db().collection("accounts").put(&account_key(1), doc! {}, None);
        assert_eq!(rejection.expect_err("locked").code(), Code::LockTimeout);
    }
    let (verdict, time_us) = node
        .participant()
        .decide(params.txn, TxnVerdict::Commit, 1, votes_with_digest(digest))
        .expect("complete");
    assert_eq!(verdict, TxnVerdict::Commit);
    let outcome = node.participant().resolve(params.txn, verdict, time_us).expect("decided");
    assert_eq!(node.participant().resolve(params.txn, verdict, time_us).expect("again"), outcome);
    let record =
        node.db().collection("accounts").get(&account_key(0)).expect("free").expect("there");
    assert_eq!((record.revision, record.seq), (2, outcome.first_seqs[0]));
    assert_eq!(record.transaction, Some(params.txn.to_string()));
    node.participant().acknowledge_all_resolved(params.txn).expect("all have resolved");
    assert_eq!(node.db().database().locks.stats(), LockStats::default());
    node.reopen().expect("it opens");
    // After all participants have resolved, the decision has the time of the records.
    assert_eq!(
        node.participant().decision(params.txn),
        Some((TxnVerdict::Commit, outcome.time_us))
    );
    oracle::verify(node.db()).expect("clean");
}

#[test]
fn a_read_that_ends_before_a_prepared_transaction_does_not_wait_for_it() {
    let (node, params, legs) = node_with_transfer(13);
    let digest = node.prepare(&params, &legs).expect("prepared");
    let accounts = node.db().collection("accounts");
    let last = accounts.insert(("later", doc! {})).expect("not locked");
    let changes_until =
        |bound: LogBound| accounts.revisions(None, bound)?.collect::<Result<Vec<_>>>();
    let error = changes_until(LogBound::Open).expect_err("not decided");
    assert!(
        error.detail().contains(&format!("`blockdb export accounts --until {}`", last.timestamp)),
        "{error}"
    );
    let after_last = Timestamp::from_micros(last.timestamp.micros() + 1);
    assert_eq!(
        changes_until(after_last.into()).expect_err("not decided").code(),
        Code::LockTimeout
    );
    let bounds = [last.timestamp.into(), last.seq.into(), LogBound::from(&last)];
    let read = || bounds.map(|bound| changes_until(bound).expect("it ends before the transaction"));
    let before = read();
    assert!(before.iter().all(|records| records.last() == Some(&last)));
    assert_eq!(accounts.erasures(LogBound::Open, LogBound::Open).expect("listed").len(), 0);

    let (verdict, time_us) = node
        .participant()
        .decide(params.txn, TxnVerdict::Commit, 1, votes_with_digest(digest))
        .expect("complete");
    node.participant().resolve(params.txn, verdict, time_us).expect("decided");
    assert_eq!(read(), before);
}

#[test]
fn a_resolve_is_not_older_than_its_decision_nor_than_its_shard() {
    let (node, params, legs) = node_with_transfer(12);
    let last_us = node.shard().snapshot().last_time_us;
    // Each group of entries is a microsecond later than the one before.
    let is_just_after = |time_us: i64| (0..100).contains(&(time_us - last_us - 60_000_000));
    let params = PrepareParams { primary_shard: 1, ..params };
    for (number, decided_us) in [(1, last_us + 60_000_000), (2, last_us - 60_000_000)] {
        let txn = TxnId::new(node.machine.clock.wall_us(), &SimRandom::new(number));
        let params = PrepareParams { txn, ..params.clone() };
        node.prepare(&params, &legs).expect("prepared");
        let outcome =
            node.participant().resolve(txn, TxnVerdict::Commit, decided_us).expect("prepared");
        assert!(is_just_after(outcome.time_us), "{}", outcome.time_us);
        assert!(is_just_after(node.shard().snapshot().last_time_us));
    }
    let others = node.db().collection("others");
    node.db().create_collection("others", Default::default()).expect("created");
    let record = others.insert(("k", doc! {})).expect("free");
    assert!(is_just_after(record.timestamp.micros()), "{}", record.timestamp);
}

#[test]
fn commit_times_grow_from_resolve_to_resolve_so_that_a_resumed_feed_misses_nothing() {
    let (node, params, legs) = node_with_transfer(17);
    let prepare = |number: u64, legs: &[TransferLeg]| {
        let txn = TxnId::new(node.machine.clock.wall_us(), &SimRandom::new(number));
        let params = PrepareParams { txn, primary_shard: 1, ..params.clone() };
        node.prepare(&params, legs).expect("prepared");
        txn
    };
    let other_legs = [2, 3].map(|account| TransferLeg { shard: 0, account, delta: 5 });
    let first = prepare(1, &legs);
    let second = prepare(2, &other_legs);
    // Both are decided at the same time, which is later than all commits of this shard.
    let decided_us = node.shard().snapshot().last_time_us + 60_000_000;
    let resolve =
        |txn| node.participant().resolve(txn, TxnVerdict::Commit, decided_us).expect("prepared");
    let earlier = resolve(first);
    let feed = node.db().changes("", None).expect("a feed");
    let last = feed.last().expect("the first transaction").expect("readable");
    let later = resolve(second);
    assert!(earlier.time_us < later.time_us, "{} and {}", earlier.time_us, later.time_us);
    let resumed = node.db().changes("", Some(&last.cursor)).expect("a feed");
    assert_eq!(resumed.count(), 3, "two accounts and the trace of the second transaction");
}

#[test]
fn operations_on_a_collection_with_a_prepared_transaction_are_refused_and_name_it() {
    let (node, params, legs) = node_with_transfer(13);
    node.prepare(&params, &legs).expect("prepared");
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
        assert!(error.detail().contains(&params.txn.to_string()), "{error}");
    }
    let (verdict, time_us) =
        node.participant().decide(params.txn, TxnVerdict::Abort, 1, Vec::new()).expect("home");
    node.participant().resolve(params.txn, verdict, time_us).expect("decided");
    accounts.drop_index("by_balance").expect("nothing is prepared any more");
}

#[test]
fn a_unique_index_is_not_ready_while_something_is_prepared() {
    let (node, params, legs) = node_with_transfer(14);
    let transfers = node.db().collection("transfers");
    let building = IndexOptions { unique: true, background: true, ..IndexOptions::default() };
    transfers.create_index("one", &["legs"], building).expect("it begins");
    transfers.insert(("other", doc! { "legs": 2 })).expect("no double yet");
    node.prepare(&params, &legs).expect("evaluated without the index's locks");
    let index_state = || transfers.indexes().expect("listed")[0].state.clone();
    for _ in 0..3 {
        node.db().wait_until_idle().expect("it settles");
        assert_eq!(index_state(), "building");
    }
    let digest = node.participant().prepared_txns()[0].digest;
    let (verdict, time_us) = node
        .participant()
        .decide(params.txn, TxnVerdict::Commit, 1, votes_with_digest(digest))
        .expect("complete");
    node.participant().resolve(params.txn, verdict, time_us).expect("decided");
    node.db().wait_until_idle().expect("it settles");
    assert_eq!(index_state(), "failed");
}

#[test]
fn steps_are_durable_in_mode_interval_too() {
    let machine = SimMachine { durability: Durability::Interval(60_000), ..new_machine(15) };
    let mut node = ShardNode::new(machine).expect("a node");
    let txn = TxnId::new(node.machine.clock.wall_us(), &SimRandom::new(15));
    let params = PrepareParams {
        txn,
        attempt: 1,
        primary_shard: 0,
        local_shard: 0,
        participants: vec![0, 1],
    };
    let digest =
        node.prepare(&params, &[TransferLeg { shard: 0, account: 0, delta: 5 }]).expect("free");
    node.crash(SimCrash { power_loss: Some(CrashMode::OrderedPrefix), seed: 1 }).expect("it opens");
    assert_eq!(node.participant().prepared_txns().len(), 1);
    node.participant()
        .decide(txn, TxnVerdict::Commit, 1, votes_with_digest(digest))
        .expect("complete");
    node.crash(SimCrash { power_loss: Some(CrashMode::OrderedPrefix), seed: 2 }).expect("it opens");
    let (verdict, time_us) = node.participant().decision(txn).expect("decided");
    node.participant().resolve(txn, verdict, time_us).expect("decided");
    node.crash(SimCrash { power_loss: Some(CrashMode::OrderedPrefix), seed: 3 }).expect("it opens");
    assert!(node.has_transfer(txn).expect("readable"));
}

#[test]
fn a_read_only_opening_does_not_wait_for_prepared_transactions() {
    let (mut node, params, legs) = node_with_transfer(16);
    node.prepare(&params, &legs).expect("prepared");
    node.reopen().expect("it opens");
    let disk = node.machine.disk.process_crash_image();
    let reader = node.machine.with_disk(disk, 1).open_read_only().expect("it opens");
    let error = reader.collection("accounts").get(&account_key(0)).expect_err("undecided");
    assert_eq!(error.code(), Code::LockTimeout);
    assert!(reader.collection("accounts").get(&account_key(3)).expect("free").is_some());
    oracle::verify(&reader).expect("clean");
}

/// Counts the accounts in a transaction, each time with another kind of read.
const COUNTING_READS: [fn(&Transaction) -> Result<u64>; 4] = [
    |tx| Ok(tx.collection("accounts").scan(..)?.count() as u64),
    |tx| Ok(tx.collection("accounts").scan_prefix("a-")?.count() as u64),
    |tx| Ok(tx.collection("accounts").find(doc! { "balance": { "$gt": 0 } })?.all()?.len() as u64),
    |tx| tx.collection("accounts").count(),
];

#[test]
fn a_scan_in_a_transaction_does_not_miss_records_that_are_committed_and_not_visible_yet() {
    let (node, params, legs) = node_with_transfer(18);
    let digest = node.prepare(&params, &legs).expect("prepared");
    // From here on, the coordinator tells its client that the transfer is committed.
    let (verdict, time_us) = node
        .participant()
        .decide(params.txn, TxnVerdict::Commit, 1, votes_with_digest(digest))
        .expect("complete");
    let begin = || node.db().begin(TransactionOptions::default()).expect("a transaction");
    for count_accounts in COUNTING_READS {
        let rejection =
            count_accounts(&begin()).expect_err("the old balances are not valid any more");
        assert_eq!(rejection.code(), Code::LockTimeout);
        assert!(rejection.detail().contains(&params.txn.to_string()), "{rejection}");
    }
    let other_range_count = begin().collection("accounts").scan("a-2"..).map(Iterator::count);
    assert_eq!(other_range_count.expect("nothing is prepared in this range"), 2);
    node.participant().resolve(params.txn, verdict, time_us).expect("decided");
    for count_accounts in COUNTING_READS {
        assert_eq!(count_accounts(&begin()).expect("nothing is prepared"), ACCOUNTS_PER_SHARD);
    }
    assert_eq!(node.db().database().locks.stats(), LockStats::default());
}

/// The first request on its request slot. `digest` stands for the hash of the request's contents.
const REQUEST: IdempotencyKey =
    IdempotencyKey { request_slot: [7; 16], request_number: 1, digest: 5, ttl_seconds: 3_600 };

/// Repeats the request. Returns its stored result, or `None` if it would be executed now.
fn repeat_request(node: &ShardNode) -> Result<Option<RequestResult>> {
    REQUEST.execute_once(
        node.shard(),
        0,
        |stored_result| Ok(Some(stored_result.clone())),
        || Ok(None),
    )
}

#[test]
fn a_request_is_not_executed_again_as_soon_as_its_transaction_is_committed() {
    let (mut node, params, legs) = node_with_transfer(19);
    let digest = node.prepare_with_request(Some(REQUEST), &params, &legs).expect("prepared");
    assert_eq!(repeat_request(&node).expect("not decided"), None);
    node.db().make_restart_point().expect("it is stored");
    let (verdict, time_us) = node
        .participant()
        .decide(params.txn, TxnVerdict::Commit, 1, votes_with_digest(digest))
        .expect("complete");
    for power_loss in [None, Some(CrashMode::LostDirEntries)] {
        assert_eq!(repeat_request(&node).expect_err("not resolved").code(), Code::LockTimeout);
        node.db().make_restart_point().expect("it is stored");
        node.crash(SimCrash { power_loss, seed: 4 }).expect("it opens");
    }
    let outcome = node.participant().resolve(params.txn, verdict, time_us).expect("decided");
    let stored_result = repeat_request(&node).expect("resolved").expect("the result is stored");
    assert_eq!((stored_result.txn, stored_result.time_us), (Some(params.txn.0), outcome.time_us));
    // Each range has a collection, the first sequence number and the number of records.
    let first_seqs: Vec<u64> =
        stored_result.seq_ranges.iter().map(|(_, first_seq, _)| *first_seq).collect();
    assert_eq!(first_seqs, outcome.first_seqs);
    node.reopen().expect("it opens");
    assert_eq!(repeat_request(&node).expect("resolved"), Some(stored_result));
}

#[test]
fn of_two_transactions_for_one_request_the_home_commits_one() {
    let (node, params, legs) = node_with_transfer(20);
    let other_legs = [2, 3].map(|account| TransferLeg { shard: 0, account, delta: 5 });
    let txn = TxnId::new(node.machine.clock.wall_us(), &SimRandom::new(21));
    let second = PrepareParams { txn, ..params.clone() };
    let digests = [(&params, &legs), (&second, &other_legs)].map(|(params, legs)| {
        node.prepare_with_request(Some(REQUEST), params, legs)
            .expect("not decided, and other accounts")
    });
    let decide = |txn, verdict, digest| {
        node.participant().decide(txn, verdict, 1, votes_with_digest(digest))
    };
    decide(params.txn, TxnVerdict::Commit, digests[0]).expect("the first one");
    let rejection =
        decide(second.txn, TxnVerdict::Commit, digests[1]).expect_err("executed before");
    assert_eq!(rejection.code(), Code::Conflict);
    decide(second.txn, TxnVerdict::Abort, digests[1]).expect("it is not decided yet");
}

#[test]
fn the_home_closes_a_transaction_only_with_the_digests_of_all_others() {
    let (node, params, legs) = node_with_transfer(22);
    let other_vote = |digest| vec![PrepareVote { shard: 1, digest }];
    for incomplete in [Vec::new(), other_vote(None), votes_with_digest([1; 32])] {
        let rejection =
            node.prepare_and_commit_transfer(&params, &legs, &incomplete).expect_err("incomplete");
        assert_eq!(rejection.code(), Code::Conflict);
        assert_eq!(
            (node.participant().prepared_txns().len(), node.participant().decision(params.txn)),
            (0, None)
        );
    }
    let complete = other_vote(Some([1; 32]));
    let outcome = node.prepare_and_commit_transfer(&params, &legs, &complete).expect("complete");
    assert!(node.has_transfer(params.txn).expect("nothing is prepared"));
    let (verdict, decided_us) =
        node.participant().decision(params.txn).expect("kept for the others");
    assert!(verdict == TxnVerdict::Commit && decided_us <= outcome.time_us);
    let repeated_outcome =
        node.prepare_and_commit_transfer(&params, &legs, &complete).expect("the locks are free");
    assert_eq!(repeated_outcome, outcome);
    assert_eq!(node.db().database().locks.stats(), LockStats::default());
}

#[test]
fn the_home_does_not_close_a_transaction_that_another_participant_has_aborted() {
    let (node, params, legs) = node_with_transfer(23);
    let complete = [PrepareVote { shard: 1, digest: Some([1; 32]) }];
    // Another participant has waited too long.
    node.participant()
        .decide(params.txn, TxnVerdict::Abort, 1, Vec::new())
        .expect("it is the home");
    let error = node.prepare_and_commit_transfer(&params, &legs, &complete).expect_err("aborted");
    assert_eq!(error.code(), Code::Conflict);
    assert!(!node.has_transfer(params.txn).expect("nothing is prepared"));
}

#[test]
fn every_kind_of_read_waits_for_a_prepared_transaction_and_names_it() {
    let (node, params, legs) = node_with_transfer(24);
    let params = PrepareParams { primary_shard: 1, ..params };
    node.prepare(&params, &legs).expect("prepared");
    for read_kind in ReadKind::ALL {
        let Err(rejection) = node.total_balance(read_kind) else {
            panic!("{read_kind:?} returns the old balances")
        };
        assert_eq!(rejection.code(), Code::LockTimeout, "{read_kind:?}");
        assert!(rejection.detail().contains(&params.txn.to_string()), "{read_kind:?}: {rejection}");
    }
    let decided_us = node.machine.clock.wall_us();
    node.participant().resolve(params.txn, TxnVerdict::Commit, decided_us).expect("prepared");
    for read_kind in ReadKind::ALL {
        assert_eq!(
            node.total_balance(read_kind).expect("resolved"),
            ACCOUNTS_PER_SHARD as i64 * INITIAL_BALANCE + 10,
            "{read_kind:?}"
        );
    }
}

#[test]
fn the_first_decision_stays() {
    for (first, second) in
        [(TxnVerdict::Commit, TxnVerdict::Abort), (TxnVerdict::Abort, TxnVerdict::Commit)]
    {
        let (node, params, legs) = node_with_transfer(25);
        let digest = node.prepare(&params, &legs).expect("prepared");
        let decide =
            |verdict| node.participant().decide(params.txn, verdict, 1, votes_with_digest(digest));
        let decision = decide(first).expect("it is the home");
        assert_eq!(decision.0, first);
        assert_eq!(decide(second).expect("decided before"), decision);
    }
}

#[test]
fn the_home_decides_to_commit_only_with_the_digests_of_all_participants() {
    let (node, params, legs) = node_with_transfer(26);
    let digest = node.prepare(&params, &legs).expect("prepared");
    let own_vote = || PrepareVote { shard: 0, digest: Some(digest) };
    for incomplete in [
        vec![own_vote()],
        vec![own_vote(), PrepareVote { shard: 1, digest: None }],
        votes_with_digest([1; 32]),
    ] {
        let rejection = node.participant().decide(params.txn, TxnVerdict::Commit, 1, incomplete);
        assert_eq!(rejection.expect_err("incomplete").code(), Code::Conflict);
        assert_eq!(node.participant().decision(params.txn), None);
    }
}

#[test]
fn a_late_prepare_is_refused_after_an_abort_and_also_when_the_abort_is_forgotten() {
    let (node, params, legs) = node_with_transfer(27);
    let params = PrepareParams { primary_shard: 1, ..params };
    let abort = |txn| {
        let decided_us = node.machine.clock.wall_us();
        node.participant()
            .resolve(txn, TxnVerdict::Abort, decided_us)
            .expect("nothing is prepared");
    };
    let prepare_error_code = || {
        let rejection = node.prepare(&params, &legs).expect_err("aborted");
        assert!(!node.participant().has_prepared_txns());
        assert_eq!(node.db().database().locks.stats(), LockStats::default());
        rejection.code()
    };
    abort(params.txn);
    assert_eq!(prepare_error_code(), Code::Conflict);
    // The shard forgets old outcomes when it stores a new one.
    node.machine.clock.advance_us((TXN_OUTCOME_RETENTION_MS + 3_600_000) * 1000);
    abort(TxnId::new(node.machine.clock.wall_us(), &SimRandom::new(28)));
    assert_eq!(prepare_error_code(), Code::TransactionExpired);
}
