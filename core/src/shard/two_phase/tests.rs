//! Tests of the state as a pure function of the log: steps are applied, repeated, reordered and stored.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use super::ReadScope;
use super::validate::ResolveAction;
use crate::collection::CollectionId;
use crate::disk::fields::Field;
use crate::doc;
use crate::error::Code;
use crate::host::simulated::{SeededRng, SimRandom};
use crate::limits::{START_TIME_SKEW_MS_MAX, TOMBSTONE_MS, TOMBSTONES_MAX};
use crate::proof::LeafKind;
use crate::shard::commit::committer::CommitOutcome;
use crate::shard::entry::idempotency::IdempotencyKey;
use crate::shard::entry::{self, BatchBuilder, LogEntry, NewRecord, Proposal};
use crate::shard::epoch::WritePermit;
use crate::shard::prepared::history::StepHistory;
use crate::shard::prepared::staged_digest;
use crate::shard::prepared::state::{
    StepEffect, TwoPhaseSizes, TwoPhaseState, TxnStatus, TxnTombstone,
};
use crate::shard::prepared::step::{PrepareDraft, PreparedTxn, ResolveStep, TwoPhaseStep};
use crate::shard::prepared::types::{PrepareParams, PrepareVote, TxnDecision, TxnId, TxnVerdict};
use crate::shard::read::KeyRange;

const NOW_MS: u64 = 1_767_225_600_000;
const NOW_US: i64 = NOW_MS as i64 * 1000;
const ACCOUNTS: CollectionId = CollectionId([7; 16]);

fn txn(number: u64) -> TxnId {
    TxnId::new(NOW_US + number as i64 * 1000, &SimRandom::new(number))
}

fn prepare_params(number: u64, local_shard: u32) -> PrepareParams {
    PrepareParams {
        txn: txn(number),
        attempt: 1,
        primary: 0,
        local_shard,
        participants: vec![0, 1, 2],
    }
}

fn proposal(id: TxnId, keys: &[&str]) -> Proposal {
    let mut batch = BatchBuilder::new(WritePermit::read_only(), Some(id.0));
    batch.begin_part(ACCOUNTS);
    for key in keys {
        let body = doc! { "of": *key };
        batch.add_record(&NewRecord {
            kind: LeafKind::Record,
            key: Some(key.as_bytes()),
            revision: 2,
            prev_seq: Some(3),
            schema: 1,
            actor: Some("somebody"),
            body: body.as_bytes(),
            salt: [9; 16],
        });
    }
    batch.finish()
}

fn draft(number: u64, local_shard: u32, keys: &[&str]) -> PrepareDraft {
    let params = prepare_params(number, local_shard);
    let proposal = proposal(params.txn, keys);
    PreparedTxn::draft(params, vec![number, number + 1], proposal)
}

fn prepared(number: u64, local_shard: u32, keys: &[&str]) -> Arc<PreparedTxn> {
    Arc::new(draft(number, local_shard, keys).with_time(NOW_US))
}

fn prepare(number: u64, local_shard: u32, keys: &[&str]) -> TwoPhaseStep {
    TwoPhaseStep::Prepare(prepared(number, local_shard, keys))
}

/// The Prepare of a client's request at its primary.
fn prepare_for_request() -> TwoPhaseStep {
    let request = IdempotencyKey { request_slot: [3; 16], number: 7, digest: 8, ttl_seconds: 9 };
    let proposal = proposal(txn(1), &["a"]).with_idempotency_key(Some(request));
    let draft = PreparedTxn::draft(prepare_params(1, 0), vec![1], proposal);
    assert_eq!(draft.request, Some(request));
    TwoPhaseStep::Prepare(Arc::new(draft.with_time(NOW_US)))
}

fn decide(number: u64, verdict: TxnVerdict, time_us: i64) -> TwoPhaseStep {
    let votes = vec![
        PrepareVote { shard: 0, digest: Some([1; 32]) },
        PrepareVote { shard: 2, digest: None },
    ];
    TwoPhaseStep::Decide(txn(number), Arc::new(TxnDecision { verdict, attempt: 1, time_us, votes }))
}

