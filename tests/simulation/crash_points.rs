//! Records the disk before each operation of a session, with the history up to that point. One run of a workload thus
//! provides every moment at which it could crash.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use blockdb::internals::disk::simulated::{DiskOp, SimDisk};

use super::history::AckHistory;

/// A point in a session at which the process could crash. Reports call it a *moment*.
#[derive(Clone)]
pub struct CrashPoint {
    /// Its number within the recording.
    pub number: u64,
    /// The index of the current step of the script.
    pub script_step: usize,
    /// The operation about to run; `None` at the end.
    pub next_op: Option<DiskOp>,
    /// The disk as a killed process would leave it.
    pub disk: SimDisk,
    /// The acknowledged effects and the calls in doubt.
    pub history: Arc<AckHistory>,
}

impl fmt::Display for CrashPoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "moment {} (script step {}", self.number, self.script_step)?;
        match &self.next_op {
            Some(op) => {
                write!(
                    f,
                    ", before {:?} {} at {} of {} bytes)",
                    op.kind,
                    op.path.display(),
                    op.offset,
                    op.len
                )
            }
            None => write!(f, ", at the end)"),
        }
    }
}

/// The state that the clones of a recorder share under one mutex.
#[derive(Default)]
struct Recording {
    /// The history that the session has last published.
    history: Arc<AckHistory>,
    /// The index of the current step of the script.
    step: usize,
    /// The number of crash points so far, including those that are not kept.
    crash_point_count: u64,
    /// If this is set, only the crash point with this number is kept.
    selected_number: Option<u64>,
    /// Whether no crash point is kept.
    should_only_count: bool,
    /// The crash points that were kept.
    crash_points: Vec<CrashPoint>,
}

/// Collects moments while a session runs. Clones share their moments.
#[derive(Clone, Default)]
pub struct CrashPointRecorder(Arc<Mutex<Recording>>);

impl CrashPointRecorder {
    /// Creates a recorder that keeps every moment.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a recorder that only counts moments.
    pub fn counting() -> Self {
        let recorder = Self::default();
        recorder.with_lock(|recording| recording.should_only_count = true);
        recorder
    }

    /// Creates a recorder that keeps one moment.
    pub fn for_single_crash_point(number: u64) -> Self {
        let recorder = Self::default();
        recorder.with_lock(|recording| recording.selected_number = Some(number));
        recorder
    }

    fn with_lock<T>(&self, action: impl FnOnce(&mut Recording) -> T) -> T {
        action(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Starts to record the operations of `disk`.
    pub fn observe_disk(&self, disk: &SimDisk) {
        let recorder = self.clone();
        let observer =
            move |disk: &SimDisk, op: &DiskOp| recorder.record_crash_point(disk, Some(op.clone()));
        disk.set_observer(Some(Arc::new(observer)));
    }

    /// Records the current moment.
    pub fn record_crash_point(&self, disk: &SimDisk, next_op: Option<DiskOp>) {
        self.with_lock(|recording| {
            let number = recording.crash_point_count;
            recording.crash_point_count += 1;
            if recording.should_only_count
                || recording.selected_number.is_some_and(|selected| selected != number)
            {
                return;
            }
            let step = recording.step;
            let history = recording.history.clone();
            let disk = disk.process_crash_image();
            recording.crash_points.push(CrashPoint {
                number,
                script_step: step,
                next_op,
                disk,
                history,
            });
        });
    }

    /// Sets the history for the following moments.
    pub fn publish_history(&self, history: &AckHistory) {
        self.with_lock(|recording| recording.history = Arc::new(history.clone()));
    }

    /// Sets the script step for the following moments.
    pub fn begin_step(&self, step: usize) {
        self.with_lock(|recording| recording.step = step);
    }

    /// Returns the number of moments so far, including those not kept.
    pub fn count(&self) -> u64 {
        self.with_lock(|recording| recording.crash_point_count)
    }

    /// Returns the moments that were kept.
    pub fn into_crash_points(self) -> Vec<CrashPoint> {
        self.with_lock(|recording| std::mem::take(&mut recording.crash_points))
    }
}
