//! The Unix socket in the folder of a database that several processes use (`database/local_clients.rs`).

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::os::unix::fs::{lchown, symlink};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use arc_swap::ArcSwapOption;
use rustix::fs::Mode;
use rustix::io::{Errno, FdFlags};
use rustix::net::{AddressFamily, SocketAddrUnix, SocketType};

/// Its name in the folder.
pub const SOCKET_FILE_NAME: &str = "SOCKET";
/// Connections that wait until they are accepted. Further ones are refused.
const BACKLOG: i32 = 128;

/// The descriptors of the sockets between owners and local clients, with their inodes. Entries of closed sockets stay
/// until their descriptor is used for another one. A fork could leave a mutex locked for ever.
static SOCKETS: ArcSwapOption<BTreeMap<RawFd, u64>> = ArcSwapOption::const_empty();

/// Creates the socket in the folder `dir`, whose lock this process must hold. Replaces one that a killed process has
/// left. `dir` must be absolute. The users who can write to the lock file can connect, or only its own user if the
/// socket `is_private`.
pub fn listen(dir: &Path, is_private: bool) -> io::Result<UnixListener> {
    remove_socket_file(dir)?;
    let socket = new_socket()?;
    with_address(dir, |address| rustix::net::bind(&socket, address))?;
    // Before `listen`, the system refuses all connections.
    copy_permissions(&dir.join("LOCK"), &dir.join(SOCKET_FILE_NAME), is_private)?;
    rustix::net::listen(&socket, BACKLOG)?;
    Ok(UnixListener::from(socket))
}

/// Gives `socket` the user, the group and the mode of `lock`, as far as this process may. It calls `lchown` only where
/// that is necessary, because the sandbox of a service can end the process for it.
fn copy_permissions(lock: &Path, socket: &Path, is_private: bool) -> io::Result<()> {
    let lock_stat = rustix::fs::stat(lock)?;
    let socket_stat = rustix::fs::lstat(socket)?;
    let mode_mask = if is_private {
        0o600
    } else if socket_stat.st_gid == lock_stat.st_gid
        || lchown(socket, None, Some(lock_stat.st_gid)).is_ok()
    {
        0o666
    } else {
        // This process is not in the group of the lock, and its own group must not get those rights.
        0o606
    };
    rustix::fs::chmod(
        socket,
        Mode::from_raw_mode(lock_stat.st_mode) & Mode::from_raw_mode(mode_mask),
    )?;
    // Only root can give a file away. Otherwise, or if this is refused, the user of the lock connects as a member of
    // its group.
    if socket_stat.st_uid == 0 && lock_stat.st_uid != 0 {
        let _ = lchown(socket, Some(lock_stat.st_uid), None);
    }
    Ok(())
}

/// Connects to the process that listens on the socket in the folder `dir`, which must be absolute. Does not wait.
pub fn connect(dir: &Path) -> io::Result<UnixStream> {
    let socket = UnixStream::from(new_socket()?);
    // Otherwise this would wait if the other process accepts no connections.
    socket.set_nonblocking(true)?;
    with_address(dir, |address| rustix::net::connect(&socket, address))?;
    socket.set_nonblocking(false)?;
    Ok(socket)
}

