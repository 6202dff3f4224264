//! Simulates a power loss before every disk operation. After each one, all acknowledged entries are
//! found in order and without gaps, no rejected entry reappears, and the log can be used again. The
//! tests include a second power loss during recovery, and disk faults.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use super::*;
use crate::cases::{sample_of_cases, should_run_case};
use crate::disk::simulated::{CrashMode, DiskFault, SimDisk};
use crate::host::locks::Mutex;

fn replay_disk(
    disk: &SimDisk,
    known_end: Option<WalPosition>,
    from_generation: u64,
) -> Result<(ReplayOutcome, Vec<u64>)> {
    let vfs: Arc<dyn Vfs> = Arc::new(disk.clone());
    let mut frames = Vec::new();
    let recovered = crate::wal::replay(
        &vfs,
        log_dir(),
        DATABASE_ID,
        known_end,
        from_generation,
        &mut |frame| {
            assert_eq!(frame.payload, payload(frame.index));
            frames.push(frame.index);
            Ok(())
        },
    )?;
    Ok((recovered, frames))
}

fn open_disk(disk: &SimDisk, recovered: &ReplayOutcome) -> Result<WalWriter> {
    WalWriter::open(Arc::new(disk.clone()), log_dir(), wal_options(4096), Some(recovered))
}

/// The state that a correct log must preserve, as the test knows it.
#[derive(Default)]
struct ExpectedState {
    acked_count: AtomicU64,
    appended_count: AtomicU64,
    /// The oldest segment still needed.
    from_generation: AtomicU64,
    /// End of the log when segments were last retired; `base_index` is the next index at that time.
    known_end: Mutex<Option<WalPosition>>,
    base_index: AtomicU64,
}

impl ExpectedState {
    /// The index after the last frame found. If there are no frames, all of them were retired.
    fn next_index(&self, frames: &[u64]) -> u64 {
        frames.last().map_or(self.base_index.load(SeqCst), |last| last + 1)
    }

    fn snapshot(&self) -> ExpectedState {
        let copy_counter = |number: &AtomicU64| AtomicU64::new(number.load(SeqCst));
        ExpectedState {
            acked_count: copy_counter(&self.acked_count),
            appended_count: copy_counter(&self.appended_count),
            from_generation: copy_counter(&self.from_generation),
            known_end: Mutex::new(*self.known_end.lock()),
            base_index: copy_counter(&self.base_index),
        }
    }
}

fn check_image(
    image: &SimDisk,
    expected: &ExpectedState,
    label: &str,
) -> (ReplayOutcome, Vec<u64>) {
    let known_end = *expected.known_end.lock();
    let (recovered, frames) = replay_disk(image, known_end, expected.from_generation.load(SeqCst))
        .unwrap_or_else(|error| panic!("{label}: {error}"));
    let next_index = expected.next_index(&frames);
    assert!(frames.is_sorted_by(|a, b| a + 1 == *b), "{label}: {frames:?}");
    let acked = expected.acked_count.load(SeqCst);
    let appended = expected.appended_count.load(SeqCst);
    assert!(acked <= next_index, "{label}: {next_index} of {acked}");
    assert!(next_index <= appended, "{label}: {next_index} of {appended}");
    (recovered, frames)
}