fn resolve(number: u64, verdict: TxnVerdict, time_us: i64) -> TwoPhaseStep {
    let first_seqs = if verdict == TxnVerdict::Commit { vec![40] } else { Vec::new() };
    TwoPhaseStep::Resolve(ResolveStep { txn: txn(number), verdict, time_us, first_seqs })
}

fn acknowledge(number: u64, time_us: i64) -> TwoPhaseStep {
    TwoPhaseStep::Acknowledge { txn: txn(number), time_us }
}

/// Returns the state after steps that do not contradict each other.
fn state_after(steps: &[TwoPhaseStep]) -> TwoPhaseState {
    let mut state = TwoPhaseState::default();
    steps.iter().for_each(|step| drop(state.apply(step).expect("no contradiction")));
    state
}

fn round_trip(state: &TwoPhaseState) -> TwoPhaseState {
    let mut bytes = Vec::new();
    state.put(&mut bytes);
    let mut rest = bytes.as_slice();
    let found = TwoPhaseState::take(&mut rest).expect("it was encoded so");
    assert!(rest.is_empty());
    found
}

#[test]
fn a_step_is_read_as_it_was_written() {
    for step in [
        prepare(1, 2, &["a", "b"]),
        prepare(1, 0, &[]),
        prepare_for_request(),
        decide(2, TxnVerdict::Commit, NOW_US),
        decide(3, TxnVerdict::Abort, -5),
        resolve(4, TxnVerdict::Commit, NOW_US),
        resolve(5, TxnVerdict::Abort, NOW_US),
        acknowledge(6, NOW_US),
    ] {
        let Ok(LogEntry::TwoPhase(found)) = entry::decode(step.encode(), None) else {
            panic!("{step:?} cannot be read")
        };
        assert_eq!(found, step);
        assert_eq!((found.txn(), found.time_us()), (step.txn(), step.time_us()));
    }
}

#[test]
fn a_step_that_is_truncated_or_has_trailing_bytes_is_refused() {
    for step in [
        prepare(1, 2, &["a"]),
        prepare_for_request(),
        decide(2, TxnVerdict::Commit, NOW_US),
        resolve(4, TxnVerdict::Commit, NOW_US),
        acknowledge(6, NOW_US),
    ] {
        let bytes = step.encode();
        for len in 1..bytes.len() {
            let error = entry::decode(bytes.slice(..len), None).expect_err("too short");
            assert_eq!(error.code(), Code::Corrupt);
        }
        let longer = [&bytes, [0].as_slice()].concat();
        assert!(entry::decode(Bytes::from(longer), None).is_err());
    }
}

#[test]
fn staged_records_are_stored_like_a_normal_batch() {
    let step = prepare(1, 2, &["a", "b"]);
    let Ok(TwoPhaseStep::Prepare(read)) = TwoPhaseStep::decode(step.encode()) else {
        panic!("a Prepare")
    };
    let expected = proposal(txn(1), &["a", "b"]).assign_seqs(NOW_US + 5, &[17]);
    for prepared in [read, prepared(1, 2, &["a", "b"])] {
        assert_eq!(prepared.to_batch(NOW_US + 5, &[17]).payload, expected.payload);
        assert_eq!(prepared.parts().collect::<Vec<_>>(), [(ACCOUNTS, 2)]);
    }
}

#[test]
fn the_digest_is_of_the_records_alone_and_of_their_transaction() {
    let first = prepared(1, 2, &["a"]);
    assert_eq!(first.digest, prepared(1, 0, &["a"]).digest);
    assert_ne!(first.digest, prepared(2, 2, &["a"]).digest);
    assert_ne!(first.digest, prepared(1, 2, &["b"]).digest);
    let (staged, _) = proposal(txn(1), &["a"]).into_staged();
    assert_eq!(first.digest, staged_digest(txn(1), &staged));
}

#[test]
fn every_step_is_idempotent() {
    let steps = [
        prepare(1, 0, &["a"]),
        decide(1, TxnVerdict::Commit, NOW_US),
        resolve(1, TxnVerdict::Commit, NOW_US + 1),
        acknowledge(1, NOW_US + 2),
    ];
    for count in 1..=steps.len() {
        let once = state_after(&steps[..count]);
        for step in &steps[..count] {
            let mut again = once.clone();
            assert_eq!(again.apply(step).expect("known"), StepEffect::Nothing, "{step:?}");
            assert_eq!(again, once, "{step:?} after {count} steps");
        }
    }
}

