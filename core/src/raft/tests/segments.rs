//! Tests of recycling: a purge frees segments, and the states in them are kept.

use super::model::RaftLogModel;
use super::*;

/// Appends `count` entries of one kilobyte. Returns the id of the last one.
fn fill(store: &mut LogStore, count: u64) -> LogId {
    let state = expect_ready(RaftLogStorage::<TypeConfig>::get_log_state(store)).unwrap();
    let state: openraft::LogState<TypeConfig> = state;
    let first = state.last_log_id.map_or(0, |last| last.index + 1);
    for index in first..first + count {
        append(store, vec![entry(1, index, 1000)]).unwrap();
    }
    id(1, first + count - 1)
}

#[test]
fn purging_recycles_segments_and_states_outlive_them() {
    let disk = disk();
    let options = small_options(&disk);
    let log = open(&options);
    let mut store = log.store().unwrap();
    save_vote(&mut store, Vote::new_committed(1, 9)).unwrap();
    append(&mut store, vec![blank(1, 0)]).unwrap();
    save_committed(&mut store, Some(id(1, 0))).unwrap();
    for round in 0..20 {
        let last = fill(&mut store, 10);
        assert!(log.segments().len() >= 3, "round {round}");
        purge(&mut store, last).unwrap();
        // The frame of the purge can begin another segment.
        assert!(log.segments().len() <= 2, "round {round}");
    }
    assert!(log.segments()[0].0 > 50);
    let expected = RaftLogModel::from_store(&mut store).unwrap();
    assert_eq!(expected.vote, Some(Vote::new_committed(1, 9)));
    assert_eq!((expected.committed, expected.purged), (Some(id(1, 0)), Some(id(1, 200))));
    let killed = open(&small_options(&disk.crash_image(crate::disk::simulated::CrashMode::M3, 5)));
    assert_eq!(RaftLogModel::from_store(&mut killed.store().unwrap()).unwrap(), expected);
}

#[test]
fn after_a_new_file_purged_entries_are_in_no_file() {
    let disk = disk();
    let log = open(&small_options(&disk));
    let mut store = log.store().unwrap();
    fill(&mut store, 10);
    purge(&mut store, id(1, 5)).unwrap();
    fill(&mut store, 10);
    let (first_clean_segment, last) = log.begin_new_file().unwrap();
    assert_eq!(last, 19);
    assert!(!log.try_delete_before(first_clean_segment).unwrap());
    append(&mut store, vec![entry(1, 20, 100)]).unwrap();
    purge(&mut store, id(1, last)).unwrap();
    assert!(log.try_delete_before(first_clean_segment).unwrap());
    for index in 0..=last {
        let RaftPayload::Normal(command) = entry(1, index, 1000).payload else { unreachable!() };
        let part = &command.entry()[500..600];
        for file in disk.files() {
            let bytes = disk.read_file(&file);
            let is_found = bytes.windows(part.len()).any(|window| window == part);
            assert!(!is_found, "entry {index} is in {}", file.display());
        }
    }
    assert_eq!(all(&store).unwrap(), [entry(1, 20, 100)]);
}

#[test]
fn a_purge_keeps_all_later_entries() {
    let disk = disk();
    let options = small_options(&disk);
    let log = open(&options);
    let mut store = log.store().unwrap();
    fill(&mut store, 50);
    let mut expected = RaftLogModel::from_store(&mut store).unwrap();
    for upto in [0, 9, 10, 31, 48] {
        purge(&mut store, id(1, upto)).unwrap();
        expected.apply(&super::model::RaftLogOp::Purge(id(1, upto)));
        assert_eq!(RaftLogModel::from_store(&mut store).unwrap(), expected);
        // Purging up to an older entry has no effect.
        purge(&mut store, id(1, upto / 2)).unwrap();
        let image = disk.crash_image(crate::disk::simulated::CrashMode::M3, upto);
        let reopened = open(&small_options(&image));
        assert_eq!(RaftLogModel::from_store(&mut reopened.store().unwrap()).unwrap(), expected);
    }
    assert!(log.segments().len() <= 2);
}

