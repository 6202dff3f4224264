//! Tests with damaged logs and logs of other kinds. Opening or reading them must fail with the position of the damage,
//! and must never return wrong data.

use super::*;
use crate::cases::should_run_case;
use crate::error::Code;
use crate::wal::{FrameMeta, WalFrameKind, WalOptions, WalWriter};

/// Writes a single frame and opens the log.
fn open_with_frame(kind: WalFrameKind, payload: &[u8]) -> crate::error::Result<RaftLog> {
    let disk = new_sim_disk();
    let options = log_options(Arc::new(disk));
    let wal_options = WalOptions::new(DATABASE_ID);
    let mut writer = WalWriter::open(options.vfs.clone(), &options.dir, wal_options, None).unwrap();
    let meta = FrameMeta {
        shard_or_group: GROUP_ID,
        kind,
        term: 3,
        index: 5,
        request_id: &[],
        txn_id: [0; 16],
        apply_version: 1,
    };
    writer.append(&meta, payload).unwrap();
    writer.close().unwrap();
    RaftLog::open(&options).map(|(log, _)| log)
}

#[test]
fn the_bytes_are_those_of_the_format() {
    let log = open_with_frame(WalFrameKind::Entry, b"\x81\x00").unwrap();
    assert_eq!(read_all_entries(&log.store().unwrap()).unwrap(), [blank_entry(3, 5)]);
    let log = open_with_frame(WalFrameKind::Entry, b"\x81\x01abc").unwrap();
    let RaftPayload::Normal(command) = &read_all_entries(&log.store().unwrap()).unwrap()[0].payload
    else {
        panic!("a command");
    };
    assert_eq!(&command.entry_bytes()[..], b"\x81\x01abc");
    let membership = [
        &b"\x81\x02"[..],
        &b"\x02\x00"[..],
        &b"\x01\x00\x01\0\0\0\0\0\0\0"[..],
        &b"\x02\x00\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0"[..],
        &b"\x03\x00"[..],
        &b"\x01\0\0\0\0\0\0\0\x01\x00a\x00\x00"[..],
        &b"\x02\0\0\0\0\0\0\0\x02\x00bc\x01\x00d"[..],
        &b"\x03\0\0\0\0\0\0\0\x00\x00\x00\x00"[..],
    ]
    .concat();
    let log = open_with_frame(WalFrameKind::Entry, &membership).unwrap();
    let RaftPayload::Membership(decoded) =
        &read_all_entries(&log.store().unwrap()).unwrap()[0].payload
    else {
        panic!("a membership");
    };
    let member =
        |peer: &str, client: &str| crate::raft::MemberAddresses::new(peer, client).unwrap();
    let nodes = [(1, member("a", "")), (2, member("bc", "d")), (3, member("", ""))];
    let nodes: std::collections::BTreeMap<u64, _> = nodes.into();
    let expected = crate::raft::Membership::new(vec![[1].into(), [1, 2].into()], nodes);
    assert_eq!(*decoded, expected.unwrap());
    // Every truncated encoding is rejected, and so is one with an additional byte.
    for prefix_len in 0..membership.len() {
        let error = open_with_frame(WalFrameKind::Entry, &membership[..prefix_len]).unwrap_err();
        assert_eq!(error.code(), Code::Corrupt, "{prefix_len} bytes");
        assert!(error.file_and_offset().is_some());
    }
    let longer = [&membership[..], b"\0"].concat();
    assert_eq!(open_with_frame(WalFrameKind::Entry, &longer).unwrap_err().code(), Code::Corrupt);
    let mut state = vec![0x81, 15];
    (1..=7_u64).for_each(|word| state.extend_from_slice(&word.to_le_bytes()));
    let log = open_with_frame(WalFrameKind::State, &state).unwrap();
    let decoded = super::model::RaftLogModel::from_store(&mut log.store().unwrap()).unwrap();
    assert_eq!(decoded.vote, Some(Vote::new_committed(2, 3)));
    assert_eq!((decoded.committed, decoded.purged), (Some(log_id(4, 5)), Some(log_id(6, 7))));
}

