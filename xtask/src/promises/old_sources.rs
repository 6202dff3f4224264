//! Extracts the sources of a promised commit below the build folder.

use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::folders;
use crate::step::TaskStep;
use crate::workspace::path_arg;

/// The root of the sources of `commit`.
pub fn folder(commit: &str) -> PathBuf {
    super::build_folder().join("sources").join(commit)
}

/// Extracts the whole commit, because tests also read its pages, examples and data.
pub fn extract(commit: &str) -> anyhow::Result<()> {
    let folder = folder(commit);
    folders::recreate_empty(&folder)?;
    let archive = folder.with_extension("tar");
    TaskStep::new("pack the commit", ["archive", "--output"])
        .override_program("git")
        .args([path_arg(&archive), commit.to_owned()])
        .run_without_status_lines()
        .with_context(|| format!("cannot read {commit}; use a clone with the whole history"))?;
    TaskStep::new("unpack the commit", ["-xf"])
        .override_program("tar")
        .arg(path_arg(&archive))
        .current_dir(&folder)
        .run_without_status_lines()?;
    std::fs::remove_file(archive)?;
    // No test may import the old package instead of the installed one.
    Ok(std::fs::remove_dir_all(folder.join("python/src"))?)
}

/// The files at or below `path`, sorted. Returns no files if the commit lacks this path.
pub fn files_below(path: &Path) -> anyhow::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(path.exists().then(|| path.to_owned()).into_iter().collect());
    }
    let mut files = Vec::new();
    for entry in sorted_entries(path)? {
        files.extend(files_below(&entry)?);
    }
    Ok(files)
}

/// The files and folders directly in `folder`, sorted.
pub fn sorted_entries(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(folder).with_context(|| path_arg(folder))?;
    let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<anyhow::Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}
