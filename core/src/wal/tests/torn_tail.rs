//! The torn-tail rule: which data is cut, which is reported as damage, and how old data in recycled
//! files is ignored.

use super::*;
use crate::cases::{sample_of_cases, should_run_case};
use crate::wal::frame::{self, FIRST_FRAME_OFFSET};

/// A log with three synced groups and an unsynced fourth one. The entries are 0..9, and the last
/// group has 7..9. Also returns the synced end and the written end.
fn unclosed_log() -> (VfsImage, WalPosition, WalPosition) {
    let (vfs, mut log) = new_log_with_segment_bytes(64 << 10);
    write_and_sync_group(&mut log, 0..3);
    write_and_sync_group(&mut log, 3..6);
    write_and_sync_group(&mut log, 6..7);
    let synced_end = log.synced_end();
    log.append(&frame_meta(7), &payload(7)).unwrap();
    log.append(&frame_meta(8), &payload(8)).unwrap();
    log.write().unwrap();
    let end = log.written_end();
    (vfs.image(), synced_end, end)
}

#[test]
fn a_group_torn_at_any_byte_is_cut_and_reported_and_the_log_stays_usable() {
    let (image, synced_end, end) = unclosed_log();
    let frame_ends: Vec<u64> = replay(&MemoryVfs::from_image(&image)).unwrap().1[7..]
        .iter()
        .map(|frame| {
            (frame.start_position().offset, 64 + frame.request_id.len() + frame.payload.len())
        })
        .map(|(start, bytes)| start + bytes as u64)
        .collect();
    let tear_at = |kept_bytes: u64, edit_rest: &dyn Fn(&mut Vec<u8>)| {
        let vfs = with_edited_file(&image, &segment_path(1), |bytes| {
            bytes[kept_bytes as usize..end.offset as usize].fill(0);
            edit_rest(bytes);
        });
        let (recovered, frames) = replay(&vfs).unwrap();
        let intact_frames = 7 + frame_ends.iter().filter(|end| kept_bytes >= **end).count() as u64;
        assert_frames(&frames, 0..intact_frames);
        assert!(!recovered.was_closed_cleanly);
        let mut log = reopen(&vfs, 64 << 10);
        write_and_sync_group(&mut log, intact_frames..intact_frames + 2);
        log.close().unwrap();
        let (after_reopen, frames) = replay(&vfs).unwrap();
        assert_frames(&frames, 0..intact_frames + 2);
        assert!(after_reopen.was_closed_cleanly && after_reopen.torn_bytes == 0);
        recovered
    };
    for kept_bytes in sample_of_cases(5, synced_end.offset..=end.offset) {
        let with_zero_tail = tear_at(kept_bytes, &|_| {});
        let with_truncated_tail =
            tear_at(kept_bytes, &|bytes| bytes.truncate(kept_bytes.next_multiple_of(512) as usize));
        assert_eq!(with_zero_tail, with_truncated_tail);
        // Check whether any nonzero byte of the partial frame was kept.
        let from = with_zero_tail.end.offset.min(kept_bytes) as usize;
        let is_torn =
            image[&segment_path(1)][from..kept_bytes as usize].iter().any(|byte| *byte != 0);
        assert_eq!(with_zero_tail.torn_at.is_some(), is_torn, "kept {kept_bytes}");
        if is_torn {
            assert_eq!(with_zero_tail.torn_at, Some(with_zero_tail.end));
            // The last bytes of a header may be zero. Data further on does not count.
            let reported_end = with_zero_tail.end.offset + with_zero_tail.torn_bytes;
            assert!(
                (kept_bytes - 7..=end.offset).contains(&reported_end),
                "kept {kept_bytes}: {with_zero_tail:?}"
            );
        }
        let with_garbage_tail =
            tear_at(kept_bytes, &|bytes| bytes[end.offset as usize..].fill(0xA5));
        assert!(with_garbage_tail.torn_bytes > 0);
    }
}

#[test]
fn a_very_large_group_that_has_made_the_file_longer_in_part_is_cut() {
    let (vfs, mut log) = new_log_with_segment_bytes(4 << 20);
    let append = |log: &mut WalWriter, index| {
        log.append(&frame_meta(index), &[7; 300_000]).unwrap();
        log.write().unwrap();
    };
    append(&mut log, 0);
    log.sync().unwrap();
    let synced_end = log.synced_end();
    append(&mut log, 1);
    let image = vfs.image();
    let end = log.written_end();
    let size = image[&segment_path(1)].len() as u64;
    for kept_bytes in (synced_end.offset.next_multiple_of(512)..=size).step_by(37 * 512) {
        let vfs =
            with_edited_file(&image, &segment_path(1), |bytes| bytes.truncate(kept_bytes as usize));
        let (recovered, frames) = replay(&vfs).unwrap();
        let is_whole = kept_bytes >= end.offset;
        assert_eq!(frames.len(), if is_whole { 2 } else { 1 }, "kept {kept_bytes} of {size}");
        assert_eq!(recovered.end, if is_whole { end } else { synced_end });
    }
}

