//! Tests of a single `Trust` handle: which checkpoints it accepts and refuses, and what this costs.

use super::*;

fn some<T>(value: T) -> Option<T> {
    Some(value)
}

#[test]
fn the_first_checkpoint_of_a_log_is_held() {
    let trust = trust_in_memory();
    assert!(trust.remembered_checkpoint(ORDERS_ORIGIN).is_none());
    let observed = trust
        .verify_and_remember(
            ORDERS_ORIGIN,
            &ORDERS_LOG.signed_checkpoint_note(7),
            no_proof_expected,
        )
        .unwrap();
    assert_eq!(
        (observed.checkpoint.checkpoint(), observed.progress),
        (&ORDERS_LOG.checkpoint(7), None)
    );
    assert_eq!(trusted_tree_size(&trust, ORDERS_ORIGIN), Some(7));
    assert_eq!(trusted_tree_size(&trust, EVENTS_ORIGIN), None);
    assert!(
        FakeLog::with_origin(EVENTS_ORIGIN)
            .present_checkpoint(&trust, 3)
            .unwrap()
            .progress
            .is_none(),
        "logs are apart"
    );
}

#[test]
fn without_a_key_nothing_is_verified_and_the_advice_names_the_setting() {
    let disk = new_disk();
    disk.write_file(STATE_PATH, "not even a state file");
    let trust = trust_with_keys(&disk, VerifierKeys::new()).unwrap();
    for outcome in [ORDERS_LOG.present_checkpoint(&trust, 3).map(drop), trust.require_key()] {
        let error = assert_refused(outcome, Code::Unverified);
        assert!(
            error.contains("verifier_key") && error.contains("BLOCKDB_VERIFIER_KEY"),
            "{error}"
        );
    }
    assert!(trust.remembered_checkpoint(ORDERS_ORIGIN).is_none());
    trust_in_memory().require_key().unwrap();
}

#[test]
fn a_larger_checkpoint_is_proven_and_then_stored() {
    let trust = trust_in_memory();
    for size in [1, 2, 3, 64, 65, 1000] {
        ORDERS_LOG.present_checkpoint(&trust, size).unwrap();
        assert_eq!(trusted_tree_size(&trust, ORDERS_ORIGIN), Some(size));
    }
    assert_eq!(
        ORDERS_LOG.present_checkpoint(&trust, 1001).unwrap().progress,
        some(CheckpointRelation::Ahead)
    );
}

#[test]
fn a_smaller_checkpoint_of_the_same_log_does_not_change_the_stored_one() {
    let trust = trust_in_memory();
    ORDERS_LOG.present_checkpoint(&trust, 100).unwrap();
    for size in [1, 64, 99] {
        let observed = ORDERS_LOG.present_checkpoint_of_longer_log(&trust, size).unwrap();
        assert_eq!(observed.progress, some(CheckpointRelation::Behind));
        assert_eq!(observed.checkpoint.checkpoint().size, size, "what was shown is returned");
        assert_eq!(trusted_tree_size(&trust, ORDERS_ORIGIN), Some(100));
    }
}

#[test]
fn the_empty_log_is_the_beginning_of_every_log_and_no_path_is_asked_for() {
    let trust = trust_in_memory();
    assert_eq!(
        trust
            .verify_and_remember(
                ORDERS_ORIGIN,
                &ORDERS_LOG.signed_checkpoint_note(0),
                no_proof_expected
            )
            .unwrap()
            .progress,
        None
    );
    let repeated = trust
        .verify_and_remember(
            ORDERS_ORIGIN,
            &ORDERS_LOG.signed_checkpoint_note(0),
            no_proof_expected,
        )
        .unwrap();
    assert_eq!(repeated.progress, some(CheckpointRelation::Same));
    let ahead = trust
        .verify_and_remember(
            ORDERS_ORIGIN,
            &ORDERS_LOG.signed_checkpoint_note(5),
            no_proof_expected,
        )
        .unwrap();
    assert_eq!(ahead.progress, some(CheckpointRelation::Ahead));
    let behind = trust
        .verify_and_remember(
            ORDERS_ORIGIN,
            &ORDERS_LOG.signed_checkpoint_note(0),
            no_proof_expected,
        )
        .unwrap();
    assert_eq!(
        (behind.progress, trusted_tree_size(&trust, ORDERS_ORIGIN)),
        (some(CheckpointRelation::Behind), Some(5))
    );
}

