//! Appending, syncing, rotating, retiring, closing and reopening.

use std::sync::atomic::Ordering::SeqCst;

use super::*;
use crate::cases::sample_of_cases;
use crate::wal::{FRAME_HEADER_BYTES, frame_bytes};

#[test]
fn frames_come_back_as_they_were_appended() {
    let (vfs, mut log) = new_log_with_segment_bytes(64 << 10);
    let mut ends = Vec::new();
    for index in 0..40 {
        ends.push(log.append(&frame_meta(index), &payload(index)).unwrap());
        if index % 4 == 3 {
            log.write().unwrap();
            assert_eq!(log.written_end(), ends[index as usize]);
            assert!(log.synced_end() < log.written_end());
            log.sync().unwrap();
            assert_eq!(log.synced_end(), log.written_end());
        }
    }
    let state_meta = FrameMeta { kind: WalFrameKind::State, ..frame_meta(40) };
    let end = log.append(&state_meta, b"abc").unwrap();
    log.write().unwrap();
    let (recovered, frames) = replay(&vfs).unwrap();
    assert_eq!((recovered.end, recovered.was_closed_cleanly), (end, false));
    assert_frames(&frames[..40], 0..40);
    assert_eq!(frames.iter().map(|f| f.end_position).take(40).collect::<Vec<_>>(), ends);
    assert_eq!(frames[1].start_position(), frames[0].end_position);
    assert_eq!((frames[40].kind, &frames[40].payload[..]), (WalFrameKind::State, &b"abc"[..]));
}

#[test]
fn acknowledged_frames_survive_the_loss_of_everything_unsynced() {
    let (vfs, mut log) = new_log_with_segment_bytes(4096);
    for index in 0..200 {
        log.append(&frame_meta(index), &payload(index)).unwrap();
        log.write().unwrap();
        if index % 3 == 0 {
            log.sync().unwrap();
            let after_power_loss = MemoryVfs::from_image(&vfs.durable_image());
            assert_frames(&replay(&after_power_loss).unwrap().1, 0..index + 1);
        }
        if index % 50 == 49 {
            log = reopen(&vfs, 4096);
        }
    }
}

#[test]
fn an_idle_sync_does_nothing() {
    let (vfs, mut log) = new_log_with_segment_bytes(4096);
    write_and_sync_group(&mut log, 0..1);
    let syncs = vfs.faults.sync_count.load(SeqCst);
    log.write().unwrap();
    log.sync().unwrap();
    assert_eq!(vfs.faults.sync_count.load(SeqCst), syncs);
}

#[test]
fn a_handle_syncs_while_the_next_group_is_written() {
    let (vfs, mut log) = new_log_with_segment_bytes(4096);
    log.append(&frame_meta(0), &payload(0)).unwrap();
    log.write().unwrap();
    let handle = log.sync_handle();
    log.append(&frame_meta(1), &payload(1)).unwrap();
    log.write().unwrap();
    assert_eq!(handle.sync().unwrap(), handle.end());
    log.mark_synced(handle.end());
    assert_eq!(log.synced_end(), handle.end());
    log.mark_synced(WalPosition { generation: 1, offset: u64::MAX });
    assert_eq!(log.synced_end(), log.written_end(), "no more than what is written");

    // A rotation during a sync in another thread syncs the old segment itself.
    log.append(&frame_meta(2), &payload(2)).unwrap();
    log.write().unwrap();
    let late_handle = log.sync_handle();
    for index in 3..40 {
        log.append(&frame_meta(index), &payload(index)).unwrap();
    }
    log.write().unwrap();
    assert_eq!(log.current_generation(), 2);
    assert!(log.synced_end() > late_handle.end());
    assert_frames(&replay(&MemoryVfs::from_image(&vfs.durable_image())).unwrap().1, 0..3);
    late_handle.sync().unwrap();
    let before = log.synced_end();
    log.mark_synced(late_handle.end());
    assert_eq!(log.synced_end(), before);
}

