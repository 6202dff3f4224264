//! Tests of the state file: restart, damage, power loss, evidence and format.

use super::*;
use crate::cases::sample_of_cases;
use crate::disk::atomic_replace::temporary_path;
use crate::disk::simulated::{CrashMode, DiskFault};

#[test]
fn verified_checkpoints_are_remembered_after_a_restart() {
    let disk = new_disk();
    let trust = trust_on_disk(&disk).unwrap();
    ORDERS_LOG.present_checkpoint(&trust, 5).unwrap();
    ORDERS_LOG.present_checkpoint(&trust, 9).unwrap();
    FakeLog::with_origin(EVENTS_ORIGIN).present_checkpoint(&trust, 2).unwrap();
    drop(trust);
    let trust = trust_on_disk(&disk).unwrap();
    assert_eq!(trusted_tree_size(&trust, ORDERS_ORIGIN), Some(9));
    assert_eq!(trusted_tree_size(&trust, EVENTS_ORIGIN), Some(2));
    let observed = trust
        .verify_and_remember(
            ORDERS_ORIGIN,
            &ORDERS_LOG.signed_checkpoint_note(9),
            no_proof_expected,
        )
        .unwrap();
    assert_eq!(observed.progress, Some(CheckpointRelation::Same));
    assert_refused(ORDERS_LOG.present_checkpoint(&trust, 8), Code::IntegrityViolation);
}

#[test]
fn the_written_file_matches_the_documented_example() {
    const DOCUMENT: &str = include_str!("../../../../../docs/internals/format/state.md");
    let example = DOCUMENT.split("```\n").nth(1).unwrap();
    let seed: [u8; 32] = std::array::from_fn(|n| 0x40 + n as u8);
    let shop_key = SigningKey::from_seed(DATABASE_KEY_NAME, KeyKind::Log, &seed).unwrap();
    let disk = new_disk();
    disk.write_file(STATE_PATH, example);
    let trust = trust_with_keys(&disk, verifier_keys([shop_key.verifier()])).unwrap();
    let note = trust.remembered_checkpoint(ORDERS_ORIGIN).unwrap().note().to_owned();
    let disk = new_disk();
    let trust = trust_with_keys(&disk, verifier_keys([shop_key.verifier()])).unwrap();
    trust.verify_and_remember(ORDERS_ORIGIN, &note, no_proof_expected).unwrap();
    assert_eq!(state_text(&disk), example);
    assert_eq!(state_format::rendered_bytes([note.as_str()].into_iter()), example.len() as u64);
    for limit in ["10,000 notes", "33,554,432 bytes", "from 1 to 100", "sixteen times"] {
        assert!(DOCUMENT.contains(limit), "{limit}");
    }
    let limits = (TRUST_ORIGINS_MAX, TRUST_BYTES_MAX, CHECKPOINT_COMPARISON_ATTEMPTS_MAX);
    assert_eq!(limits, (10_000, 33_554_432, 16));
    assert_eq!(crate::limits::EVIDENCE_FILES_MAX, 100);
}

/// Creates a file with two logs of the database, one of them witnessed, and one log of another operator.
fn three_log_state() -> (SimDisk, VerifierKeys) {
    let disk = new_disk();
    let other_key = log_key("other.example", 3);
    let all = [database_key().verifier(), other_key.verifier(), witness_key(7).verifier()];
    let trust = trust_with_keys(&disk, verifier_keys(all)).unwrap();
    trust
        .verify_and_remember(
            ORDERS_ORIGIN,
            &ORDERS_LOG.cosigned_note(11, &[witness_key(7), witness_key(8)]),
            no_proof_expected,
        )
        .unwrap();
    FakeLog::with_origin(EVENTS_ORIGIN).present_checkpoint(&trust, 2).unwrap();
    let note = FakeLog::with_origin("other.example/x").note_signed_by(4, &[&other_key]);
    trust.verify_and_remember("other.example/x", &note, no_proof_expected).unwrap();
    (disk, verifier_keys([database_key().verifier(), witness_key(7).verifier()]))
}

