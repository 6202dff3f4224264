//! Starts the command as a process, and asks it to end, on each system.

use std::path::PathBuf;
use std::process::{Child, Command};

#[cfg(unix)]
pub use rustix::process::Signal;

/// The path of the command `blockdb` that was built with this test program.
pub fn blockdb_path() -> PathBuf {
    // Cargo and nextest set this variable. It is missing if the test program was started directly.
    if let Some(path) = std::env::var_os("CARGO_BIN_EXE_blockdb") {
        return path.into();
    }
    let test_program = std::env::current_exe().unwrap();
    let name = format!("blockdb{}", std::env::consts::EXE_SUFFIX);
    let mut candidates = test_program.ancestors().skip(2).map(|folder| folder.join(&name));
    candidates
        .find(|path| path.is_file())
        .expect("the command is built, in a folder above the test program")
}

/// Prepares the command of [`blockdb_path`]. On Windows it gets a hidden console, so that Ctrl-C reaches only this process
/// and those that it starts.
pub fn blockdb_command() -> Command {
    command_of(blockdb_path())
}

/// [`blockdb_command`] for the program `blockdb-server`: the one in `BLOCKDB_SMALL_PROGRAM`, or the one next to `blockdb`.
pub fn small_server_command() -> Command {
    let name = format!("blockdb-server{}", std::env::consts::EXE_SUFFIX);
    let named_path = std::env::var_os("BLOCKDB_SMALL_PROGRAM").map(PathBuf::from);
    let path = named_path.unwrap_or_else(|| blockdb_path().with_file_name(name));
    assert!(
        path.exists(),
        "{} is missing; run `cargo build -p blockdb-server-program`",
        path.display()
    );
    command_of(path)
}

fn command_of(path: PathBuf) -> Command {
    #[cfg_attr(not(windows), expect(unused_mut))]
    let mut command = Command::new(path);
    #[cfg(windows)]
    std::os::windows::process::CommandExt::creation_flags(&mut command, CREATE_NO_WINDOW);
    command
}

#[cfg(windows)]
const CREATE_NO_WINDOW: u32 = 0x0800_0000;

/// Sends a signal to a process.
#[cfg(unix)]
pub fn signal(child: &Child, signal: Signal) {
    rustix::process::kill_process(rustix::process::Pid::from_child(child), signal).unwrap();
}

/// Asks a process of [`blockdb_command`] to end: with SIGTERM, or with Ctrl-C on Windows.
pub fn request_shutdown(child: &Child) {
    #[cfg(unix)]
    signal(child, Signal::TERM);
    #[cfg(windows)]
    interrupt(child);
}

/// Presses Ctrl-C for a process of [`blockdb_command`].
#[cfg(unix)]
pub fn interrupt(child: &Child) {
    signal(child, Signal::INT);
}

/// Presses Ctrl-C for a process of [`blockdb_command`]. Another process does this, because it has to leave its console. That process
/// is the test program again, which must include `cli/tests/shell/ctrl_c.rs`.
#[cfg(windows)]
pub fn interrupt(child: &Child) {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--ignored", "--exact", "shell::ctrl_c::the_process_that_presses_ctrl_c"]);
    let output = command.env("INTERRUPTED_PROCESS", child.id().to_string()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}
