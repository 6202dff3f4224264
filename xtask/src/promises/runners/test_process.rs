//! Runs a process whose failure is the result of a test, and not an error of the task.

use std::process::{ExitStatus, Stdio};

use anyhow::Context;

use crate::step::TaskStep;

/// A process that has ended.
pub struct TestProcess {
    pub status: ExitStatus,
    /// Standard output and standard error.
    pub output: String,
}

impl TestProcess {
    /// Runs `step`. A file takes the output, because a server that a failed test has left would keep a pipe open.
    pub fn run(step: &TaskStep) -> anyhow::Result<TestProcess> {
        let log = tempfile::NamedTempFile::new()?;
        let status = step
            .command()?
            .stdin(Stdio::null())
            .stdout(log.as_file().try_clone()?)
            .stderr(log.as_file().try_clone()?)
            .status()
            .with_context(|| step.shell_line())?;
        let output = String::from_utf8_lossy(&std::fs::read(log.path())?).into_owned();
        Ok(TestProcess { status, output })
    }

    /// The output and the exit status, as the message of a failure.
    pub fn failure_message(&self) -> String {
        format!("{}\n{}", self.output.trim(), self.status)
    }
}
