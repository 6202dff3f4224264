//! The export of a log to a folder.

use std::path::Path;

use crate::api::engine::Progress;
use crate::database::Database;
use crate::database::proofs::export_tlog::{self, TlogExport};
use crate::error::Result;

/// Signs the log of a collection and writes it to `dir` in the tlog-tiles layout.
pub fn export_tlog(
    database: &Database,
    name: &str,
    dir: &Path,
    progress: Progress<'_>,
) -> Result<TlogExport> {
    database.backups().check_outside(dir)?;
    let note = database.prover().checkpoint(name)?;
    let shard = &database.shard;
    let signed = &note.signed;
    let view = shard.snapshot().by_name(name)?.clone();
    let ledger = &view.collection.ledger;
    let vfs = &*shard.env.host.vfs;
    export_tlog::export_tlog(ledger, &note.text, signed.size, &signed.root, vfs, dir, progress)
}