#[test]
fn every_changed_byte_is_refused_or_changes_nothing() {
    let (disk, keys) = three_log_state();
    let bytes = disk.read_file(STATE_PATH);
    let intact = trust_with_keys(&disk, keys.clone()).unwrap();
    let held_checkpoints = |trust: &Trust| {
        [ORDERS_ORIGIN, EVENTS_ORIGIN]
            .map(|origin| trust.remembered_checkpoint(origin).map(|held| held.checkpoint().clone()))
    };
    assert!(held_checkpoints(&intact).iter().all(Option::is_some));
    let mut refused_count = 0;
    let mut unchanged_count = 0;
    // A normal run tries every fifth offset, and a soak all of them.
    for offset in sample_of_cases(5, 0..bytes.len()) {
        for mask in [0x01, 0x02, 0x08, 0x20, 0x80, 0xff] {
            let mut changed = bytes.clone();
            changed[offset] ^= mask;
            disk.write_file(STATE_PATH, &changed);
            match trust_with_keys(&disk, keys.clone()) {
                Ok(trust) => {
                    assert_eq!(
                        held_checkpoints(&trust),
                        held_checkpoints(&intact),
                        "byte {offset} xor {mask:#x}"
                    );
                    unchanged_count += 1;
                }
                Err(error) => {
                    let codes = [Code::Corrupt, Code::IntegrityViolation, Code::Unsupported];
                    assert!(codes.contains(&error.code()), "byte {offset}: {error}");
                    assert!(error.to_string().contains("/home/state"), "{error}");
                    refused_count += 1;
                }
            }
        }
    }
    assert!(refused_count > unchanged_count, "{refused_count} refused, {unchanged_count} the same");
}

#[test]
fn a_truncated_or_extended_file_is_refused() {
    let (disk, keys) = three_log_state();
    let bytes = disk.read_file(STATE_PATH);
    for len in 0..bytes.len() {
        disk.write_file(STATE_PATH, &bytes[..len]);
        assert_refused(trust_with_keys(&disk, keys.clone()), Code::Corrupt);
    }
    disk.write_file(STATE_PATH, [&bytes[..], b"\n"].concat());
    assert_refused(trust_with_keys(&disk, keys.clone()), Code::Corrupt);
}

#[test]
fn syntax_errors_name_the_line_and_the_expected_text() {
    let note = ORDERS_LOG.signed_checkpoint_note(3);
    let events_note = FakeLog::with_origin(EVENTS_ORIGIN).signed_checkpoint_note(3);
    let cases = [
        ("".to_owned(), "line 1: the file ends, expected a header"),
        ("hello\nend\n".to_owned(), "line 1: not a state file"),
        ("blockdb-state 01\nend\n".to_owned(), "line 1: not a state file"),
        ("blockdb-state 0\nend\n".to_owned(), "line 1: not a state file"),
        ("blockdb-state 1\r\nend\n".to_owned(), "line 1: not a state file"),
        ("blockdb-state 1\n".to_owned(), "line 2: the file ends, expected a line `end`"),
        ("blockdb-state 1\nend".to_owned(), "line 2: the line has no newline"),
        ("blockdb-state 1\nend\n\n".to_owned(), "line 2: unexpected text after"),
        ("blockdb-state 1\ncheckpoint 0\nend\n".to_owned(), "line 2: a checkpoint must have"),
        ("blockdb-state 1\ncheckpoint +5\nend\n".to_owned(), "line 2: expected `checkpoint`"),
        (
            "blockdb-state 1\ncheckpoint 18446744073709551615\nend\n".to_owned(),
            "line 4: the file ends, expected the rest of a checkpoint",
        ),
        (
            format!("blockdb-state 1\ncheckpoint 4\n{note}end\n"),
            "line 7: expected `checkpoint` and a number",
        ),
        (
            format!("blockdb-state 1\ncheckpoint 5\n{note}checkpoint 5\n{events_note}end\n"),
            "line 13: the checkpoints are not in the order",
        ),
        (
            format!("blockdb-state 1\ncheckpoint 5\n{note}checkpoint 5\n{note}end\n"),
            "line 13: the checkpoints are not in the order",
        ),
    ];
    for (text, expected) in cases {
        let disk = new_disk();
        disk.write_file(STATE_PATH, &text);
        let error = assert_refused(trust_on_disk(&disk), Code::Corrupt);
        assert!(
            error.contains(expected) && error.contains("/home/state at byte"),
            "{text:?}: {error}"
        );
    }
    let disk = new_disk();
    disk.write_file(STATE_PATH, b"blockdb-state 1\n\xff\nend\n");
    assert!(assert_refused(trust_on_disk(&disk), Code::Corrupt).contains("line 2 is not UTF-8"));
    disk.write_file(STATE_PATH, "blockdb-state 2\nwhatever a newer version has");
    assert!(assert_refused(trust_on_disk(&disk), Code::Unsupported).contains("/home/state"));
    disk.write_file(STATE_PATH, vec![b'x'; TRUST_BYTES_MAX as usize + 1]);
    assert!(assert_refused(trust_on_disk(&disk), Code::TooLarge).contains("/home/state"));
}

#[test]
fn a_checkpoint_without_a_trusted_signature_is_refused_with_file_and_line() {
    let disk = new_disk();
    let forged = ORDERS_LOG.note_signed_by(3, &[&log_key(DATABASE_KEY_NAME, 9)]);
    disk.write_file(
        STATE_PATH,
        state_format::render(state_format::STATE_MAGIC, [forged.as_str()].into_iter()),
    );
    let error = assert_refused(trust_on_disk(&disk), Code::IntegrityViolation);
    assert!(error.contains("/home/state line 3") && error.contains("no configured key"), "{error}");
}