#[test]
fn valid_frames_after_a_torn_one_are_dropped_permanently() {
    let (image, synced_end, end) = unclosed_log();
    let vfs = with_edited_file(&image, &segment_path(1), |bytes| {
        bytes[synced_end.offset as usize + 70] ^= 1
    });
    let (recovered, frames) = replay(&vfs).unwrap();
    assert_frames(&frames, 0..7);
    assert_eq!(recovered.torn_at, Some(synced_end));
    assert_eq!(recovered.torn_bytes, end.offset - synced_end.offset);
    let log = reopen(&vfs, 64 << 10);
    drop(log);
    assert_eq!(replayed_indexes(&vfs), [0, 1, 2, 3, 4, 5, 6]);
}

#[test]
fn damage_before_the_last_synced_group_is_never_cut() {
    let (image, synced_end, _) = unclosed_log();
    let frames = replay(&MemoryVfs::from_image(&image)).unwrap().1;
    for damaged_offset in sample_of_cases(5, FIRST_FRAME_OFFSET..synced_end.offset) {
        for mask in [0x01, 0x80, 0xFF] {
            let vfs = with_edited_file(&image, &segment_path(1), |bytes| {
                bytes[damaged_offset as usize] ^= mask
            });
            let (file, offset) = corruption_location(&replay(&vfs).unwrap_err());
            let damaged_frame =
                frames.iter().find(|frame| frame.end_position.offset > damaged_offset).unwrap();
            assert_eq!(
                (file, offset),
                (segment_path(1), damaged_frame.start_position().offset),
                "byte {damaged_offset}"
            );
        }
    }
}

#[test]
fn a_lost_sector_in_the_middle_is_damage_even_if_it_reads_as_zeros() {
    let (image, synced_end, _) = unclosed_log();
    for sector_offset in (FIRST_FRAME_OFFSET..synced_end.offset).step_by(8) {
        let zero_sector = |bytes: &mut Vec<u8>| {
            let end = (sector_offset as usize + 512).min(synced_end.offset as usize);
            bytes[sector_offset as usize..end].fill(0);
        };
        corruption_location(
            &replay(&with_edited_file(&image, &segment_path(1), zero_sector)).unwrap_err(),
        );
    }
}

#[test]
fn the_restart_point_turns_a_missing_end_into_damage() {
    let (vfs, mut log) = new_log_with_segment_bytes(64 << 10);
    write_and_sync_group(&mut log, 0..3);
    let known_end = log.synced_end();
    let frame_start = replay(&vfs).unwrap().1[2].start_position();
    let image = vfs.image();
    let damaged = with_edited_file(&image, &segment_path(1), |bytes| {
        bytes[frame_start.offset as usize + 64] ^= 1
    });
    assert_eq!(
        replay(&damaged).unwrap().0.torn_at,
        Some(frame_start),
        "alone it looks like a torn write"
    );
    let error = replay_from(&damaged, Some(known_end), 1).unwrap_err();
    assert_eq!(corruption_location(&error), (segment_path(1), frame_start.offset));
    let (recovered, _) = replay_from(&vfs, Some(known_end), 1).unwrap();
    assert_eq!(recovered.end, known_end);

    let empty_vfs = MemoryVfs::default().into();
    assert_eq!(
        corruption_location(&replay_from(&empty_vfs, Some(known_end), 1).unwrap_err()),
        (segment_path(1), 0)
    );
    assert_eq!(replay_from(&empty_vfs, None, 1).unwrap().0, ReplayOutcome::default());
    let later_position = WalPosition { generation: 2, offset: 64 };
    assert_eq!(
        corruption_location(&replay_from(&vfs, Some(later_position), 1).unwrap_err()),
        (segment_path(2), 0)
    );
}

/// A closed log with three segments.
fn closed_log() -> VfsImage {
    let (vfs, mut log) = new_log_with_segment_bytes(4096);
    for group in 0..30 {
        write_and_sync_group(&mut log, group * 3..group * 3 + 3);
    }
    log.close().unwrap();
    let image = vfs.image();
    assert!(image.len() >= 3, "{:?}", image.keys());
    image
}

