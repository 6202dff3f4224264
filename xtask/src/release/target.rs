//! The platforms of release packages, and how this machine builds for them:
//!
//! | platform | compiler | can be built on |
//! |---|---|---|
//! | Linux | zig, which links with an old glibc | all systems |
//! | Windows | Microsoft's, on other systems that of mingw | all systems, the Node package only on Windows |
//! | macOS | Apple's | macOS |

use std::path::PathBuf;

use anyhow::ensure;
use clap::ValueEnum;

use crate::checks::sql;
use crate::step::TaskStep;
use crate::workspace::{PACKAGES_PROFILE, SMALL_SERVER_PROFILE, path_arg};
use crate::{packages, tools, workspace};

/// The oldest glibc that the packages for Linux run with. The standard library of Rust needs it too.
const GLIBC_VERSION: &str = "2.17";

/// A platform with release packages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ReleaseTarget {
    /// Linux on x64, with glibc 2.17 or later
    #[value(name = "linux-x64")]
    LinuxX64,
    /// Linux on ARM64, with glibc 2.17 or later
    #[value(name = "linux-arm64")]
    LinuxArm64,
    /// Windows on x64
    #[value(name = "windows-x64")]
    WindowsX64,
    /// macOS on Intel processors
    #[value(name = "macos-x64")]
    MacosX64,
    /// macOS on Apple's processors
    #[value(name = "macos-arm64")]
    MacosArm64,
}

