//! Tests of a single handle: which checkpoints it accepts and refuses, and what this costs.

use super::*;

fn some<T>(progress: T) -> Option<T> {
    Some(progress)
}

#[test]
fn the_first_checkpoint_of_a_log_is_held() {
    let trust = in_memory();
    assert!(trust.held(ORDERS).is_none());
    let observed = trust.observe(ORDERS, &LOG.note(7), no_proof_expected).unwrap();
    assert_eq!((observed.checkpoint.checkpoint(), observed.progress), (&LOG.checkpoint(7), None));
    assert_eq!(held_size(&trust, ORDERS), Some(7));
    assert_eq!(held_size(&trust, EVENTS), None);
    assert!(
        FakeLog::with_origin(EVENTS).present(&trust, 3).unwrap().progress.is_none(),
        "logs are apart"
    );
}

#[test]
fn without_a_key_nothing_is_verified_and_the_advice_names_the_setting() {
    let disk = new_disk();
    disk.write_file(STATE_PATH, "not even a state file");
    let trust = with_keys(&disk, VerifierKeys::new()).unwrap();
    for outcome in [LOG.present(&trust, 3).map(drop), trust.require_key()] {
        let error = assert_refused(outcome, Code::Unverified);
        assert!(
            error.contains("verifier_key") && error.contains("BLOCKDB_VERIFIER_KEY"),
            "{error}"
        );
    }
    assert!(trust.held(ORDERS).is_none());
    in_memory().require_key().unwrap();
}

#[test]
fn a_larger_checkpoint_is_proven_and_then_stored() {
    let trust = in_memory();
    for size in [1, 2, 3, 64, 65, 1000] {
        LOG.present(&trust, size).unwrap();
        assert_eq!(held_size(&trust, ORDERS), Some(size));
    }
    assert_eq!(LOG.present(&trust, 1001).unwrap().progress, some(Progress::Ahead));
}

#[test]
fn a_smaller_checkpoint_of_the_same_log_does_not_change_the_stored_one() {
    let trust = in_memory();
    LOG.present(&trust, 100).unwrap();
    for size in [1, 64, 99] {
        let observed = LOG.present_prefix(&trust, size).unwrap();
        assert_eq!(observed.progress, some(Progress::Behind));
        assert_eq!(observed.checkpoint.checkpoint().size, size, "what was shown is returned");
        assert_eq!(held_size(&trust, ORDERS), Some(100));
    }
}

#[test]
fn the_empty_log_is_the_beginning_of_every_log_and_no_path_is_asked_for() {
    let trust = in_memory();
    assert_eq!(trust.observe(ORDERS, &LOG.note(0), no_proof_expected).unwrap().progress, None);
    let again = trust.observe(ORDERS, &LOG.note(0), no_proof_expected).unwrap();
    assert_eq!(again.progress, some(Progress::Same));
    let ahead = trust.observe(ORDERS, &LOG.note(5), no_proof_expected).unwrap();
    assert_eq!(ahead.progress, some(Progress::Ahead));
    let behind = trust.observe(ORDERS, &LOG.note(0), no_proof_expected).unwrap();
    assert_eq!((behind.progress, held_size(&trust, ORDERS)), (some(Progress::Behind), Some(5)));
}

#[test]
fn a_rollback_is_refused() {
    let trust = in_memory();
    LOG.present(&trust, 100).unwrap();
    let error = assert_refused(LOG.present(&trust, 90), Code::IntegrityViolation);
    assert!(error.contains("rollback") && error.contains("90") && error.contains("100"), "{error}");
    // A log that was rolled back and has grown again.
    let regrown = LOG.forked(90);
    for size in [91, 99, 101, 200] {
        assert_refused(regrown.present_prefix(&trust, size), Code::IntegrityViolation);
    }
    assert_eq!(held_size(&trust, ORDERS), Some(100));
    assert_eq!(
        LOG.present(&trust, 101).unwrap().progress,
        some(Progress::Ahead),
        "the true one goes on"
    );
}

#[test]
fn two_roots_of_one_size_are_a_fork_without_asking_for_a_path() {
    let trust = in_memory();
    LOG.present(&trust, 50).unwrap();
    let outcome = trust.observe(ORDERS, &LOG.forked(49).note(50), no_proof_expected);
    let error = assert_refused(outcome, Code::IntegrityViolation);
    assert!(error.contains("fork") && error.contains("no evidence is kept"), "{error}");
}

