//! Tests of the two-phase commit state as a pure function of the log: steps are applied, repeated, reordered
//! and stored. The *floor* is the start time below which the outcomes of transactions are forgotten.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use super::ReadScope;
use super::validate::ResolveAction;
use crate::collection::CollectionId;
use crate::disk::fields::BinaryField;
use crate::doc;
use crate::error::Code;
use crate::host::simulated::{SeededRng, SimRandom};
use crate::limits::{START_TIME_SKEW_MS_MAX, TXN_OUTCOME_RETENTION_MS, TXN_OUTCOMES_MAX};
use crate::proof::LeafKind;
use crate::shard::commit::committer::CommitOutcome;
use crate::shard::entry::idempotency::IdempotencyKey;
use crate::shard::entry::{self, BatchBuilder, LogEntry, NewRecord, Proposal};
use crate::shard::epoch::EpochWritePermit;
use crate::shard::prepared::history::TwoPhaseHistory;
use crate::shard::prepared::prepared_batch_digest;
use crate::shard::prepared::state::{
    StepEffect, TwoPhaseSizes, TwoPhaseState, TxnStatus, TxnTombstone,
};
use crate::shard::prepared::step::{PrepareDraft, PreparedTxn, ResolveStep, TwoPhaseStep};
use crate::shard::prepared::types::{PrepareParams, PrepareVote, TxnDecision, TxnId, TxnVerdict};
use crate::shard::read::KeyRange;

const NOW_MS: u64 = 1_767_225_600_000;
const NOW_US: i64 = NOW_MS as i64 * 1000;
const ACCOUNTS: CollectionId = CollectionId([7; 16]);

fn txn_id(number: u64) -> TxnId {
    TxnId::new(NOW_US + number as i64 * 1000, &SimRandom::new(number))
}

fn prepare_params(number: u64, local_shard: u32) -> PrepareParams {
    PrepareParams {
        txn: txn_id(number),
        attempt: 1,
        primary_shard: 0,
        local_shard,
        participants: vec![0, 1, 2],
    }
}

fn proposal(id: TxnId, keys: &[&str]) -> Proposal {
    let mut batch = BatchBuilder::new(EpochWritePermit::read_only(), Some(id.0));
    batch.begin_collection_part(ACCOUNTS);
    for key in keys {
        let body = doc! { "of": *key };
        batch.add_record(&NewRecord {
            kind: LeafKind::Record,
            key: Some(key.as_bytes()),
            revision: 2,
            prev_seq: Some(3),
            schema_version: 1,
            actor: Some("somebody"),
            body: body.as_bytes(),
            salt: [9; 16],
        });
    }
    batch.finish()
}

fn prepare_draft(number: u64, local_shard: u32, keys: &[&str]) -> PrepareDraft {
    let params = prepare_params(number, local_shard);
    let proposal = proposal(params.txn, keys);
    PreparedTxn::encode_draft(params, vec![number, number + 1], proposal)
}

fn prepared_txn(number: u64, local_shard: u32, keys: &[&str]) -> Arc<PreparedTxn> {
    Arc::new(prepare_draft(number, local_shard, keys).with_time(NOW_US))
}

fn prepare_step(number: u64, local_shard: u32, keys: &[&str]) -> TwoPhaseStep {
    TwoPhaseStep::Prepare(prepared_txn(number, local_shard, keys))
}

/// The Prepare of a client's request at its primary.
fn prepare_for_request() -> TwoPhaseStep {
    let request =
        IdempotencyKey { request_slot: [3; 16], request_number: 7, digest: 8, ttl_seconds: 9 };
    let proposal = proposal(txn_id(1), &["a"]).with_idempotency_key(Some(request));
    let draft = PreparedTxn::encode_draft(prepare_params(1, 0), vec![1], proposal);
    assert_eq!(draft.idempotency_key, Some(request));
    TwoPhaseStep::Prepare(Arc::new(draft.with_time(NOW_US)))
}

