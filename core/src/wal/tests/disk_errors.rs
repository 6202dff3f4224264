//! A full disk rejects a write, and the log continues when there is space again. Any other failure
//! is final.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use super::*;
use crate::disk::encryption::{EncryptedVfs, MasterKey};
use crate::disk::simulated::{DiskFault, SimDisk};
use crate::host::simulated::SimRandom;

#[test]
fn a_full_disk_refuses_the_group_and_leaves_a_usable_log() {
    // Small steps, so that the disk becomes full at every stage of a rotation, too.
    for free_bytes in (0..9000).step_by(61) {
        let (vfs, mut log) = new_log_with_segment_bytes(4096);
        write_and_sync_group(&mut log, 0..4);
        *vfs.faults.write_bytes_left.lock() = Some(free_bytes);
        let mut next_index = 4;
        let disk_full_error = loop {
            match try_commit(&mut log, next_index..next_index + 3) {
                Ok(()) => next_index += 3,
                Err(error) => break error,
            }
        };
        assert_eq!(disk_full_error.code(), Code::StorageFull, "{disk_full_error}");
        assert!(!log.is_poisoned());
        assert_eq!(log.written_end(), log.synced_end());
        assert_frames(&replay(&MemoryVfs::from_image(&vfs.image())).unwrap().1, 0..next_index);
        *vfs.faults.write_bytes_left.lock() = None;
        write_and_sync_group(&mut log, next_index..next_index + 1);
        let end = log.synced_end();
        for image in [vfs.image(), vfs.durable_image()] {
            let (recovered, frames) = replay(&MemoryVfs::from_image(&image)).unwrap();
            assert_frames(&frames, 0..next_index + 1);
            assert_eq!((recovered.end, recovered.torn_bytes), (end, 0), "room {free_bytes}");
        }
        write_and_sync_group(&mut log, next_index + 1..next_index + 60);
        log.close().unwrap();
        assert_frames(&replay(&vfs).unwrap().1, 0..next_index + 60);
    }
}

#[test]
fn a_full_disk_while_filling_ahead_is_cut_back() {
    let (vfs, mut log) = new_log_with_segment_bytes(1 << 20);
    let large_payload = vec![1; 200 << 10];
    log.append(&frame_meta(0), &large_payload).unwrap();
    log.write().unwrap();
    *vfs.faults.write_bytes_left.lock() = Some(100_000);
    log.append(&frame_meta(1), &large_payload).unwrap();
    assert_eq!(log.write().unwrap_err().code(), Code::StorageFull);
    let size = vfs.image()[&segment_path(1)].len() as u64;
    assert!(size < log.written_end().offset + 4096);
    *vfs.faults.write_bytes_left.lock() = None;
    log.append(&frame_meta(1), &large_payload).unwrap();
    log.write().unwrap();
    log.sync().unwrap();
    assert_eq!(replayed_indexes(&vfs), [0, 1]);
}

#[test]
fn a_log_whose_final_frame_just_fits_is_closed_on_a_full_disk() {
    // The file has 256 KiB, of which `free_bytes` bytes follow the entry.
    for free_bytes in [72, 128, 136] {
        let disk = SimDisk::new();
        disk.write_file("db/x", b"");
        let vfs: Arc<dyn Vfs> = Arc::new(disk.clone());
        let mut log = WalWriter::open(vfs.clone(), log_dir(), wal_options(1 << 20), None).unwrap();
        // The file header and the header of the frame have 64 bytes each.
        log.append(&frame_meta(0), &vec![1; (256 << 10) - 128 - free_bytes]).unwrap();
        log.write().unwrap();
        log.sync().unwrap();
        disk.fail_at_op(disk.op_count(), DiskFault::NoSpace);
        log.close().unwrap();
        let recovered = crate::wal::replay(&vfs, log_dir(), DATABASE_ID, None, 0, &mut |_| Ok(()));
        let recovered = recovered.unwrap();
        assert!(
            recovered.was_closed_cleanly && recovered.frame_count == 1,
            "{free_bytes} bytes: {recovered:?}"
        );
    }
}

