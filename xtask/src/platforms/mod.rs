//! `platforms`: builds the release packages for other systems than the one of CI, and tries them as far as a machine with
//! Linux on x64 can:
//!
//! | platform | packages | runs in |
//! |---|---|---|
//! | Linux x64 | command, Python, Node | this system, and a folder with Debian 11 |
//! | Windows x64 | command, Python | wine |
//! | Linux on ARM64 | command, Python, Node | qemu, except for Node |
//! | macOS on ARM64 | none; types are checked | |
//! | Android on ARM64 | none; the library is linked and inspected | |
//! | iOS | none; types are checked | |
//!
//! At the end, each command opens a database of each other one.

mod command;
mod debian;
mod emulator;
mod git_install;
mod runtimes;
mod windows_service;
mod wine_tests;

use std::path::{Path, PathBuf};

use anyhow::ensure;
use clap::ValueEnum;

use self::command::PlatformCli;
use self::emulator::Emulator;
use self::runtimes::EmulatedPython;
use crate::languages::{node, python};
use crate::release::archives;
use crate::release::target::ReleaseTarget;
use crate::step::TaskStep;
use crate::{folders, terminal, tools, workspace};

/// A system with a processor, or a way to install.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Platform {
    /// Linux on x64, also Debian 11. Needs root
    Linux,
    /// Windows x64
    Windows,
    /// The tests of the command for Windows
    WindowsTests,
    /// Linux on ARM64
    LinuxArm,
    /// macOS on ARM64
    Macos,
    /// The library for Android on ARM64
    Android,
    /// The library for iOS
    Ios,
    /// pip, npm and cargo install the last commit from a git address
    Git,
}

/// A program that a platform needs, and how to install it.
type RequiredTool = (&'static str, &'static str);

const MICROMAMBA: RequiredTool = ("micromamba", "install it from conda-forge");

impl Platform {
    fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    fn required_tools(self) -> &'static [RequiredTool] {
        match self {
            Platform::Linux => &[("debootstrap", "apt-get install debootstrap"), MICROMAMBA],
            Platform::Windows | Platform::WindowsTests => &[
                ("x86_64-w64-mingw32-gcc", "apt-get install gcc-mingw-w64-x86-64"),
                ("wine", "apt-get install wine wine64"),
                MICROMAMBA,
            ],
            Platform::LinuxArm => &[
                (
                    "aarch64-linux-gnu-gcc",
                    "apt-get install gcc-aarch64-linux-gnu libc6-dev-arm64-cross",
                ),
                ("qemu-aarch64", "apt-get install qemu-user"),
                MICROMAMBA,
            ],
            Platform::Android => {
                &[("clang", "apt-get install clang"), ("readelf", "apt-get install binutils")]
            }
            Platform::Macos | Platform::Ios | Platform::Git => &[],
        }
    }

    fn triple(self) -> &'static str {
        let target = match self {
            Platform::Android => return "aarch64-linux-android",
            Platform::Ios => return "aarch64-apple-ios",
            Platform::Linux | Platform::Git => ReleaseTarget::LinuxX64,
            Platform::Windows | Platform::WindowsTests => ReleaseTarget::WindowsX64,
            Platform::LinuxArm => ReleaseTarget::LinuxArm64,
            Platform::Macos => ReleaseTarget::MacosArm64,
        };
        target.triple()
    }

    /// Describes each missing tool.
    fn missing_tools(self) -> anyhow::Result<Vec<String>> {
        let absent =
            self.required_tools().iter().filter(|(program, _)| !tools::is_installed(program));
        let mut missing: Vec<_> =
            absent.map(|(program, remedy)| format!("{program} is missing: {remedy}")).collect();
        let triple = self.triple();
        if !tools::has_std(triple)? {
            missing.push(format!(
                "the standard library for {triple} is missing: rustup target add {triple}"
            ));
        }
        Ok(missing)
    }

    /// Builds and tries the platform. Returns its command, if it runs here.
    fn run(self) -> anyhow::Result<Option<PlatformCli>> {
        let missing = self.missing_tools()?;
        ensure!(missing.is_empty(), "{}", missing.join("\n"));
        let folder = platforms_folder().join(self.name());
        folders::recreate_empty(&folder)?;
        match self {
            Platform::Linux => test_linux(&folder).map(Some),
            Platform::Windows => test_windows(&folder).map(Some),
            Platform::WindowsTests => wine_tests::run(&folder).map(|()| None),
            Platform::LinuxArm => test_linux_arm(&folder).map(Some),
            Platform::Macos => check_macos().map(|()| None),
            Platform::Android => check_android().map(|()| None),
            Platform::Ios => check_ios().map(|()| None),
            Platform::Git => git_install::run(&folder).map(|()| None),
        }
    }
}

fn platforms_folder() -> PathBuf {
    workspace::target_dir().join("platforms")
}

