//! Simulates a disk whose syncs take 5 ms, with a library that the servers preload (`slow_disk.c`).

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::process::ResourceUsage;

/// The shortest time of a sync.
pub const SYNC_MS: u32 = 5;

/// Compiles the library into `folder`, and returns its absolute path.
pub fn compile(folder: &Path) -> Result<PathBuf> {
    let source = folder.join("slow_disk.c");
    std::fs::write(&source, include_str!("slow_disk.c"))?;
    let library = std::path::absolute(source.with_extension("so"))?;
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-O2"]).arg(format!("-DSYNC_NS={SYNC_MS}000000L"));
    let status = compiler.arg("-o").arg(&library).arg(&source).status();
    let status = status.context("the simulated disk needs the C compiler `cc`")?;
    ensure!(status.success(), "`cc` has failed to compile the simulated disk: {status}");
    Ok(library)
}

/// Fails unless each node has synced its log, and the syncs were delayed. A static program does not load the library.
pub fn check(nodes: &[ResourceUsage]) -> Result<()> {
    for usage in nodes {
        ensure!(usage.log_sync_count > 0.0, "a node has not synced its log");
        let sync_ms = usage.log_sync_us / usage.log_sync_count / 1000.0;
        // The count and the time of the syncs are not read at the same moment.
        ensure!(
            sync_ms >= 0.95 * f64::from(SYNC_MS),
            "the simulated disk has no effect: a sync took {sync_ms:.2} ms, expected {SYNC_MS}"
        );
    }
    Ok(())
}