fn decide_step(number: u64, verdict: TxnVerdict, time_us: i64) -> TwoPhaseStep {
    let votes = vec![
        PrepareVote { shard: 0, digest: Some([1; 32]) },
        PrepareVote { shard: 2, digest: None },
    ];
    TwoPhaseStep::Decide(
        txn_id(number),
        Arc::new(TxnDecision { verdict, attempt: 1, time_us, votes }),
    )
}

fn resolve_step(number: u64, verdict: TxnVerdict, time_us: i64) -> TwoPhaseStep {
    let first_seqs = if verdict == TxnVerdict::Commit { vec![40] } else { Vec::new() };
    TwoPhaseStep::Resolve(ResolveStep { txn: txn_id(number), verdict, time_us, first_seqs })
}

fn acknowledge_step(number: u64, time_us: i64) -> TwoPhaseStep {
    TwoPhaseStep::AcknowledgeResolved { txn: txn_id(number), time_us }
}

/// Returns the state after steps that do not contradict each other.
fn state_after(steps: &[TwoPhaseStep]) -> TwoPhaseState {
    let mut state = TwoPhaseState::default();
    steps.iter().for_each(|step| drop(state.apply(step).expect("no contradiction")));
    state
}

fn round_trip(state: &TwoPhaseState) -> TwoPhaseState {
    let mut bytes = Vec::new();
    state.encode_to(&mut bytes);
    let mut rest = bytes.as_slice();
    let decoded = TwoPhaseState::decode_from(&mut rest).expect("it was encoded so");
    assert!(rest.is_empty());
    decoded
}

#[test]
fn a_step_is_read_as_it_was_written() {
    for step in [
        prepare_step(1, 2, &["a", "b"]),
        prepare_step(1, 0, &[]),
        prepare_for_request(),
        decide_step(2, TxnVerdict::Commit, NOW_US),
        decide_step(3, TxnVerdict::Abort, -5),
        resolve_step(4, TxnVerdict::Commit, NOW_US),
        resolve_step(5, TxnVerdict::Abort, NOW_US),
        acknowledge_step(6, NOW_US),
    ] {
        let Ok(LogEntry::TwoPhase(decoded)) = entry::decode(step.encode(), None) else {
            panic!("{step:?} cannot be read")
        };
        assert_eq!(decoded, step);
        assert_eq!((decoded.txn(), decoded.time_us()), (step.txn(), step.time_us()));
    }
}

