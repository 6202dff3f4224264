//! Tests of recycling: a purge frees segments, and the states in them are kept.

use super::model::RaftLogModel;
use super::*;

/// Appends `count` entries of one kilobyte. Returns the id of the last one.
fn append_kib_entries(store: &mut LogStore, count: u64) -> LogId {
    let state = poll_ready_now(RaftLogStorage::<TypeConfig>::get_log_state(store)).unwrap();
    let state: openraft::LogState<TypeConfig> = state;
    let first = state.last_log_id.map_or(0, |last| last.index + 1);
    for index in first..first + count {
        append(store, vec![data_entry(1, index, 1000)]).unwrap();
    }
    log_id(1, first + count - 1)
}

#[test]
fn purging_recycles_segments_and_states_outlive_them() {
    let disk = new_sim_disk();
    let options = small_log_options(&disk);
    let log = open_log(&options);
    let mut store = log.store().unwrap();
    save_vote(&mut store, Vote::new_committed(1, 9)).unwrap();
    append(&mut store, vec![blank_entry(1, 0)]).unwrap();
    save_committed(&mut store, Some(log_id(1, 0))).unwrap();
    for round in 0..20 {
        let last = append_kib_entries(&mut store, 10);
        assert!(log.segments().len() >= 3, "round {round}");
        purge(&mut store, last).unwrap();
        // The frame of the purge can begin another segment.
        assert!(log.segments().len() <= 2, "round {round}");
    }
    // Each segment is listed with its generation first.
    assert!(log.segments()[0].0 > 50);
    let expected = RaftLogModel::from_store(&mut store).unwrap();
    assert_eq!(expected.vote, Some(Vote::new_committed(1, 9)));
    assert_eq!((expected.committed, expected.purged), (Some(log_id(1, 0)), Some(log_id(1, 200))));
    let recovered_log = open_log(&small_log_options(
        &disk.crash_image(crate::disk::simulated::CrashMode::LostDirEntries, 5),
    ));
    assert_eq!(RaftLogModel::from_store(&mut recovered_log.store().unwrap()).unwrap(), expected);
}

#[test]
fn after_a_rotation_purged_entries_are_in_no_file() {
    let disk = new_sim_disk();
    let log = open_log(&small_log_options(&disk));
    let mut store = log.store().unwrap();
    append_kib_entries(&mut store, 10);
    purge(&mut store, log_id(1, 5)).unwrap();
    append_kib_entries(&mut store, 10);
    let (new_segment_generation, last_index) = log.rotate_to_new_file().unwrap();
    assert_eq!(last_index, 19);
    assert!(!log.try_delete_segments_before(new_segment_generation).unwrap());
    append(&mut store, vec![data_entry(1, 20, 100)]).unwrap();
    purge(&mut store, log_id(1, last_index)).unwrap();
    assert!(log.try_delete_segments_before(new_segment_generation).unwrap());
    for index in 0..=last_index {
        let RaftPayload::Normal(command) = data_entry(1, index, 1000).payload else {
            unreachable!()
        };
        let payload_sample = &command.entry_bytes()[500..600];
        for file in disk.files() {
            let bytes = disk.read_file(&file);
            let is_found =
                bytes.windows(payload_sample.len()).any(|window| window == payload_sample);
            assert!(!is_found, "entry {index} is in {}", file.display());
        }
    }
    assert_eq!(read_all_entries(&store).unwrap(), [data_entry(1, 20, 100)]);
}

#[test]
fn a_purge_keeps_all_later_entries() {
    let disk = new_sim_disk();
    let options = small_log_options(&disk);
    let log = open_log(&options);
    let mut store = log.store().unwrap();
    append_kib_entries(&mut store, 50);
    let mut expected = RaftLogModel::from_store(&mut store).unwrap();
    for purge_index in [0, 9, 10, 31, 48] {
        purge(&mut store, log_id(1, purge_index)).unwrap();
        expected.apply(&super::model::RaftLogOp::Purge(log_id(1, purge_index)));
        assert_eq!(RaftLogModel::from_store(&mut store).unwrap(), expected);
        // Purging up to an older entry has no effect.
        purge(&mut store, log_id(1, purge_index / 2)).unwrap();
        let image =
            disk.crash_image(crate::disk::simulated::CrashMode::LostDirEntries, purge_index);
        let reopened = open_log(&small_log_options(&image));
        assert_eq!(RaftLogModel::from_store(&mut reopened.store().unwrap()).unwrap(), expected);
    }
    assert!(log.segments().len() <= 2);
}