#[test]
fn a_rollback_is_refused() {
    let trust = trust_in_memory();
    ORDERS_LOG.present_checkpoint(&trust, 100).unwrap();
    let error = assert_refused(ORDERS_LOG.present_checkpoint(&trust, 90), Code::IntegrityViolation);
    assert!(error.contains("rollback") && error.contains("90") && error.contains("100"), "{error}");
    // A log that was rolled back and has grown again.
    let regrown = ORDERS_LOG.forked_at(90);
    for size in [91, 99, 101, 200] {
        assert_refused(
            regrown.present_checkpoint_of_longer_log(&trust, size),
            Code::IntegrityViolation,
        );
    }
    assert_eq!(trusted_tree_size(&trust, ORDERS_ORIGIN), Some(100));
    assert_eq!(
        ORDERS_LOG.present_checkpoint(&trust, 101).unwrap().progress,
        some(CheckpointRelation::Ahead),
        "the true one goes on"
    );
}

#[test]
fn two_roots_of_one_size_are_a_fork_without_asking_for_a_path() {
    let trust = trust_in_memory();
    ORDERS_LOG.present_checkpoint(&trust, 50).unwrap();
    let outcome = trust.verify_and_remember(
        ORDERS_ORIGIN,
        &ORDERS_LOG.forked_at(49).signed_checkpoint_note(50),
        no_proof_expected,
    );
    let error = assert_refused(outcome, Code::IntegrityViolation);
    assert!(error.contains("fork") && error.contains("no evidence is kept"), "{error}");
}

#[test]
fn a_fork_that_is_larger_or_smaller_is_refused_whatever_path_it_gives() {
    let fork = ORDERS_LOG.forked_at(30);
    for size in [31, 49, 51, 300] {
        let trust = trust_in_memory();
        ORDERS_LOG.present_checkpoint(&trust, 50).unwrap();
        let (old_size, new_size) = (size.min(50), size.max(50));
        let paths = [
            Vec::new(),
            consistency_path(&fork, old_size, new_size).unwrap(),
            consistency_path(&ORDERS_LOG, old_size, new_size).unwrap(),
            vec![[0; 32]; 64],
        ];
        for path in paths {
            let outcome = trust.verify_and_remember(
                ORDERS_ORIGIN,
                &fork.signed_checkpoint_note(size),
                |_, _| Ok(path.clone()),
            );
            assert_refused(outcome, Code::IntegrityViolation);
        }
        assert_eq!(trusted_tree_size(&trust, ORDERS_ORIGIN), Some(50));
    }
}

#[test]
fn a_failed_request_for_a_proof_is_not_evidence_of_a_fork() {
    let disk = new_disk();
    let trust = trust_on_disk(&disk).unwrap();
    ORDERS_LOG.present_checkpoint(&trust, 10).unwrap();
    for code in [Code::Unavailable, Code::Timeout, Code::Corrupt, Code::StorageFailed] {
        let outcome = trust.verify_and_remember(
            ORDERS_ORIGIN,
            &ORDERS_LOG.signed_checkpoint_note(20),
            |_, _| Err(Error::new(code, "down")),
        );
        assert_refused(outcome, code);
    }
    assert_eq!(
        (evidence_files(&disk).len(), trusted_tree_size(&trust, ORDERS_ORIGIN)),
        (0, Some(10))
    );
    ORDERS_LOG.present_checkpoint(&trust, 20).unwrap();
}

#[test]
fn a_known_note_is_recognised_without_a_signature_being_verified() {
    let trust = trust_in_memory();
    ORDERS_LOG.present_checkpoint(&trust, 10).unwrap();
    ORDERS_LOG.present_checkpoint(&trust, 20).unwrap();
    let trusted = trust.remembered_checkpoint(ORDERS_ORIGIN).unwrap();
    let repeated =
        trust.verify_and_remember(ORDERS_ORIGIN, trusted.note(), no_proof_expected).unwrap();
    assert!(Arc::ptr_eq(&repeated.checkpoint, &trusted), "the same object");
    // The previously held checkpoint is recognized, and so is the last one shown besides the held one.
    for size in [10, 15] {
        let first = ORDERS_LOG.present_checkpoint_of_longer_log(&trust, size).unwrap();
        let repeated = trust
            .verify_and_remember(
                ORDERS_ORIGIN,
                &ORDERS_LOG.signed_checkpoint_note(size),
                no_proof_expected,
            )
            .unwrap();
        assert!(Arc::ptr_eq(&first.checkpoint, &repeated.checkpoint));
        assert_eq!(repeated.progress, some(CheckpointRelation::Behind));
    }
}