#[test]
fn a_transaction_holds_its_keys_from_prepare_to_resolve() {
    let mut state = TwoPhaseState::default();
    let held = prepared(1, 0, &["a", "c"]);
    assert_eq!(
        state.apply(&TwoPhaseStep::Prepare(held.clone())).expect("new"),
        StepEffect::Prepared
    );
    let reach = |state: &TwoPhaseState, reach| state.blocking_txn(ACCOUNTS, reach);
    let range = |lower, upper| KeyRange { lower, upper, reverse: false };
    let key = |key: &str| key.as_bytes().to_vec();
    let covered = [
        range(Bound::Unbounded, Bound::Unbounded),
        range(Bound::Included(key("c")), Bound::Unbounded),
        range(Bound::Excluded(key("a")), Bound::Included(key("c"))),
        KeyRange::prefix(b"a"),
    ];
    let free = [
        range(Bound::Excluded(key("a")), Bound::Excluded(key("c"))),
        range(Bound::Excluded(key("c")), Bound::Unbounded),
        range(Bound::Unbounded, Bound::Excluded(key("a"))),
        KeyRange::prefix(b"b"),
    ];
    for range in &covered {
        assert_eq!(reach(&state, ReadScope::Range(range)), Some(txn(1)), "{range:?}");
    }
    for range in &free {
        assert_eq!(reach(&state, ReadScope::Range(range)), None, "{range:?}");
    }
    assert_eq!(reach(&state, ReadScope::Key(b"c")), Some(txn(1)));
    assert_eq!(reach(&state, ReadScope::Key(b"b")), None);
    assert_eq!(reach(&state, ReadScope::Keys(&["b", "c"])), Some(txn(1)));
    assert_eq!(reach(&state, ReadScope::Collection), Some(txn(1)));
    for other in [CollectionId([6; 16]), CollectionId([8; 16])] {
        assert_eq!(state.blocking_txn(other, ReadScope::Collection), None);
    }
    let TwoPhaseStep::Resolve(end) = resolve(1, TxnVerdict::Commit, NOW_US) else { unreachable!() };
    let effect = state.apply(&TwoPhaseStep::Resolve(end.clone())).expect("prepared");
    assert_eq!(effect, StepEffect::Ended(held, end));
    assert_eq!(reach(&state, ReadScope::Collection), None);
    assert_eq!(state.sizes(), TwoPhaseSizes::default());
}

#[test]
fn the_first_decision_counts() {
    for (first, second) in
        [(TxnVerdict::Commit, TxnVerdict::Abort), (TxnVerdict::Abort, TxnVerdict::Commit)]
    {
        let decided = state_after(&[prepare(1, 0, &["a"]), decide(1, first, NOW_US)]);
        let mut again = decided.clone();
        again.apply(&decide(1, second, NOW_US + 9)).expect("known");
        assert_eq!(again, decided);
        assert_eq!(again.verdict(txn(1)), Some((first, NOW_US)));
        assert!(!again.validate_decide(txn(1), second, 1, &[], NOW_MS).expect("an answer"));
    }
}

#[test]
fn a_late_prepare_is_kept_out_by_decision_tombstone_and_floor() {
    let steps = [
        vec![decide(1, TxnVerdict::Abort, NOW_US)],
        vec![resolve(1, TxnVerdict::Abort, NOW_US)],
        vec![decide(1, TxnVerdict::Abort, NOW_US), acknowledge(1, NOW_US)],
        vec![
            resolve(1, TxnVerdict::Abort, NOW_US),
            resolve(2, TxnVerdict::Abort, NOW_US + TOMBSTONE_MS as i64 * 1000 + 1),
        ],
    ];
    for steps in steps {
        let state = state_after(&steps);
        let rejection = state.validate_prepare(&draft(1, 0, &["a"]), NOW_MS).expect_err("too late");
        assert!(
            matches!(rejection.code(), Code::Conflict | Code::TransactionExpired),
            "{rejection}"
        );
        let mut again = state.clone();
        assert_eq!(again.apply(&prepare(1, 0, &["a"])).expect("late"), StepEffect::Nothing);
        assert_eq!(again, state, "after {steps:?}");
    }
}

