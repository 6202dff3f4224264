//! Tests of the state file: restart, damage, power loss, evidence and format.

use super::*;
use crate::cases::sample;
use crate::disk::replace::temporary_path;
use crate::disk::simulated::{CrashMode, DiskFault};

#[test]
fn verified_checkpoints_are_remembered_after_a_restart() {
    let disk = new_disk();
    let trust = trust_on_disk(&disk).unwrap();
    LOG.present(&trust, 5).unwrap();
    LOG.present(&trust, 9).unwrap();
    FakeLog::with_origin(EVENTS).present(&trust, 2).unwrap();
    drop(trust);
    let trust = trust_on_disk(&disk).unwrap();
    assert_eq!(held_size(&trust, ORDERS), Some(9));
    assert_eq!(held_size(&trust, EVENTS), Some(2));
    let observed = trust.observe(ORDERS, &LOG.note(9), no_proof_expected).unwrap();
    assert_eq!(observed.progress, Some(Progress::Same));
    assert_refused(LOG.present(&trust, 8), Code::IntegrityViolation);
}

#[test]
fn the_written_file_matches_the_documented_example() {
    const DOCUMENT: &str = include_str!("../../../../../docs/internals/format/state.md");
    let example = DOCUMENT.split("```\n").nth(1).unwrap();
    let seed: [u8; 32] = std::array::from_fn(|n| 0x40 + n as u8);
    let shop = SigningKey::from_seed(DATABASE, KeyKind::Log, &seed).unwrap();
    let disk = new_disk();
    disk.write_file(STATE_PATH, example);
    let trust = with_keys(&disk, keys_of([shop.verifier()])).unwrap();
    let note = trust.held(ORDERS).unwrap().note().to_owned();
    let disk = new_disk();
    let trust = with_keys(&disk, keys_of([shop.verifier()])).unwrap();
    trust.observe(ORDERS, &note, no_proof_expected).unwrap();
    assert_eq!(state_text(&disk), example);
    assert_eq!(state_format::rendered_bytes([note.as_str()].into_iter()), example.len() as u64);
    for limit in ["10,000 notes", "33,554,432 bytes", "from 1 to 100", "sixteen times"] {
        assert!(DOCUMENT.contains(limit), "{limit}");
    }
    let limits = (TRUST_ORIGINS_MAX, TRUST_BYTES_MAX, COMPARISONS_MAX);
    assert_eq!(limits, (10_000, 33_554_432, 16));
    assert_eq!(crate::limits::EVIDENCE_FILES_MAX, 100);
}

/// Creates a file with two logs of the database, one of them witnessed, and one log of another operator.
fn three_log_state() -> (SimDisk, VerifierKeys) {
    let disk = new_disk();
    let other = key("other.example", 3);
    let all = [database_key().verifier(), other.verifier(), witness(7).verifier()];
    let trust = with_keys(&disk, keys_of(all)).unwrap();
    trust.observe(ORDERS, &LOG.cosigned(11, &[witness(7), witness(8)]), no_proof_expected).unwrap();
    FakeLog::with_origin(EVENTS).present(&trust, 2).unwrap();
    let note = FakeLog::with_origin("other.example/x").note_by(4, &[&other]);
    trust.observe("other.example/x", &note, no_proof_expected).unwrap();
    (disk, keys_of([database_key().verifier(), witness(7).verifier()]))
}

#[test]
fn every_changed_byte_is_refused_or_changes_nothing() {
    let (disk, keys) = three_log_state();
    let bytes = disk.read_file(STATE_PATH);
    let intact = with_keys(&disk, keys.clone()).unwrap();
    let held_checkpoints = |trust: &Trust| {
        [ORDERS, EVENTS].map(|origin| trust.held(origin).map(|held| held.checkpoint().clone()))
    };
    assert!(held_checkpoints(&intact).iter().all(Option::is_some));
    let mut refusals = 0;
    let mut same = 0;
    for at in sample(5, 0..bytes.len()) {
        for mask in [0x01, 0x02, 0x08, 0x20, 0x80, 0xff] {
            let mut changed = bytes.clone();
            changed[at] ^= mask;
            disk.write_file(STATE_PATH, &changed);
            match with_keys(&disk, keys.clone()) {
                Ok(trust) => {
                    assert_eq!(
                        held_checkpoints(&trust),
                        held_checkpoints(&intact),
                        "byte {at} xor {mask:#x}"
                    );
                    same += 1;
                }
                Err(error) => {
                    let codes = [Code::Corrupt, Code::IntegrityViolation, Code::Unsupported];
                    assert!(codes.contains(&error.code()), "byte {at}: {error}");
                    assert!(error.to_string().contains("/home/state"), "{error}");
                    refusals += 1;
                }
            }
        }
    }
    assert!(refusals > same, "{refusals} refused, {same} the same");
}