#[test]
fn a_truncated_suffix_stays_void_in_every_segment() {
    let disk = disk();
    let options = small_options(&disk);
    let log = open(&options);
    let mut store = log.store().unwrap();
    for term in 1..=30 {
        let first = term % 5;
        truncate(&mut store, (first > 0).then(|| id(0, first - 1))).unwrap();
        let state: openraft::LogState<TypeConfig> =
            expect_ready(RaftLogStorage::<TypeConfig>::get_log_state(&mut store)).unwrap();
        let first = state.last_log_id.map_or(0, |last| last.index + 1);
        append(&mut store, (first..10).map(|index| entry(term, index, 400)).collect()).unwrap();
    }
    let expected = RaftLogModel::from_store(&mut store).unwrap();
    assert_eq!(expected.entries.keys().copied().collect::<Vec<_>>(), (0..10).collect::<Vec<_>>());
    drop((store, log));
    assert_eq!(RaftLogModel::from_store(&mut open(&options).store().unwrap()).unwrap(), expected);
}

#[test]
fn reads_and_appends_are_bounded() {
    let disk = disk();
    let options = RaftLogOptions { cache_bytes: 0, ..options(Arc::new(disk.clone())) };
    let log = open(&options);
    let mut store = log.store().unwrap();
    let sizes = [300_000, 300_000, 300_000, 300_000, 5_000_000, 10, 10, 2_000_000];
    let entries: Vec<RaftLogEntry> =
        sizes.iter().enumerate().map(|(n, bytes)| entry(1, n as u64, *bytes)).collect();
    append(&mut store, entries.clone()).unwrap();
    let count = |start| read_limited(&store, start, 8).unwrap().len();
    assert_eq!((0..8).map(count).collect::<Vec<_>>(), [3, 3, 2, 1, 1, 2, 1, 1]);
    assert_eq!(read_limited(&store, 4, 8).unwrap(), entries[4..5]);
    assert_eq!(all(&store).unwrap(), entries);
    // A stream reads in several parts and returns all entries.
    let mut reader = store.reader();
    let stream = expect_ready(RaftLogReader::<TypeConfig>::entries_stream(&mut reader, 1..));
    let read: Vec<std::io::Result<RaftLogEntry>> =
        expect_ready(futures_util::StreamExt::collect(stream));
    let read: Vec<RaftLogEntry> = read.into_iter().map(Result::unwrap).collect();
    assert_eq!(read, entries[1..]);
}

#[test]
fn a_stream_ends_when_another_leads_or_entries_are_gone() {
    use futures_util::StreamExt;
    use openraft::storage::LeaderBoundedStreamError;

    let disk = disk();
    let options = RaftLogOptions { cache_bytes: 0, ..options(Arc::new(disk.clone())) };
    let log = open(&options);
    let mut store = log.store().unwrap();
    append(&mut store, (0..6).map(|index| entry(1, index, 600_000)).collect()).unwrap();
    let vote = Vote::new_committed(1, 4);
    save_vote(&mut store, vote).unwrap();
    let mut reader = store.reader();
    let mut other = store.reader();
    let stream =
        RaftLogReader::<TypeConfig>::leader_bounded_stream(&mut reader, vote.leader_id, ..);
    let mut bounded = std::pin::pin!(expect_ready(stream));
    let stream = RaftLogReader::<TypeConfig>::entries_stream(&mut other, ..);
    let mut unbounded = std::pin::pin!(expect_ready(stream));
    for index in 0..2 {
        assert_eq!(expect_ready(bounded.next()).unwrap().unwrap().log_id, id(1, index));
        assert_eq!(expect_ready(unbounded.next()).unwrap().unwrap().log_id, id(1, index));
    }
    save_vote(&mut store, Vote::new(2, 3)).unwrap();
    let item = expect_ready(bounded.next()).unwrap();
    assert!(matches!(item, Err(LeaderBoundedStreamError::LeaderChanged(_))), "{item:?}");
    assert!(expect_ready(bounded.next()).is_none());
    purge(&mut store, id(1, 4)).unwrap();
    let error = expect_ready(unbounded.next()).unwrap().unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::NotFound);
    assert!(expect_ready(unbounded.next()).is_none());
    assert_eq!(all(&store).unwrap().len(), 1);
}