#[test]
fn logs_without_a_configured_key_are_kept_unchanged_and_not_trusted() {
    let (disk, keys) = three_log_state();
    let other_key = log_key("other.example", 3);
    let trust = trust_with_keys(&disk, keys).unwrap();
    assert!(trust.remembered_checkpoint("other.example/x").is_none());
    let fetch_proof = |from, to| ORDERS_LOG.consistency_proof(20, from, to);
    trust
        .verify_and_remember(ORDERS_ORIGIN, &ORDERS_LOG.signed_checkpoint_note(20), fetch_proof)
        .unwrap();
    let other_trust = trust_with_keys(&disk, verifier_keys([other_key.verifier()])).unwrap();
    assert_eq!(trusted_tree_size(&other_trust, "other.example/x"), Some(4));
    assert_eq!(trusted_tree_size(&other_trust, ORDERS_ORIGIN), None);
    // The format of such notes is checked too.
    let misnamed_note =
        ORDERS_LOG.signed_checkpoint_note(3).replace("\u{2014} blockdb", "\u{2014} clockdb");
    disk.write_file(
        STATE_PATH,
        state_format::render(state_format::STATE_MAGIC, [misnamed_note.as_str()].into_iter()),
    );
    let outcome = trust_with_keys(&disk, verifier_keys([other_key.verifier()]));
    assert!(assert_refused(outcome, Code::IntegrityViolation).contains("line 3"));
}

/// Shows sizes 1 to 6 of two logs, and stops at the first error. Returns the last accepted size of each.
fn observe_until_error(disk: &SimDisk) -> [u64; 2] {
    let mut acknowledged = [0; 2];
    let Ok(trust) = trust_on_disk(disk) else { return acknowledged };
    for size in 1..=6 {
        for (index, log) in [ORDERS_LOG, FakeLog::with_origin(EVENTS_ORIGIN)].iter().enumerate() {
            if let Err(error) = log.present_checkpoint(&trust, size) {
                assert_eq!(error.code(), Code::StorageFailed, "{error}");
                let trusted_size = trusted_tree_size(&trust, log.origin).unwrap_or(0);
                assert_eq!(trusted_size, acknowledged[index], "what was not stored is not held");
                return acknowledged;
            }
            acknowledged[index] = size;
        }
    }
    acknowledged
}

#[test]
fn a_power_loss_at_any_operation_leaves_the_acknowledged_state_or_the_next_one() {
    let fault_free_disk = new_disk();
    let first_op = fault_free_disk.op_count();
    assert_eq!(observe_until_error(&fault_free_disk), [6, 6]);
    for op in sample_of_cases(7, first_op..=fault_free_disk.op_count()) {
        let disk = new_disk();
        disk.crash_at_op(op);
        let acknowledged = observe_until_error(&disk);
        for (seed, mode) in (0..).zip(CrashMode::WITH_RELIABLE_SYNC) {
            let image = disk.crash_image(mode, op * 10 + seed);
            let trust =
                trust_on_disk(&image).unwrap_or_else(|error| panic!("op {op}, {mode:?}: {error}"));
            for (origin, acknowledged) in [ORDERS_ORIGIN, EVENTS_ORIGIN].iter().zip(acknowledged) {
                let trusted_size = trusted_tree_size(&trust, origin).unwrap_or(0);
                assert!(
                    (acknowledged..=acknowledged + 1).contains(&trusted_size),
                    "op {op}: told {acknowledged}, held {trusted_size}"
                );
            }
            ORDERS_LOG.present_checkpoint(&trust, 9).unwrap();
            assert_eq!(
                trusted_tree_size(&trust_on_disk(&image).unwrap(), ORDERS_ORIGIN),
                Some(9),
                "it goes on"
            );
        }
    }
}

