//! Says if a restore would undo a change that takes something away, because the backup does not have it yet.

use blockdb::{Code, Db};

use crate::args::Cli;
use crate::output::print_note;

const PENDING_NOTE: &str = "the backup does not have this change yet, so a restore would undo it";

/// For a change of a database whose server is stopped.
pub fn warn_if_server_stopped(db: &Db, cli: &Cli) {
    #[cfg(feature = "server")]
    let has_server = cli.server_folder.is_some();
    #[cfg(not(feature = "server"))]
    let has_server = false;
    if has_server && db.is_embedded() {
        print_note(cli.output, &format!("{PENDING_NOTE}. Start the server, which sends it"));
    }
}

/// Also asks a running server. The change is made, so a failure is only a note.
pub fn warn_if_backup_lags(db: &Db, cli: &Cli) {
    if db.is_embedded() {
        return warn_if_server_stopped(db, cli);
    }
    match db.stats().map(|stats| stats.backup.and_then(|backup| backup.lag_cause)) {
        Ok(None) => {}
        Ok(Some(cause)) => print_note(cli.output, &format!("{PENDING_NOTE}: {cause}")),
        // The operator gets the alert.
        Err(error) if matches!(error.code(), Code::PermissionDenied | Code::Unauthenticated) => {}
        Err(error) => print_note(
            cli.output,
            &format!("cannot check whether the backup has this change: {}", error.detail()),
        ),
    }
}