/// Runs the chosen platforms, or all. If one fails or lacks a tool, the others still run.
pub fn run(only: &[Platform]) -> anyhow::Result<()> {
    ensure!(
        ReleaseTarget::LinuxX64.is_host(),
        "`platforms` emulates other systems, which needs Linux on x64; use `cargo xtask test` here"
    );
    let platforms = if only.is_empty() { Platform::value_variants() } else { only };
    let mut commands = Vec::new();
    let mut outcomes = Vec::new();
    for platform in platforms {
        outcomes.push((platform.name(), platform.run().map(|command| commands.extend(command))));
    }
    if commands.len() > 1 {
        let exchanged =
            command::exchange_databases(&commands, &platforms_folder().join("exchange"));
        outcomes.push(("databases of other platforms".to_owned(), exchanged));
    }
    let mut failed = Vec::new();
    for (name, outcome) in outcomes {
        match outcome {
            Ok(()) => terminal::print_result_row(true, &name),
            Err(error) => {
                terminal::print_result_row(false, &format!("{name}: {error:#}"));
                failed.push(name);
            }
        }
    }
    ensure!(failed.is_empty(), "{} failed", failed.join(", "));
    Ok(())
}

/// Builds the archive of the command, unpacks it into `folder`, and tries the command.
fn build_and_test_command(
    target: ReleaseTarget,
    emulator: &Emulator,
    folder: &Path,
) -> anyhow::Result<PlatformCli> {
    archives::package(&[target])?;
    let command = archives::unpack(target, &archives::output_folder(), folder)?;
    let blockdb = PlatformCli::new(target, emulator, command)?;
    blockdb.smoke_test(folder)?;
    Ok(blockdb)
}

fn test_linux(folder: &Path) -> anyhow::Result<PlatformCli> {
    let target = ReleaseTarget::LinuxX64;
    let blockdb = build_and_test_command(target, &Emulator::Native, folder)?;
    python::package_for(&[target])?;
    node::package_for(&[target])?;
    debian::run(blockdb.program())?;
    Ok(blockdb)
}

fn test_windows(folder: &Path) -> anyhow::Result<PlatformCli> {
    let target = ReleaseTarget::WindowsX64;
    let wine = Emulator::set_up_wine(folder)?;
    let blockdb = wine.with_wine_running(|| {
        let blockdb = build_and_test_command(target, &wine, folder)?;
        windows_service::run(&blockdb, &wine, folder).map(|()| blockdb)
    })?;
    python::package_for(&[target])?;
    EmulatedPython::install(target)?.smoke_test_wheel(&wine, folder)?;
    Ok(blockdb)
}

fn test_linux_arm(folder: &Path) -> anyhow::Result<PlatformCli> {
    let target = ReleaseTarget::LinuxArm64;
    let qemu = Emulator::Qemu;
    // These tests compare the backends `sha` and `neon` with the crate `sha2`.
    TaskStep::new("linux-arm64 SHA-256", ["test", "--locked", "-p", "blockdb-sha256", "--target"])
        .arg(target.triple())
        .env("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER", "aarch64-linux-gnu-gcc")
        .env("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER", emulator::QEMU.join(" "))
        .run()?;
    let blockdb = build_and_test_command(target, &qemu, folder)?;
    blockdb.cross_check_sha256(&["sha", "neon"], folder)?;
    python::package_for(&[target])?;
    EmulatedPython::install(target)?.smoke_test_wheel(&qemu, folder)?;
    node::package_for(&[target])?;
    Ok(blockdb)
}

/// Checks the types of all packages. Only Apple's compiler can build the C code of the dependencies, and checking does not
/// need its result.
fn check_macos() -> anyhow::Result<()> {
    let crates = ["blockdb-cli", "blockdb-node", "blockdb-python"];
    TaskStep::new(
        "macos check",
        ["check", "--locked", "--target", ReleaseTarget::MacosArm64.triple()],
    )
    .args(crates.into_iter().flat_map(|name| ["-p", name]).map(str::to_owned))
    .env("CC_aarch64_apple_darwin", "true")
    // The build script of mimalloc does not recognise `true` as a C compiler, and then asks for one for C++.
    .env("CXX_aarch64_apple_darwin", "true")
    .env("AR_aarch64_apple_darwin", "true")
    .run()
}

/// Links the library without optimisation, and checks its lock and its alignment.
fn check_android() -> anyhow::Result<()> {
    let script = workspace::root().join("bindings/mobile/android-size.sh");
    TaskStep::new("android", [])
        .override_program("sh")
        .arg(workspace::path_arg(&script))
        .arg("dev")
        .run()
}

/// Checks the types of the library, as [`check_macos`] does.
fn check_ios() -> anyhow::Result<()> {
    let library = ["-p", "blockdb-mobile", "--no-default-features", "--features", "client"];
    TaskStep::new("ios check", ["check", "--locked", "--target", Platform::Ios.triple()])
        .args(library.map(str::to_owned))
        // Without this, the build script of `ring` would ask Xcode for its SDK.
        .arg("--config=target.aarch64-apple-ios.ring_core_0_17_14_.rustc-link-lib=[]")
        .run()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_target_is_named_with_the_command_that_installs_it() {
        let missing = Platform::Macos.missing_tools().unwrap();
        assert!(
            missing.iter().all(|text| text.ends_with("rustup target add aarch64-apple-darwin"))
        );
    }
}