#[test]
fn a_watermark_covers_only_synced_frames() {
    let (vfs, mut log) = new_log_with_segment_bytes(4096);
    write_and_sync_group(&mut log, 0..2);
    let synced = log.synced_end().offset;
    let mut offsets = Vec::new();
    for index in 2..4 {
        offsets.push(log.written_end().offset as usize);
        log.append(&frame_meta(index), &payload(index)).unwrap();
        log.write().unwrap();
    }
    let bytes = vfs.image()[&segment_path(1)].clone();
    for offset in offsets {
        assert_eq!(bytes[offset + 40..offset + 48], synced.to_le_bytes());
    }
}

#[test]
fn a_group_moves_to_the_next_segment_as_a_whole() {
    let (vfs, mut log) = new_log_with_segment_bytes(4096);
    write_and_sync_group(&mut log, 0..20);
    let first = log.append(&frame_meta(20), &payload(20)).unwrap();
    assert_eq!(first.generation, 1);
    let mut last = first;
    for index in 21..40 {
        let next = log.append(&frame_meta(index), &payload(index)).unwrap();
        assert!(next > last);
        last = next;
    }
    log.write().unwrap();
    assert_eq!((log.written_end(), log.current_generation()), (last, 2));
    log.sync().unwrap();
    let (_, frames) = replay(&vfs).unwrap();
    assert_frames(&frames, 0..40);
    assert_eq!(frames[20].start_position(), WalPosition { generation: 2, offset: 64 });
    let sizes: Vec<u64> = (1..=2).map(|g| vfs.image()[&segment_path(g)].len() as u64).collect();
    assert_eq!(log.segments(), [(1, sizes[0]), (2, last.offset)]);
    assert_eq!(log.total_bytes(), sizes[0] + last.offset);
}

#[test]
fn a_group_larger_than_a_segment_gets_a_larger_one() {
    let (vfs, mut log) = new_log_with_segment_bytes(4096);
    write_and_sync_group(&mut log, 0..3);
    let large_payload = vec![0x5A; 700_000];
    let end = log.append(&frame_meta(3), &large_payload).unwrap();
    log.write().unwrap();
    log.sync().unwrap();
    assert_eq!(log.synced_end(), end);
    for index in 4..60 {
        write_and_sync_group(&mut log, index..index + 1);
    }
    log.retire(log.current_generation()).unwrap();
    let remaining_files = vfs.image();
    assert!(
        remaining_files.values().all(|bytes| bytes.len() <= 4096),
        "a large segment is not kept"
    );
    log.close().unwrap();

    let (vfs, mut log) = new_log_with_segment_bytes(4096);
    log.append(&frame_meta(0), &large_payload).unwrap();
    log.append(&frame_meta(1), &large_payload).unwrap();
    log.write().unwrap();
    log.close().unwrap();
    let (recovered, frames) = replay(&vfs).unwrap();
    assert!(recovered.was_closed_cleanly);
    assert_eq!(frames.iter().map(|f| f.payload.len()).collect::<Vec<_>>(), [700_000; 2]);
}

#[test]
fn a_very_large_group_is_written_once_and_without_zeros_ahead() {
    let (vfs, mut log) = new_log_with_segment_bytes(16 << 20);
    let group_count = 4;
    let payload_bytes = 300_000;
    let free_bytes = 16 << 20;
    *vfs.faults.write_bytes_left.lock() = Some(free_bytes);
    for index in 0..group_count {
        log.append(&frame_meta(index), &vec![7; payload_bytes as usize]).unwrap();
        log.write().unwrap();
        log.sync().unwrap();
    }
    let written_bytes = free_bytes - vfs.faults.write_bytes_left.lock().unwrap();
    assert!(
        written_bytes < group_count * (payload_bytes + 2 * 4096),
        "{written_bytes} bytes for {group_count} groups"
    );
    let size = vfs.image()[&segment_path(1)].len() as u64;
    assert!(size >= log.written_end().offset + 72, "there is space for the final frame");
    assert_eq!(replayed_indexes(&vfs), Vec::from_iter(0..group_count));
    log.close().unwrap();
    assert_eq!(replayed_indexes(&vfs), Vec::from_iter(0..group_count));
}

