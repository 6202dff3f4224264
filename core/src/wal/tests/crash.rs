//! Simulates a power loss before every disk operation. After each one, all acknowledged entries are
//! found in order and without gaps, no rejected entry reappears, and the log can be used again. The
//! tests include a second power loss during recovery, and disk faults.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use parking_lot::Mutex;

use super::*;
use crate::cases::{is_sampled, sample};
use crate::disk::simulated::{CrashMode, Fault, SimDisk};

fn replay_disk(
    disk: &SimDisk,
    known_end: Option<Position>,
    from: u64,
) -> Result<(Recovered, Vec<u64>)> {
    let vfs: Arc<dyn Vfs> = Arc::new(disk.clone());
    let mut frames = Vec::new();
    let recovered = crate::wal::replay(&vfs, dir(), DATABASE, known_end, from, &mut |frame| {
        assert_eq!(frame.payload, payload(frame.index));
        frames.push(frame.index);
        Ok(())
    })?;
    Ok((recovered, frames))
}

fn open_disk(disk: &SimDisk, recovered: &Recovered) -> Result<LogWriter> {
    LogWriter::open(Arc::new(disk.clone()), dir(), options(4096), Some(recovered))
}

/// The state that a correct log must preserve, as the test knows it.
#[derive(Default)]
struct Truth {
    acked: AtomicU64,
    appended: AtomicU64,
    /// The oldest segment still needed.
    from: AtomicU64,
    /// End of the log when segments were last retired; `base_index` is the next index at that time.
    known: Mutex<Option<Position>>,
    base: AtomicU64,
}

impl Truth {
    /// The index after the last frame found. If there are no frames, all of them were retired.
    fn next(&self, frames: &[u64]) -> u64 {
        frames.last().map_or(self.base.load(SeqCst), |last| last + 1)
    }

    fn copy(&self) -> Truth {
        let copy = |number: &AtomicU64| AtomicU64::new(number.load(SeqCst));
        Truth {
            acked: copy(&self.acked),
            appended: copy(&self.appended),
            from: copy(&self.from),
            known: Mutex::new(*self.known.lock()),
            base: copy(&self.base),
        }
    }
}

fn check_image(image: &SimDisk, truth: &Truth, label: &str) -> (Recovered, Vec<u64>) {
    let known = *truth.known.lock();
    let (recovered, frames) = replay_disk(image, known, truth.from.load(SeqCst))
        .unwrap_or_else(|error| panic!("{label}: {error}"));
    let next = truth.next(&frames);
    assert!(frames.is_sorted_by(|a, b| a + 1 == *b), "{label}: {frames:?}");
    let acked = truth.acked.load(SeqCst);
    let appended = truth.appended.load(SeqCst);
    assert!(acked <= next, "{label}: {next} of {acked}");
    assert!(next <= appended, "{label}: {next} of {appended}");
    (recovered, frames)
}

fn check_recovery(image: &SimDisk, truth: &Truth, label: &str, deep: bool) {
    let (recovered, frames) = check_image(image, truth, label);
    let next = truth.next(&frames);
    if deep {
        // Simulate another power loss at each step of the opening.
        let seeds = AtomicU64::new(0);
        let twice = image.process_crash_image();
        let seen = truth.copy();
        let name = label.to_owned();
        twice.observe(Some(Arc::new(move |disk, op| {
            for mode in CrashMode::HONEST {
                let seed = seeds.fetch_add(1, SeqCst);
                let image = disk.crash_image(mode, seed);
                check_recovery(&image, &seen, &format!("{name} / {mode:?} {seed} {op:?}"), false);
            }
            let killed = disk.process_crash_image();
            check_recovery(&killed, &seen, &format!("{name} / killed at {op:?}"), false);
        })));
        open_disk(&twice, &recovered).unwrap();
        twice.observe(None);
    }
    let mut log = open_disk(image, &recovered).unwrap_or_else(|e| panic!("{label}: {e}"));
    for index in next..next + 3 {
        log.append(&meta(index), &payload(index)).unwrap();
        log.write().unwrap();
    }
    log.sync().unwrap();
    let lost = image.crash_image(CrashMode::M3, 1);
    let (_, frames) = replay_disk(&lost, None, truth.from.load(SeqCst)).unwrap();
    assert_eq!(frames.last(), Some(&(next + 2)), "{label}");
    log.close().unwrap();
    let (recovered, frames) = replay_disk(image, None, truth.from.load(SeqCst)).unwrap();
    assert!(recovered.clean && frames.last() == Some(&(next + 2)), "{label}");
}

