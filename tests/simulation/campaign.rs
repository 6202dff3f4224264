//! Runs the cases of a test on two threads and repeats them with more seeds during a soak. If a case fails, it prints
//! the exact command that repeats it.
//!
//! | variable | meaning |
//! |---|---|
//! | `BLOCKDB_SEED` | seed of all random choices (default 1) |
//! | `BLOCKDB_IMAGES` | cases per test, instead of the test's own count |
//! | `BLOCKDB_SOAK_SECONDS` | continue with further seeds for this time |
//! | `BLOCKDB_FAILURES` | stop a test after this many failures (default 4) |
//! | `BLOCKDB_WORKLOAD`, `BLOCKDB_STEP`, `BLOCKDB_CRASH` | run only this script, moment or crash |

use std::collections::BTreeMap;
use std::env;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::str::FromStr;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use blockdb::internals::host::Clock;
use blockdb::internals::host::real::RealClock;

use super::script::WorkloadScript;

/// A test stops after this many failures by default, because more of them rarely add information.
const FAILURES_MAX_DEFAULT: usize = 4;
const THREADS: usize = 2;
/// Time limit of a case. Cases take seconds at most, so one that takes longer than this hangs, also on a machine that other
/// programs share. There is no limit for all cases together.
const CASE_TIMEOUT_US: u64 = 1200 * 1_000_000;
/// Interval at which the duration of the running cases is checked.
const WATCHDOG_INTERVAL: Duration = Duration::from_secs(1);

/// One run of a test.
pub struct TestCampaign {
    package: &'static str,
    /// The test program, which may contain several suites.
    program: String,
    suite: &'static str,
    test: &'static str,
    /// The number of cases to run.
    pub case_count: u64,
    seed: u64,
    soak_us: Option<u64>,
    /// Run only this script.
    pub selected_workload: Option<String>,
    /// Run only this moment, fault or step.
    pub selected_step: Option<u64>,
    /// Run only this crash.
    pub selected_crash: Option<String>,
    clock: RealClock,
    /// The sum of the counts that successful cases have returned.
    passed_cases: AtomicU64,
    /// The number of calls of `run_case`. It gives each running case a unique key.
    started_cases: AtomicU64,
    /// Shared with the watchdog thread.
    running: Arc<RunningCases>,
    /// The report of each failed case.
    failures: Mutex<Vec<String>>,
    failures_max: usize,
}

/// A case that has not ended yet.
struct RunningCase {
    /// Its start on the monotonic clock.
    started_us: u64,
    /// The command that repeats it.
    command: String,
}

/// The cases that run at present, by their number.
#[derive(Default)]
struct RunningCases(Mutex<BTreeMap<u64, RunningCase>>);

impl RunningCases {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, RunningCase>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends the process if a case hangs. A thread that hangs cannot be ended alone.
    fn spawn_watchdog(running: &Arc<RunningCases>, clock: RealClock) {
        let running = Arc::downgrade(running);
        std::thread::spawn(move || {
            while let Some(running) = running.upgrade() {
                running.abort_if_hung(clock.monotonic_us());
                drop(running);
                std::thread::park_timeout(WATCHDOG_INTERVAL);
            }
        });
    }

    fn abort_if_hung(&self, now_us: u64) {
        let cases = self.lock();
        let is_hung = |started_us: u64| now_us.saturating_sub(started_us) > CASE_TIMEOUT_US;
        if let Some(RunningCase { command, .. }) = cases.values().find(|it| is_hung(it.started_us))
        {
            eprintln!("a case hangs\n  repeat: {command}");
            std::process::abort();
        }
    }
}

/// Identifies a case, so that it can be repeated alone.
#[derive(Clone, Debug, Default)]
pub struct CaseId {
    /// The seed of the round.
    pub seed: u64,
    /// The script.
    pub workload: String,
    /// The moment, fault or step.
    pub step: Option<u64>,
    /// The crash.
    pub crash: Option<String>,
}

fn parse_env<T: FromStr>(variable: &str) -> Option<T> {
    let text = env::var(variable).ok().filter(|text| !text.is_empty())?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} has a wrong value: {text:?}")))
}

impl TestCampaign {
    /// Creates the run of `test` in `suite` with `cases` cases. Builds with assertions run half of them, and debug
    /// builds a twentieth.
    pub fn begin(suite: &'static str, test: &'static str, cases: u64) -> Self {
        let cases = match () {
            () if crate::is_debug_build() => cases.div_ceil(20),
            () if cfg!(debug_assertions) => cases.div_ceil(2),
            () => cases,
        };
        let soak_seconds: Option<u64> = parse_env("BLOCKDB_SOAK_SECONDS");
        let clock = RealClock::new();
        let running = Arc::default();
        RunningCases::spawn_watchdog(&running, clock);
        TestCampaign {
            package: "blockdb-tests",
            program: crate::test_program_name(),
            suite,
            test,
            case_count: parse_env("BLOCKDB_IMAGES").unwrap_or(cases),
            seed: parse_env("BLOCKDB_SEED").unwrap_or(1),
            soak_us: soak_seconds.map(|seconds| seconds * 1_000_000),
            selected_workload: parse_env("BLOCKDB_WORKLOAD"),
            selected_step: parse_env("BLOCKDB_STEP"),
            selected_crash: parse_env("BLOCKDB_CRASH"),
            clock,
            passed_cases: AtomicU64::new(0),
            started_cases: AtomicU64::new(0),
            running,
            failures: Mutex::default(),
            failures_max: parse_env("BLOCKDB_FAILURES").unwrap_or(FAILURES_MAX_DEFAULT),
        }
    }

