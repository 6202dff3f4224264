//! What the result of a write claims about its documents, and whether the database agrees.

use std::ops::Range;

use blockdb::{Code, Db, Error, Reason, Value};

use super::writes::{COLLECTION, Call, Kind, Write};

/// What a caller knows about a document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    Stored,
    NotStored,
    Unknown,
}

/// How often each combination of a claim and the truth has occurred. Tests use it to show that their faults have an effect.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tally {
    pub stored: u64,
    pub not_stored: u64,
    pub unknown_and_stored: u64,
    pub unknown_and_lost: u64,
}

/// The marks of all records, in the order of the log.
pub fn stored_marks(db: &Db) -> Vec<u64> {
    let records = db.collection(COLLECTION).revisions(None, None).unwrap();
    let marks = records.map(|record| match record.unwrap().document.get("mark") {
        Ok(Some(Value::Int(mark))) => mark as u64,
        found => panic!("a record has the mark {found:?}"),
    });
    marks.collect()
}

fn count_of(mark: u64, stored: &[u64]) -> usize {
    stored.iter().filter(|it| **it == mark).count()
}

pub fn is_already_committed(error: &Error) -> bool {
    error.reason() == Some(Reason::AlreadyCommitted)
}

impl Call {
    /// The claim about the call as a whole.
    pub fn claim(&self) -> Claim {
        match &self.result {
            Ok(_) => Claim::Stored,
            Err(error) if is_already_committed(error) => Claim::Stored,
            Err(error) if error.outcome_unknown() => Claim::Unknown,
            Err(_) => Claim::NotStored,
        }
    }

    /// The claim about one document. Only those of a bulk insert can differ.
    fn claim_about(&self, mark: u64) -> Claim {
        let index = mark - self.marks.start;
        match self.result.as_ref().err().and_then(Error::unknown_items) {
            Some(unknown) if index < unknown.start => Claim::Stored,
            Some(unknown) if index < unknown.end => Claim::Unknown,
            Some(_) => Claim::NotStored,
            None => self.claim(),
        }
    }
}

/// Checks the results of `write` against the `stored` marks, and counts them in `tally`.
pub fn check_claims(write: Write, calls: &[Call], stored: &[u64], tally: &mut Tally) {
    for call in calls {
        if let Err(error) = &call.result {
            check_error(write, &call.marks, error);
        }
        for mark in call.marks.clone() {
            match (call.claim_about(mark), count_of(mark, stored)) {
                (Claim::Stored, 1) => tally.stored += 1,
                (Claim::NotStored, 0) => tally.not_stored += 1,
                (Claim::Unknown, 1) => tally.unknown_and_stored += 1,
                (Claim::Unknown, 0) => tally.unknown_and_lost += 1,
                (claim, count) => {
                    panic!("mark {mark} is {claim:?}, but has {count} records: {call:?}")
                }
            }
        }
        let count = call.marks.clone().filter(|mark| stored.contains(mark)).count();
        let is_atomic = count == 0 || count == call.marks.clone().count();
        assert!(is_atomic || write.kind == Kind::InsertMany, "only {stored:?} of {call:?}");
    }
}

/// Checks that the properties of an error agree with each other.
fn check_error(write: Write, marks: &Range<u64>, error: &Error) {
    if is_already_committed(error) {
        assert!(write.is_named && error.code() == Code::DuplicateKey, "{error:?}");
        assert!(!error.outcome_unknown(), "{error:?}");
    }
    let inserted = error.bulk_stop().map_or(0, |stop| stop.inserted);
    if write.kind == Kind::InsertMany {
        // A call that has failed before its first item needs no range.
        let unknown = error.unknown_items().unwrap_or(0..0);
        assert_eq!(error.outcome_unknown(), !unknown.is_empty(), "{error:?}");
        assert_eq!(inserted, unknown.start, "{error:?}");
        assert!(unknown.end <= marks.end - marks.start, "{error:?}");
    }
    let is_safe_to_repeat = inserted == 0 && (write.is_named || !error.outcome_unknown());
    assert_eq!(error.retryable(), error.code().retryable() && is_safe_to_repeat, "{error:?}");
}

/// Repeats a named write through `client`, and checks that each document is then in `db` exactly once.
pub fn check_repeat(write: Write, first_calls: &[Call], client: &Db, db: &Db) {
    let stored_before = stored_marks(db);
    let repeats = write.run(client);
    let stored = stored_marks(db);
    for (first, repeat) in first_calls.iter().zip(&repeats) {
        let calls = format!("{first:?}, then {repeat:?}");
        assert!(repeat.marks.clone().all(|it| count_of(it, &stored) == 1), "{stored:?}: {calls}");
        let was_stored = stored_before.contains(&repeat.marks.start);
        assert!(!was_stored || repeat.run_count == 0, "the function has run again: {calls}");
        // The result of a transaction's function is not kept. All other writes return their first result.
        let is_transaction = matches!(write.kind, Kind::Function | Kind::Explicit);
        match (&first.result, &repeat.result) {
            (_, result) if was_stored && is_transaction => {
                assert!(result.as_ref().is_err_and(is_already_committed), "{calls}");
            }
            (Ok(first_result), Ok(result)) => assert_eq!(first_result, result),
            (_, result) => assert!(result.is_ok(), "{calls}"),
        }
    }
}