#[test]
fn a_closed_log_has_no_unused_byte_and_no_spares() {
    // Try all sizes for which the Close frame ends near a sector boundary.
    for size in 0..600 {
        let (vfs, mut log) = new_log_with_segment_bytes(4096);
        log.append(&frame_meta(0), &vec![1; size]).unwrap();
        let end = log.close().unwrap();
        let image = vfs.image();
        assert_eq!(image.keys().collect::<Vec<_>>(), [&segment_path(1)]);
        let bytes = image[&segment_path(1)].len();
        assert_eq!(bytes as u64, end.offset);
        assert!(bytes <= 64 + frame_bytes(0, size) + 72 && !bytes.is_multiple_of(512));
        assert_eq!(vfs.durable_image(), image);
        let (recovered, frames) = replay(&vfs).unwrap();
        assert_eq!((recovered.end, recovered.was_closed_cleanly, frames.len()), (end, true, 1));
    }
}

#[test]
fn a_log_whose_entries_are_not_needed_closes_with_a_short_segment() {
    // A segment of 64 KiB is short up to 1 KiB.
    for (count, retained_frames) in [(2, 2), (40, 0)] {
        let (vfs, mut log) = new_log_with_segment_bytes(64 << 10);
        write_and_sync_group(&mut log, 0..count);
        log.rotate_unless_short().unwrap();
        log.retire(log.current_generation()).unwrap();
        let end = log.close().unwrap();
        assert!(end.offset <= 1024, "{end:?}");
        let (recovered, frames) = replay(&vfs).unwrap();
        assert_eq!(
            (recovered.end, recovered.was_closed_cleanly, frames.len()),
            (end, true, retained_frames)
        );
        let mut log = reopen(&vfs, 64 << 10);
        write_and_sync_group(&mut log, count..count + 3);
        assert_eq!(replay(&vfs).unwrap().1.len(), retained_frames + 3);
    }
}

#[test]
fn closing_and_opening_again_keeps_everything() {
    let vfs: Arc<MemoryVfs> = MemoryVfs::default().into();
    for run in 0..6 {
        let mut log = reopen(&vfs, 4096);
        write_and_sync_group(&mut log, run * 10..run * 10 + 10);
        if run % 2 == 0 {
            log.close().unwrap();
        }
        let (recovered, frames) = replay(&vfs).unwrap();
        assert_eq!(recovered.was_closed_cleanly, run % 2 == 0);
        assert_frames(&frames, 0..run * 10 + 10);
    }
}

#[test]
fn a_crash_while_opening_loses_nothing() {
    let (vfs, mut log) = new_log_with_segment_bytes(4096);
    write_and_sync_group(&mut log, 0..3);
    log.append(&frame_meta(3), &payload(3)).unwrap();
    log.write().unwrap();
    let torn_at = log.written_end().offset as usize - 8;
    let image =
        with_edited_file(&vfs.image(), &segment_path(1), |bytes| bytes[torn_at] ^= 4).image();
    // Ordinary runs try one in five of these sizes.
    for free_bytes in sample_of_cases(5, 0..1200) {
        let vfs = MemoryVfs::from_image(&image);
        let (recovered, _) = replay(&vfs).unwrap();
        *vfs.faults.write_bytes_left.lock() = Some(free_bytes);
        let opened = WalWriter::open(vfs.clone(), log_dir(), wal_options(4096), Some(&recovered));
        assert!(opened.is_err());
        for image in [vfs.image(), vfs.durable_image()] {
            let restarted = MemoryVfs::from_image(&image);
            assert_frames(&replay(&restarted).unwrap().1, 0..3);
            let mut log = reopen(&restarted, 4096);
            write_and_sync_group(&mut log, 3..5);
            assert_frames(&replay(&restarted).unwrap().1, 0..5);
        }
    }
}