fn check_recovery(
    image: &SimDisk,
    expected: &ExpectedState,
    label: &str,
    should_crash_again: bool,
) {
    let (recovered, frames) = check_image(image, expected, label);
    let next_index = expected.next_index(&frames);
    if should_crash_again {
        // Simulate another power loss at each step of the opening.
        let next_seed = AtomicU64::new(0);
        let second_disk = image.process_crash_image();
        let observer_expected = expected.snapshot();
        let outer_label = label.to_owned();
        second_disk.set_observer(Some(Arc::new(move |disk, op| {
            for mode in CrashMode::WITH_RELIABLE_SYNC {
                let seed = next_seed.fetch_add(1, SeqCst);
                let image = disk.crash_image(mode, seed);
                check_recovery(
                    &image,
                    &observer_expected,
                    &format!("{outer_label} / {mode:?} {seed} {op:?}"),
                    false,
                );
            }
            let killed = disk.process_crash_image();
            check_recovery(
                &killed,
                &observer_expected,
                &format!("{outer_label} / killed at {op:?}"),
                false,
            );
        })));
        open_disk(&second_disk, &recovered).unwrap();
        second_disk.set_observer(None);
    }
    let mut log = open_disk(image, &recovered).unwrap_or_else(|e| panic!("{label}: {e}"));
    for index in next_index..next_index + 3 {
        log.append(&frame_meta(index), &payload(index)).unwrap();
        log.write().unwrap();
    }
    log.sync().unwrap();
    let after_power_loss = image.crash_image(CrashMode::LostDirEntries, 1);
    let (_, frames) =
        replay_disk(&after_power_loss, None, expected.from_generation.load(SeqCst)).unwrap();
    assert_eq!(frames.last(), Some(&(next_index + 2)), "{label}");
    log.close().unwrap();
    let (recovered, frames) =
        replay_disk(image, None, expected.from_generation.load(SeqCst)).unwrap();
    assert!(recovered.was_closed_cleanly && frames.last() == Some(&(next_index + 2)), "{label}");
}

/// Runs a random workload and checks `images_per_mode` crash images per operation and mode: of all
/// operations in a soak (the exhaustive run of the tests), and of one in four otherwise. Returns the number
/// of images in a soak.
fn run_workload(seed: u64, fault: Option<(u64, DiskFault)>, images_per_mode: u64) -> u64 {
    let disk = SimDisk::new();
    disk.write_file("db/x", b"");
    let expected = Arc::new(ExpectedState::default());
    let image_count = Arc::new(AtomicU64::new(0));
    let observer_expected = expected.clone();
    let observer_image_count = image_count.clone();
    disk.set_observer(Some(Arc::new(move |disk, op| {
        let first_image_number = observer_image_count
            .fetch_add(CrashMode::WITH_RELIABLE_SYNC.len() as u64 * images_per_mode, SeqCst);
        if !should_run_case(4, op.index) {
            return;
        }
        let modes = CrashMode::WITH_RELIABLE_SYNC.into_iter();
        let modes =
            modes.flat_map(|mode| (0..images_per_mode).map(move |image_seed| (mode, image_seed)));
        for (image_number, (mode, image_seed)) in (first_image_number..).zip(modes) {
            let image = disk.crash_image(mode, seed * 1_000_003 + image_number + image_seed);
            let label = format!("workload {seed} {fault:?} {mode:?} {image_number} before {op:?}");
            check_recovery(&image, &observer_expected, &label, image_number % 61 == 0);
        }
        check_recovery(
            &disk.process_crash_image(),
            &observer_expected,
            &format!("killed {op:?}"),
            false,
        );
    })));
    if let Some((op_index, fault)) = fault {
        disk.fail_at_op(op_index, fault);
    }
    let mut rng = seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1;
    let mut random_below = |below: u64| {
        rng ^= rng << 13;
        rng ^= rng >> 7;
        rng ^= rng << 17;
        rng % below
    };
    let mut next_index = 0;
    let mut log: Option<WalWriter> = None;
    for step in 0..70 {
        let Some(writer) = &mut log else {
            let known_end = *expected.known_end.lock();
            let (recovered, frames) =
                replay_disk(&disk, known_end, expected.from_generation.load(SeqCst)).unwrap();
            next_index = expected.next_index(&frames);
            log = open_disk(&disk, &recovered).ok();
            if log.is_none() {
                disk.clear_faults();
            } else {
                expected.acked_count.store(next_index, SeqCst);
                expected.appended_count.store(next_index, SeqCst);
            }
            continue;
        };
        let result = match random_below(20) {
            0 => {
                let log = log.take().unwrap();
                let _ = log.close();
                continue;
            }
            1 => {
                log = None;
                continue;
            }
            2..=4 => {
                let known_end = writer.synced_end();
                let current = writer.current_generation();
                *expected.known_end.lock() = Some(known_end);
                expected.base_index.store(next_index, SeqCst);
                let retire_before_generation =
                    current.saturating_sub(1).max(1).max(expected.from_generation.load(SeqCst));
                expected.from_generation.store(retire_before_generation, SeqCst);
                writer.retire(retire_before_generation)
            }
            _ => {
                let frame_count = 1 + random_below(if step % 9 == 0 { 40 } else { 9 });
                let first_index = next_index;
                for index in next_index..next_index + frame_count {
                    writer.append(&frame_meta(index), &payload(index)).unwrap();
                }
                expected.appended_count.store(next_index + frame_count, SeqCst);
                let write_result = writer.write();
                match write_result {
                    Ok(()) => {
                        next_index += frame_count;
                        if random_below(4) > 0 {
                            writer.sync().inspect(|()| {
                                expected.acked_count.store(next_index, SeqCst);
                            })
                        } else if random_below(2) == 0 {
                            let handle = writer.sync_handle();
                            handle.sync().map(|end| {
                                writer.mark_synced(end);
                                expected.acked_count.store(next_index, SeqCst);
                            })
                        } else {
                            Ok(())
                        }
                    }
                    Err(error) => {
                        next_index = first_index;
                        if !writer.is_poisoned() {
                            expected.appended_count.store(first_index, SeqCst);
                        }
                        Err(error)
                    }
                }
            }
        };
        if let Err(error) = result {
            if log.as_ref().unwrap().is_poisoned() {
                // Such a fault ends the process but not the system, so the page cache survives.
                check_recovery(&disk.process_crash_image(), &expected, "poisoned", true);
                disk.clear_faults();
                log = None;
                continue;
            }
            assert!(matches!(error.code(), Code::StorageFull | Code::StorageFailed), "{error}");
            disk.clear_faults();
        }
    }
    image_count.load(SeqCst)
}