#[test]
fn every_flipped_byte_of_a_closed_log_is_named() {
    let image = closed_log();
    for (path, bytes) in &image {
        for flipped_offset in sample_of_cases(8, 0..bytes.len()) {
            for mask in [0x01, 0x80, 0xFF] {
                let vfs = with_edited_file(&image, path, |bytes| bytes[flipped_offset] ^= mask);
                let error = replay(&vfs).expect_err("no byte of a closed log is unused");
                // A higher version or a feature bit would give `unsupported` if the checksum
                // matched.
                let (file, offset) = corruption_location(&error);
                assert_eq!(&file, path);
                assert!(
                    offset <= flipped_offset as u64 || flipped_offset < 64,
                    "byte {flipped_offset}: {error}"
                );
            }
        }
    }
}

#[test]
fn a_closed_log_cut_short_is_damaged() {
    let image = closed_log();
    let (path, bytes) = image.last_key_value().unwrap();
    let frames = replay(&MemoryVfs::from_image(&image)).unwrap().1;
    let newest_segment_frames =
        frames.iter().filter(|frame| &segment_path(frame.end_position.generation) == path);
    let boundaries: Vec<u64> =
        newest_segment_frames.map(|frame| frame.end_position.offset).collect();
    // Known limitation: a length that is possible for a live log looks like a live log. Only
    // `known_end` from the restart point reveals the damage.
    let is_possible_live_size =
        |size: usize| size == 64 || size.is_multiple_of(512) || boundaries.contains(&(size as u64));
    let should_test_size =
        |size: &usize| is_possible_live_size(*size) || should_run_case(5, *size as u64);
    for size in (0..bytes.len()).filter(should_test_size) {
        let vfs = with_edited_file(&image, path, |bytes| bytes.truncate(size));
        if !is_possible_live_size(size) {
            assert_eq!(&corruption_location(&replay(&vfs).unwrap_err()).0, path, "cut to {size}");
        } else if size > 0 {
            replay(&vfs).unwrap();
        }
        let end = WalPosition { generation: image.len() as u64, offset: bytes.len() as u64 };
        assert!(replay_from(&vfs, Some(end), 0).is_err());
    }
}

#[test]
fn a_segment_that_is_missing_swapped_or_foreign_is_damage() {
    let image = closed_log();
    let mut without_segment = image.clone();
    without_segment.remove(&segment_path(2));
    assert_eq!(
        corruption_location(&replay(&MemoryVfs::from_image(&without_segment)).unwrap_err()),
        (segment_path(2), 0)
    );
    assert_eq!(
        corruption_location(&replay_from(&MemoryVfs::from_image(&image), None, 9).unwrap_err()),
        (segment_path(9), 0)
    );
    let mut swapped = image.clone();
    let first = swapped.insert(segment_path(1), image[&segment_path(2)].clone()).unwrap();
    swapped.insert(segment_path(2), first);
    assert_eq!(
        corruption_location(&replay(&MemoryVfs::from_image(&swapped)).unwrap_err()).0,
        segment_path(1)
    );
    let vfs: Arc<dyn Vfs> = MemoryVfs::from_image(&image);
    let error =
        super::super::replay(&vfs, log_dir(), [8; 16], None, 0, &mut |_| Ok(())).unwrap_err();
    assert_eq!(corruption_location(&error).0, segment_path(1));
}

#[test]
fn an_earlier_segment_must_be_complete() {
    let (vfs, mut log) = new_log_with_segment_bytes(4096);
    write_and_sync_group(&mut log, 0..3);
    let unterminated_segment = vfs.image()[&segment_path(1)].clone();
    write_and_sync_group(&mut log, 3..40);
    assert!(log.current_generation() > 1);
    let vfs =
        with_edited_file(&vfs.image(), &segment_path(1), |bytes| *bytes = unterminated_segment);
    assert_eq!(corruption_location(&replay(&vfs).unwrap_err()).0, segment_path(1));
}