#[test]
fn a_fork_that_is_larger_or_smaller_is_refused_whatever_path_it_gives() {
    let fork = LOG.forked(30);
    for size in [31, 49, 51, 300] {
        let trust = in_memory();
        LOG.present(&trust, 50).unwrap();
        let (old, new) = (size.min(50), size.max(50));
        let paths = [
            Vec::new(),
            consistency_path(&fork, old, new).unwrap(),
            consistency_path(&LOG, old, new).unwrap(),
            vec![[0; 32]; 64],
        ];
        for path in paths {
            let outcome = trust.observe(ORDERS, &fork.note(size), |_, _| Ok(path.clone()));
            assert_refused(outcome, Code::IntegrityViolation);
        }
        assert_eq!(held_size(&trust, ORDERS), Some(50));
    }
}

#[test]
fn a_failed_request_for_a_proof_is_not_evidence_of_a_fork() {
    let disk = new_disk();
    let trust = trust_on_disk(&disk).unwrap();
    LOG.present(&trust, 10).unwrap();
    for code in [Code::Unavailable, Code::Timeout, Code::Corrupt, Code::StorageFailed] {
        let outcome = trust.observe(ORDERS, &LOG.note(20), |_, _| Err(Error::new(code, "down")));
        assert_refused(outcome, code);
    }
    assert_eq!((evidence_files(&disk).len(), held_size(&trust, ORDERS)), (0, Some(10)));
    LOG.present(&trust, 20).unwrap();
}

#[test]
fn a_known_note_is_recognised_without_a_signature_being_verified() {
    let trust = in_memory();
    LOG.present(&trust, 10).unwrap();
    LOG.present(&trust, 20).unwrap();
    let held = trust.held(ORDERS).unwrap();
    let again = trust.observe(ORDERS, held.note(), no_proof_expected).unwrap();
    assert!(Arc::ptr_eq(&again.checkpoint, &held), "the same object");
    // The previously held checkpoint is recognized, and so is the last one shown besides the held one.
    for size in [10, 15] {
        let first = LOG.present_prefix(&trust, size).unwrap();
        let again = trust.observe(ORDERS, &LOG.note(size), no_proof_expected).unwrap();
        assert!(Arc::ptr_eq(&first.checkpoint, &again.checkpoint));
        assert_eq!(again.progress, some(Progress::Behind));
    }
}

#[test]
fn a_note_of_another_log_or_of_a_stranger_is_refused() {
    let trust = in_memory();
    let stranger = key(DATABASE, 9);
    let foreign = key("other.example", 1);
    let outside = FakeLog::with_origin("other.example/x").note_by(3, &[&foreign]);
    let notes = [
        FakeLog::with_origin(EVENTS).note(3),
        LOG.note_by(3, &[&stranger]),
        LOG.note(3).replace("\n3\n", "\n4\n"),
        outside.clone(),
        String::new(),
        "x".repeat(600_000),
    ];
    for note in notes {
        assert_refused(trust.observe(ORDERS, &note, no_proof_expected), Code::IntegrityViolation);
    }
    assert_refused(
        trust.observe("other.example/x", &outside, no_proof_expected),
        Code::IntegrityViolation,
    );
    assert!(trust.held(ORDERS).is_none());
}

#[test]
fn a_path_is_asked_for_once_with_the_sizes_in_their_order() {
    let trust = in_memory();
    LOG.present(&trust, 12).unwrap();
    let requests = Cell::new(Vec::new());
    let show = |size| {
        let outcome = trust.observe(ORDERS, &LOG.note(size), |from, to| {
            let mut all = requests.take();
            all.push((from, to));
            requests.set(all);
            LOG.path(100, from, to)
        });
        outcome.unwrap();
    };
    show(30);
    show(20);
    show(30);
    assert_eq!(requests.take(), [(12, 30), (30, 20)]);
}

#[test]
fn a_rotation_is_followed_while_both_keys_are_configured() {
    let (old, new) = (database_key(), key(DATABASE, 2));
    let disk = new_disk();
    let both = || keys_of([new.verifier(), old.verifier()]);
    let trust = with_keys(&disk, both()).unwrap();
    trust.observe(ORDERS, &LOG.note_by(5, &[&old]), no_proof_expected).unwrap();
    // The log has not grown, and both keys have signed it again. This note replaces the held one.
    let observed =
        trust.observe(ORDERS, &LOG.note_by(5, &[&new, &old]), no_proof_expected).unwrap();
    assert_eq!(observed.progress, some(Progress::Same));
    let only_new = with_keys(&disk, keys_of([new.verifier()])).unwrap();
    assert_eq!(held_size(&only_new, ORDERS), Some(5));
    // A note with fewer signatures for the same leaves is accepted, but not stored.
    let before = state_text(&disk);
    trust.observe(ORDERS, &LOG.note_by(5, &[&new]), no_proof_expected).unwrap();
    assert_eq!(state_text(&disk), before);
    let path = |from, to| LOG.path(9, from, to);
    let observed = trust.observe(ORDERS, &LOG.note_by(9, &[&new]), path).unwrap();
    assert_eq!(observed.progress, some(Progress::Ahead));
}

