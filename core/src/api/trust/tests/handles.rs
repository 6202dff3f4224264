//! Tests of several `Trust` handles on one state file, which has the largest verified checkpoint of each log.

use super::*;
use crate::disk::real::RealVfs;

#[test]
fn a_handle_never_moves_the_file_backwards() {
    let disk = new_disk();
    let first_handle = trust_on_disk(&disk).unwrap();
    let second_handle = trust_on_disk(&disk).unwrap();
    ORDERS_LOG.present_checkpoint(&first_handle, 5).unwrap();
    ORDERS_LOG
        .present_checkpoint(&second_handle, 3)
        .expect_err("the log has 3 leaves and cannot prove the 5 of the file");
    let observed = ORDERS_LOG.present_checkpoint_of_longer_log(&second_handle, 3).unwrap();
    assert_eq!(
        observed.progress,
        Some(CheckpointRelation::Behind),
        "the file's checkpoint was found"
    );
    assert_eq!(trusted_tree_size(&second_handle, ORDERS_ORIGIN), Some(5));
    ORDERS_LOG.present_checkpoint(&first_handle, 9).unwrap();
    // The second handle still holds 5, and is shown 7. This is larger than its own checkpoint and smaller
    // than the file's.
    let observed = ORDERS_LOG.present_checkpoint_of_longer_log(&second_handle, 7).unwrap();
    assert_eq!(observed.progress, Some(CheckpointRelation::Behind));
    assert_eq!(
        (
            trusted_tree_size(&second_handle, ORDERS_ORIGIN),
            trusted_tree_size(&trust_on_disk(&disk).unwrap(), ORDERS_ORIGIN)
        ),
        (Some(9), Some(9))
    );
}

#[test]
fn a_handle_that_stores_one_log_undoes_nothing_of_another() {
    let disk = new_disk();
    let events = FakeLog::with_origin(EVENTS_ORIGIN);
    let first_handle = trust_on_disk(&disk).unwrap();
    let second_handle = trust_on_disk(&disk).unwrap();
    ORDERS_LOG.present_checkpoint(&first_handle, 5).unwrap();
    events.present_checkpoint(&first_handle, 5).unwrap();
    ORDERS_LOG.present_checkpoint(&second_handle, 8).unwrap();
    events.present_checkpoint(&first_handle, 6).unwrap();
    let reopened = trust_on_disk(&disk).unwrap();
    assert_eq!(
        (trusted_tree_size(&reopened, ORDERS_ORIGIN), trusted_tree_size(&reopened, EVENTS_ORIGIN)),
        (Some(8), Some(6))
    );
    assert_eq!(
        trusted_tree_size(&first_handle, ORDERS_ORIGIN),
        Some(5),
        "it has not been shown the larger one"
    );
    ORDERS_LOG.present_checkpoint(&first_handle, 8).unwrap();
    assert_eq!(trusted_tree_size(&first_handle, ORDERS_ORIGIN), Some(8));
}

#[test]
fn two_handles_can_store_the_same_checkpoint() {
    let disk = new_disk();
    let first_handle = trust_on_disk(&disk).unwrap();
    let second_handle = trust_on_disk(&disk).unwrap();
    assert_eq!(ORDERS_LOG.present_checkpoint(&first_handle, 5).unwrap().progress, None);
    assert_eq!(
        ORDERS_LOG.present_checkpoint(&second_handle, 5).unwrap().progress,
        Some(CheckpointRelation::Same)
    );
}

#[test]
fn a_fork_between_two_handles_is_found_when_the_second_stores_its_checkpoint() {
    let fork = ORDERS_LOG.forked_at(4);
    for (first_size, second_size) in [(5, 5), (5, 9), (9, 5)] {
        let disk = new_disk();
        let first_handle = trust_on_disk(&disk).unwrap();
        let second_handle = trust_on_disk(&disk).unwrap();
        ORDERS_LOG.present_checkpoint(&first_handle, first_size).unwrap();
        let outcome = fork.present_checkpoint_of_longer_log(&second_handle, second_size);
        let error = assert_refused(outcome, Code::IntegrityViolation);
        assert!(error.contains("state.evidence-1"), "{error}");
        assert_eq!(trusted_tree_size(&second_handle, ORDERS_ORIGIN), None);
        assert_eq!(
            trusted_tree_size(&trust_on_disk(&disk).unwrap(), ORDERS_ORIGIN),
            Some(first_size)
        );
    }
}

