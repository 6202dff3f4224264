//! *Twins* are calls with the same name that run at the same time, as when a task queue delivers a task twice.

use std::sync::Barrier;

use blockdb::{Code, Db, Reason, RequestId, Result};

use super::claims::{is_already_committed, stored_marks};
use super::machine::Machine;
use super::writes::{COLLECTION, Call, Caller, Kind, at_once, marked};
use crate::serving::TestServer;

const TWINS: u64 = 4;
const ROUNDS: u64 = 5;
/// The distance between the first marks of calls with different content.
const MARKS_PER_CALL: u64 = 10;
pub const KINDS: [Kind; 6] =
    [Kind::Insert, Kind::Put, Kind::Update, Kind::Function, Kind::Explicit, Kind::List];

/// Runs `check` with a handle for each twin: of an embedded database, of one client, and of several clients.
fn with_each_way_to_run(check: impl Fn(&[Db])) {
    for client_count in [0, 1, TWINS] {
        println!("{client_count} clients");
        let machine = Machine::start();
        let server = TestServer::start_grpc(machine.db.clone());
        let mut handles: Vec<_> =
            (0..client_count).map(|_| Db::connect(&server.url).unwrap()).collect();
        let shared_handle = handles.first().unwrap_or(&machine.db).clone();
        handles.resize(TWINS as usize, shared_handle);
        check(&handles);
    }
}

/// Runs twins whose marks begin at `first_mark(twin)`. Returns their calls, and the marks that they have stored.
fn run_twins(
    handles: &[Db],
    kind: Kind,
    first_mark: impl Fn(u64) -> u64 + Sync,
) -> (Vec<Call>, Vec<u64>) {
    let count_before = stored_marks(&handles[0]).len();
    let id = Some(RequestId::from_name(&format!("twins-{count_before}")).unwrap());
    let calls = at_once(TWINS, |twin| {
        let caller = Caller { db: &handles[twin as usize], collection: COLLECTION, id };
        loop {
            let call = caller.call(kind, first_mark(twin));
            // After a conflict with its twin, only the caller can run an explicit transaction again.
            let has_conflict = call.result.as_ref().is_err_and(|it| it.code() == Code::Conflict);
            if !(has_conflict && matches!(kind, Kind::Explicit)) {
                return call;
            }
        }
    });
    (calls, stored_marks(&handles[0]).split_off(count_before))
}

pub fn is_transaction(kind: Kind) -> bool {
    matches!(kind, Kind::Function | Kind::Explicit)
}

#[test]
fn twins_with_the_same_content_are_stored_once() {
    with_each_way_to_run(|handles| {
        for kind in (0..ROUNDS).flat_map(|_| KINDS) {
            let (calls, stored) = run_twins(handles, kind, |_| 0);
            assert_eq!(stored, Vec::from_iter(calls[0].marks.clone()), "{kind:?}: {calls:?}");
            let results: Vec<_> = calls.iter().flat_map(|call| &call.result).collect();
            let expected_count = if is_transaction(kind) { 1 } else { calls.len() };
            assert_eq!(results.len(), expected_count, "{kind:?}: {calls:?}");
            assert!(results.iter().all(|it| *it == results[0]), "{kind:?}: {calls:?}");
            let mut errors = calls.iter().filter_map(|call| call.result.as_ref().err());
            assert!(errors.all(is_already_committed), "{kind:?}: {calls:?}");
        }
    });
}

#[test]
fn of_twins_with_different_keys_only_the_successful_one_is_stored() {
    with_each_way_to_run(|handles| {
        for kind in (0..ROUNDS).flat_map(|_| KINDS) {
            let (calls, stored) = run_twins(handles, kind, |twin| twin * MARKS_PER_CALL);
            let winners: Vec<_> = calls.iter().filter(|call| call.result.is_ok()).collect();
            let [winner] = winners[..] else { panic!("{kind:?}: {calls:?}") };
            assert_eq!(stored, Vec::from_iter(winner.marks.clone()), "{kind:?}: {calls:?}");
            let reason = match is_transaction(kind) {
                true => Reason::AlreadyCommitted,
                false => Reason::RequestIdReused,
            };
            for error in calls.iter().filter_map(|call| call.result.as_ref().err()) {
                assert_eq!(error.reason(), Some(reason), "{kind:?}: {error:?}");
            }
        }
    });
}

#[test]
fn functions_that_have_all_looked_their_name_up_commit_once() {
    with_each_way_to_run(|handles| {
        for has_same_key in [true, false] {
            let count_before = stored_marks(&handles[0]).len();
            let id = RequestId::from_name(&format!("twins-{has_same_key}")).unwrap();
            let all_have_begun = Barrier::new(TWINS as usize);
            let results: Vec<Result<()>> = at_once(TWINS, |twin| {
                let key = if has_same_key { "same".to_owned() } else { format!("key-{twin}") };
                let mut barrier = Some(&all_have_begun);
                handles[twin as usize].transaction_once(&id, |tx| {
                    barrier.take().map(Barrier::wait);
                    // With the same key, the function of each later twin fails with `duplicate_key`.
                    tx.collection(COLLECTION).insert((key.as_str(), marked(twin))).map(drop)
                })
            });
            let winners: Vec<_> = (0..TWINS).filter(|it| results[*it as usize].is_ok()).collect();
            assert_eq!(winners.len(), 1, "{results:?}");
            assert_eq!(stored_marks(&handles[0])[count_before..], winners);
            let mut errors = results.iter().filter_map(|result| result.as_ref().err());
            assert!(errors.all(is_already_committed), "{results:?}");
        }
    });
}