#[test]
fn commit_needs_the_primary_prepared_and_every_digest() {
    let first = prepared(1, 0, &["a"]);
    let state = state_after(&[TwoPhaseStep::Prepare(first.clone())]);
    let vote = |shard, digest| PrepareVote { shard, digest: Some(digest) };
    let all = [vote(0, first.digest), vote(1, [1; 32]), vote(2, [2; 32])];
    let validate = |state: &TwoPhaseState, attempt, votes: &[PrepareVote]| {
        state.validate_decide(txn(1), TxnVerdict::Commit, attempt, votes, NOW_MS)
    };
    assert!(validate(&state, 1, &all).expect("complete"));
    let wrong_own = [vote(0, [0; 32]), all[1], all[2]];
    let stranger = [all[0], all[1], all[2], vote(3, [3; 32])];
    let unknown = [all[0], PrepareVote { shard: 1, digest: None }, all[2]];
    let incomplete = [&all[..2], &[], &wrong_own, &stranger, &unknown];
    for (attempt, votes) in incomplete.map(|votes| (1, votes)).into_iter().chain([(2, &all[..])]) {
        let rejection = validate(&state, attempt, votes).expect_err("incomplete");
        assert_eq!(rejection.code(), Code::Conflict, "{rejection}");
    }
    let unprepared = validate(&TwoPhaseState::default(), 1, &all).expect_err("not prepared");
    assert_eq!(unprepared.code(), Code::Conflict);
    let elsewhere = state_after(&[prepare(1, 1, &["a"])]);
    assert_eq!(validate(&elsewhere, 1, &all).expect_err("no home").code(), Code::Conflict);
    let abort =
        |state: &TwoPhaseState| state.validate_decide(txn(1), TxnVerdict::Abort, 1, &[], NOW_MS);
    assert!(
        abort(&state).expect("anybody may")
            && abort(&TwoPhaseState::default()).expect("unheard of")
    );
    assert_eq!(abort(&elsewhere).expect_err("no home").code(), Code::Conflict);
}

#[test]
fn prepare_and_commit_needs_every_digest_and_an_unknown_transaction() {
    let local_draft = draft(1, 0, &["a"]);
    let vote = |shard, digest| PrepareVote { shard, digest: Some(digest) };
    let all = [vote(0, local_draft.digest), vote(1, [1; 32]), vote(2, [2; 32])];
    let validate = |state: &TwoPhaseState, draft: &PrepareDraft, votes: &[PrepareVote]| {
        state
            .validate_prepare_and_commit(draft, votes, NOW_MS)
            .map_err(|rejection| rejection.code())
    };
    let unknown = TwoPhaseState::default();
    assert_eq!(validate(&unknown, &local_draft, &all), Ok(None));
    let missing = [all[0], PrepareVote { shard: 1, digest: None }, all[2]];
    for votes in [&all[..2], &all[1..], &missing] {
        assert_eq!(validate(&unknown, &local_draft, votes), Err(Code::Conflict));
    }
    assert_eq!(validate(&unknown, &draft(1, 1, &["a"]), &all), Err(Code::Conflict));
    for steps in [
        vec![prepare(1, 0, &["a"])],
        vec![decide(1, TxnVerdict::Abort, NOW_US)],
        vec![resolve(1, TxnVerdict::Abort, NOW_US)],
    ] {
        assert_eq!(
            validate(&state_after(&steps), &local_draft, &all),
            Err(Code::Conflict),
            "after {steps:?}"
        );
    }
    let ended = state_after(&[prepare(1, 0, &["a"]), resolve(1, TxnVerdict::Commit, NOW_US)]);
    let result = CommitOutcome { time_us: NOW_US, first_seqs: vec![40] };
    assert_eq!(validate(&ended, &local_draft, &all), Ok(Some(result)));
}

#[test]
fn a_prepare_is_repeated_only_by_itself() {
    let state = state_after(&[prepare(1, 0, &["a"])]);
    assert!(!state.validate_prepare(&draft(1, 0, &["a"]), NOW_MS).expect("the same"));
    for other in [draft(1, 0, &["b"]), draft(1, 1, &["a"])] {
        let rejection = state.validate_prepare(&other, NOW_MS).expect_err("another");
        assert_eq!(rejection.code(), Code::Conflict);
    }
    assert!(state.validate_prepare(&draft(2, 0, &["b"]), NOW_MS).expect("a new one"));
    let ahead_ms = NOW_MS - START_TIME_SKEW_MS_MAX - 1;
    let ahead = TwoPhaseState::default().validate_prepare(&draft(0, 0, &["a"]), ahead_ms);
    assert_eq!(ahead.expect_err("from the future").code(), Code::InvalidArgument);
}

