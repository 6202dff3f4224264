//! A step of a task: a command that runs in the root of the source tree. Its name, duration and command line are
//! printed, so that it can be repeated by hand. If the command fails, the step returns an error.

use anyhow::{Context, bail};
use std::cell::Cell;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::checks::{compiler, leaked_processes, tmpfs};
use crate::{terminal, workspace};

thread_local! {
    /// Total time of this thread's steps marked with [`TaskStep::counted_as_compile_time`].
    static COMPILE_TIME: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Total compile time of this thread. Each part (a check of a CI run) runs on one thread, and other parts may
/// run at the same time.
pub fn total_compile_time() -> Duration {
    COMPILE_TIME.get()
}

/// A named command.
#[derive(Clone)]
pub struct TaskStep {
    name: String,
    program: OsString,
    args: Vec<String>,
    env: Vec<(String, String)>,
    /// The working folder; `None` for the root of the source tree.
    folder: Option<PathBuf>,
    /// Whether the duration counts as compile time in the final table.
    is_compile_step: bool,
    /// Whether cargo compiles through the wrapper in [`compiler`], which runs the lints.
    has_lints: bool,
}

impl TaskStep {
    /// A step that runs cargo, unless [`TaskStep::override_program`] selects another program.
    pub fn new<const N: usize>(name: &str, args: [&str; N]) -> Self {
        Self {
            name: name.to_owned(),
            program: "cargo".into(),
            args: args.map(str::to_owned).to_vec(),
            env: Vec::new(),
            folder: None,
            is_compile_step: false,
            has_lints: false,
        }
    }

    /// A cargo step for the whole workspace with all features ([`workspace::WORKSPACE_ARGS`]), so that later steps can reuse
    /// its build results.
    pub fn cargo_workspace<const C: usize, const N: usize>(
        name: &str,
        command: [&str; C],
        args: [&str; N],
    ) -> Self {
        let mut step =
            TaskStep::new(name, command).args(workspace::WORKSPACE_ARGS.map(str::to_owned));
        step.has_lints = true;
        step.args(args.map(str::to_owned))
    }

    /// Counts the duration as compile time.
    pub fn counted_as_compile_time(mut self) -> Self {
        self.is_compile_step = true;
        self
    }

    /// On Unix, gives the program only the processor time that others leave. Call it after [`TaskStep::override_program`].
    pub fn with_lowest_priority(mut self) -> Self {
        if cfg!(unix) {
            let program = std::mem::replace(&mut self.program, "nice".into());
            self.args.splice(..0, ["-n", "19", &program.to_string_lossy()].map(str::to_owned));
        }
        self
    }

    pub fn with_name(mut self, name: &str) -> Self {
        self.name = name.to_owned();
        self
    }

    /// Runs this program instead of cargo.
    pub fn override_program(mut self, program: impl Into<OsString>) -> Self {
        self.program = program.into();
        self
    }

    pub fn arg(mut self, arg: impl Into<String>) -> Self {
        self.args.push(arg.into());
        self
    }

    pub fn args(mut self, args: impl IntoIterator<Item = String>) -> Self {
        self.args.extend(args);
        self
    }

    pub fn env(mut self, name: &str, value: impl Into<String>) -> Self {
        self.env.push((name.to_owned(), value.into()));
        self
    }

    /// Runs the command in `folder`.
    pub fn current_dir(mut self, folder: &Path) -> Self {
        self.folder = Some(folder.to_owned());
        self
    }

    /// Announces the step, runs it and prints how long it took.
    pub fn run(&self) -> anyhow::Result<()> {
        terminal::print_step_start(&self.name, &self.shell_line());
        let started = Instant::now();
        let outcome = self.run_without_status_lines();
        let elapsed = started.elapsed();
        if self.is_compile_step {
            COMPILE_TIME.set(COMPILE_TIME.get() + elapsed);
        }
        outcome?;
        terminal::print_step_done(&self.name, elapsed);
        Ok(())
    }

    /// Runs the command without printing name and duration, for commands whose own output matters.
    pub fn run_without_status_lines(&self) -> anyhow::Result<()> {
        let status = self.command()?.status().with_context(|| self.shell_line())?;
        if !status.success() {
            bail!("{}, {status}; to repeat it:\n  {}", self.name, self.shell_line());
        }
        Ok(())
    }

    /// Runs the command and returns its standard output. If it fails, the error contains its messages.
    pub fn output(&self) -> anyhow::Result<String> {
        let mut command = self.command()?;
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let output = command.output().with_context(|| self.shell_line())?;
        if !output.status.success() {
            let messages = String::from_utf8_lossy(&output.stderr);
            bail!(
                "{}, {}: {messages}to repeat it:\n  {}",
                self.name,
                output.status,
                self.shell_line()
            );
        }
        String::from_utf8(output.stdout).with_context(|| self.shell_line())
    }

    /// Builds the command, to be run by the caller.
    pub fn command(&self) -> anyhow::Result<Command> {
        let mut command = Command::new(&self.program);
        command.args(&self.args).envs(self.env.iter().map(|(k, v)| (k, v)));
        command.current_dir(self.folder.clone().unwrap_or_else(workspace::root));
        if let Some(output) = terminal::capture_file()? {
            command.stdout(output.try_clone()?).stderr(output);
        }
        // The tag lets the run find and kill the processes that outlive their part.
        leaked_processes::tag_command(&mut command);
        tmpfs::set_tmpdir(&mut command);
        // Tests start some large Python programs many times. Their compiled modules are kept below the build folder, also on
        // machines that forbid writing them next to the sources.
        command.env_remove("PYTHONDONTWRITEBYTECODE");
        command.env("PYTHONPYCACHEPREFIX", workspace::target_dir().join("bytecode"));
        if self.has_lints {
            command.envs(compiler::wrapper_env_vars()?);
        }
        // Remove variables that `cargo run` sets for xtask's own crate. Build scripts that depend on them would
        // otherwise run again each time.
        for (name, _) in std::env::vars_os() {
            let is_xtask_variable = name.to_str().is_some_and(|name| {
                ["CARGO_PKG_", "CARGO_MANIFEST_", "CARGO_BIN_"].iter().any(|p| name.starts_with(p))
            });
            let is_set_by_step = self.env.iter().any(|(own, _)| name == own.as_str());
            if is_xtask_variable && !is_set_by_step {
                command.env_remove(name);
            }
        }
        Ok(command)
    }

    /// The command line for a shell. It omits the variables of [`compiler`], because the result is the same without
    /// them.
    pub fn shell_line(&self) -> String {
        let env = self.env.iter().map(|(name, value)| format!("{name}={}", shell_quote(value)));
        let program = std::iter::once(self.program.to_string_lossy().into_owned());
        let words = env.chain(program).chain(self.args.iter().map(|a| shell_quote(a)));
        let line = words.collect::<Vec<_>>().join(" ");
        match &self.folder {
            Some(folder) => format!("(cd {} && {line})", shell_quote(&folder.to_string_lossy())),
            None => line,
        }
    }
}

/// Quotes a word for a shell, if necessary.
pub fn shell_quote(word: &str) -> String {
    shlex::try_quote(word).expect("the arguments of a process have no zero byte").into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_command_survives_the_shell() {
        let step = TaskStep::new("doc", ["doc"]).env("RUSTDOCFLAGS", "-D warnings").arg("it's");
        assert_eq!(step.shell_line(), r#"RUSTDOCFLAGS='-D warnings' cargo doc "it's""#);
    }
}
