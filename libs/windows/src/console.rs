//! Ctrl-C for another process. Windows has no signals, so tests stop a server in this way.

use std::io;

use windows_sys::Win32::System::Console::{
    AttachConsole, CTRL_C_EVENT, FreeConsole, GenerateConsoleCtrlEvent, SetConsoleCtrlHandler,
};

/// Sends Ctrl-C to all processes that share a console with `process_id`. The caller loses its own console and ignores Ctrl-C
/// from then on, so it should be a process that does nothing else.
#[allow(unsafe_code, reason = "calls of the system")]
pub fn send_ctrl_c(process_id: u32) -> io::Result<()> {
    // SAFETY: These calls take no pointers. The first one fails if there is no console to leave, which does no harm.
    let is_sent = unsafe {
        FreeConsole();
        AttachConsole(process_id) != 0
            && SetConsoleCtrlHandler(None, 1) != 0
            && GenerateConsoleCtrlEvent(CTRL_C_EVENT, 0) != 0
    };
    if is_sent { Ok(()) } else { Err(io::Error::last_os_error()) }
}