#[test]
fn a_fork_of_another_log_is_reported_by_the_next_handle_that_stores() {
    let disk = new_disk();
    let trust = trust_on_disk(&disk).unwrap();
    ORDERS_LOG.present_checkpoint(&trust, 5).unwrap();
    let forked_note = ORDERS_LOG.forked_at(2).signed_checkpoint_note(5);
    disk.write_file(
        STATE_PATH,
        state_format::render(state_format::STATE_MAGIC, [forked_note.as_str()].into_iter()),
    );
    let error = assert_refused(
        FakeLog::with_origin(EVENTS_ORIGIN).present_checkpoint(&trust, 1),
        Code::IntegrityViolation,
    );
    assert!(error.contains("fork") && error.contains("state.evidence-1"), "{error}");
}

#[test]
fn a_file_that_was_damaged_meanwhile_is_not_replaced() {
    let disk = new_disk();
    let trust = trust_on_disk(&disk).unwrap();
    ORDERS_LOG.present_checkpoint(&trust, 5).unwrap();
    disk.write_file(STATE_PATH, "blockdb-state 1\nen");
    assert_refused(ORDERS_LOG.present_checkpoint(&trust, 6), Code::Corrupt);
    assert_eq!(
        (state_text(&disk).as_str(), trusted_tree_size(&trust, ORDERS_ORIGIN)),
        ("blockdb-state 1\nen", Some(5))
    );
}

#[test]
fn a_removed_file_is_made_again_from_what_the_handle_remembers() {
    let disk = new_disk();
    let trust = trust_on_disk(&disk).unwrap();
    ORDERS_LOG.present_checkpoint(&trust, 5).unwrap();
    FakeLog::with_origin(EVENTS_ORIGIN).present_checkpoint(&trust, 2).unwrap();
    disk.unlink(Path::new(STATE_PATH)).unwrap();
    ORDERS_LOG.present_checkpoint(&trust, 6).unwrap();
    let reopened = trust_on_disk(&disk).unwrap();
    assert_eq!(
        (trusted_tree_size(&reopened, ORDERS_ORIGIN), trusted_tree_size(&reopened, EVENTS_ORIGIN)),
        (Some(6), Some(2))
    );
}

#[test]
fn a_lock_that_is_never_released_is_reported_as_unavailable() {
    let disk = new_disk();
    let trust = trust_on_disk(&disk).unwrap();
    let lock = disk.lock(Path::new("/home/state.lock"), "a process that hangs").unwrap();
    let error = assert_refused(ORDERS_LOG.present_checkpoint(&trust, 5), Code::Unavailable);
    assert!(error.contains("a process that hangs"), "{error}");
    drop(lock);
    ORDERS_LOG.present_checkpoint(&trust, 5).unwrap();
}

#[test]
fn a_file_that_keeps_changing_is_reported_as_unavailable() {
    let disk = new_disk();
    let trust = trust_on_disk(&disk).unwrap();
    ORDERS_LOG.present_checkpoint(&trust, 1).unwrap();
    let size = Cell::new(1);
    // The closure supplies a consistency proof between two sizes.
    let outcome = trust.verify_and_remember(
        ORDERS_ORIGIN,
        &ORDERS_LOG.signed_checkpoint_note(900),
        |from, to| {
            size.set(size.get() + 1);
            let note = ORDERS_LOG.signed_checkpoint_note(size.get());
            disk.write_file(
                STATE_PATH,
                state_format::render(state_format::STATE_MAGIC, [note.as_str()].into_iter()),
            );
            ORDERS_LOG.consistency_proof(1000, from, to)
        },
    );
    assert_refused(outcome, Code::Unavailable);
    ORDERS_LOG.present_checkpoint_of_longer_log(&trust, 900).unwrap();
}

#[test]
fn handles_of_many_threads_agree_on_the_largest_checkpoint() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("state");
    let vfs: Arc<dyn Vfs> = Arc::new(RealVfs::new());
    let open = || {
        let state = Some((Arc::clone(&vfs), path.clone()));
        Trust::new(verifier_keys([database_key().verifier()]), state).unwrap()
    };
    let first_handle = open();
    let second_handle = open();
    std::thread::scope(|scope| {
        for (thread_index, trust) in
            [&first_handle, &first_handle, &second_handle, &second_handle].into_iter().enumerate()
        {
            scope.spawn(move || {
                for round in 0..12 {
                    ORDERS_LOG
                        .present_checkpoint_of_longer_log(
                            trust,
                            1 + 4 * round + thread_index as u64,
                        )
                        .unwrap();
                    FakeLog::with_origin(EVENTS_ORIGIN)
                        .present_checkpoint_of_longer_log(trust, 1 + round)
                        .unwrap();
                }
            });
        }
    });
    let reopened = open();
    assert_eq!(
        (trusted_tree_size(&reopened, ORDERS_ORIGIN), trusted_tree_size(&reopened, EVENTS_ORIGIN)),
        (Some(48), Some(12))
    );
    let mut names: Vec<String> =
        vfs.list(dir.path()).unwrap().into_iter().map(|entry| entry.name).collect();
    names.sort();
    assert_eq!(names, ["state", "state.lock"]);
}