#[test]
fn a_disk_failure_changes_no_state_and_the_same_call_works_later() {
    let op_count = {
        let disk = new_disk();
        let trust = trust_on_disk(&disk).unwrap();
        ORDERS_LOG.present_checkpoint(&trust, 3).unwrap();
        let start = disk.op_count();
        ORDERS_LOG.present_checkpoint(&trust, 4).unwrap();
        disk.op_count() - start
    };
    for op in 0..op_count {
        for fault in [
            DiskFault::Once(std::io::ErrorKind::Other),
            DiskFault::ShortWrite,
            DiskFault::NoSpace,
            DiskFault::SyncErrorThenDataLoss,
        ] {
            let disk = new_disk();
            let trust = trust_on_disk(&disk).unwrap();
            ORDERS_LOG.present_checkpoint(&trust, 3).unwrap();
            disk.fail_at_op(disk.op_count() + op, fault);
            let result = ORDERS_LOG.present_checkpoint(&trust, 4);
            if let Err(error) = result {
                assert!(
                    [Code::StorageFailed, Code::StorageFull].contains(&error.code()),
                    "{error}"
                );
                assert_eq!(trusted_tree_size(&trust, ORDERS_ORIGIN), Some(3), "{fault:?} at {op}");
            }
            disk.clear_faults();
            ORDERS_LOG.present_checkpoint(&trust, 4).unwrap();
            assert_eq!(trusted_tree_size(&trust, ORDERS_ORIGIN), Some(4));
            let image = disk.crash_image(CrashMode::LostDirEntries, op);
            assert_eq!(
                trusted_tree_size(&trust_on_disk(&image).unwrap(), ORDERS_ORIGIN),
                Some(4),
                "{fault:?} at {op}"
            );
        }
    }
}

#[test]
fn evidence_holds_both_notes_once_and_the_error_names_it() {
    let disk = new_disk();
    let trust = trust_on_disk(&disk).unwrap();
    ORDERS_LOG.present_checkpoint(&trust, 50).unwrap();
    let fork = ORDERS_LOG.forked_at(49);
    for _ in 0..3 {
        let error = assert_refused(fork.present_checkpoint(&trust, 50), Code::IntegrityViolation);
        assert!(error.contains("/home/state.evidence-1"), "{error}");
    }
    assert_eq!(evidence_files(&disk), [Path::new("/home/state.evidence-1")]);
    let text = String::from_utf8(disk.read_file("/home/state.evidence-1")).unwrap();
    let trusted_note = ORDERS_LOG.signed_checkpoint_note(50);
    let forked_note = fork.signed_checkpoint_note(50);
    let expected =
        format!("blockdb-evidence 1\ncheckpoint 5\n{trusted_note}checkpoint 5\n{forked_note}end\n");
    assert_eq!(text, expected);
    let error = assert_refused(ORDERS_LOG.present_checkpoint(&trust, 40), Code::IntegrityViolation);
    assert!(error.contains("/home/state.evidence-2"), "{error}");
    let image = disk.crash_image(CrashMode::LostDirEntries, 1);
    assert_eq!(evidence_files(&image).len(), 2, "it is durable");
    assert_eq!(trusted_tree_size(&trust, ORDERS_ORIGIN), Some(50));
}

#[test]
fn evidence_is_bounded_and_a_fork_is_reported_even_if_it_cannot_be_stored() {
    let disk = new_disk();
    let trust = trust_on_disk(&disk).unwrap();
    ORDERS_LOG.present_checkpoint(&trust, 500).unwrap();
    for size in 300..300 + u64::from(crate::limits::EVIDENCE_FILES_MAX) {
        assert_refused(
            ORDERS_LOG.forked_at(1).present_checkpoint(&trust, size),
            Code::IntegrityViolation,
        );
    }
    let error = assert_refused(
        ORDERS_LOG.forked_at(1).present_checkpoint(&trust, 2),
        Code::IntegrityViolation,
    );
    assert!(error.contains("could not be kept"), "{error}");
    assert_eq!(evidence_files(&disk).len(), 100);
    let disk = new_disk();
    let trust = trust_on_disk(&disk).unwrap();
    ORDERS_LOG.present_checkpoint(&trust, 5).unwrap();
    disk.fail_at_op(disk.op_count(), DiskFault::NoSpace);
    let error = assert_refused(
        ORDERS_LOG.forked_at(1).present_checkpoint(&trust, 5),
        Code::IntegrityViolation,
    );
    assert!(error.contains("could not be kept"), "{error}");
}

#[test]
fn the_temporary_file_is_in_the_same_folder_and_contains_the_whole_file_name() {
    assert_eq!(temporary_path(Path::new("a/shop.state")), Path::new("a/shop.state.tmp"));
    let disk = new_disk();
    disk.write_file("/home/state.tmp", "left by a crash");
    ORDERS_LOG.present_checkpoint(&trust_on_disk(&disk).unwrap(), 3).unwrap();
    assert_eq!(
        disk.files().len(),
        3,
        "the file, its lock and the folder's own: {:?}",
        disk.files()
    );
}

#[test]
fn a_state_that_names_no_file_is_an_invalid_argument() {
    let vfs: Arc<dyn Vfs> = Arc::new(new_disk());
    for path in ["", "/", "a/.."] {
        let state = Some((Arc::clone(&vfs), PathBuf::from(path)));
        assert_refused(
            Trust::new(verifier_keys([database_key().verifier()]), state),
            Code::InvalidArgument,
        );
    }
}