#[test]
fn a_log_that_cannot_begin_its_first_encrypted_segment_stays_readable() {
    let disk = SimDisk::new();
    disk.write_file("db/x", b"");
    let key = MasterKey::new(&MasterKey::generate());
    let encrypted = EncryptedVfs::new(Arc::new(disk.clone()), Arc::new(SimRandom::new(1)), key);
    let vfs: Arc<dyn Vfs> = Arc::new(encrypted.clone());
    let mut log = WalWriter::open(vfs.clone(), log_dir(), wal_options(1 << 20), None).unwrap();
    write_and_sync_group(&mut log, 0..3);
    encrypted.enable_encryption(Path::new("db"), true).unwrap();
    disk.fail_at_op(disk.op_count(), DiskFault::NoSpace);
    assert_eq!(log.rotate_without_reuse().unwrap_err().code(), Code::StorageFull);
    disk.clear_faults();
    write_and_sync_group(&mut log, 3..6);
    log.rotate_without_reuse().unwrap();
    write_and_sync_group(&mut log, 6..9);
    log.close().unwrap();
    let mut indexes = Vec::new();
    let mut on_frame = |frame: WalFrame| {
        indexes.push(frame.index);
        Ok(())
    };
    crate::wal::replay(&vfs, log_dir(), DATABASE_ID, None, 0, &mut on_frame).unwrap();
    assert_eq!(indexes, (0..9).collect::<Vec<_>>());
}

#[test]
fn a_cut_that_fails_on_a_full_disk_ends_the_log() {
    let (vfs, mut log) = new_log_with_segment_bytes(4096);
    write_and_sync_group(&mut log, 0..1);
    *vfs.faults.write_bytes_left.lock() = Some(10);
    vfs.faults.fail_set_len.store(true, SeqCst);
    assert_eq!(try_commit(&mut log, 1..2).unwrap_err().code(), Code::StorageFailed);
    *vfs.faults.write_bytes_left.lock() = None;
    assert_poisoned(&mut log);
}

#[test]
fn a_file_that_cannot_be_made_leaves_the_log_usable() {
    let (vfs, mut log) = new_log_with_segment_bytes(4096);
    write_and_sync_group(&mut log, 0..20);
    vfs.faults.fail_create.store(true, SeqCst);
    assert!(try_commit(&mut log, 20..50).is_err());
    assert!(!log.is_poisoned());
    write_and_sync_group(&mut log, 20..50);
    assert_frames(&replay(&vfs).unwrap().1, 0..50);
}

fn assert_poisoned(log: &mut WalWriter) {
    assert!(log.is_poisoned());
    for result in [
        log.append(&frame_meta(99), b"x").map(drop),
        log.write(),
        log.sync(),
        log.sync_handle().sync().map(drop),
        log.retire(u64::MAX),
    ] {
        assert_eq!(result.unwrap_err().code(), Code::StorageFailed);
    }
}

/// Injects `fault_flag` during a plain commit or a rotation. All acknowledged entries must be durable,
/// and the log must reject further calls.
fn assert_fault_poisons(fault_flag: impl Fn(&MemoryVfs) -> &AtomicBool, initial_entry_count: u64) {
    let (vfs, mut log) = new_log_with_segment_bytes(4096);
    write_and_sync_group(&mut log, 0..initial_entry_count);
    assert_eq!(log.current_generation(), 1);
    fault_flag(&vfs).store(true, SeqCst);
    let error = try_commit(&mut log, initial_entry_count..initial_entry_count + 5).unwrap_err();
    assert_eq!(error.code(), Code::StorageFailed, "{error}");
    let sync_count = vfs.faults.sync_count.load(SeqCst);
    assert_poisoned(&mut log);
    assert_eq!(log.close().unwrap_err().code(), Code::StorageFailed);
    assert_eq!(vfs.faults.sync_count.load(SeqCst), sync_count, "no sync after a failed one");
    let after_power_loss = MemoryVfs::from_image(&vfs.durable_image());
    let (_, frames) = replay(&after_power_loss).unwrap();
    assert!(frames.len() as u64 >= initial_entry_count);
    let mut log = reopen(&after_power_loss, 4096);
    write_and_sync_group(&mut log, frames.len() as u64..60);
    assert_frames(&replay(&after_power_loss).unwrap().1, 0..60);
}

#[test]
fn any_other_failure_ends_the_log_until_it_is_reopened() {
    // After 4 entries the segment still has space. After 30 the next group needs a new one.
    for initial_entry_count in [4, 30] {
        assert_fault_poisons(|vfs| &vfs.faults.fail_sync, initial_entry_count);
        assert_fault_poisons(|vfs| &vfs.faults.fail_write, initial_entry_count);
    }
    assert_fault_poisons(|vfs| &vfs.faults.fail_sync_dir, 30);
    assert_fault_poisons(|vfs| &vfs.faults.fail_set_len, 30);
}

#[test]
fn a_failed_sync_through_a_handle_ends_the_log_too() {
    let (vfs, mut log) = new_log_with_segment_bytes(4096);
    log.append(&frame_meta(0), b"x").unwrap();
    log.write().unwrap();
    let handle = log.sync_handle();
    vfs.faults.fail_sync.store(true, SeqCst);
    assert_eq!(handle.sync().unwrap_err().code(), Code::StorageFailed);
    log.mark_synced(handle.end());
    assert_ne!(log.synced_end(), handle.end());
    assert_poisoned(&mut log);
}
