//! Interrupts by Ctrl-C or SIGTERM. A command that can stop at a safe point asks for a flag and checks it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use blockdb::{Code, Error, Result};

/// Exit status after a second interrupt: 128 + SIGINT, as in shells.
const INTERRUPTED_STATUS: i32 = 130;

/// Installs a handler that sets the returned flag on the first interrupt. A second interrupt ends the process. Only one
/// handler can be installed per process.
pub fn install_handler() -> Result<Arc<AtomicBool>> {
    let stop_flag = Arc::new(AtomicBool::new(false));
    let handler_flag = stop_flag.clone();
    let handler = move || {
        if handler_flag.swap(true, Ordering::Relaxed) {
            std::process::exit(INTERRUPTED_STATUS);
        }
    };
    ctrlc::set_handler(handler).map_err(|error| {
        Error::new(Code::Internal, format!("cannot install the handler for Ctrl-C: {error}"))
    })?;
    Ok(stop_flag)
}