/// Runs a random workload and checks `images` crash images per operation and mode: of all operations in a soak, and of
/// one in four otherwise. Returns the number of images in a soak.
fn workload(seed: u64, fault: Option<(u64, Fault)>, images: u64) -> u64 {
    let disk = SimDisk::new();
    disk.write_file("db/x", b"");
    let truth = Arc::new(Truth::default());
    let count = Arc::new(AtomicU64::new(0));
    let seen = truth.clone();
    let counter = count.clone();
    disk.observe(Some(Arc::new(move |disk, op| {
        let first = counter.fetch_add(CrashMode::HONEST.len() as u64 * images, SeqCst);
        if !is_sampled(4, op.index) {
            return;
        }
        let modes = CrashMode::HONEST.into_iter();
        let modes = modes.flat_map(|mode| (0..images).map(move |image_seed| (mode, image_seed)));
        for (n, (mode, image_seed)) in (first..).zip(modes) {
            let image = disk.crash_image(mode, seed * 1_000_003 + n + image_seed);
            let label = format!("workload {seed} {fault:?} {mode:?} {n} before {op:?}");
            check_recovery(&image, &seen, &label, n % 61 == 0);
        }
        check_recovery(&disk.process_crash_image(), &seen, &format!("killed {op:?}"), false);
    })));
    if let Some((at, fault)) = fault {
        disk.fail_at(at, fault);
    }
    let mut dice = seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1;
    let mut roll = |below: u64| {
        dice ^= dice << 13;
        dice ^= dice >> 7;
        dice ^= dice << 17;
        dice % below
    };
    let mut next = 0;
    let mut log: Option<LogWriter> = None;
    for step in 0..70 {
        let Some(writer) = &mut log else {
            let known = *truth.known.lock();
            let (recovered, frames) = replay_disk(&disk, known, truth.from.load(SeqCst)).unwrap();
            next = truth.next(&frames);
            log = open_disk(&disk, &recovered).ok();
            if log.is_none() {
                disk.clear_faults();
            } else {
                truth.acked.store(next, SeqCst);
                truth.appended.store(next, SeqCst);
            }
            continue;
        };
        let result = match roll(20) {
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
                let known = writer.synced_end();
                let current = writer.current_generation();
                *truth.known.lock() = Some(known);
                truth.base.store(next, SeqCst);
                let before = current.saturating_sub(1).max(1).max(truth.from.load(SeqCst));
                truth.from.store(before, SeqCst);
                writer.retire(before)
            }
            _ => {
                let frames = 1 + roll(if step % 9 == 0 { 40 } else { 9 });
                let was = next;
                for index in next..next + frames {
                    writer.append(&meta(index), &payload(index)).unwrap();
                }
                truth.appended.store(next + frames, SeqCst);
                let wrote = writer.write();
                match wrote {
                    Ok(()) => {
                        next += frames;
                        if roll(4) > 0 {
                            writer.sync().inspect(|()| {
                                truth.acked.store(next, SeqCst);
                            })
                        } else if roll(2) == 0 {
                            let handle = writer.sync_handle();
                            handle.sync().map(|end| {
                                writer.note_synced(end);
                                truth.acked.store(next, SeqCst);
                            })
                        } else {
                            Ok(())
                        }
                    }
                    Err(error) => {
                        next = was;
                        if !writer.poisoned() {
                            truth.appended.store(was, SeqCst);
                        }
                        Err(error)
                    }
                }
            }
        };
        if let Err(error) = result {
            if log.as_ref().unwrap().poisoned() {
                // Such a fault ends the process but not the system, so the page cache survives.
                check_recovery(&disk.process_crash_image(), &truth, "poisoned", true);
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
fn seeds(usual: u32) -> std::ops::RangeInclusive<u64> {
    let usual = u64::from(crate::cases::cases(usual));
    1..=std::env::var("SEEDS").ok().and_then(|seeds| seeds.parse().ok()).unwrap_or(usual)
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
    let mut log = LogWriter::open(vfs, dir(), options(4 << 20), None).unwrap();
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
            let mut found = Vec::new();
            let replayed = crate::wal::replay(&image, dir(), DATABASE, None, 0, &mut |frame| {
                found.push(frame.index);
                Ok(())
            });
            replayed.unwrap_or_else(|error| panic!("{mode:?} {seed}: {error}"));
            let expected: [u64; 3] = [0, 1, 2];
            let is_prefix = !found.is_empty() && expected.starts_with(&found);
            assert!(is_prefix, "{mode:?} {seed}: {found:?}");
        }
    }
}

#[test]
fn faults_and_then_power_loss_lose_nothing_acknowledged() {
    let faults = [
        Fault::NoSpace,
        Fault::ShortWrite,
        Fault::SyncErrorThenClean,
        Fault::Once(std::io::ErrorKind::Other),
        Fault::Once(std::io::ErrorKind::StorageFull),
    ];
    for seed in seeds(2) {
        for (number, fault) in sample(3, faults.into_iter().enumerate()) {
            let at = 10 + seed * 7 + number as u64;
            assert!(workload(1000 + seed, Some((at, fault)), 1) > 100);
        }
    }
}
