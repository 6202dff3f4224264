//! Runs command lines on Windows, which has no `sh`. The shell of Deno interprets them. It has pipes, lists, variables, one
//! redirection per command, and commands such as `cp`, `mkdir` and `rm`. It has no loops. [`super::filters`] adds commands.

use std::io::Read;
use std::path::Path;
use std::rc::Rc;

use deno_task_shell::{
    ExecuteResult, FutureExecuteResult, KillSignal, ShellCommand, ShellCommandContext,
    ShellPipeReader, ShellPipeWriter, ShellState, execute_with_pipes, parser,
};

use super::CommandOutput;
use super::filters::{BUILTINS, BuiltinFn, Invocation};

/// Runs `line` in `folder`, with `variables` in addition to those of this process.
pub fn run(line: &str, folder: &Path, variables: super::ShellEnvVars) -> CommandOutput {
    let list = parser::parse(line).unwrap_or_else(|error| panic!("{line}: {error}"));
    // Windows ignores the case of names, and calls `PATH` `Path`.
    let inherited = std::env::vars_os().filter(|(name, _)| !name.eq_ignore_ascii_case("PATH"));
    let variables = inherited.chain(variables.map(|(name, value)| (name.into(), value)));
    let commands = BUILTINS.map(|(name, builtin_fn)| {
        (name.to_owned(), Rc::new(Builtin(builtin_fn)) as Rc<dyn ShellCommand>)
    });
    let state = ShellState::new(
        variables.collect(),
        folder.to_owned(),
        commands.into(),
        KillSignal::default(),
    );
    let [mut stdout, mut stderr] = [(); 2].map(|()| tempfile::NamedTempFile::new().unwrap());
    let [out, err] = [&stdout, &stderr].map(|it| ShellPipeWriter::from_std(it.reopen().unwrap()));
    let empty_stdin = ShellPipeReader::from_std(tempfile::tempfile().unwrap());
    let execution = execute_with_pipes(list, state, empty_stdin, out, err);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let status = tokio::task::LocalSet::new().block_on(&runtime, execution);
    let [stdout, stderr] = [&mut stdout, &mut stderr].map(|file| {
        let mut text = String::new();
        file.read_to_string(&mut text).unwrap();
        text
    });
    CommandOutput { status, stdout, stderr }
}

struct Builtin(BuiltinFn);

impl ShellCommand for Builtin {
    fn execute(&self, context: ShellCommandContext) -> FutureExecuteResult {
        let ShellCommandContext { args, state, stdin, mut stdout, .. } = context;
        let words = args.into_iter().map(|word| word.into_string().unwrap()).collect();
        let builtin_fn = self.0;
        let call = Invocation { arguments: words, folder: state.cwd().clone(), stdin };
        // Another thread reads the input, because this one runs the other commands of the pipe.
        Box::pin(async move {
            let task = tokio::task::spawn_blocking(move || {
                let (bytes, status) = builtin_fn(call);
                stdout.write_all(&bytes).unwrap();
                status
            });
            ExecuteResult::from_exit_code(task.await.unwrap())
        })
    }
}