#[test]
fn a_truncated_or_extended_file_is_refused() {
    let (disk, keys) = three_log_state();
    let bytes = disk.read_file(STATE_PATH);
    for len in 0..bytes.len() {
        disk.write_file(STATE_PATH, &bytes[..len]);
        assert_refused(with_keys(&disk, keys.clone()), Code::Corrupt);
    }
    disk.write_file(STATE_PATH, [&bytes[..], b"\n"].concat());
    assert_refused(with_keys(&disk, keys.clone()), Code::Corrupt);
}

#[test]
fn syntax_errors_name_the_line_and_the_expected_text() {
    let note = LOG.note(3);
    let event = FakeLog::with_origin(EVENTS).note(3);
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
            format!("blockdb-state 1\ncheckpoint 5\n{note}checkpoint 5\n{event}end\n"),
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
    let forged = LOG.note_by(3, &[&key(DATABASE, 9)]);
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
    let other = key("other.example", 3);
    let trust = with_keys(&disk, keys).unwrap();
    assert!(trust.held("other.example/x").is_none());
    let path = |from, to| LOG.path(20, from, to);
    trust.observe(ORDERS, &LOG.note(20), path).unwrap();
    let theirs = with_keys(&disk, keys_of([other.verifier()])).unwrap();
    assert_eq!(held_size(&theirs, "other.example/x"), Some(4));
    assert_eq!(held_size(&theirs, ORDERS), None);
    // The format of such notes is checked too.
    let unnamed = LOG.note(3).replace("\u{2014} blockdb", "\u{2014} clockdb");
    disk.write_file(
        STATE_PATH,
        state_format::render(state_format::STATE_MAGIC, [unnamed.as_str()].into_iter()),
    );
    let outcome = with_keys(&disk, keys_of([other.verifier()]));
    assert!(assert_refused(outcome, Code::IntegrityViolation).contains("line 3"));
}

/// Shows sizes 1 to 6 of two logs, and stops at the first error. Returns the last accepted size of each.
fn observe_until_error(disk: &SimDisk) -> [u64; 2] {
    let mut acknowledged = [0; 2];
    let Ok(trust) = trust_on_disk(disk) else { return acknowledged };
    for size in 1..=6 {
        for (index, log) in [LOG, FakeLog::with_origin(EVENTS)].iter().enumerate() {
            if let Err(error) = log.present(&trust, size) {
                assert_eq!(error.code(), Code::StorageFailed, "{error}");
                let held = held_size(&trust, log.origin).unwrap_or(0);
                assert_eq!(held, acknowledged[index], "what was not stored is not held");
                return acknowledged;
            }
            acknowledged[index] = size;
        }
    }
    acknowledged
}

#[test]
fn a_power_loss_at_any_operation_leaves_the_acknowledged_state_or_the_next_one() {
    let clean = new_disk();
    let start = clean.ops();
    assert_eq!(observe_until_error(&clean), [6, 6]);
    for op in sample(7, start..=clean.ops()) {
        let disk = new_disk();
        disk.crash_at(op);
        let acknowledged = observe_until_error(&disk);
        for (seed, mode) in (0..).zip(CrashMode::HONEST) {
            let image = disk.crash_image(mode, op * 10 + seed);
            let trust =
                trust_on_disk(&image).unwrap_or_else(|error| panic!("op {op}, {mode:?}: {error}"));
            for (origin, acknowledged) in [ORDERS, EVENTS].iter().zip(acknowledged) {
                let held = held_size(&trust, origin).unwrap_or(0);
                assert!(
                    (acknowledged..=acknowledged + 1).contains(&held),
                    "op {op}: told {acknowledged}, held {held}"
                );
            }
            LOG.present(&trust, 9).unwrap();
            assert_eq!(held_size(&trust_on_disk(&image).unwrap(), ORDERS), Some(9), "it goes on");
        }
    }
}