impl ReleaseTarget {
    /// The name on the command line and in the names of archives.
    pub fn name(self) -> &'static str {
        match self {
            ReleaseTarget::LinuxX64 => "linux-x64",
            ReleaseTarget::LinuxArm64 => "linux-arm64",
            ReleaseTarget::WindowsX64 => "windows-x64",
            ReleaseTarget::MacosX64 => "macos-x64",
            ReleaseTarget::MacosArm64 => "macos-arm64",
        }
    }

    /// System and processor, as `std::env::consts` names them.
    pub fn os_and_arch(self) -> (&'static str, &'static str) {
        match self {
            ReleaseTarget::LinuxX64 => ("linux", "x86_64"),
            ReleaseTarget::LinuxArm64 => ("linux", "aarch64"),
            ReleaseTarget::WindowsX64 => ("windows", "x86_64"),
            ReleaseTarget::MacosX64 => ("macos", "x86_64"),
            ReleaseTarget::MacosArm64 => ("macos", "aarch64"),
        }
    }

    /// Whether programs for this platform run on this machine.
    pub fn is_host(self) -> bool {
        self.os_and_arch() == (std::env::consts::OS, std::env::consts::ARCH)
            && !cfg!(target_env = "musl")
    }

    /// The platform of this machine, if it has release packages.
    pub fn host() -> Option<Self> {
        ReleaseTarget::value_variants().iter().copied().find(|target| target.is_host())
    }

    /// Whether this is Linux, whose packages depend on glibc.
    pub fn is_linux(self) -> bool {
        self.os_and_arch().0 == "linux"
    }

    /// The name of the platform for the compiler of this machine.
    pub fn triple(self) -> &'static str {
        self.triple_when_built_on(std::env::consts::OS)
    }

    /// The name of the platform for the compiler of the machine that builds releases.
    pub fn release_triple(self) -> &'static str {
        self.triple_when_built_on(self.os_and_arch().0)
    }

    fn triple_when_built_on(self, system: &str) -> &'static str {
        match self {
            ReleaseTarget::LinuxX64 => "x86_64-unknown-linux-gnu",
            ReleaseTarget::LinuxArm64 => "aarch64-unknown-linux-gnu",
            ReleaseTarget::WindowsX64 if system == "windows" => "x86_64-pc-windows-msvc",
            ReleaseTarget::WindowsX64 => "x86_64-pc-windows-gnu",
            ReleaseTarget::MacosX64 => "x86_64-apple-darwin",
            ReleaseTarget::MacosArm64 => "aarch64-apple-darwin",
        }
    }

    /// Returns an error if this machine cannot build for the platform. The error names the missing tool.
    pub fn check_toolchain(self) -> anyhow::Result<()> {
        let (system, _) = self.os_and_arch();
        ensure!(
            system != "macos" || cfg!(target_os = "macos"),
            "packages for macOS need Apple's SDK; build them on a Mac or with .github/workflows/packages.yml"
        );
        if system == "windows" && !cfg!(windows) {
            ensure!(
                tools::is_installed("x86_64-w64-mingw32-gcc"),
                "x86_64-w64-mingw32-gcc is missing: apt-get install gcc-mingw-w64-x86-64"
            );
        }
        let triple = self.triple();
        ensure!(
            tools::has_std(triple)?,
            "the standard library for {triple} is missing: rustup target add {triple}"
        );
        Ok(())
    }

    /// Builds the command for a release, and returns its path.
    pub fn build_cli(self) -> anyhow::Result<PathBuf> {
        self.build_cli_and_node_crates("command", "--bins")?;
        Ok(self.output_folder(PACKAGES_PROFILE).join(self.cli_file_name()))
    }

    /// Builds `blockdb-server` for a release, and returns its path.
    pub fn build_small_server(self) -> anyhow::Result<PathBuf> {
        self.release_build_step("small server", SMALL_SERVER_PROFILE)?
            .arg("--package=blockdb-server-program")
            .run()?;
        Ok(self.output_folder(SMALL_SERVER_PROFILE).join(self.small_server_file_name()))
    }

    /// The file name of `blockdb-server`.
    pub fn small_server_file_name(self) -> String {
        self.cli_file_name().replace("blockdb", "blockdb-server")
    }

    /// Builds `blockdb-sql` for a release, and returns its path.
    pub fn build_sql_program(self) -> anyhow::Result<PathBuf> {
        let folder = format!("--target-dir={}", path_arg(&workspace::target_dir()));
        self.release_build_step("sql", PACKAGES_PROFILE)?
            .arg(format!("--manifest-path={}", sql::MANIFEST))
            .arg(folder)
            .run()?;
        Ok(self
            .output_folder(PACKAGES_PROFILE)
            .join(self.cli_file_name().replace("blockdb", "blockdb-sql")))
    }

    /// The file name of the command.
    pub fn cli_file_name(self) -> &'static str {
        if self == ReleaseTarget::WindowsX64 { "blockdb.exe" } else { "blockdb" }
    }

    /// Builds the native library of the Node package for a release, and returns its path.
    pub fn build_node_library(self) -> anyhow::Result<PathBuf> {
        self.build_cli_and_node_crates("Node library", "--lib")?;
        Ok(self.output_folder(PACKAGES_PROFILE).join(self.library_name("blockdb-node")))
    }

    /// Builds the native library of the Python package for Linux with the engine of the command, and returns its path.
    pub fn build_python_library(self) -> anyhow::Result<PathBuf> {
        let selection = ["--lib", "-p", "blockdb-cli", "-p", "blockdb-python"].map(str::to_owned);
        self.release_build_step("Python library", PACKAGES_PROFILE)?.args(selection).run()?;
        Ok(self.output_folder(PACKAGES_PROFILE).join(self.library_name("blockdb-python")))
    }

    fn library_name(self, package: &str) -> String {
        let name = package.replace('-', "_");
        match self.os_and_arch().0 {
            "windows" => format!("{name}.dll"),
            "macos" => format!("lib{name}.dylib"),
            _ => format!("lib{name}.so"),
        }
    }

    /// The folder in which cargo stores the results.
    fn output_folder(self, profile: &str) -> PathBuf {
        workspace::target_dir().join(self.triple()).join(profile)
    }

    /// Builds the command or the library, as `cargo_target_flag` says. Both crates are named each time, so that their dependencies
    /// have the same features and are compiled once.
    fn build_cli_and_node_crates(self, name: &str, cargo_target_flag: &str) -> anyhow::Result<()> {
        let crates = ["-p", "blockdb-cli", "-p", "blockdb-node"].map(str::to_owned);
        self.release_build_step(name, PACKAGES_PROFILE)?.arg(cargo_target_flag).args(crates).run()
    }

    fn release_build_step(self, name: &str, profile: &str) -> anyhow::Result<TaskStep> {
        let name = format!("{} {name}", self.name());
        let step = if self.is_linux() {
            let zigbuild = install_zig()?.with_file_name("cargo-zigbuild");
            let target = format!("{}.{GLIBC_VERSION}", self.triple());
            let build = TaskStep::new(&name, ["zigbuild", "--target"])
                .override_program(zigbuild)
                .arg(target);
            self.with_build_env(build)?
        } else {
            self.with_build_env(TaskStep::new(&name, ["build", "--target", self.triple()]))?
        };
        Ok(step.args(["--profile", profile, "--locked"].map(str::to_owned)))
    }

    /// The systems on which a release build runs, as pip names them.
    pub fn wheel_tag(self) -> &'static str {
        match self {
            ReleaseTarget::LinuxX64 => "manylinux_2_17_x86_64",
            ReleaseTarget::LinuxArm64 => "manylinux_2_17_aarch64",
            ReleaseTarget::WindowsX64 => "win_amd64",
            ReleaseTarget::MacosX64 => "macosx_10_12_x86_64",
            ReleaseTarget::MacosArm64 => "macosx_11_0_arm64",
        }
    }

    /// The tag of a build with this machine's libraries. It can need a newer glibc, so the tag promises no version.
    pub fn local_wheel_tag(self) -> String {
        self.wheel_tag().replace("manylinux_2_17", "linux")
    }

    /// Sets the variables that every release build for the platform needs, also that of maturin.
    pub fn with_build_env(self, step: TaskStep) -> anyhow::Result<TaskStep> {
        if self.is_linux() {
            return Ok(step.env("CARGO_ZIGBUILD_PYTHON_PATH", path_arg(&install_zig()?)));
        }
        Ok(step)
    }
}