/// Number of workloads per test. The environment variable SEEDS raises it.
fn workload_seeds(default_count: u32) -> std::ops::RangeInclusive<u64> {
    let default_count = u64::from(crate::cases::case_count(default_count));
    1..=std::env::var("SEEDS").ok().and_then(|seeds| seeds.parse().ok()).unwrap_or(default_count)
}

#[test]
fn power_loss_before_any_operation_loses_nothing_acknowledged() {
    let images: u64 = workload_seeds(2).map(|seed| run_workload(seed, None, 2)).sum();
    assert!(images > 1900, "{images}");
}

#[test]
fn power_loss_after_a_very_large_group_loses_only_unsynced_ones() {
    let disk = SimDisk::new();
    disk.write_file("db/x", b"");
    let vfs = Arc::new(disk.clone());
    let mut log = WalWriter::open(vfs, log_dir(), wal_options(4 << 20), None).unwrap();
    let mut append = |index, bytes, is_synced| {
        log.append(&frame_meta(index), &vec![7; bytes]).unwrap();
        log.write().unwrap();
        if is_synced {
            log.sync().unwrap();
        }
    };
    append(0, 300_000, true);
    // This group makes the file longer. Its data, the new length and the next group can be lost independently.
    append(1, 300_000, false);
    append(2, 100, false);
    for mode in CrashMode::WITH_RELIABLE_SYNC {
        for seed in 0..u64::from(crate::cases::case_count(40)) {
            let image: Arc<dyn Vfs> = Arc::new(disk.crash_image(mode, seed));
            let mut indexes = Vec::new();
            let replayed =
                crate::wal::replay(&image, log_dir(), DATABASE_ID, None, 0, &mut |frame| {
                    indexes.push(frame.index);
                    Ok(())
                });
            replayed.unwrap_or_else(|error| panic!("{mode:?} {seed}: {error}"));
            let expected: [u64; 3] = [0, 1, 2];
            let is_prefix = !indexes.is_empty() && expected.starts_with(&indexes);
            assert!(is_prefix, "{mode:?} {seed}: {indexes:?}");
        }
    }
}

#[test]
fn faults_and_then_power_loss_lose_nothing_acknowledged() {
    let faults = [
        DiskFault::NoSpace,
        DiskFault::ShortWrite,
        DiskFault::SyncErrorThenDataLoss,
        DiskFault::Once(std::io::ErrorKind::Other),
        DiskFault::Once(std::io::ErrorKind::StorageFull),
    ];
    for seed in workload_seeds(2) {
        for (fault_index, fault) in sample_of_cases(3, faults.into_iter().enumerate()) {
            let op_index = 10 + seed * 7 + fault_index as u64;
            assert!(run_workload(1000 + seed, Some((op_index, fault)), 1) > 100);
        }
    }
}
