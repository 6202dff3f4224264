//! Connections between the owner of a folder and its local clients. Unix systems have sockets with permissions in
//! folders. On others, the owner listens on a port of this machine, and a secret in the folder replaces the
//! permissions.

#[cfg(unix)]
pub use std::os::unix::net::{UnixListener as Listener, UnixStream as Stream};

#[cfg(not(unix))]
pub use std::net::{TcpListener as Listener, TcpStream as Stream};

use std::io;
use std::path::Path;

use crate::disk::encryption::cipher::SecretKeyBytes;
#[cfg(not(unix))]
use crate::disk::loopback_port;
#[cfg(unix)]
use crate::disk::socket;
use crate::host::Random;

/// Accepts local clients of the folder `dir`, whose lock this process must hold. `dir` must be absolute. Local clients
/// must prove that they have the secret, if there is one. If the socket `is_private`, only the user of the lock file
/// can connect.
#[cfg(unix)]
pub fn listen(
    dir: &Path,
    is_private: bool,
    _: &dyn Random,
) -> io::Result<(Listener, Option<SecretKeyBytes>)> {
    Ok((socket::listen(dir, is_private)?, None))
}

/// Accepts local clients of the folder `dir`, whose lock this process must hold. `dir` must be absolute. Local clients
/// must prove that they have the secret, if there is one.
#[cfg(not(unix))]
pub fn listen(
    dir: &Path,
    _is_private: bool,
    random: &dyn Random,
) -> io::Result<(Listener, Option<SecretKeyBytes>)> {
    let (listener, secret) = loopback_port::listen(dir, random)?;
    Ok((listener, Some(secret)))
}

/// Connects to the owner of the folder `dir`, which must be absolute. Returns its secret too, if it has one.
#[cfg(unix)]
pub fn connect(dir: &Path) -> io::Result<(Stream, Option<SecretKeyBytes>)> {
    Ok((socket::connect(dir)?, None))
}

/// Connects to the owner of the folder `dir`, which must be absolute. Returns its secret too, if it has one.
#[cfg(not(unix))]
pub fn connect(dir: &Path) -> io::Result<(Stream, Option<SecretKeyBytes>)> {
    let (stream, secret) = loopback_port::connect(dir)?;
    Ok((stream, Some(secret)))
}

#[cfg(not(unix))]
pub use loopback_port::{
    PORT_FILE_NAME as SOCKET_FILE_NAME, remove_port_file as remove_socket_file,
};
#[cfg(unix)]
pub use socket::{SOCKET_FILE_NAME, remove_socket_file};
