//! `cargo xtask upgrade REVISION`: builds the command `blockdb` of an earlier commit, and upgrades a cluster
//! of it under load, with an archive (`cli/tests/cluster/upgrade.rs`).

use std::path::PathBuf;

use crate::step::TaskStep;
use crate::workspace::path_arg;
use crate::{folders, workspace};

/// The commit of version 0.3.
pub const LAST_RELEASE: &str = "1ef28edb0";

/// Upgrades from `revision`, which is anything that git takes for a commit.
pub fn run(revision: &str) -> anyhow::Result<()> {
    let older_command = build_revision(revision)?;
    let tests = ["--test", "cluster", "--", "--ignored", "--nocapture", "upgrade::"];
    TaskStep::cargo_workspace("upgrade", ["test"], tests)
        .env("BLOCKDB_OLDER", path_arg(&older_command))
        .run()
}

/// Builds the command of `revision` below the build folder, unless this was done before. Returns its path.
fn build_revision(revision: &str) -> anyhow::Result<PathBuf> {
    let find = TaskStep::new("find the commit", ["rev-parse", "--verify", "--end-of-options"]);
    let commit = find.override_program("git").arg(format!("{revision}^{{commit}}")).output()?;
    let commit = commit.trim();
    let folder = workspace::target_dir().join("older");
    let name = format!("blockdb{}", std::env::consts::EXE_SUFFIX);
    let program = folder.join(format!("{commit}-{name}"));
    if program.exists() {
        return Ok(program);
    }
    let (source, archive) = (folder.join("source"), folder.join("source.tar"));
    folders::recreate_empty(&source)?;
    let pack = TaskStep::new("pack the commit", ["archive", "--output"]).override_program("git");
    pack.arg(path_arg(&archive)).arg(commit).run()?;
    // With `m`, the files are new. Otherwise cargo would take the results of another commit for theirs.
    TaskStep::new("unpack it", ["-xmf"])
        .override_program("tar")
        .arg(path_arg(&archive))
        .current_dir(&source)
        .run()?;
    let build = ["build", "--locked", "-p", "blockdb-cli", "--target-dir"];
    TaskStep::new("older command", build).arg(path_arg(&folder)).current_dir(&source).run()?;
    std::fs::rename(folder.join("debug").join(name), &program)?;
    Ok(program)
}