#[test]
fn opening_syncs_the_frames_that_it_has_replayed() {
    let (vfs, mut log) = new_log_with_segment_bytes(4096);
    log.append(&frame_meta(0), &payload(0)).unwrap();
    log.write().unwrap();
    drop(log);
    assert_frames(&replay(&MemoryVfs::from_image(&vfs.durable_image())).unwrap().1, 0..0);
    drop(reopen(&vfs, 4096));
    assert_frames(&replay(&MemoryVfs::from_image(&vfs.durable_image())).unwrap().1, 0..1);
}

#[test]
fn a_log_is_opened_only_after_its_own_replay() {
    let (vfs, mut log) = new_log_with_segment_bytes(4096);
    write_and_sync_group(&mut log, 0..1);
    let assert_refused = |recovered: Option<&ReplayOutcome>| {
        let opened = WalWriter::open(vfs.clone(), log_dir(), wal_options(4096), recovered);
        assert_eq!(opened.unwrap_err().code(), Code::InvalidArgument);
    };
    assert_refused(None);
    assert_refused(Some(&ReplayOutcome::default()));
    let end = WalPosition { generation: 2, offset: 64 };
    assert_refused(Some(&ReplayOutcome { end, ..ReplayOutcome::default() }));
}

#[test]
fn retired_segments_are_used_again_and_never_more_than_two_kept() {
    let (vfs, mut log) = new_log_with_segment_bytes(4096);
    let mut next_index = 0;
    while log.current_generation() < 6 {
        write_and_sync_group(&mut log, next_index..next_index + 3);
        next_index += 3;
    }
    log.retire(4).unwrap();
    assert_eq!(log.segments().iter().map(|s| s.0).collect::<Vec<_>>(), [4, 5, 6]);
    assert_eq!(vfs.image().len(), 5, "three segments and two spares");
    assert_eq!(vfs.durable_image().keys().count(), 5);
    log.retire(u64::MAX).unwrap();
    assert_eq!(log.segments().len(), 1, "the current one stays");
    while log.current_generation() < 12 {
        write_and_sync_group(&mut log, next_index..next_index + 3);
        next_index += 3;
        log.retire(log.current_generation() - 1).unwrap();
        assert!(vfs.image().len() <= 4);
        let frames = replay(&vfs).unwrap().1;
        assert_eq!(frames.last().unwrap().index, next_index - 1);
    }
    log.close().unwrap();
    assert!(vfs.image().keys().all(|path| !path.to_str().unwrap().contains("spare")));
}

#[test]
fn after_a_new_file_retired_segments_leave_no_byte_behind() {
    let erased_payload = b"a document that is erased later";
    let is_found = |vfs: &MemoryVfs| {
        vfs.image()
            .values()
            .any(|file| file.windows(erased_payload.len()).any(|bytes| bytes == erased_payload))
    };
    let (vfs, mut log) = new_log_with_segment_bytes(4096);
    for index in 0..120 {
        log.append(&frame_meta(index), erased_payload).unwrap();
        log.write().unwrap();
        log.sync().unwrap();
        log.retire(log.current_generation()).unwrap();
    }
    // Retired segments are spare files, or the current segment uses one of them again.
    write_and_sync_group(&mut log, 120..140);
    log.retire(log.current_generation()).unwrap();
    assert!(is_found(&vfs));

    let generation = log.rotate_without_reuse().unwrap();
    assert_eq!(log.current_generation(), generation);
    let mut next_index = 140;
    while log.current_generation() < generation + 4 {
        write_and_sync_group(&mut log, next_index..next_index + 3);
        next_index += 3;
        log.retire(log.current_generation()).unwrap();
        assert!(!is_found(&vfs));
    }
    assert!(vfs.image().len() > 1, "later segments are kept for reuse");
    assert_eq!(replay(&vfs).unwrap().1.last().unwrap().index, next_index - 1);
}

