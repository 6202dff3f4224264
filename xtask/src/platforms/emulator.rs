//! Runs programs of other systems on this one.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::Context;

use crate::step::{TaskStep, shell_quote};
use crate::workspace::path_arg;

/// Runs a program for ARM64 with the libraries of Debian's cross compiler.
pub const QEMU: [&str; 3] = ["qemu-aarch64", "-L", "/usr/aarch64-linux-gnu"];

/// Wine 8 lacks this library, and programs of a recent Rust do not start without it.
const BCRYPT_SHIM_SOURCE: &str = r#"#include <windows.h>
BOOLEAN NTAPI SystemFunction036(PVOID bytes, ULONG count);
__declspec(dllexport) BOOL WINAPI ProcessPrng(PBYTE bytes, SIZE_T count) {
    return SystemFunction036(bytes, (ULONG)count);
}
"#;

/// The path under which programs in wine find a file of this system.
pub fn wine_path(path: &Path) -> String {
    format!("Z:{}", path_arg(path).replace('/', "\\"))
}

/// What runs the programs of a platform.
#[derive(Clone)]
pub enum Emulator {
    /// They run on this system.
    Native,
    Qemu,
    /// Wine, with its Windows in this folder.
    Wine(PathBuf),
}

impl Emulator {
    /// Sets up a Windows for wine below `folder`.
    pub fn set_up_wine(folder: &Path) -> anyhow::Result<Self> {
        let prefix = folder.join("wine");
        let wine = Emulator::Wine(prefix.clone());
        wine.step("wine", "winecfg").args(["-v", "win10"].map(str::to_owned)).run()?;
        let library = prefix.join("drive_c/windows/system32/bcryptprimitives.dll");
        if !library.exists() {
            let source = folder.join("random.c");
            std::fs::write(&source, BCRYPT_SHIM_SOURCE)?;
            TaskStep::new("wine random numbers", ["-shared", "-o", &path_arg(&library)])
                .override_program("x86_64-w64-mingw32-gcc")
                .args([path_arg(&source), "-ladvapi32".to_owned()])
                .run()?;
        }
        // Tests name files of the source tree without a drive. So their own folders must be on the same one.
        let temporary = folder.join("temporary");
        std::fs::create_dir_all(&temporary)?;
        let args = ["add", r"HKCU\Environment", "/v", "TMP", "/d", &wine_path(&temporary), "/f"];
        wine.step("wine temporary files", "reg").args(args.map(str::to_owned)).run()?;
        Ok(wine)
    }

    /// Runs `work` while wine keeps running. Otherwise wine ends its services with its last program, and starts them again for
    /// the next one.
    pub fn with_wine_running<T>(
        &self,
        work: impl FnOnce() -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        // This program runs until its input is closed.
        let mut shell = self.step("wine shell", "cmd").command()?;
        let mut shell = shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let output = shell.stdout.as_mut().context("the shell has no output")?;
        let outcome = output.read_exact(&mut [0]).map_err(Into::into).and_then(|()| work());
        let stopped = self.stop();
        shell.wait_with_output()?;
        outcome.and_then(|value| stopped.map(|()| value))
    }

    /// Ends the programs of this Windows. The console of a killed program can stay behind, and would keep wine running.
    fn stop(&self) -> anyhow::Result<()> {
        let Emulator::Wine(prefix) = self else { return Ok(()) };
        TaskStep::new("wine stop", ["-k"])
            .override_program("wineserver")
            .env("WINEPREFIX", path_arg(prefix))
            .run()
    }

    /// The arguments that precede a program in its command line.
    pub fn runner_args(&self) -> Vec<String> {
        match self {
            Emulator::Native => Vec::new(),
            Emulator::Qemu => QEMU.map(str::to_owned).to_vec(),
            // Without the overrides, wine asks whether it may install .NET and a browser.
            Emulator::Wine(prefix) => {
                let prefix = format!("WINEPREFIX={}", path_arg(prefix));
                ["env", &prefix, "WINEDEBUG=-all", "WINEDLLOVERRIDES=mscoree,mshtml=", "wine"]
                    .map(str::to_owned)
                    .to_vec()
            }
        }
    }

    /// The words of a command line that runs `program`.
    fn command_line(&self, program: &str) -> Vec<String> {
        [self.runner_args(), vec![program.to_owned()]].concat()
    }

    /// A step that runs `program`.
    pub fn step(&self, name: &str, program: &str) -> TaskStep {
        let mut args = self.command_line(program);
        TaskStep::new(name, []).override_program(args.remove(0)).args(args)
    }

    /// Writes a script that runs `program` as if it was one of this system.
    pub fn write_wrapper(&self, program: &Path, script: &Path) -> anyhow::Result<()> {
        let args: Vec<String> =
            self.command_line(&path_arg(program)).iter().map(|it| shell_quote(it)).collect();
        std::fs::write(script, format!("#!/bin/sh\nexec {} \"$@\"\n", args.join(" ")))?;
        TaskStep::new("script", ["+x", &path_arg(script)])
            .override_program("chmod")
            .run_without_status_lines()
    }
}
