//! Runs the tests of the command for Windows under wine.

use std::path::Path;

use super::emulator::Emulator;
use crate::release::target::Target;
use crate::step::Step;
use crate::tools;

/// Tests that erase or encrypt records. This replaces open files, which wine 8 cannot do.
const REPLACING: [&str; 6] = [
    "a_monitor_with_a_master_key_encrypts_its_copy",
    "a_person_is_erased_by_commands_while_processes_share_the_folder",
    "erased_and_purged_documents_leave_the_files_of_the_copy",
    "every_session_prints_the_same_output_through_a_server",
    "sessions_that_erase_or_encrypt",
    "the_copy_of_a_monitor_is_a_backup_with_the_same_logs",
];

/// Tests that start so many servers, or simulate so many years, that they take too long under wine.
const SLOW: &str =
    "binary(lives) or (binary(cluster) and not test(dev::)) or test(/^server_kill::/)";

pub fn run(folder: &Path) -> anyhow::Result<()> {
    let wine = Emulator::wine(folder)?;
    let filter = format!("not ({SLOW} or test(/::({})/))", REPLACING.join("|"));
    let options = ["nextest", "run", "--locked", "-p", "blockdb-cli", "--tests", "-E", &filter];
    let tests = Step::cargo("windows-x64 tests", options)
        .program(tools::tool("cargo-nextest")?)
        .args(["--target", Target::WindowsX64.triple()].map(str::to_owned))
        .env("CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUNNER", wine.runner().join(" "));
    wine.while_running(|| tests.run())
}