    /// Lets a debug build run `cases` cases instead of a twentieth, for a test whose cases are slow.
    pub fn with_debug_case_count(self, cases: u64) -> Self {
        let is_default = crate::is_debug_build() && parse_env::<u64>("BLOCKDB_IMAGES").is_none();
        if is_default { TestCampaign { case_count: cases, ..self } } else { self }
    }

    /// Names the package of a suite that is not in `tests`.
    pub fn in_package(self, package: &'static str) -> Self {
        TestCampaign { package, ..self }
    }

    /// Runs `round` with the first seed, and with further seeds until the soak time is over. Then prints the number of
    /// cases, and panics if any failed.
    pub fn run_rounds(self, mut round: impl FnMut(&TestCampaign, u64)) {
        for seed in self.seed.. {
            round(&self, seed);
            let is_over = self.soak_us.is_none_or(|limit_us| self.clock.monotonic_us() >= limit_us);
            if is_over || self.has_too_many_failures() {
                break;
            }
        }
        self.finish();
    }

    fn finish(self) {
        let seconds = self.clock.monotonic_us() as f64 / 1e6;
        let passed_cases = self.passed_cases.load(Ordering::Relaxed);
        let failures = self.failures.into_inner().unwrap_or_else(PoisonError::into_inner);
        println!(
            "{}::{}: {passed_cases} cases from seed {} in {seconds:.1} s, {} failed",
            self.suite,
            self.test,
            self.seed,
            failures.len()
        );
        assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    }

    /// Returns the scripts selected by the environment.
    pub fn select_scripts(&self, scripts: Vec<WorkloadScript>) -> Vec<WorkloadScript> {
        let is_selected = |script: &WorkloadScript| {
            self.selected_workload
                .as_deref()
                .is_none_or(|selected_name| selected_name == script.name)
        };
        scripts.into_iter().filter(is_selected).collect()
    }

    /// Returns true if the maximum number of failures is reached.
    pub fn has_too_many_failures(&self) -> bool {
        self.failures.lock().unwrap_or_else(PoisonError::into_inner).len() >= self.failures_max
    }

    /// Runs one case. `test_case` returns the number of cases it counts as.
    pub fn run_case(&self, case_id: &CaseId, test_case: impl FnOnce() -> Result<u64, String>) {
        let number = self.started_cases.fetch_add(1, Ordering::Relaxed);
        let started_us = self.clock.monotonic_us();
        self.running
            .lock()
            .insert(number, RunningCase { started_us, command: self.repeat_command(case_id) });
        let outcome = catch_unwind(AssertUnwindSafe(test_case)).unwrap_or_else(|panic| {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or(panic.downcast_ref::<&str>().copied()).unwrap_or("no message");
            Err(format!("panic: {text}"))
        });
        self.running.lock().remove(&number);
        match outcome {
            Ok(count) => drop(self.passed_cases.fetch_add(count, Ordering::Relaxed)),
            Err(failure) => {
                let report = format!("{failure}\n  repeat: {}", self.repeat_command(case_id));
                println!("{report}");
                self.failures.lock().unwrap_or_else(PoisonError::into_inner).push(report);
            }
        }
    }

    fn repeat_command(&self, case_id: &CaseId) -> String {
        let mut command =
            format!("BLOCKDB_SEED={} BLOCKDB_WORKLOAD={}", case_id.seed, case_id.workload);
        for (key, value) in
            [("STEP", case_id.step.map(|step| step.to_string())), ("CRASH", case_id.crash.clone())]
        {
            if let Some(value) = value {
                command.push_str(&format!(" BLOCKDB_{key}={value}"));
            }
        }
        format!(
            "{command} cargo test -p {} --release --test {} {} -- --nocapture",
            self.package, self.program, self.test
        )
    }

    /// Runs `job` for each item on all threads, until the maximum number of failures is reached.
    pub fn for_each_parallel<T: Sync>(&self, items: &[T], job: impl Fn(&T) + Sync) {
        let next = AtomicUsize::new(0);
        std::thread::scope(|scope| {
            for _ in 0..THREADS {
                scope.spawn(|| {
                    while let Some(item) = items.get(next.fetch_add(1, Ordering::Relaxed)) {
                        if self.has_too_many_failures() {
                            break;
                        }
                        job(item);
                    }
                });
            }
        });
    }
}