#[test]
fn a_resolve_follows_the_decision() {
    let resolving =
        |state: &TwoPhaseState, verdict| state.validate_resolve(txn(1), verdict, NOW_MS);
    let code = |state: &TwoPhaseState, verdict| resolving(state, verdict).err().map(|e| e.code());
    let undecided = state_after(&[prepare(1, 0, &["a"])]);
    assert_eq!(code(&undecided, TxnVerdict::Commit), Some(Code::Conflict));
    assert_eq!(code(&undecided, TxnVerdict::Abort), Some(Code::Conflict));
    let decided = state_after(&[prepare(1, 0, &["a"]), decide(1, TxnVerdict::Commit, NOW_US)]);
    assert!(matches!(resolving(&decided, TxnVerdict::Commit), Ok(ResolveAction::Finish(_))));
    assert_eq!(code(&decided, TxnVerdict::Abort), Some(Code::Conflict));
    let remote = state_after(&[prepare(1, 1, &["a"])]);
    assert!(matches!(resolving(&remote, TxnVerdict::Abort), Ok(ResolveAction::Finish(_))));
    let unknown = TwoPhaseState::default();
    assert_eq!(code(&unknown, TxnVerdict::Commit), Some(Code::Conflict));
    assert!(matches!(resolving(&unknown, TxnVerdict::Abort), Ok(ResolveAction::StoreTombstone)));
    let ended = state_after(&[prepare(1, 1, &["a"]), resolve(1, TxnVerdict::Commit, NOW_US)]);
    match resolving(&ended, TxnVerdict::Commit) {
        Ok(ResolveAction::AlreadyResolved(done)) => {
            assert_eq!((done.time_us, done.first_seqs), (NOW_US, vec![40]));
        }
        _ => panic!("it is done"),
    }
    assert_eq!(code(&ended, TxnVerdict::Abort), Some(Code::Conflict));
}

#[test]
fn an_inconsistent_log_is_reported() {
    for (steps, wrong) in [
        (vec![], resolve(1, TxnVerdict::Commit, NOW_US)),
        (
            vec![prepare(1, 1, &["a"])],
            TwoPhaseStep::Resolve(ResolveStep {
                txn: txn(1),
                verdict: TxnVerdict::Commit,
                time_us: NOW_US,
                first_seqs: vec![1, 2],
            }),
        ),
    ] {
        let error = state_after(&steps).apply(&wrong).expect_err("a contradiction");
        assert_eq!(error.code(), Code::Corrupt);
    }
}

#[test]
fn a_decision_is_kept_until_it_is_acknowledged_and_then_becomes_a_tombstone() {
    let day_us = 86_400_000_000;
    let mut state = state_after(&[prepare(1, 0, &["a"]), decide(1, TxnVerdict::Commit, NOW_US)]);
    assert_eq!(state.validate_acknowledge(txn(1)).expect_err("prepared").code(), Code::Conflict);
    state.apply(&resolve(1, TxnVerdict::Commit, NOW_US + 1)).expect("decided");
    // The decision is kept, however long another participant takes.
    state.apply(&resolve(2, TxnVerdict::Abort, NOW_US + 90 * day_us)).expect("another");
    assert_eq!(state.verdict(txn(1)), Some((TxnVerdict::Commit, NOW_US)));
    assert_eq!(state.status(txn(1)), TxnStatus::Forgotten);
    assert!(state.validate_acknowledge(txn(1)).expect("resolved"));
    state.apply(&acknowledge(1, NOW_US + 91 * day_us)).expect("resolved");
    assert!(!state.validate_acknowledge(txn(1)).expect("done before"));
    state.apply(&resolve(3, TxnVerdict::Abort, NOW_US + 92 * day_us)).expect("another");
    assert_eq!(state.verdict(txn(1)), Some((TxnVerdict::Commit, NOW_US)));
    state.apply(&resolve(4, TxnVerdict::Abort, NOW_US + 94 * day_us)).expect("another");
    assert_eq!(state.verdict(txn(1)), None);
    let asked = state.validate_decide(txn(1), TxnVerdict::Abort, 1, &[], NOW_MS);
    assert_eq!(asked.expect_err("forgotten").code(), Code::TransactionExpired);
}