/// Removes the socket, if there is one.
pub fn remove_socket_file(dir: &Path) -> io::Result<()> {
    match rustix::fs::unlink(dir.join(SOCKET_FILE_NAME)) {
        Ok(()) | Err(Errno::NOENT) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Adds a socket to those that [`take_inherited_sockets`] returns.
#[allow(clippy::unnecessary_cast, reason = "the type of an inode depends on the system")]
pub fn register_socket(socket: impl AsFd) -> io::Result<()> {
    let inode = rustix::fs::fstat(&socket)?.st_ino as u64;
    SOCKETS.rcu(|current| {
        let mut sockets = current.as_deref().cloned().unwrap_or_default();
        sockets.insert(socket.as_fd().as_raw_fd(), inode);
        Some(Arc::new(sockets))
    });
    Ok(())
}

/// For a process that was just forked: the descriptors and inodes of the sockets of its parent. The caller must close
/// each descriptor that still is a socket with this inode. Otherwise the other processes would not notice the end of
/// the parent.
pub fn take_inherited_sockets() -> BTreeMap<RawFd, u64> {
    SOCKETS.swap(None).map(Arc::unwrap_or_clone).unwrap_or_default()
}

fn new_socket() -> io::Result<OwnedFd> {
    let socket = rustix::net::socket(AddressFamily::UNIX, SocketType::STREAM, None)?;
    rustix::io::fcntl_setfd(&socket, FdFlags::CLOEXEC)?;
    register_socket(&socket)?;
    // Otherwise a write to a process that has ended could end this one. Accepted connections inherit this. On Linux,
    // writes have a flag for it.
    #[cfg(target_vendor = "apple")]
    rustix::net::sockopt::set_socket_nosigpipe(&socket, true)?;
    Ok(socket)
}

/// Calls `action` with the address of the socket. An address has about a hundred bytes. If the path is longer,
/// `action` gets an address through a link to the folder, which exists only during this call.
fn with_address(
    dir: &Path,
    action: impl Fn(&SocketAddrUnix) -> rustix::io::Result<()>,
) -> io::Result<()> {
    match SocketAddrUnix::new(dir.join(SOCKET_FILE_NAME)) {
        Err(Errno::NAMETOOLONG) => {}
        address => return Ok(action(&address?)?),
    }
    let link = create_temp_symlink(dir)?;
    let result =
        SocketAddrUnix::new(link.join(SOCKET_FILE_NAME)).and_then(|address| action(&address));
    rustix::fs::unlink(&link)?;
    Ok(result?)
}

/// Creates a link to `dir` in the system's folder for temporary files.
fn create_temp_symlink(dir: &Path) -> io::Result<PathBuf> {
    static NEXT_LINK_NUMBER: AtomicU32 = AtomicU32::new(0);
    loop {
        let number = NEXT_LINK_NUMBER.fetch_add(1, Ordering::Relaxed);
        let link = std::env::temp_dir().join(format!("blockdb-{}-{number}", std::process::id()));
        match symlink(dir, &link) {
            // A killed process with the same id has left it.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            // The error has another kind, because `NotFound` would mean that there is no socket.
            Err(error) => {
                return Err(io::Error::other(format!(
                    "the path is too long for a socket, and the link {} cannot be created: {error}; set TMPDIR to a \
                     folder that this user can write to, or use a shorter path",
                    link.display()
                )));
            }
            Ok(()) => return Ok(link),
        }
    }
}

#[cfg(all(test, not(schedule_exploration)))]
mod tests {
    use std::io::{Read, Write};
    use std::os::unix::fs::{MetadataExt, PermissionsExt};

    use super::*;

    #[test]
    #[allow(clippy::disallowed_methods, reason = "the test makes a lock file")]
    fn a_socket_is_found_at_any_length_of_its_path_and_replaces_an_earlier_one() {
        let temp_dir = tempfile::tempdir().unwrap();
        for dir in [temp_dir.path().join("short"), temp_dir.path().join("long".repeat(50))] {
            rustix::fs::mkdir(&dir, Mode::from_raw_mode(0o755)).unwrap();
            let lock = std::fs::File::create(dir.join("LOCK")).unwrap();
            lock.set_permissions(std::fs::Permissions::from_mode(0o640)).unwrap();
            assert_eq!(connect(&dir).unwrap_err().kind(), io::ErrorKind::NotFound);

            drop(listen(&dir, true).unwrap());
            assert_eq!(
                dir.join(SOCKET_FILE_NAME).symlink_metadata().unwrap().mode() & 0o777,
                0o600
            );
            assert_eq!(connect(&dir).unwrap_err().kind(), io::ErrorKind::ConnectionRefused);

            let listener = listen(&dir, false).unwrap();
            let mode = dir.join(SOCKET_FILE_NAME).symlink_metadata().unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o640);
            connect(&dir).unwrap().write_all(b"x").unwrap();
            let mut received = String::new();
            listener.accept().unwrap().0.read_to_string(&mut received).unwrap();
            assert_eq!(received, "x");
            remove_socket_file(&dir).unwrap();
            remove_socket_file(&dir).unwrap();
        }
    }
}
