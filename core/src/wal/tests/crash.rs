//! Simulates a power loss before every disk operation. After each one, all acknowledged entries are
//! found in order and without gaps, no rejected entry reappears, and the log can be used again. The
//! tests include a second power loss during recovery, and disk faults.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use parking_lot::Mutex;

use super::*;
use crate::cases::{is_sampled, sample};
use crate::disk::simulated::{CrashMode, DiskFault, SimDisk};

fn replay_disk(
    disk: &SimDisk,
    known_end: Option<WalPosition>,
    from: u64,
) -> Result<(ReplayOutcome, Vec<u64>)> {
    let vfs: Arc<dyn Vfs> = Arc::new(disk.clone());
    let mut frames = Vec::new();
    let recovered = crate::wal::replay(&vfs, dir(), DATABASE_ID, known_end, from, &mut |frame| {
        assert_eq!(frame.payload, payload(frame.index));
        frames.push(frame.index);
        Ok(())
    })?;
    Ok((recovered, frames))
}

fn open_disk(disk: &SimDisk, recovered: &ReplayOutcome) -> Result<WalWriter> {
    WalWriter::open(Arc::new(disk.clone()), dir(), options(4096), Some(recovered))
}

/// The state that a correct log must preserve, as the test knows it.
#[derive(Default)]
struct ExpectedState {
    acked: AtomicU64,
    appended: AtomicU64,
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

