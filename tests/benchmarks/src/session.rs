//! The order of a session. For each workload the engines run in turn, round after round. Each round begins with another
//! engine, so that slow periods of the machine affect all engines equally. Every run has its own process.

use anyhow::{Context, Result, ensure};
use std::collections::{BTreeMap, HashSet};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::engine::{EngineKind, EngineSettings};
use crate::hardware_limits::HardwareLimits;
use crate::workload::{
    BenchmarkRun, InitialState, READY_LINE, RunMeasurement, Workload, remove_dir_if_exists,
};

/// The settings of a session.
pub struct Session {
    pub engines: Vec<EngineKind>,
    pub workloads: Vec<Workload>,
    pub rounds: usize,
    pub record_count: u64,
    pub seconds: f64,
    pub memory_bytes: usize,
    pub dir: PathBuf,
}

/// The task of a child process. It is passed as the only argument, in JSON.
#[derive(serde::Serialize, serde::Deserialize)]
pub enum ChildTask {
    Prepare(BenchmarkRun),
    Measure(BenchmarkRun),
}

/// All rounds of one workload, by engine.
pub struct WorkloadResults {
    pub workload: Workload,
    pub runs: BTreeMap<EngineKind, Vec<RunMeasurement>>,
    /// The limits in each round, if the workload has them.
    pub hardware_limits: Vec<HardwareLimits>,
}

impl Session {
    /// Runs the whole session. `on_run_finished` is called after every run.
    pub fn run(
        &self,
        on_run_finished: &mut dyn FnMut(&BenchmarkRun, usize, &RunMeasurement),
    ) -> Result<Vec<WorkloadResults>> {
        let mut loaded_engines = HashSet::new();
        let mut outcomes = Vec::new();
        for &workload in &self.workloads {
            let mut runs: BTreeMap<EngineKind, Vec<RunMeasurement>> = BTreeMap::new();
            let mut hardware_limits = Vec::new();
            for round in 0..self.rounds {
                for turn in 0..self.engines.len() {
                    let engine = self.engines[(turn + round) % self.engines.len()];
                    let run = self.plan_run(engine, workload);
                    let describe_run =
                        || format!("{} on {}", workload_name(workload), engine.name());
                    self.prepare(&run, &mut loaded_engines).with_context(describe_run)?;
                    let measured = measure(&run).with_context(describe_run)?;
                    on_run_finished(&run, round, &measured);
                    runs.entry(engine).or_default().push(measured);
                    if workload.initial_state() != InitialState::Loaded {
                        remove_dir_if_exists(&run.dir)?;
                    }
                }
                if let Some(batch_records) = workload.durable_batch_records() {
                    sync_disks(&self.dir)?;
                    hardware_limits.push(HardwareLimits::measure(
                        &self.dir,
                        batch_records,
                        self.seconds,
                    )?);
                }
            }
            outcomes.push(WorkloadResults { workload, runs, hardware_limits });
        }
        for engine in loaded_engines {
            remove_dir_if_exists(&self.folder(engine, InitialState::Loaded))?;
        }
        Ok(outcomes)
    }

    fn plan_run(&self, engine: EngineKind, workload: Workload) -> BenchmarkRun {
        BenchmarkRun {
            engine,
            workload,
            dir: self.folder(engine, workload.initial_state()),
            records: self.record_count,
            seconds: self.seconds,
            settings: EngineSettings {
                memory_bytes: self.memory_bytes,
                readers: workload.reader_count(),
                is_unsynced: workload == Workload::IngestUnsynced,
            },
        }
    }

    fn folder(&self, engine: EngineKind, initial_state: InitialState) -> PathBuf {
        let state = match initial_state {
            InitialState::Empty => "empty",
            InitialState::Loaded => "loaded",
            InitialState::Killed => "killed",
        };
        self.dir.join(format!("{}-{state}", engine.name()))
    }

    /// Prepares the initial state of a workload. Data is loaded only once per engine and session.
    fn prepare(&self, run: &BenchmarkRun, loaded_engines: &mut HashSet<EngineKind>) -> Result<()> {
        let initial_state = run.workload.initial_state();
        if initial_state == InitialState::Loaded && !loaded_engines.insert(run.engine) {
            return Ok(());
        }
        remove_dir_if_exists(&run.dir)?;
        match initial_state {
            InitialState::Empty => Ok(()),
            InitialState::Loaded => run_child(&ChildTask::Prepare(run.clone())).map(drop),
            InitialState::Killed => prepare_and_kill(run),
        }
    }
}

/// Returns the name of a workload on the command line and in reports.
pub fn workload_name(workload: Workload) -> String {
    clap::ValueEnum::to_possible_value(&workload)
        .map(|v| v.get_name().to_owned())
        .unwrap_or_default()
}

fn child_command(task: &ChildTask) -> Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg("child").arg(serde_json::to_string(task)?).stdin(Stdio::null());
    Ok(command)
}

fn run_child(task: &ChildTask) -> Result<Vec<u8>> {
    let output = child_command(task)?.stderr(Stdio::inherit()).output()?;
    ensure!(output.status.success(), "the run ended with {}", output.status);
    Ok(output.stdout)
}

fn measure(run: &BenchmarkRun) -> Result<RunMeasurement> {
    // Data that earlier runs left unwritten must not slow down this run.
    sync_disks(&run.dir)?;
    Ok(serde_json::from_slice(&run_child(&ChildTask::Measure(run.clone()))?)?)
}

fn sync_disks(dir: &Path) -> Result<()> {
    std::fs::create_dir_all(dir)?;
    let status = Command::new("sync").arg("--file-system").arg(dir).status()?;
    ensure!(status.success(), "sync ended with {status}");
    Ok(())
}

fn prepare_and_kill(run: &BenchmarkRun) -> Result<()> {
    let mut child =
        child_command(&ChildTask::Prepare(run.clone()))?.stdout(Stdio::piped()).spawn()?;
    let output = child.stdout.take().context("the output of a child is piped")?;
    let mut line = String::new();
    BufReader::new(output).read_line(&mut line)?;
    child.kill()?;
    child.wait()?;
    ensure!(line.trim() == READY_LINE, "the run died before it was killed");
    Ok(())
}
