//! Warnings about the state of a database that belong to no result of a call. They go to stderr, or to a server's log.

use std::io::Write;
use std::sync::OnceLock;

static HANDLER: OnceLock<fn(&str)> = OnceLock::new();

/// Sends the warnings of all databases of this process to `handler`. Only the first call has an effect.
pub fn set_warning_handler(handler: fn(&str)) {
    HANDLER.get_or_init(|| handler);
}

/// Reports a warning.
pub(crate) fn warn(message: &str) {
    match HANDLER.get() {
        Some(handler) => handler(message),
        // A closed stderr must not fail the call, and there is no other place to report it.
        None => drop(writeln!(std::io::stderr(), "blockdb: warning: {message}")),
    }
}
