//! `cargo xtask upgrade REVISION`: builds the command of an earlier commit, and upgrades a cluster of it under load, with an
//! archive (`cli/tests/cluster/upgrade.rs`). Its verifier and its monitor must also accept a log with statements.

use std::path::PathBuf;

use crate::step::Step;
use crate::workspace::word;
use crate::{folders, workspace};

/// Upgrades from `revision`, which is anything that git takes for a commit.
pub fn run(revision: &str) -> anyhow::Result<()> {
    let older = build(revision)?;
    let tests = ["--test", "cluster", "--", "--ignored", "--nocapture", "upgrade::"];
    Step::tree("upgrade", ["test"], tests).env("BLOCKDB_OLDER", word(&older)).run()
}

/// Builds the command of `revision` below the build folder, unless this was done before. Returns its path.
fn build(revision: &str) -> anyhow::Result<PathBuf> {
    let find = Step::cargo("find the commit", ["rev-parse", "--verify", "--end-of-options"]);
    let commit = find.program("git").arg(format!("{revision}^{{commit}}")).output()?;
    let commit = commit.trim();
    let folder = workspace::target().join("older");
    let name = format!("blockdb{}", std::env::consts::EXE_SUFFIX);
    let program = folder.join(format!("{commit}-{name}"));
    if program.exists() {
        return Ok(program);
    }
    let (source, archive) = (folder.join("source"), folder.join("source.tar"));
    folders::fresh(&source)?;
    let pack = Step::cargo("pack the commit", ["archive", "--output"]).program("git");
    pack.arg(word(&archive)).arg(commit).run()?;
    // With `m`, the files are new. Otherwise cargo would take the results of another commit for theirs.
    Step::cargo("unpack it", ["-xmf"]).program("tar").arg(word(&archive)).within(&source).run()?;
    let build = ["build", "--locked", "-p", "blockdb-cli", "--target-dir"];
    Step::cargo("older command", build).arg(word(&folder)).within(&source).run()?;
    std::fs::rename(folder.join("debug").join(name), &program)?;
    Ok(program)
}
