//! Says if a restore would undo a change that takes something away, because the backup does not have it yet.

use blockdb::{Code, Db};

use crate::args::Cli;
use crate::output::print_note;

/// Prints why the backup does not have a change.
pub fn print_pending_note(cause: &str, cli: &Cli) {
    print_note(
        cli.output,
        &format!("the backup does not have this change yet, so a restore would undo it: {cause}"),
    );
}

/// For a change of a database that has scheduled backups, which no process makes now.
pub fn warn_if_server_stopped(db: &Db, cli: &Cli) {
    if db.is_embedded() && db.database().dir().join("global_metadata/backups").exists() {
        print_pending_note("start the server or the program that makes the backups", cli);
    }
}

/// Also asks a running server. The change is made, so a failure is only a note.
pub fn warn_if_backup_lags(db: &Db, cli: &Cli) {
    if db.is_embedded() {
        return warn_if_server_stopped(db, cli);
    }
    match db.stats().map(|stats| stats.backup.and_then(|backup| backup.lag_cause)) {
        Ok(None) => {}
        Ok(Some(cause)) => print_pending_note(&cause, cli),
        // The operator gets the alert.
        Err(error) if matches!(error.code(), Code::PermissionDenied | Code::Unauthenticated) => {}
        Err(error) => print_note(
            cli.output,
            &format!("cannot check whether the backup has this change: {}", error.detail()),
        ),
    }
}