/// Installs zig, and returns the Python interpreter that runs it.
fn install_zig() -> anyhow::Result<PathBuf> {
    packages::tools_venv("tools/zig", &workspace::root().join("xtask").join("zig.txt"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_platform_has_the_name_of_the_command_line() {
        for target in ReleaseTarget::value_variants() {
            let value = target.to_possible_value().unwrap();
            assert_eq!(value.get_name(), target.name());
        }
    }

    #[test]
    fn windows_packages_are_built_with_the_compiler_of_the_system() {
        assert_eq!(
            ReleaseTarget::WindowsX64.triple_when_built_on("linux"),
            "x86_64-pc-windows-gnu"
        );
        assert_eq!(
            ReleaseTarget::WindowsX64.triple_when_built_on("windows"),
            "x86_64-pc-windows-msvc"
        );
        assert_eq!(ReleaseTarget::WindowsX64.release_triple(), "x86_64-pc-windows-msvc");
        assert_eq!(
            ReleaseTarget::MacosArm64.triple_when_built_on("linux"),
            ReleaseTarget::MacosArm64.release_triple()
        );
    }

    #[test]
    fn native_libraries_are_found_under_the_name_that_each_linker_gives_them() {
        let names = [ReleaseTarget::LinuxArm64, ReleaseTarget::WindowsX64, ReleaseTarget::MacosX64]
            .map(|target| target.library_name("blockdb-node"));
        assert_eq!(names, ["libblockdb_node.so", "blockdb_node.dll", "libblockdb_node.dylib"]);
    }

    #[test]
    fn wheels_for_linux_name_the_glibc_that_they_are_linked_with() {
        for target in [ReleaseTarget::LinuxX64, ReleaseTarget::LinuxArm64] {
            let tag =
                format!("manylinux_{}_{}", GLIBC_VERSION.replace('.', "_"), target.os_and_arch().1);
            assert_eq!(target.wheel_tag(), tag);
        }
    }

    #[test]
    fn at_most_one_platform_runs_here() {
        let host_targets = ReleaseTarget::value_variants().iter().filter(|target| target.is_host());
        assert!(host_targets.count() <= 1);
    }

    #[cfg(not(target_os = "macos"))]
    #[test]
    fn packages_for_macos_are_refused_elsewhere_with_a_machine_that_builds_them() {
        let error = ReleaseTarget::MacosArm64.check_toolchain().unwrap_err().to_string();
        assert!(error.ends_with("with .github/workflows/packages.yml"), "{error}");
    }
}
