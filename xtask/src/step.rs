//! A step of a task: a command that runs in the root of the source tree. Its name, duration and command line are
//! printed, so that it can be repeated by hand. If the command fails, the step returns an error.

use anyhow::{Context, bail};
use std::cell::Cell;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::checks::compiler::{self, Lints};
use crate::checks::{leftovers, postponed, scratch};
use crate::{terminal, workspace};

thread_local! {
    /// Total time of this thread's steps marked with [`Step::compiles`].
    static COMPILING: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Total compile time of this thread. Each part runs on one thread, and other parts may run at the same time.
pub fn compiling() -> Duration {
    COMPILING.get()
}

/// A named command.
#[derive(Clone)]
pub struct Step {
    name: String,
    program: OsString,
    args: Vec<String>,
    env: Vec<(String, String)>,
    /// The working folder; `None` for the root of the source tree.
    folder: Option<PathBuf>,
    /// Whether the duration counts as compile time in the final table.
    compiles: bool,
    /// With a value, cargo uses [`compiler`] as the compiler.
    lints: Option<Lints>,
}

impl Step {
    /// A step that runs cargo.
    pub fn cargo<const N: usize>(name: &str, args: [&str; N]) -> Self {
        Self {
            name: name.to_owned(),
            program: "cargo".into(),
            args: args.map(str::to_owned).to_vec(),
            env: Vec::new(),
            folder: None,
            compiles: false,
            lints: None,
        }
    }

    /// A cargo step for the whole workspace with all features ([`workspace::TREE`]), so that later steps can reuse
    /// its build results.
    pub fn tree<const C: usize, const N: usize>(
        name: &str,
        command: [&str; C],
        args: [&str; N],
    ) -> Self {
        let mut step = Step::cargo(name, command).args(workspace::TREE.map(str::to_owned));
        step.lints = Some(Lints::Now);
        step.args(args.map(str::to_owned))
    }

    /// Compiles to the same files as [`Step::tree`], and runs the lints now or later.
    pub fn linted(mut self, lints: Lints) -> Self {
        self.lints = Some(lints);
        self
    }

    /// Counts the duration as compile time.
    pub fn compiles(mut self) -> Self {
        self.compiles = true;
        self
    }

    pub fn named(mut self, name: &str) -> Self {
        self.name = name.to_owned();
        self
    }

    /// Runs this program instead of cargo.
    pub fn program(mut self, program: impl Into<OsString>) -> Self {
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
    pub fn within(mut self, folder: &Path) -> Self {
        self.folder = Some(folder.to_owned());
        self
    }

    /// Announces the step, runs it and prints how long it took.
    pub fn run(&self) -> anyhow::Result<()> {
        terminal::begin(&self.name, &self.line());
        let started = Instant::now();
        let outcome = self.quietly();
        let took = started.elapsed();
        if self.compiles {
            COMPILING.set(COMPILING.get() + took);
        }
        outcome?;
        terminal::done(&self.name, took);
        Ok(())
    }

    /// Runs the command without printing name and duration, for commands whose own output matters.
    pub fn quietly(&self) -> anyhow::Result<()> {
        let status = self.command()?.status().with_context(|| self.line())?;
        if !status.success() {
            bail!("{}, {status}; to repeat it:\n  {}", self.name, self.line());
        }
        Ok(())
    }

    /// Runs the command and returns its standard output. If it fails, the error contains its messages.
    pub fn output(&self) -> anyhow::Result<String> {
        let mut command = self.command()?;
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let ran = command.output().with_context(|| self.line())?;
        if !ran.status.success() {
            let messages = String::from_utf8_lossy(&ran.stderr);
            bail!("{}, {}: {messages}to repeat it:\n  {}", self.name, ran.status, self.line());
        }
        String::from_utf8(ran.stdout).with_context(|| self.line())
    }

    /// Builds the command, to be run by the caller.
    pub fn command(&self) -> anyhow::Result<Command> {
        let mut command = Command::new(&self.program);
        command.args(&self.args).envs(self.env.iter().map(|(k, v)| (k, v)));
        command.current_dir(self.folder.clone().unwrap_or_else(workspace::root));
        if let Some(output) = terminal::collecting()? {
            command.stdout(output.try_clone()?).stderr(output);
        }
        leftovers::mark(&mut command);
        scratch::assign(&mut command);
        // Tests start some large Python programs many times. Their compiled modules are kept below the build folder, also on
        // machines that forbid writing them next to the sources.
        command.env_remove("PYTHONDONTWRITEBYTECODE");
        command.env("PYTHONPYCACHEPREFIX", workspace::target().join("bytecode"));
        if let Some(lints) = self.lints {
            if lints == Lints::Now {
                postponed::run()?;
            }
            command.envs(compiler::environment(lints)?);
        }
        // Remove variables that `cargo run` sets for xtask's own crate. Build scripts that depend on them would
        // otherwise run again each time.
        for (name, _) in std::env::vars_os() {
            let of_xtask = name.to_str().is_some_and(|name| {
                ["CARGO_PKG_", "CARGO_MANIFEST_", "CARGO_BIN_"].iter().any(|p| name.starts_with(p))
            });
            if of_xtask {
                command.env_remove(name);
            }
        }
        Ok(command)
    }

    /// The command line for a shell. It omits the variables of [`compiler`], because the result is the same without
    /// them.
    pub fn line(&self) -> String {
        let env = self.env.iter().map(|(name, value)| format!("{name}={}", quoted(value)));
        let program = std::iter::once(self.program.to_string_lossy().into_owned());
        let words = env.chain(program).chain(self.args.iter().map(|a| quoted(a)));
        let line = words.collect::<Vec<_>>().join(" ");
        match &self.folder {
            Some(folder) => format!("(cd {} && {line})", quoted(&folder.to_string_lossy())),
            None => line,
        }
    }
}

/// Quotes a word for a shell, if necessary.
pub fn quoted(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./=:,+@".contains(c);
    if !word.is_empty() && word.chars().all(plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_command_survives_the_shell() {
        let step = Step::cargo("doc", ["doc"]).env("RUSTDOCFLAGS", "-D warnings").arg("it's");
        assert_eq!(step.line(), r"RUSTDOCFLAGS='-D warnings' cargo doc 'it'\''s'");
    }
}