#[test]
fn segments_left_over_from_an_unfinished_retirement_are_ignored_and_retired_later() {
    let (vfs, mut log) = new_log_with_segment_bytes(4096);
    let mut next_index = 0;
    while log.current_generation() < 5 {
        write_and_sync_group(&mut log, next_index..next_index + 3);
        next_index += 3;
    }
    let mut image = vfs.image();
    image.remove(&segment_path(2));
    image.insert(log_dir().join("spare.tmp"), vec![1; 100]);
    image.insert(log_dir().join("spare_1.tmp"), vec![2; 4000]);
    let vfs = MemoryVfs::from_image(&image);
    // The arguments are the known end of the log, and the first generation to replay.
    assert!(replay_from(&vfs, None, 0).is_err());
    let (recovered, frames) = replay_from(&vfs, None, 3).unwrap();
    assert_eq!(frames.last().unwrap().index, next_index - 1);
    let opened = WalWriter::open(vfs.clone(), log_dir(), wal_options(4096), Some(&recovered));
    let mut log = opened.unwrap();
    log.retire(3).unwrap();
    assert_eq!(log.segments().iter().map(|s| s.0).collect::<Vec<_>>(), [3, 4, 5, 6]);
    assert_eq!(replay_from(&vfs, None, 3).unwrap().1, frames);
}

#[test]
fn oversized_and_reserved_frames_are_refused_and_the_group_is_kept() {
    let (vfs, mut log) = new_log_with_segment_bytes(4096);
    log.append(&frame_meta(0), &payload(0)).unwrap();
    let long_id_meta = FrameMeta { request_id: &[b'x'; 65], ..frame_meta(1) };
    assert_eq!(log.append(&long_id_meta, b"").unwrap_err().code(), Code::TooLarge);
    let large = vec![0; crate::wal::PAYLOAD_BYTES_MAX + 1];
    assert_eq!(log.append(&frame_meta(1), &large).unwrap_err().code(), Code::TooLarge);
    for kind in [WalFrameKind::End, WalFrameKind::Close] {
        let reserved = FrameMeta { kind, ..frame_meta(1) };
        assert_eq!(log.append(&reserved, b"").unwrap_err().code(), Code::InvalidArgument);
    }
    let max_id_meta = FrameMeta { request_id: &[b'x'; 64], ..frame_meta(1) };
    log.append(&max_id_meta, b"").unwrap();
    log.write().unwrap();
    assert_eq!(replayed_indexes(&vfs), [0, 1]);
    let oversized_options = WalOptions { segment_bytes: u64::MAX, ..wal_options(0) };
    assert!(
        WalWriter::open(Arc::new(MemoryVfs::default()), log_dir(), oversized_options, None)
            .is_err()
    );
}

#[test]
fn a_frame_is_laid_out_as_documented() {
    let (vfs, mut log) = new_log_with_segment_bytes(4096);
    let meta = FrameMeta {
        shard_or_group: 0x0A0B0C0D,
        kind: WalFrameKind::Entry,
        term: 0x11,
        index: 0x22,
        request_id: b"id",
        txn_id: [0xEE; 16],
        apply_version: 1,
    };
    log.append(&meta, b"hello").unwrap();
    log.write().unwrap();
    let frame = &vfs.image()[&segment_path(1)][64..64 + 72].to_vec();
    let mut expected = Vec::new();
    expected.extend_from_slice(&5u32.to_le_bytes());
    expected.extend_from_slice(&1u64.to_le_bytes());
    expected.extend_from_slice(&0x0A0B0C0Du32.to_le_bytes());
    expected.extend_from_slice(&[1, 1, 2, 0]);
    expected.extend_from_slice(&0x11u64.to_le_bytes());
    expected.extend_from_slice(&0x22u64.to_le_bytes());
    expected.extend_from_slice(&64u64.to_le_bytes());
    expected.extend_from_slice(&[0xEE; 16]);
    assert_eq!(expected.len(), FRAME_HEADER_BYTES - 4);
    expected.extend_from_slice(b"idhello\0");
    assert_eq!(frame[4..], expected);
    let checksum_input =
        [&1u64.to_le_bytes()[..], &0x0A0B0C0Du32.to_le_bytes(), &expected].concat();
    assert_eq!(frame[..4], crc32c::crc32c(&checksum_input).to_le_bytes());
}