#[test]
fn a_disk_failure_changes_no_state_and_the_same_call_works_later() {
    let count = {
        let disk = new_disk();
        let trust = trust_on_disk(&disk).unwrap();
        LOG.present(&trust, 3).unwrap();
        let start = disk.ops();
        LOG.present(&trust, 4).unwrap();
        disk.ops() - start
    };
    for op in 0..count {
        for fault in [
            DiskFault::Once(std::io::ErrorKind::Other),
            DiskFault::ShortWrite,
            DiskFault::NoSpace,
            DiskFault::SyncErrorThenClean,
        ] {
            let disk = new_disk();
            let trust = trust_on_disk(&disk).unwrap();
            LOG.present(&trust, 3).unwrap();
            disk.fail_at(disk.ops() + op, fault);
            let failed = LOG.present(&trust, 4);
            if let Err(error) = failed {
                assert!(
                    [Code::StorageFailed, Code::StorageFull].contains(&error.code()),
                    "{error}"
                );
                assert_eq!(held_size(&trust, ORDERS), Some(3), "{fault:?} at {op}");
            }
            disk.clear_faults();
            LOG.present(&trust, 4).unwrap();
            assert_eq!(held_size(&trust, ORDERS), Some(4));
            let image = disk.crash_image(CrashMode::M3, op);
            assert_eq!(
                held_size(&trust_on_disk(&image).unwrap(), ORDERS),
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
    LOG.present(&trust, 50).unwrap();
    let fork = LOG.forked(49);
    for _ in 0..3 {
        let error = assert_refused(fork.present(&trust, 50), Code::IntegrityViolation);
        assert!(error.contains("/home/state.evidence-1"), "{error}");
    }
    assert_eq!(evidence_files(&disk), [Path::new("/home/state.evidence-1")]);
    let text = String::from_utf8(disk.read_file("/home/state.evidence-1")).unwrap();
    let held = LOG.note(50);
    let shown = fork.note(50);
    let expected = format!("blockdb-evidence 1\ncheckpoint 5\n{held}checkpoint 5\n{shown}end\n");
    assert_eq!(text, expected);
    let error = assert_refused(LOG.present(&trust, 40), Code::IntegrityViolation);
    assert!(error.contains("/home/state.evidence-2"), "{error}");
    let image = disk.crash_image(CrashMode::M3, 1);
    assert_eq!(evidence_files(&image).len(), 2, "it is durable");
    assert_eq!(held_size(&trust, ORDERS), Some(50));
}

#[test]
fn evidence_is_bounded_and_a_fork_is_reported_even_if_it_cannot_be_stored() {
    let disk = new_disk();
    let trust = trust_on_disk(&disk).unwrap();
    LOG.present(&trust, 500).unwrap();
    for size in 300..300 + u64::from(crate::limits::EVIDENCE_FILES_MAX) {
        assert_refused(LOG.forked(1).present(&trust, size), Code::IntegrityViolation);
    }
    let error = assert_refused(LOG.forked(1).present(&trust, 2), Code::IntegrityViolation);
    assert!(error.contains("could not be kept"), "{error}");
    assert_eq!(evidence_files(&disk).len(), 100);
    let disk = new_disk();
    let trust = trust_on_disk(&disk).unwrap();
    LOG.present(&trust, 5).unwrap();
    disk.fail_at(disk.ops(), DiskFault::NoSpace);
    let error = assert_refused(LOG.forked(1).present(&trust, 5), Code::IntegrityViolation);
    assert!(error.contains("could not be kept"), "{error}");
}

#[test]
fn the_temporary_file_is_in_the_same_folder_and_contains_the_whole_file_name() {
    assert_eq!(temporary_path(Path::new("a/shop.state")), Path::new("a/shop.state.tmp"));
    let disk = new_disk();
    disk.write_file("/home/state.tmp", "left by a crash");
    LOG.present(&trust_on_disk(&disk).unwrap(), 3).unwrap();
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
            Trust::new(keys_of([database_key().verifier()]), state),
            Code::InvalidArgument,
        );
    }
}