#[test]
fn a_step_that_is_truncated_or_has_trailing_bytes_is_refused() {
    for step in [
        prepare_step(1, 2, &["a"]),
        prepare_for_request(),
        decide_step(2, TxnVerdict::Commit, NOW_US),
        resolve_step(4, TxnVerdict::Commit, NOW_US),
        acknowledge_step(6, NOW_US),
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
    let step = prepare_step(1, 2, &["a", "b"]);
    let Ok(TwoPhaseStep::Prepare(decoded)) = TwoPhaseStep::decode(step.encode()) else {
        panic!("a Prepare")
    };
    let expected = proposal(txn_id(1), &["a", "b"]).assign_seqs(NOW_US + 5, &[17]);
    for prepared in [decoded, prepared_txn(1, 2, &["a", "b"])] {
        assert_eq!(prepared.to_batch(NOW_US + 5, &[17]).payload, expected.payload);
        assert_eq!(prepared.record_counts_by_collection().collect::<Vec<_>>(), [(ACCOUNTS, 2)]);
    }
}

#[test]
fn the_digest_is_of_the_records_alone_and_of_their_transaction() {
    let first = prepared_txn(1, 2, &["a"]);
    assert_eq!(first.digest, prepared_txn(1, 0, &["a"]).digest);
    assert_ne!(first.digest, prepared_txn(2, 2, &["a"]).digest);
    assert_ne!(first.digest, prepared_txn(1, 2, &["b"]).digest);
    let (staged, _) = proposal(txn_id(1), &["a"]).into_prepared_batch();
    assert_eq!(first.digest, prepared_batch_digest(txn_id(1), &staged));
}

#[test]
fn every_step_is_idempotent() {
    let steps = [
        prepare_step(1, 0, &["a"]),
        decide_step(1, TxnVerdict::Commit, NOW_US),
        resolve_step(1, TxnVerdict::Commit, NOW_US + 1),
        acknowledge_step(1, NOW_US + 2),
    ];
    for count in 1..=steps.len() {
        let applied_once = state_after(&steps[..count]);
        for step in &steps[..count] {
            let mut reapplied = applied_once.clone();
            assert_eq!(reapplied.apply(step).expect("known"), StepEffect::Nothing, "{step:?}");
            assert_eq!(reapplied, applied_once, "{step:?} after {count} steps");
        }
    }
}

#[test]
fn a_transaction_holds_its_keys_from_prepare_to_resolve() {
    let mut state = TwoPhaseState::default();
    let prepared = prepared_txn(1, 0, &["a", "c"]);
    assert_eq!(
        state.apply(&TwoPhaseStep::Prepare(prepared.clone())).expect("new"),
        StepEffect::Prepared
    );
    let find_blocking_txn =
        |state: &TwoPhaseState, read_scope| state.blocking_txn(ACCOUNTS, read_scope);
    let range = |lower, upper| KeyRange { lower, upper, reverse: false };
    let key = |key: &str| key.as_bytes().to_vec();
    let blocked_ranges = [
        range(Bound::Unbounded, Bound::Unbounded),
        range(Bound::Included(key("c")), Bound::Unbounded),
        range(Bound::Excluded(key("a")), Bound::Included(key("c"))),
        KeyRange::prefix(b"a"),
    ];
    let free_ranges = [
        range(Bound::Excluded(key("a")), Bound::Excluded(key("c"))),
        range(Bound::Excluded(key("c")), Bound::Unbounded),
        range(Bound::Unbounded, Bound::Excluded(key("a"))),
        KeyRange::prefix(b"b"),
    ];
    for range in &blocked_ranges {
        assert_eq!(
            find_blocking_txn(&state, ReadScope::Range(range)),
            Some(txn_id(1)),
            "{range:?}"
        );
    }
    for range in &free_ranges {
        assert_eq!(find_blocking_txn(&state, ReadScope::Range(range)), None, "{range:?}");
    }
    assert_eq!(find_blocking_txn(&state, ReadScope::Key(b"c")), Some(txn_id(1)));
    assert_eq!(find_blocking_txn(&state, ReadScope::Key(b"b")), None);
    assert_eq!(find_blocking_txn(&state, ReadScope::Keys(&["b", "c"])), Some(txn_id(1)));
    assert_eq!(find_blocking_txn(&state, ReadScope::Collection), Some(txn_id(1)));
    for other in [CollectionId([6; 16]), CollectionId([8; 16])] {
        assert_eq!(state.blocking_txn(other, ReadScope::Collection), None);
    }
    let TwoPhaseStep::Resolve(resolution) = resolve_step(1, TxnVerdict::Commit, NOW_US) else {
        unreachable!()
    };
    let effect = state.apply(&TwoPhaseStep::Resolve(resolution.clone())).expect("prepared");
    assert_eq!(effect, StepEffect::Resolved(prepared, resolution));
    assert_eq!(find_blocking_txn(&state, ReadScope::Collection), None);
    assert_eq!(state.sizes(), TwoPhaseSizes::default());
}

#[test]
fn the_first_decision_counts() {
    for (first, second) in
        [(TxnVerdict::Commit, TxnVerdict::Abort), (TxnVerdict::Abort, TxnVerdict::Commit)]
    {
        let decided_state =
            state_after(&[prepare_step(1, 0, &["a"]), decide_step(1, first, NOW_US)]);
        let mut reapplied = decided_state.clone();
        reapplied.apply(&decide_step(1, second, NOW_US + 9)).expect("known");
        assert_eq!(reapplied, decided_state);
        assert_eq!(reapplied.verdict(txn_id(1)), Some((first, NOW_US)));
        assert!(!reapplied.validate_decide(txn_id(1), second, 1, &[], NOW_MS).expect("an answer"));
    }
}

#[test]
fn a_late_prepare_is_kept_out_by_decision_tombstone_and_floor() {
    let steps = [
        vec![decide_step(1, TxnVerdict::Abort, NOW_US)],
        vec![resolve_step(1, TxnVerdict::Abort, NOW_US)],
        vec![decide_step(1, TxnVerdict::Abort, NOW_US), acknowledge_step(1, NOW_US)],
        vec![
            resolve_step(1, TxnVerdict::Abort, NOW_US),
            resolve_step(2, TxnVerdict::Abort, NOW_US + TXN_OUTCOME_RETENTION_MS as i64 * 1000 + 1),
        ],
    ];
    for steps in steps {
        let state = state_after(&steps);
        let rejection =
            state.validate_prepare(&prepare_draft(1, 0, &["a"]), NOW_MS).expect_err("too late");
        assert!(
            matches!(rejection.code(), Code::Conflict | Code::TransactionExpired),
            "{rejection}"
        );
        let mut reapplied = state.clone();
        assert_eq!(
            reapplied.apply(&prepare_step(1, 0, &["a"])).expect("late"),
            StepEffect::Nothing
        );
        assert_eq!(reapplied, state, "after {steps:?}");
    }
}

#[test]
fn commit_needs_the_primary_prepared_and_every_digest() {
    let first = prepared_txn(1, 0, &["a"]);
    let state = state_after(&[TwoPhaseStep::Prepare(first.clone())]);
    let vote = |shard, digest| PrepareVote { shard, digest: Some(digest) };
    let all_votes = [vote(0, first.digest), vote(1, [1; 32]), vote(2, [2; 32])];
    let validate = |state: &TwoPhaseState, attempt, votes: &[PrepareVote]| {
        state.validate_decide(txn_id(1), TxnVerdict::Commit, attempt, votes, NOW_MS)
    };
    assert!(validate(&state, 1, &all_votes).expect("complete"));
    let wrong_own_digest = [vote(0, [0; 32]), all_votes[1], all_votes[2]];
    let extra_participant = [all_votes[0], all_votes[1], all_votes[2], vote(3, [3; 32])];
    let missing_digest = [all_votes[0], PrepareVote { shard: 1, digest: None }, all_votes[2]];
    let incomplete = [&all_votes[..2], &[], &wrong_own_digest, &extra_participant, &missing_digest];
    for (attempt, votes) in
        incomplete.map(|votes| (1, votes)).into_iter().chain([(2, &all_votes[..])])
    {
        let rejection = validate(&state, attempt, votes).expect_err("incomplete");
        assert_eq!(rejection.code(), Code::Conflict, "{rejection}");
    }
    let unprepared = validate(&TwoPhaseState::default(), 1, &all_votes).expect_err("not prepared");
    assert_eq!(unprepared.code(), Code::Conflict);
    let non_primary_state = state_after(&[prepare_step(1, 1, &["a"])]);
    assert_eq!(
        validate(&non_primary_state, 1, &all_votes).expect_err("no home").code(),
        Code::Conflict
    );
    let abort =
        |state: &TwoPhaseState| state.validate_decide(txn_id(1), TxnVerdict::Abort, 1, &[], NOW_MS);
    assert!(
        abort(&state).expect("anybody may")
            && abort(&TwoPhaseState::default()).expect("unheard of")
    );
    assert_eq!(abort(&non_primary_state).expect_err("no home").code(), Code::Conflict);
}

#[test]
fn prepare_and_commit_needs_every_digest_and_an_unknown_transaction() {
    let local_draft = prepare_draft(1, 0, &["a"]);
    let vote = |shard, digest| PrepareVote { shard, digest: Some(digest) };
    let all_votes = [vote(0, local_draft.digest), vote(1, [1; 32]), vote(2, [2; 32])];
    let validate = |state: &TwoPhaseState, draft: &PrepareDraft, votes: &[PrepareVote]| {
        state
            .validate_prepare_and_commit(draft, votes, NOW_MS)
            .map_err(|rejection| rejection.code())
    };
    let empty_state = TwoPhaseState::default();
    assert_eq!(validate(&empty_state, &local_draft, &all_votes), Ok(None));
    let missing_digest = [all_votes[0], PrepareVote { shard: 1, digest: None }, all_votes[2]];
    for votes in [&all_votes[..2], &all_votes[1..], &missing_digest] {
        assert_eq!(validate(&empty_state, &local_draft, votes), Err(Code::Conflict));
    }
    assert_eq!(
        validate(&empty_state, &prepare_draft(1, 1, &["a"]), &all_votes),
        Err(Code::Conflict)
    );
    for steps in [
        vec![prepare_step(1, 0, &["a"])],
        vec![decide_step(1, TxnVerdict::Abort, NOW_US)],
        vec![resolve_step(1, TxnVerdict::Abort, NOW_US)],
    ] {
        assert_eq!(
            validate(&state_after(&steps), &local_draft, &all_votes),
            Err(Code::Conflict),
            "after {steps:?}"
        );
    }
    let ended =
        state_after(&[prepare_step(1, 0, &["a"]), resolve_step(1, TxnVerdict::Commit, NOW_US)]);
    let result = CommitOutcome { time_us: NOW_US, first_seqs: vec![40] };
    assert_eq!(validate(&ended, &local_draft, &all_votes), Ok(Some(result)));
}

#[test]
fn a_prepare_is_repeated_only_by_itself() {
    let state = state_after(&[prepare_step(1, 0, &["a"])]);
    assert!(!state.validate_prepare(&prepare_draft(1, 0, &["a"]), NOW_MS).expect("the same"));
    for other in [prepare_draft(1, 0, &["b"]), prepare_draft(1, 1, &["a"])] {
        let rejection = state.validate_prepare(&other, NOW_MS).expect_err("another");
        assert_eq!(rejection.code(), Code::Conflict);
    }
    assert!(state.validate_prepare(&prepare_draft(2, 0, &["b"]), NOW_MS).expect("a new one"));
    let earlier_now_ms = NOW_MS - START_TIME_SKEW_MS_MAX - 1;
    let future_result =
        TwoPhaseState::default().validate_prepare(&prepare_draft(0, 0, &["a"]), earlier_now_ms);
    assert_eq!(future_result.expect_err("from the future").code(), Code::InvalidArgument);
}

#[test]
fn a_resolve_follows_the_decision() {
    let validate =
        |state: &TwoPhaseState, verdict| state.validate_resolve(txn_id(1), verdict, NOW_MS);
    let rejection_code =
        |state: &TwoPhaseState, verdict| validate(state, verdict).err().map(|e| e.code());
    let undecided = state_after(&[prepare_step(1, 0, &["a"])]);
    assert_eq!(rejection_code(&undecided, TxnVerdict::Commit), Some(Code::Conflict));
    assert_eq!(rejection_code(&undecided, TxnVerdict::Abort), Some(Code::Conflict));
    let decided =
        state_after(&[prepare_step(1, 0, &["a"]), decide_step(1, TxnVerdict::Commit, NOW_US)]);
    assert!(matches!(validate(&decided, TxnVerdict::Commit), Ok(ResolveAction::ApplyVerdict(_))));
    assert_eq!(rejection_code(&decided, TxnVerdict::Abort), Some(Code::Conflict));
    let non_primary_state = state_after(&[prepare_step(1, 1, &["a"])]);
    assert!(matches!(
        validate(&non_primary_state, TxnVerdict::Abort),
        Ok(ResolveAction::ApplyVerdict(_))
    ));
    let empty_state = TwoPhaseState::default();
    assert_eq!(rejection_code(&empty_state, TxnVerdict::Commit), Some(Code::Conflict));
    assert!(matches!(validate(&empty_state, TxnVerdict::Abort), Ok(ResolveAction::StoreTombstone)));
    let ended =
        state_after(&[prepare_step(1, 1, &["a"]), resolve_step(1, TxnVerdict::Commit, NOW_US)]);
    match validate(&ended, TxnVerdict::Commit) {
        Ok(ResolveAction::AlreadyResolved(outcome)) => {
            assert_eq!((outcome.time_us, outcome.first_seqs), (NOW_US, vec![40]));
        }
        _ => panic!("it is done"),
    }
    assert_eq!(rejection_code(&ended, TxnVerdict::Abort), Some(Code::Conflict));
}

#[test]
fn an_inconsistent_log_is_reported() {
    for (steps, inconsistent_step) in [
        (vec![], resolve_step(1, TxnVerdict::Commit, NOW_US)),
        (
            vec![prepare_step(1, 1, &["a"])],
            TwoPhaseStep::Resolve(ResolveStep {
                txn: txn_id(1),
                verdict: TxnVerdict::Commit,
                time_us: NOW_US,
                first_seqs: vec![1, 2],
            }),
        ),
    ] {
        let error = state_after(&steps).apply(&inconsistent_step).expect_err("a contradiction");
        assert_eq!(error.code(), Code::Corrupt);
    }
}

#[test]
fn a_decision_is_kept_until_it_is_acknowledged_and_then_becomes_a_tombstone() {
    let day_us = 86_400_000_000;
    let mut state =
        state_after(&[prepare_step(1, 0, &["a"]), decide_step(1, TxnVerdict::Commit, NOW_US)]);
    assert_eq!(state.validate_acknowledge(txn_id(1)).expect_err("prepared").code(), Code::Conflict);
    state.apply(&resolve_step(1, TxnVerdict::Commit, NOW_US + 1)).expect("decided");
    // The decision is kept, however long another participant takes.
    state.apply(&resolve_step(2, TxnVerdict::Abort, NOW_US + 90 * day_us)).expect("another");
    assert_eq!(state.verdict(txn_id(1)), Some((TxnVerdict::Commit, NOW_US)));
    assert_eq!(state.status(txn_id(1)), TxnStatus::Forgotten);
    assert!(state.validate_acknowledge(txn_id(1)).expect("resolved"));
    state.apply(&acknowledge_step(1, NOW_US + 91 * day_us)).expect("resolved");
    assert!(!state.validate_acknowledge(txn_id(1)).expect("done before"));
    state.apply(&resolve_step(3, TxnVerdict::Abort, NOW_US + 92 * day_us)).expect("another");
    assert_eq!(state.verdict(txn_id(1)), Some((TxnVerdict::Commit, NOW_US)));
    state.apply(&resolve_step(4, TxnVerdict::Abort, NOW_US + 94 * day_us)).expect("another");
    assert_eq!(state.verdict(txn_id(1)), None);
    let result = state.validate_decide(txn_id(1), TxnVerdict::Abort, 1, &[], NOW_MS);
    assert_eq!(result.expect_err("forgotten").code(), Code::TransactionExpired);
}

#[test]
fn a_prepared_transaction_is_never_too_old_to_be_decided() {
    let mut state = state_after(&[prepare_step(1, 0, &["a"])]);
    for number in [2, 3] {
        let time_us = NOW_US + number as i64 * 3 * TXN_OUTCOME_RETENTION_MS as i64 * 1000;
        state.apply(&resolve_step(number, TxnVerdict::Abort, time_us)).expect("another");
    }
    assert!(
        state
            .validate_decide(txn_id(1), TxnVerdict::Abort, 1, &[], NOW_MS)
            .expect("still prepared")
    );
    state.apply(&decide_step(1, TxnVerdict::Abort, NOW_US)).expect("prepared");
    assert_eq!(state.verdict(txn_id(1)), Some((TxnVerdict::Abort, NOW_US)));
}

#[test]
fn the_oldest_tombstones_are_evicted_and_transactions_of_their_time_stay_refused() {
    let mut state = TwoPhaseState::default();
    let count = TXN_OUTCOMES_MAX as u64 + 10;
    for number in 1..=count {
        let step = resolve_step(number, TxnVerdict::Abort, NOW_US + number as i64);
        state.apply(&step).expect("unheard of");
    }
    assert_eq!(state.status(txn_id(10)), TxnStatus::Forgotten);
    let tombstone = TxnTombstone {
        verdict: TxnVerdict::Abort,
        time_us: NOW_US + 11,
        first_seqs: Vec::new(),
        created_us: NOW_US + 11,
    };
    assert_eq!(state.status(txn_id(11)), TxnStatus::Ended(&tombstone));
    let result = state.validate_prepare(&prepare_draft(10, 0, &["a"]), NOW_MS);
    assert_eq!(result.expect_err("its time is over").code(), Code::TransactionExpired);
}

#[test]
fn any_sequence_of_steps_is_stored_and_replayed_exactly() {
    for seed in 0..200 {
        let mut rng = SeededRng::new(seed);
        let mut state = TwoPhaseState::default();
        let mut history = TwoPhaseHistory::new(TwoPhaseState::default());
        let mut states = vec![state.clone()];
        let mut base_index = 0;
        let mut time_us = NOW_US;
        for index in 1..=60 {
            let number = 1 + rng.next_below(8);
            time_us += rng.next_below(TXN_OUTCOME_RETENTION_MS * 100) as i64;
            let verdict = match state.verdict(txn_id(number)) {
                Some((verdict, _)) => verdict,
                None if rng.chance(1, 3) => TxnVerdict::Abort,
                None => TxnVerdict::Commit,
            };
            let is_prepared = matches!(state.status(txn_id(number)), TxnStatus::Prepared(_));
            let key = format!("k{number}");
            let step = match rng.next_below(4) {
                0 => prepare_step(number, 0, &[&key]),
                1 => decide_step(number, verdict, time_us),
                2 if is_prepared || verdict == TxnVerdict::Abort => {
                    resolve_step(number, verdict, time_us)
                }
                _ => acknowledge_step(number, time_us),
            };
            state.apply(&step).expect("no contradiction");
            assert_eq!(round_trip(&state), state, "seed {seed}, entry {index}: {step:?}");
            history.push(index, step);
            states.push(state.clone());
            if rng.chance(1, 5) {
                base_index += rng.next_below(index + 1 - base_index);
                let base = history.advance_to(base_index).expect("no contradiction");
                assert_eq!(*base, states[base_index as usize], "seed {seed}, entry {base_index}");
            }
        }
    }
}

#[test]
fn a_state_is_empty_only_without_transactions_and_without_a_floor() {
    assert!(state_after(&[prepare_step(1, 0, &["a"])]).any_prepared_in(ACCOUNTS).is_some());
    assert!(TwoPhaseState::default().is_empty());
    let old = state_after(&[
        resolve_step(1, TxnVerdict::Abort, NOW_US),
        acknowledge_step(9, NOW_US + 2 * TXN_OUTCOME_RETENTION_MS as i64 * 1000),
    ]);
    assert_eq!(old.status(txn_id(1)), TxnStatus::Forgotten);
    assert!(!old.is_empty());
}