#[test]
fn a_note_of_another_log_or_of_a_stranger_is_refused() {
    let trust = trust_in_memory();
    let untrusted_key = log_key(DATABASE_KEY_NAME, 9);
    let foreign_key = log_key("other.example", 1);
    let foreign_note = FakeLog::with_origin("other.example/x").note_signed_by(3, &[&foreign_key]);
    let notes = [
        FakeLog::with_origin(EVENTS_ORIGIN).signed_checkpoint_note(3),
        ORDERS_LOG.note_signed_by(3, &[&untrusted_key]),
        ORDERS_LOG.signed_checkpoint_note(3).replace("\n3\n", "\n4\n"),
        foreign_note.clone(),
        String::new(),
        "x".repeat(600_000),
    ];
    for note in notes {
        assert_refused(
            trust.verify_and_remember(ORDERS_ORIGIN, &note, no_proof_expected),
            Code::IntegrityViolation,
        );
    }
    assert_refused(
        trust.verify_and_remember("other.example/x", &foreign_note, no_proof_expected),
        Code::IntegrityViolation,
    );
    assert!(trust.remembered_checkpoint(ORDERS_ORIGIN).is_none());
}

#[test]
fn a_path_is_asked_for_once_with_the_sizes_in_their_order() {
    let trust = trust_in_memory();
    ORDERS_LOG.present_checkpoint(&trust, 12).unwrap();
    let requests = Cell::new(Vec::new());
    let observe_size = |size| {
        let outcome = trust.verify_and_remember(
            ORDERS_ORIGIN,
            &ORDERS_LOG.signed_checkpoint_note(size),
            |from, to| {
                let mut all = requests.take();
                all.push((from, to));
                requests.set(all);
                // The first argument is the size of the whole log.
                ORDERS_LOG.consistency_proof(100, from, to)
            },
        );
        outcome.unwrap();
    };
    observe_size(30);
    observe_size(20);
    observe_size(30);
    assert_eq!(requests.take(), [(12, 30), (30, 20)]);
}

#[test]
fn a_rotation_is_followed_while_both_keys_are_configured() {
    let (old_key, new_key) = (database_key(), log_key(DATABASE_KEY_NAME, 2));
    let disk = new_disk();
    let both_keys = || verifier_keys([new_key.verifier(), old_key.verifier()]);
    let trust = trust_with_keys(&disk, both_keys()).unwrap();
    trust
        .verify_and_remember(
            ORDERS_ORIGIN,
            &ORDERS_LOG.note_signed_by(5, &[&old_key]),
            no_proof_expected,
        )
        .unwrap();
    // The log has not grown, and both keys have signed it again. This note replaces the held one.
    let observed = trust
        .verify_and_remember(
            ORDERS_ORIGIN,
            &ORDERS_LOG.note_signed_by(5, &[&new_key, &old_key]),
            no_proof_expected,
        )
        .unwrap();
    assert_eq!(observed.progress, some(CheckpointRelation::Same));
    let only_new = trust_with_keys(&disk, verifier_keys([new_key.verifier()])).unwrap();
    assert_eq!(trusted_tree_size(&only_new, ORDERS_ORIGIN), Some(5));
    // A note with fewer signatures for the same leaves is accepted, but not stored.
    let text_before = state_text(&disk);
    trust
        .verify_and_remember(
            ORDERS_ORIGIN,
            &ORDERS_LOG.note_signed_by(5, &[&new_key]),
            no_proof_expected,
        )
        .unwrap();
    assert_eq!(state_text(&disk), text_before);
    let fetch_proof = |from, to| ORDERS_LOG.consistency_proof(9, from, to);
    let observed = trust
        .verify_and_remember(ORDERS_ORIGIN, &ORDERS_LOG.note_signed_by(9, &[&new_key]), fetch_proof)
        .unwrap();
    assert_eq!(observed.progress, some(CheckpointRelation::Ahead));
}