#[test]
fn a_key_that_was_rotated_and_removed_causes_an_error_with_advice() {
    let disk = new_disk();
    LOG.present(&trust_on_disk(&disk).unwrap(), 5).unwrap();
    let outcome = with_keys(&disk, keys_of([key(DATABASE, 2).verifier()]));
    let error = assert_refused(outcome, Code::IntegrityViolation);
    assert!(error.contains("/home/state line 3"), "{error}");
    assert!(error.contains("rotated") && error.contains("lines 2 to 7"), "{error}");
    // The error's advice works.
    let text = state_text(&disk);
    let kept: Vec<&str> = text
        .lines()
        .enumerate()
        .filter(|(n, _)| !(1..=6).contains(n))
        .map(|(_, line)| line)
        .collect();
    disk.write_file(STATE_PATH, kept.join("\n") + "\n");
    let trust = with_keys(&disk, keys_of([key(DATABASE, 2).verifier()])).unwrap();
    assert!(trust.held(ORDERS).is_none());
}

#[test]
fn a_revoked_key_is_trusted_up_to_its_last_size() {
    let disk = new_disk();
    LOG.present(&trust_on_disk(&disk).unwrap(), 20).unwrap();
    let revoked = |until| keys_of([database_key().verifier().revoked_after(until)]);
    let error = assert_refused(with_keys(&disk, revoked(19)), Code::IntegrityViolation);
    assert!(error.contains("revoked") && error.contains("line 3"), "{error}");
    let trust = with_keys(&disk, revoked(20)).unwrap();
    assert_eq!(held_size(&trust, ORDERS), Some(20));
    assert_eq!(LOG.present_prefix(&trust, 15).unwrap().progress, some(Progress::Behind));
    assert_refused(LOG.present(&trust, 21), Code::IntegrityViolation);
    assert_eq!(
        evidence_files(&disk).len(),
        0,
        "a checkpoint without a valid signature is not evidence"
    );
}

#[test]
fn later_cosignatures_are_stored_and_every_exchange_ends() {
    let disk = new_disk();
    let one = witness(7);
    let two = witness(8);
    let all = [database_key().verifier(), one.verifier(), two.verifier()];
    let trust = with_keys(&disk, keys_of(all)).unwrap();
    let one = std::slice::from_ref(&one);
    let two = std::slice::from_ref(&two);
    let signed = |witnesses: &[SigningKey]| LOG.cosigned(4, witnesses);
    trust.observe(ORDERS, &signed(&[]), no_proof_expected).unwrap();
    trust.observe(ORDERS, &signed(one), no_proof_expected).unwrap();
    assert_eq!(trust.held(ORDERS).unwrap().witnesses().len(), 1);
    let ops = disk.ops();
    for _ in 0..3 {
        trust.observe(ORDERS, &signed(two), no_proof_expected).unwrap();
        trust.observe(ORDERS, &signed(one), no_proof_expected).unwrap();
        trust.observe(ORDERS, &signed(&[]), no_proof_expected).unwrap();
    }
    assert_eq!(disk.ops(), ops, "nothing more was stored");
    assert_eq!(trust.held(ORDERS).unwrap().note(), signed(one));
}

#[test]
fn a_client_remembers_a_bounded_number_of_logs() {
    let contents: StateContents = (0..=TRUST_ORIGINS_MAX)
        .map(|n| (n.to_string(), StateEntry::Foreign(String::from("a\n"))))
        .collect();
    let error = assert_refused(check_capacity(&contents), Code::TooLarge);
    assert!(error.contains("the number of logs"), "{error}");
    let note = "x".repeat(1 << 20);
    let contents: StateContents =
        (0..32).map(|n| (n.to_string(), StateEntry::Foreign(note.clone()))).collect();
    let error = assert_refused(check_capacity(&contents), Code::TooLarge);
    assert!(error.contains("in bytes"), "{error}");
}
