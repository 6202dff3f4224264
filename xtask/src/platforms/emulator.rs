//! Runs programs of other systems on this one.

use std::path::{Path, PathBuf};

use crate::step::{Step, quoted};
use crate::workspace::word;

/// Runs a program for ARM64 with the libraries of Debian's cross compiler.
pub const QEMU: [&str; 3] = ["qemu-aarch64", "-L", "/usr/aarch64-linux-gnu"];

/// Wine 8 lacks this library, and programs of a recent Rust do not start without it.
const RANDOM_LIBRARY: &str = r#"#include <windows.h>
BOOLEAN NTAPI SystemFunction036(PVOID bytes, ULONG count);
__declspec(dllexport) BOOL WINAPI ProcessPrng(PBYTE bytes, SIZE_T count) {
    return SystemFunction036(bytes, (ULONG)count);
}
"#;

/// What runs the programs of a platform.
#[derive(Clone)]
pub enum Emulator {
    /// They run on this system.
    None,
    Qemu,
    /// Wine, with its Windows in this folder.
    Wine(PathBuf),
}

impl Emulator {
    /// Sets up a Windows for wine below `folder`.
    pub fn wine(folder: &Path) -> anyhow::Result<Self> {
        let prefix = folder.join("wine");
        let wine = Emulator::Wine(prefix.clone());
        wine.step("wine", "winecfg").args(["-v", "win10"].map(str::to_owned)).run()?;
        let library = prefix.join("drive_c/windows/system32/bcryptprimitives.dll");
        if !library.exists() {
            let source = folder.join("random.c");
            std::fs::write(&source, RANDOM_LIBRARY)?;
            Step::cargo("wine random numbers", ["-shared", "-o", &word(&library)])
                .program("x86_64-w64-mingw32-gcc")
                .args([word(&source), "-ladvapi32".to_owned()])
                .run()?;
        }
        Ok(wine)
    }

    /// The words of a command line that runs `program`.
    fn words(&self, program: &str) -> Vec<String> {
        let mut words = match self {
            Emulator::None => Vec::new(),
            Emulator::Qemu => QEMU.map(str::to_owned).to_vec(),
            // Without the overrides, wine asks whether it may install .NET and a browser.
            Emulator::Wine(prefix) => {
                let prefix = format!("WINEPREFIX={}", word(prefix));
                ["env", &prefix, "WINEDEBUG=-all", "WINEDLLOVERRIDES=mscoree,mshtml=", "wine"]
                    .map(str::to_owned)
                    .to_vec()
            }
        };
        words.push(program.to_owned());
        words
    }

    /// A step that runs `program`.
    pub fn step(&self, name: &str, program: &str) -> Step {
        let mut words = self.words(program);
        Step::cargo(name, []).program(words.remove(0)).args(words)
    }

    /// Writes a script that runs `program` as if it was one of this system.
    pub fn script(&self, program: &Path, script: &Path) -> anyhow::Result<()> {
        let words: Vec<String> = self.words(&word(program)).iter().map(|it| quoted(it)).collect();
        std::fs::write(script, format!("#!/bin/sh\nexec {} \"$@\"\n", words.join(" ")))?;
        Step::cargo("script", ["+x", &word(script)]).program("chmod").quietly()
    }
}