#[test]
fn a_key_that_was_rotated_and_removed_causes_an_error_with_advice() {
    let disk = new_disk();
    ORDERS_LOG.present_checkpoint(&trust_on_disk(&disk).unwrap(), 5).unwrap();
    let outcome = trust_with_keys(&disk, verifier_keys([log_key(DATABASE_KEY_NAME, 2).verifier()]));
    let error = assert_refused(outcome, Code::IntegrityViolation);
    assert!(error.contains("/home/state line 3"), "{error}");
    assert!(error.contains("rotated") && error.contains("lines 2 to 7"), "{error}");
    // The error's advice works.
    let text = state_text(&disk);
    let remaining_lines: Vec<&str> = text
        .lines()
        .enumerate()
        .filter(|(n, _)| !(1..=6).contains(n))
        .map(|(_, line)| line)
        .collect();
    disk.write_file(STATE_PATH, remaining_lines.join("\n") + "\n");
    let trust =
        trust_with_keys(&disk, verifier_keys([log_key(DATABASE_KEY_NAME, 2).verifier()])).unwrap();
    assert!(trust.remembered_checkpoint(ORDERS_ORIGIN).is_none());
}

#[test]
fn a_revoked_key_is_trusted_up_to_its_last_size() {
    let disk = new_disk();
    ORDERS_LOG.present_checkpoint(&trust_on_disk(&disk).unwrap(), 20).unwrap();
    let keys_revoked_after =
        |until| verifier_keys([database_key().verifier().revoked_after(until)]);
    let error =
        assert_refused(trust_with_keys(&disk, keys_revoked_after(19)), Code::IntegrityViolation);
    assert!(error.contains("revoked") && error.contains("line 3"), "{error}");
    let trust = trust_with_keys(&disk, keys_revoked_after(20)).unwrap();
    assert_eq!(trusted_tree_size(&trust, ORDERS_ORIGIN), Some(20));
    assert_eq!(
        ORDERS_LOG.present_checkpoint_of_longer_log(&trust, 15).unwrap().progress,
        some(CheckpointRelation::Behind)
    );
    assert_refused(ORDERS_LOG.present_checkpoint(&trust, 21), Code::IntegrityViolation);
    assert_eq!(
        evidence_files(&disk).len(),
        0,
        "a checkpoint without a valid signature is not evidence"
    );
}

#[test]
fn later_cosignatures_are_stored_and_every_exchange_ends() {
    let disk = new_disk();
    let first_witness = witness_key(7);
    let second_witness = witness_key(8);
    let all_keys = [database_key().verifier(), first_witness.verifier(), second_witness.verifier()];
    let trust = trust_with_keys(&disk, verifier_keys(all_keys)).unwrap();
    let first_witness = std::slice::from_ref(&first_witness);
    let second_witness = std::slice::from_ref(&second_witness);
    let note_cosigned_by = |witnesses: &[SigningKey]| ORDERS_LOG.cosigned_note(4, witnesses);
    trust.verify_and_remember(ORDERS_ORIGIN, &note_cosigned_by(&[]), no_proof_expected).unwrap();
    trust
        .verify_and_remember(ORDERS_ORIGIN, &note_cosigned_by(first_witness), no_proof_expected)
        .unwrap();
    assert_eq!(trust.remembered_checkpoint(ORDERS_ORIGIN).unwrap().witnesses().len(), 1);
    let ops_before = disk.op_count();
    for _ in 0..3 {
        trust
            .verify_and_remember(
                ORDERS_ORIGIN,
                &note_cosigned_by(second_witness),
                no_proof_expected,
            )
            .unwrap();
        trust
            .verify_and_remember(ORDERS_ORIGIN, &note_cosigned_by(first_witness), no_proof_expected)
            .unwrap();
        trust
            .verify_and_remember(ORDERS_ORIGIN, &note_cosigned_by(&[]), no_proof_expected)
            .unwrap();
    }
    assert_eq!(disk.op_count(), ops_before, "nothing more was stored");
    assert_eq!(
        trust.remembered_checkpoint(ORDERS_ORIGIN).unwrap().note(),
        note_cosigned_by(first_witness)
    );
}

#[test]
fn a_client_remembers_a_bounded_number_of_logs() {
    let contents: StateContents = (0..=TRUST_ORIGINS_MAX)
        .map(|n| (n.to_string(), StateEntry::WithoutTrustedKey(String::from("a\n"))))
        .collect();
    let error = assert_refused(check_capacity(&contents), Code::TooLarge);
    assert!(error.contains("the number of logs"), "{error}");
    let note = "x".repeat(1 << 20);
    let contents: StateContents =
        (0..32).map(|n| (n.to_string(), StateEntry::WithoutTrustedKey(note.clone()))).collect();
    let error = assert_refused(check_capacity(&contents), Code::TooLarge);
    assert!(error.contains("in bytes"), "{error}");
}