#[test]
fn no_bytes_make_an_opening_panic() {
    let mut rng = crate::host::simulated::SeededRng::new(3);
    for round in 0..3000 {
        let mut payload = vec![0; rng.next_below(90) as usize];
        rng.fill(&mut payload);
        if let Some(first) = payload.first_mut().filter(|_| round % 4 > 0) {
            *first = 0x81;
        }
        if let Some(second) = payload.get_mut(1).filter(|_| round % 3 > 0) {
            *second %= 4;
        }
        let has_small_bytes = round % 2 > 0;
        payload.iter_mut().skip(2).filter(|_| has_small_bytes).for_each(|byte| *byte %= 3);
        let kinds = [WalFrameKind::Entry, WalFrameKind::State, WalFrameKind::Truncate];
        let kind = kinds[rng.next_below(3) as usize];
        if !should_run_case(5, round) {
            continue;
        }
        match open_with_frame(kind, &payload) {
            Ok(log) => drop(read_all_entries(&log.store().unwrap()).unwrap()),
            Err(error) => assert!(matches!(error.code(), Code::Corrupt | Code::Unsupported)),
        }
    }
}

#[test]
fn a_log_without_a_cluster_and_a_log_of_a_newer_version_have_specific_errors() {
    let error = open_with_frame(WalFrameKind::Entry, b"\x01batch").unwrap_err();
    assert_eq!(error.code(), Code::Unsupported);
    assert!(error.detail().contains("without a cluster"), "{error}");
    let error = open_with_frame(WalFrameKind::Entry, b"\x82\x00").unwrap_err();
    assert!(error.detail().contains("newer"), "{error}");
}

#[test]
fn the_log_of_another_group_is_refused_and_stays_unchanged() {
    let disk = disk_with_long_log();
    let op_count_before = disk.op_count();
    let error =
        RaftLog::open(&RaftLogOptions { group_number: 0, ..small_log_options(&disk) }).unwrap_err();
    assert_eq!(error.code(), Code::Corrupt);
    assert!(error.detail().contains("a frame of group 7 is in the log of group 0"), "{error}");
    assert_eq!(disk.op_count(), op_count_before);
}

/// Creates a log with many segments, all of which are needed.
fn disk_with_long_log() -> SimDisk {
    let disk = new_sim_disk();
    let log = open_log(&small_log_options(&disk));
    let mut store = log.store().unwrap();
    for index in 0..30 {
        append(&mut store, vec![data_entry(1, index, 1000)]).unwrap();
    }
    purge(&mut store, log_id(1, 9)).unwrap();
    append(&mut store, vec![data_entry(1, 30, 1000)]).unwrap();
    drop(store);
    log.close().unwrap();
    disk
}

#[test]
fn a_missing_oldest_segment_is_noticed() {
    let disk = disk_with_long_log();
    let segments: Vec<_> = disk
        .files()
        .into_iter()
        .filter(|path| path.extension().is_some_and(|e| e == "log"))
        .collect();
    assert!(segments.len() > 5);
    for count in 1..segments.len() {
        let image = disk.process_crash_image();
        for path in &segments[..count] {
            image.unlink(path).unwrap();
        }
        let error = RaftLog::open(&small_log_options(&image)).unwrap_err();
        assert_eq!(error.code(), Code::Corrupt, "{count} missing");
    }
}

#[test]
fn an_entry_that_was_damaged_while_the_log_was_open_stops_the_group() {
    let disk = disk_with_long_log();
    let options = RaftLogOptions { cache_bytes: 0, ..small_log_options(&disk) };
    let log = open_log(&options);
    let store = log.store().unwrap();
    let second_generation = log.segments()[1].0;
    disk.flip_bits(format!("{DIR}/wal_{second_generation:010}.log"), 64 + 500, 4);
    let error = read_all_entries(&store).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::InvalidData);
    assert!(error.to_string().contains("checksum"), "{error}");
    let error = read_range_prefix(&store, 29, 30).unwrap_err();
    assert!(error.to_string().contains("open it again"), "{error}");
}
