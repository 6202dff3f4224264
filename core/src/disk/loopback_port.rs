//! On Windows, a loopback port replaces the Unix socket of a shared folder (`database/local_clients.rs`).
//! Only processes of this machine reach it, but every user can connect. So the owner writes the port and a new
//! secret into a private file, and both sides prove that they have the secret. This also detects a foreign
//! process that has got the port of a killed owner.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::time::Duration;

use super::encryption::cipher::{KEY_BYTES, SecretKeyBytes};
use super::if_exists::if_exists;
use super::real::RealVfs;
use super::{FileAccess, Vfs};
use crate::host::Random;

/// The name of the file.
pub const PORT_FILE_NAME: &str = "SOCKET";
/// The port, little-endian, and the secret.
const PORT_FILE_BYTES: usize = 2 + KEY_BYTES;
/// Windows tries for two seconds to connect to a port on which no process listens.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// Opens a port for the folder `dir`, whose lock this process must hold. Replaces the file of a killed process.
pub fn listen(dir: &Path, random: &dyn Random) -> io::Result<(TcpListener, SecretKeyBytes)> {
    remove_port_file(dir)?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let secret = SecretKeyBytes::random(random);
    let mut content = [0; PORT_FILE_BYTES];
    let (port, secret_bytes) = content.split_at_mut(2);
    port.copy_from_slice(&listener.local_addr()?.port().to_le_bytes());
    secret_bytes.copy_from_slice(secret.bytes());
    // `true` makes the file readable for its owner only.
    RealVfs.create(&dir.join(PORT_FILE_NAME), true)?.write_all_at(&content, 0)?;
    Ok((listener, secret))
}

/// Connects to the process that listens for the folder `dir`.
pub fn connect(dir: &Path) -> io::Result<(TcpStream, SecretKeyBytes)> {
    // A process that has just created the file may not have written it yet. This looks like a missing owner.
    let mut port = [0; 2];
    let mut secret = SecretKeyBytes::default();
    let file = RealVfs.open(&dir.join(PORT_FILE_NAME), FileAccess::Read)?;
    file.read_exact_at(&mut port, 0)?;
    file.read_exact_at(secret.bytes_mut(), 2)?;
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, u16::from_le_bytes(port)));
    let stream = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)?;
    // Requests are written whole. Waiting for more data would only delay them.
    stream.set_nodelay(true)?;
    Ok((stream, secret))
}

/// Removes the file, if there is one.
pub fn remove_port_file(dir: &Path) -> io::Result<()> {
    if_exists(RealVfs.unlink(&dir.join(PORT_FILE_NAME))).map(drop)
}

#[cfg(all(test, not(schedule_exploration)))]
mod tests {
    use std::io::{Read, Write};

    use super::*;
    use crate::host::real::RealRandom;

    #[test]
    fn a_local_client_finds_the_port_and_the_secret_in_a_private_file() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(connect(dir.path()).unwrap_err().kind(), io::ErrorKind::NotFound);
        drop(listen(dir.path(), &RealRandom::new()).unwrap());

        let (listener, secret) = listen(dir.path(), &RealRandom::new()).unwrap();
        assert_eq!(RealVfs.is_private(&dir.path().join(PORT_FILE_NAME)).unwrap(), Some(true));
        let (mut client, client_secret) = connect(dir.path()).unwrap();
        assert!(client_secret == secret, "the secret of the first owner was replaced");
        client.write_all(b"x").unwrap();
        drop(client);
        let mut received = String::new();
        listener.accept().unwrap().0.read_to_string(&mut received).unwrap();
        assert_eq!(received, "x");
        remove_port_file(dir.path()).unwrap();
        remove_port_file(dir.path()).unwrap();
    }
}