#[test]
fn a_prepared_transaction_is_never_too_old_to_be_decided() {
    let mut state = state_after(&[prepare(1, 0, &["a"])]);
    for number in [2, 3] {
        let time_us = NOW_US + number as i64 * 3 * TOMBSTONE_MS as i64 * 1000;
        state.apply(&resolve(number, TxnVerdict::Abort, time_us)).expect("another");
    }
    assert!(
        state.validate_decide(txn(1), TxnVerdict::Abort, 1, &[], NOW_MS).expect("still prepared")
    );
    state.apply(&decide(1, TxnVerdict::Abort, NOW_US)).expect("prepared");
    assert_eq!(state.verdict(txn(1)), Some((TxnVerdict::Abort, NOW_US)));
}

#[test]
fn the_oldest_tombstones_are_evicted_and_transactions_of_their_time_stay_refused() {
    let mut state = TwoPhaseState::default();
    let count = TOMBSTONES_MAX as u64 + 10;
    for number in 1..=count {
        let step = resolve(number, TxnVerdict::Abort, NOW_US + number as i64);
        state.apply(&step).expect("unheard of");
    }
    assert_eq!(state.status(txn(10)), TxnStatus::Forgotten);
    let kept = TxnTombstone {
        verdict: TxnVerdict::Abort,
        time_us: NOW_US + 11,
        first_seqs: Vec::new(),
        created_us: NOW_US + 11,
    };
    assert_eq!(state.status(txn(11)), TxnStatus::Ended(&kept));
    let late = state.validate_prepare(&draft(10, 0, &["a"]), NOW_MS);
    assert_eq!(late.expect_err("its time is over").code(), Code::TransactionExpired);
}

#[test]
fn any_sequence_of_steps_is_stored_and_replayed_exactly() {
    for seed in 0..200 {
        let mut rng = SeededRng::new(seed);
        let mut state = TwoPhaseState::default();
        let mut history = StepHistory::new(TwoPhaseState::default());
        let mut states = vec![state.clone()];
        let mut base_index = 0;
        let mut time_us = NOW_US;
        for index in 1..=60 {
            let number = 1 + rng.below(8);
            time_us += rng.below(TOMBSTONE_MS * 100) as i64;
            let verdict = match state.verdict(txn(number)) {
                Some((verdict, _)) => verdict,
                None if rng.chance(1, 3) => TxnVerdict::Abort,
                None => TxnVerdict::Commit,
            };
            let prepared = matches!(state.status(txn(number)), TxnStatus::Prepared(_));
            let key = format!("k{number}");
            let step = match rng.below(4) {
                0 => prepare(number, 0, &[&key]),
                1 => decide(number, verdict, time_us),
                2 if prepared || verdict == TxnVerdict::Abort => resolve(number, verdict, time_us),
                _ => acknowledge(number, time_us),
            };
            state.apply(&step).expect("no contradiction");
            assert_eq!(round_trip(&state), state, "seed {seed}, entry {index}: {step:?}");
            history.push(index, step);
            states.push(state.clone());
            if rng.chance(1, 5) {
                base_index += rng.below(index + 1 - base_index);
                let base = history.advance(base_index).expect("no contradiction");
                assert_eq!(*base, states[base_index as usize], "seed {seed}, entry {base_index}");
            }
        }
    }
}

#[test]
fn a_state_is_empty_only_without_transactions_and_without_a_floor() {
    assert!(state_after(&[prepare(1, 0, &["a"])]).prepared_in(ACCOUNTS).is_some());
    assert!(TwoPhaseState::default().is_empty());
    let old = state_after(&[
        resolve(1, TxnVerdict::Abort, NOW_US),
        acknowledge(9, NOW_US + 2 * TOMBSTONE_MS as i64 * 1000),
    ]);
    assert_eq!(old.status(txn(1)), TxnStatus::Forgotten);
    assert!(!old.is_empty());
}