#[test]
fn old_frames_in_a_recycled_segment_are_neither_read_nor_reported() {
    // Use several pages, because a write pads its last page with zeros.
    let (vfs, mut log) = new_log_with_segment_bytes(4 * 4096);
    let mut next_index = 0;
    let mut recycled_count = 0;
    while recycled_count < 5 {
        let previous_generation = log.current_generation();
        write_and_sync_group(&mut log, next_index..next_index + 3);
        next_index += 3;
        if log.current_generation() == previous_generation {
            continue;
        }
        let segment_content = vfs.image()[&segment_path(log.current_generation())].clone();
        recycled_count += u32::from(
            previous_generation > 1
                && segment_content[2 * 4096..3 * 4096].iter().any(|byte| *byte != 0),
        );
        // Simulate a crash here. Replay must return only frames of the needed segments and no torn
        // write.
        let crashed = MemoryVfs::from_image(&vfs.image());
        let (recovered, frames) = replay_from(&crashed, None, previous_generation).unwrap();
        assert_eq!((recovered.torn_bytes, recovered.end), (0, log.written_end()));
        assert!(frames.is_sorted_by(|a, b| a.index + 1 == b.index));
        assert_eq!(frames.last().unwrap().index, next_index - 1);
        // Repeat this with a torn write before the old frames.
        log.append(&frame_meta(next_index), &payload(next_index)).unwrap();
        log.write().unwrap();
        let end = log.written_end().offset as usize;
        next_index += 1;
        let torn =
            with_edited_file(&vfs.image(), &segment_path(previous_generation + 1), |bytes| {
                bytes[end - 9] ^= 1
            });
        let (recovered, frames) = replay_from(&torn, None, previous_generation).unwrap();
        assert_eq!(frames.last().unwrap().index, next_index - 2);
        assert_eq!(recovered.end.offset + recovered.torn_bytes, end as u64);
        log.retire(previous_generation + 1).unwrap();
    }
}

#[test]
fn truncated_frames_never_reappear_in_a_repaired_segment() {
    let (image, synced_end, _) = unclosed_log();
    let vfs = with_edited_file(&image, &segment_path(1), |bytes| {
        bytes[synced_end.offset as usize + 70] ^= 1
    });
    drop(reopen(&vfs, 64 << 10));
    // The bit flips back, as if an old sector reappeared. The cut bytes are gone from the file.
    let size = vfs.image()[&segment_path(1)].len() as u64;
    assert!(size < synced_end.offset + 2 * 72);
    assert_frames(&replay(&vfs).unwrap().1, 0..7);
}

#[test]
fn frames_of_a_newer_version_are_refused_and_nothing_is_changed() {
    let (vfs, mut log) = new_log_with_segment_bytes(64 << 10);
    write_and_sync_group(&mut log, 0..1);
    let end = log.written_end();
    // Bytes 20, 21 and 23 of a frame header are its kind, its entry version and its flags.
    for (header_offset, value) in
        [(20, 6), (20, 0), (21, frame::SUPPORTED_ENTRY_VERSION_MAX + 1), (23, 2)]
    {
        let mut newer_frame = Vec::new();
        frame::push_frame(&mut newer_frame, &frame_meta(1), &[9; 5], false).unwrap();
        newer_frame[header_offset] = value;
        frame::finalize_group(&mut newer_frame, end, end.offset, None);
        let vfs = with_edited_file(&vfs.image(), &segment_path(1), |bytes| {
            bytes[end.offset as usize..][..newer_frame.len()].copy_from_slice(&newer_frame);
        });
        let before = vfs.image();
        let error = replay(&vfs).unwrap_err();
        assert_eq!(error.code(), Code::Unsupported, "{error}");
        assert_eq!(vfs.image(), before);
    }
}

#[test]
fn bytes_that_only_look_like_frames_cost_bounded_work() {
    let (vfs, mut log) = new_log_with_segment_bytes(1 << 20);
    write_and_sync_group(&mut log, 0..1);
    let end = log.written_end().offset as usize;
    let fake_header = |offset: usize| {
        let mut header = [0; 64];
        header[4..8].copy_from_slice(&100_000u32.to_le_bytes());
        header[8..16].copy_from_slice(&1u64.to_le_bytes());
        header[40..48].copy_from_slice(&(offset as u64).to_le_bytes());
        header
    };
    let vfs = with_edited_file(&vfs.image(), &segment_path(1), |bytes| {
        for offset in (end..bytes.len() - 64).step_by(64) {
            bytes[offset..offset + 64].copy_from_slice(&fake_header(offset));
        }
    });
    assert_eq!(corruption_location(&replay(&vfs).unwrap_err()), (segment_path(1), end as u64));
}

proptest::proptest! {
    #![proptest_config(proptest::prelude::ProptestConfig::with_cases(64))]

    /// For any content of a log file, replay ends with frames or an error.
    #[test]
    fn arbitrary_bytes_cause_no_panic(
        garbage in proptest::collection::vec(proptest::num::u8::ANY, 0..600),
        offset in 64usize..900,
    ) {
        let (image, _, _) = unclosed_log();
        let vfs = with_edited_file(&image, &segment_path(1), |bytes| {
            bytes[offset..offset + garbage.len()].copy_from_slice(&garbage);
        });
        let _ = replay(&vfs);
    }
}