#[test]
fn truncated_entries_stay_removed_in_every_segment() {
    let disk = new_sim_disk();
    let options = small_log_options(&disk);
    let log = open_log(&options);
    let mut store = log.store().unwrap();
    for term in 1..=30 {
        let first = term % 5;
        truncate(&mut store, (first > 0).then(|| log_id(0, first - 1))).unwrap();
        let state: openraft::LogState<TypeConfig> =
            poll_ready_now(RaftLogStorage::<TypeConfig>::get_log_state(&mut store)).unwrap();
        let first = state.last_log_id.map_or(0, |last| last.index + 1);
        append(&mut store, (first..10).map(|index| data_entry(term, index, 400)).collect())
            .unwrap();
    }
    let expected = RaftLogModel::from_store(&mut store).unwrap();
    assert_eq!(expected.entries.keys().copied().collect::<Vec<_>>(), (0..10).collect::<Vec<_>>());
    drop((store, log));
    assert_eq!(
        RaftLogModel::from_store(&mut open_log(&options).store().unwrap()).unwrap(),
        expected
    );
}

#[test]
fn reads_and_appends_are_bounded() {
    let disk = new_sim_disk();
    let options = RaftLogOptions { cache_bytes: 0, ..log_options(Arc::new(disk.clone())) };
    let log = open_log(&options);
    let mut store = log.store().unwrap();
    let sizes = [300_000, 300_000, 300_000, 300_000, 5_000_000, 10, 10, 2_000_000];
    let entries: Vec<RaftLogEntry> =
        sizes.iter().enumerate().map(|(n, bytes)| data_entry(1, n as u64, *bytes)).collect();
    append(&mut store, entries.clone()).unwrap();
    let read_count = |start| read_range_prefix(&store, start, 8).unwrap().len();
    assert_eq!((0..8).map(read_count).collect::<Vec<_>>(), [3, 3, 2, 1, 1, 2, 1, 1]);
    assert_eq!(read_range_prefix(&store, 4, 8).unwrap(), entries[4..5]);
    assert_eq!(read_all_entries(&store).unwrap(), entries);
    // A stream reads in several parts and returns all entries.
    let mut reader = store.reader();
    let stream = poll_ready_now(RaftLogReader::<TypeConfig>::entries_stream(&mut reader, 1..));
    let read: Vec<std::io::Result<RaftLogEntry>> =
        poll_ready_now(futures_util::StreamExt::collect(stream));
    let read: Vec<RaftLogEntry> = read.into_iter().map(Result::unwrap).collect();
    assert_eq!(read, entries[1..]);
}

#[test]
fn a_stream_ends_when_another_leads_or_entries_are_gone() {
    use futures_util::StreamExt;
    use openraft::storage::LeaderBoundedStreamError;

    let disk = new_sim_disk();
    let options = RaftLogOptions { cache_bytes: 0, ..log_options(Arc::new(disk.clone())) };
    let log = open_log(&options);
    let mut store = log.store().unwrap();
    append(&mut store, (0..6).map(|index| data_entry(1, index, 600_000)).collect()).unwrap();
    let vote = Vote::new_committed(1, 4);
    save_vote(&mut store, vote).unwrap();
    let mut reader = store.reader();
    let mut unbounded_reader = store.reader();
    let stream =
        RaftLogReader::<TypeConfig>::leader_bounded_stream(&mut reader, vote.leader_id, ..);
    let mut bounded = std::pin::pin!(poll_ready_now(stream));
    let stream = RaftLogReader::<TypeConfig>::entries_stream(&mut unbounded_reader, ..);
    let mut unbounded = std::pin::pin!(poll_ready_now(stream));
    for index in 0..2 {
        assert_eq!(poll_ready_now(bounded.next()).unwrap().unwrap().log_id, log_id(1, index));
        assert_eq!(poll_ready_now(unbounded.next()).unwrap().unwrap().log_id, log_id(1, index));
    }
    save_vote(&mut store, Vote::new(2, 3)).unwrap();
    let item = poll_ready_now(bounded.next()).unwrap();
    assert!(matches!(item, Err(LeaderBoundedStreamError::LeaderChanged(_))), "{item:?}");
    assert!(poll_ready_now(bounded.next()).is_none());
    purge(&mut store, log_id(1, 4)).unwrap();
    let error = poll_ready_now(unbounded.next()).unwrap().unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::NotFound);
    assert!(poll_ready_now(unbounded.next()).is_none());
    assert_eq!(read_all_entries(&store).unwrap().len(), 1);
}
