//! Starts the command as a process, and asks it to end, on each system.

use std::process::{Child, Command};

/// The command that was just built. On Windows it gets a hidden console, so that Ctrl-C reaches only this process and
/// those that it starts.
pub fn blockdb() -> Command {
    #[cfg_attr(not(windows), expect(unused_mut))]
    let mut command = Command::new(env!("CARGO_BIN_EXE_blockdb"));
    #[cfg(windows)]
    std::os::windows::process::CommandExt::creation_flags(&mut command, CREATE_NO_WINDOW);
    command
}

#[cfg(windows)]
const CREATE_NO_WINDOW: u32 = 0x0800_0000;

#[cfg(unix)]
pub use rustix::process::Signal;

#[cfg(unix)]
pub fn signal(child: &Child, signal: Signal) {
    rustix::process::kill_process(rustix::process::Pid::from_child(child), signal).unwrap();
}

/// Asks a process of [`blockdb`] to end: with SIGTERM, or with Ctrl-C on Windows.
pub fn ask_to_end(child: &Child) {
    #[cfg(unix)]
    signal(child, Signal::TERM);
    #[cfg(windows)]
    interrupt(child);
}

/// Presses Ctrl-C for a process of [`blockdb`].
#[cfg(unix)]
pub fn interrupt(child: &Child) {
    signal(child, Signal::INT);
}

/// Presses Ctrl-C for a process of [`blockdb`]. Another process does this, because it has to leave its console.
#[cfg(windows)]
pub fn interrupt(child: &Child) {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--ignored", "--exact", "shell::process::the_process_that_presses_ctrl_c"]);
    let output = command.env("INTERRUPTED_PROCESS", child.id().to_string()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[cfg(windows)]
#[test]
#[ignore = "not a test: `interrupt` runs it"]
fn the_process_that_presses_ctrl_c() {
    let process = std::env::var("INTERRUPTED_PROCESS").unwrap().parse().unwrap();
    blockdb_windows::press_ctrl_c(process).unwrap();
}
