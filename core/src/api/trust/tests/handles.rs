//! Tests of several handles on one file.

use super::*;
use crate::disk::real::RealVfs;

#[test]
fn a_handle_never_moves_the_file_backwards() {
    let disk = new_disk();
    let one = trust_on_disk(&disk).unwrap();
    let two = trust_on_disk(&disk).unwrap();
    LOG.present(&one, 5).unwrap();
    LOG.present(&two, 3).expect_err("the log has 3 leaves and cannot prove the 5 of the file");
    let observed = LOG.present_prefix(&two, 3).unwrap();
    assert_eq!(observed.progress, Some(Progress::Behind), "the file's checkpoint was found");
    assert_eq!(held_size(&two, ORDERS), Some(5));
    LOG.present(&one, 9).unwrap();
    // The second handle still holds 5, and is shown 7. This is larger than its own checkpoint and smaller
    // than the file's.
    let observed = LOG.present_prefix(&two, 7).unwrap();
    assert_eq!(observed.progress, Some(Progress::Behind));
    assert_eq!(
        (held_size(&two, ORDERS), held_size(&trust_on_disk(&disk).unwrap(), ORDERS)),
        (Some(9), Some(9))
    );
}

#[test]
fn a_handle_that_stores_one_log_undoes_nothing_of_another() {
    let disk = new_disk();
    let events = FakeLog::with_origin(EVENTS);
    let one = trust_on_disk(&disk).unwrap();
    let two = trust_on_disk(&disk).unwrap();
    LOG.present(&one, 5).unwrap();
    events.present(&one, 5).unwrap();
    LOG.present(&two, 8).unwrap();
    events.present(&one, 6).unwrap();
    let fresh = trust_on_disk(&disk).unwrap();
    assert_eq!((held_size(&fresh, ORDERS), held_size(&fresh, EVENTS)), (Some(8), Some(6)));
    assert_eq!(held_size(&one, ORDERS), Some(5), "it has not been shown the larger one");
    LOG.present(&one, 8).unwrap();
    assert_eq!(held_size(&one, ORDERS), Some(8));
}

#[test]
fn two_handles_can_store_the_same_checkpoint() {
    let disk = new_disk();
    let one = trust_on_disk(&disk).unwrap();
    let two = trust_on_disk(&disk).unwrap();
    assert_eq!(LOG.present(&one, 5).unwrap().progress, None);
    assert_eq!(LOG.present(&two, 5).unwrap().progress, Some(Progress::Same));
}

#[test]
fn a_fork_between_two_handles_is_found_when_the_second_stores_its_checkpoint() {
    let fork = LOG.forked(4);
    for (first, second) in [(5, 5), (5, 9), (9, 5)] {
        let disk = new_disk();
        let one = trust_on_disk(&disk).unwrap();
        let two = trust_on_disk(&disk).unwrap();
        LOG.present(&one, first).unwrap();
        let outcome = fork.present_prefix(&two, second);
        let error = assert_refused(outcome, Code::IntegrityViolation);
        assert!(error.contains("state.evidence-1"), "{error}");
        assert_eq!(held_size(&two, ORDERS), None);
        assert_eq!(held_size(&trust_on_disk(&disk).unwrap(), ORDERS), Some(first));
    }
}

#[test]
fn a_fork_of_another_log_is_reported_by_the_next_handle_that_stores() {
    let disk = new_disk();
    let trust = trust_on_disk(&disk).unwrap();
    LOG.present(&trust, 5).unwrap();
    let forked = LOG.forked(2).note(5);
    disk.write_file(
        STATE_PATH,
        state_format::render(state_format::STATE_MAGIC, [forked.as_str()].into_iter()),
    );
    let error =
        assert_refused(FakeLog::with_origin(EVENTS).present(&trust, 1), Code::IntegrityViolation);
    assert!(error.contains("fork") && error.contains("state.evidence-1"), "{error}");
}

#[test]
fn a_file_that_was_damaged_meanwhile_is_not_replaced() {
    let disk = new_disk();
    let trust = trust_on_disk(&disk).unwrap();
    LOG.present(&trust, 5).unwrap();
    disk.write_file(STATE_PATH, "blockdb-state 1\nen");
    assert_refused(LOG.present(&trust, 6), Code::Corrupt);
    assert_eq!(
        (state_text(&disk).as_str(), held_size(&trust, ORDERS)),
        ("blockdb-state 1\nen", Some(5))
    );
}

#[test]
fn a_removed_file_is_made_again_from_what_the_handle_remembers() {
    let disk = new_disk();
    let trust = trust_on_disk(&disk).unwrap();
    LOG.present(&trust, 5).unwrap();
    FakeLog::with_origin(EVENTS).present(&trust, 2).unwrap();
    disk.unlink(Path::new(STATE_PATH)).unwrap();
    LOG.present(&trust, 6).unwrap();
    let fresh = trust_on_disk(&disk).unwrap();
    assert_eq!((held_size(&fresh, ORDERS), held_size(&fresh, EVENTS)), (Some(6), Some(2)));
}

#[test]
fn a_lock_that_is_never_released_is_reported_as_unavailable() {
    let disk = new_disk();
    let trust = trust_on_disk(&disk).unwrap();
    let lock = disk.lock(Path::new("/home/state.lock"), "a process that hangs").unwrap();
    let error = assert_refused(LOG.present(&trust, 5), Code::Unavailable);
    assert!(error.contains("a process that hangs"), "{error}");
    drop(lock);
    LOG.present(&trust, 5).unwrap();
}

#[test]
fn a_file_that_keeps_changing_is_reported_as_unavailable() {
    let disk = new_disk();
    let trust = trust_on_disk(&disk).unwrap();
    LOG.present(&trust, 1).unwrap();
    let size = Cell::new(1);
    let outcome = trust.observe(ORDERS, &LOG.note(900), |from, to| {
        size.set(size.get() + 1);
        let note = LOG.note(size.get());
        disk.write_file(
            STATE_PATH,
            state_format::render(state_format::STATE_MAGIC, [note.as_str()].into_iter()),
        );
        LOG.path(1000, from, to)
    });
    assert_refused(outcome, Code::Unavailable);
    LOG.present_prefix(&trust, 900).unwrap();
}

#[test]
fn handles_of_many_threads_agree_on_the_largest_checkpoint() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("state");
    let vfs: Arc<dyn Vfs> = Arc::new(RealVfs::new());
    let open = || {
        let state = Some((Arc::clone(&vfs), path.clone()));
        Trust::new(keys_of([database_key().verifier()]), state).unwrap()
    };
    let one = open();
    let two = open();
    std::thread::scope(|scope| {
        for (thread, trust) in [&one, &one, &two, &two].into_iter().enumerate() {
            scope.spawn(move || {
                for size in 0..12 {
                    LOG.present_prefix(trust, 1 + 4 * size + thread as u64).unwrap();
                    FakeLog::with_origin(EVENTS).present_prefix(trust, 1 + size).unwrap();
                }
            });
        }
    });
    let fresh = open();
    assert_eq!((held_size(&fresh, ORDERS), held_size(&fresh, EVENTS)), (Some(48), Some(12)));
    let mut names: Vec<String> =
        vfs.list(dir.path()).unwrap().into_iter().map(|entry| entry.name).collect();
    names.sort();
    assert_eq!(names, ["state", "state.lock"]);
}
