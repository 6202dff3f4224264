//! Notices that a process has closed all its file descriptors, as a program does when it becomes a daemon.
//!
//! The first runtime of tokio opens a socket for signals, and each later runtime reads from its descriptor. If the
//! program has closed that socket and reuses the descriptor, a new runtime would take data from a connection of the
//! program.

use std::io;

/// Call this before starting a runtime. Fails if the descriptors of earlier runtimes were closed.
#[cfg(unix)]
pub fn check_runtime_fds_not_closed() -> io::Result<()> {
    use std::os::unix::net::UnixDatagram;
    use std::sync::OnceLock;

    use rustix::fs::{Stat, fstat};

    /// A socket that is as old as that of tokio, so that a program closes both.
    static SENTINEL_SOCKET: OnceLock<(UnixDatagram, Stat)> = OnceLock::new();
    let Some((sentinel, initial_stat)) = SENTINEL_SOCKET.get() else {
        let sentinel = UnixDatagram::unbound()?;
        let initial_stat = fstat(&sentinel)?;
        SENTINEL_SOCKET.get_or_init(|| (sentinel, initial_stat));
        return Ok(());
    };
    if fstat(sentinel)
        .is_ok_and(|stat| (stat.st_dev, stat.st_ino) == (initial_stat.st_dev, initial_stat.st_ino))
    {
        return Ok(());
    }
    Err(io::Error::other(
        "this process has closed the file descriptors of BlockDB; a daemon must close its descriptors before it first \
         connects, opens a shared folder or logs a line",
    ))
}

/// Other systems have no such descriptors.
#[cfg(not(unix))]
pub fn check_runtime_fds_not_closed() -> io::Result<()> {
    Ok(())
}