    fn copy(&self) -> ExpectedState {
        let copy = |number: &AtomicU64| AtomicU64::new(number.load(SeqCst));
        ExpectedState {
            acked: copy(&self.acked),
            appended: copy(&self.appended),
            from_generation: copy(&self.from_generation),
            known_end: Mutex::new(*self.known_end.lock()),
            base_index: copy(&self.base_index),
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
    let next = expected.next_index(&frames);
    assert!(frames.is_sorted_by(|a, b| a + 1 == *b), "{label}: {frames:?}");
    let acked = expected.acked.load(SeqCst);
    let appended = expected.appended.load(SeqCst);
    assert!(acked <= next, "{label}: {next} of {acked}");
    assert!(next <= appended, "{label}: {next} of {appended}");
    (recovered, frames)
}

fn check_recovery(image: &SimDisk, expected: &ExpectedState, label: &str, crashes_again: bool) {
    let (recovered, frames) = check_image(image, expected, label);
    let next = expected.next_index(&frames);
    if crashes_again {
        // Simulate another power loss at each step of the opening.
        let seeds = AtomicU64::new(0);
        let second_disk = image.process_crash_image();
        let observer_expected = expected.copy();
        let name = label.to_owned();
        second_disk.set_observer(Some(Arc::new(move |disk, op| {
            for mode in CrashMode::HONEST {
                let seed = seeds.fetch_add(1, SeqCst);
                let image = disk.crash_image(mode, seed);
                check_recovery(
                    &image,
                    &observer_expected,
                    &format!("{name} / {mode:?} {seed} {op:?}"),
                    false,
                );
            }
            let killed = disk.process_crash_image();
            check_recovery(
                &killed,
                &observer_expected,
                &format!("{name} / killed at {op:?}"),
                false,
            );
        })));
        open_disk(&second_disk, &recovered).unwrap();
        second_disk.set_observer(None);
    }
    let mut log = open_disk(image, &recovered).unwrap_or_else(|e| panic!("{label}: {e}"));
    for index in next..next + 3 {
        log.append(&meta(index), &payload(index)).unwrap();
        log.write().unwrap();
    }
    log.sync().unwrap();
    let after_power_loss = image.crash_image(CrashMode::M3, 1);
    let (_, frames) =
        replay_disk(&after_power_loss, None, expected.from_generation.load(SeqCst)).unwrap();
    assert_eq!(frames.last(), Some(&(next + 2)), "{label}");
    log.close().unwrap();
    let (recovered, frames) =
        replay_disk(image, None, expected.from_generation.load(SeqCst)).unwrap();
    assert!(recovered.was_closed && frames.last() == Some(&(next + 2)), "{label}");
}

/// Runs a random workload and checks `images` crash images per operation and mode: of all operations in a soak, and of
/// one in four otherwise. Returns the number of images in a soak.
fn workload(seed: u64, fault: Option<(u64, DiskFault)>, images: u64) -> u64 {
    let disk = SimDisk::new();
    disk.write_file("db/x", b"");
    let expected = Arc::new(ExpectedState::default());
    let count = Arc::new(AtomicU64::new(0));
    let observer_expected = expected.clone();
    let counter = count.clone();
    disk.set_observer(Some(Arc::new(move |disk, op| {
        let first = counter.fetch_add(CrashMode::HONEST.len() as u64 * images, SeqCst);
        if !is_sampled(4, op.index) {
            return;
        }
        let modes = CrashMode::HONEST.into_iter();
        let modes = modes.flat_map(|mode| (0..images).map(move |image_seed| (mode, image_seed)));
        for (n, (mode, image_seed)) in (first..).zip(modes) {
            let image = disk.crash_image(mode, seed * 1_000_003 + n + image_seed);
            let label = format!("workload {seed} {fault:?} {mode:?} {n} before {op:?}");
            check_recovery(&image, &observer_expected, &label, n % 61 == 0);
        }
        check_recovery(
            &disk.process_crash_image(),
            &observer_expected,
            &format!("killed {op:?}"),
            false,
        );
    })));
    if let Some((op_index, fault)) = fault {
        disk.fail_at(op_index, fault);
    }
    let mut rng = seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1;
    let mut random_below = |below: u64| {
        rng ^= rng << 13;
        rng ^= rng >> 7;
        rng ^= rng << 17;
        rng % below
    };
    let mut next = 0;
    let mut log: Option<WalWriter> = None;
    for step in 0..70 {
        let Some(writer) = &mut log else {
            let known_end = *expected.known_end.lock();
            let (recovered, frames) =
                replay_disk(&disk, known_end, expected.from_generation.load(SeqCst)).unwrap();
            next = expected.next_index(&frames);
            log = open_disk(&disk, &recovered).ok();
            if log.is_none() {
                disk.clear_faults();
            } else {
                expected.acked.store(next, SeqCst);
                expected.appended.store(next, SeqCst);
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
                expected.base_index.store(next, SeqCst);
                let before =
                    current.saturating_sub(1).max(1).max(expected.from_generation.load(SeqCst));
                expected.from_generation.store(before, SeqCst);
                writer.retire(before)
            }
            _ => {
                let frames = 1 + random_below(if step % 9 == 0 { 40 } else { 9 });
                let first_index = next;
                for index in next..next + frames {
                    writer.append(&meta(index), &payload(index)).unwrap();
                }
                expected.appended.store(next + frames, SeqCst);
                let write_result = writer.write();
                match write_result {
                    Ok(()) => {
                        next += frames;
                        if random_below(4) > 0 {
                            writer.sync().inspect(|()| {
                                expected.acked.store(next, SeqCst);
                            })
                        } else if random_below(2) == 0 {
                            let handle = writer.sync_handle();
                            handle.sync().map(|end| {
                                writer.mark_synced(end);
                                expected.acked.store(next, SeqCst);
                            })
                        } else {
                            Ok(())
                        }
                    }
                    Err(error) => {
                        next = first_index;
                        if !writer.is_poisoned() {
                            expected.appended.store(first_index, SeqCst);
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
    count.load(SeqCst)
}

/// Number of workloads per test. The environment variable SEEDS raises it.
fn seeds(default_count: u32) -> std::ops::RangeInclusive<u64> {
    let default_count = u64::from(crate::cases::cases(default_count));
    1..=std::env::var("SEEDS").ok().and_then(|seeds| seeds.parse().ok()).unwrap_or(default_count)
}

#[test]
fn power_loss_before_any_operation_loses_nothing_acknowledged() {
    let images: u64 = seeds(2).map(|seed| workload(seed, None, 2)).sum();
    assert!(images > 1900, "{images}");
}

#[test]
fn power_loss_after_a_very_large_group_loses_only_unsynced_ones() {
    let disk = SimDisk::new();
    disk.write_file("db/x", b"");
    let vfs = Arc::new(disk.clone());
    let mut log = WalWriter::open(vfs, dir(), options(4 << 20), None).unwrap();
    let mut append = |index, bytes, is_synced| {
        log.append(&meta(index), &vec![7; bytes]).unwrap();
        log.write().unwrap();
        if is_synced {
            log.sync().unwrap();
        }
    };
    append(0, 300_000, true);
    // This group makes the file longer. Its data, the new length and the next group can be lost independently.
    append(1, 300_000, false);
    append(2, 100, false);
    for mode in CrashMode::HONEST {
        for seed in 0..u64::from(crate::cases::cases(40)) {
            let image: Arc<dyn Vfs> = Arc::new(disk.crash_image(mode, seed));
            let mut indexes = Vec::new();
            let replayed = crate::wal::replay(&image, dir(), DATABASE_ID, None, 0, &mut |frame| {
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
        DiskFault::SyncErrorThenClean,
        DiskFault::Once(std::io::ErrorKind::Other),
        DiskFault::Once(std::io::ErrorKind::StorageFull),
    ];
    for seed in seeds(2) {
        for (number, fault) in sample(3, faults.into_iter().enumerate()) {
            let op_index = 10 + seed * 7 + number as u64;
            assert!(workload(1000 + seed, Some((op_index, fault)), 1) > 100);
        }
    }
}
