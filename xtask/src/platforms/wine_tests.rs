//! Runs the tests of the command for Windows under wine.

use std::path::Path;

use super::emulator::Emulator;
use crate::release::target::ReleaseTarget;
use crate::step::TaskStep;
use crate::tools;

/// Tests that erase, encrypt or archive records, one per line. Wine 8 and 10 cannot replace an open file. They also change the
/// creation time of a folder with its content, so that an archive takes its database for a copy.
const UNSUPPORTED_TESTS: &str = include_str!("beyond_wine.txt");

/// Tests that take too long under wine: they start many servers, or simulate many years (the suite "lives").
const SLOW_TESTS: &str =
    "binary(lives) or (binary(cluster) and not test(dev::)) or test(/^server_kill::/)";

pub fn run(folder: &Path) -> anyhow::Result<()> {
    let wine = Emulator::set_up_wine(folder)?;
    let names = Vec::from_iter(UNSUPPORTED_TESTS.lines()).join("|");
    let filter = format!("not ({SLOW_TESTS} or test(/::({names})/))");
    let options = ["nextest", "run", "--locked", "-p", "blockdb-cli", "--tests", "-E", &filter];
    let tests = TaskStep::new("windows-x64 tests", options)
        .override_program(tools::ensure_tool("cargo-nextest")?)
        .args(
            ["-p", "blockdb-peer-user", "--features", "blockdb-peer-user/single-user-tests"]
                .map(str::to_owned),
        )
        .args(["--target", ReleaseTarget::WindowsX64.triple()].map(str::to_owned))
        .env("CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUNNER", wine.runner_args().join(" "));
    wine.with_wine_running(|| tests.run())
}
