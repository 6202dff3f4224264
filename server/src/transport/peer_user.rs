//! Refuses the processes of other users on a port that has no other protection.

use std::io;
use std::net::{Ipv4Addr, TcpListener};

use blockdb::{Code, Error, Result};
use blockdb_peer_user::is_own_socket;
use tokio::net::TcpStream;

/// Fails with `unauthenticated` unless a process of this user has the other end of `stream` open.
pub fn check_is_own_user(stream: &TcpStream) -> Result<()> {
    let is_own_peer = || -> io::Result<bool> {
        let is_own = is_own_socket(stream.peer_addr()?, stream.local_addr()?)?;
        // This fails if the peer has reset the connection. Then another socket may have got its address.
        stream.peer_addr().map(|_| is_own)
    };
    let cause = match is_own_peer() {
        Ok(true) => return Ok(()),
        Ok(false) => "this client has another user".to_owned(),
        Err(error) => format!("the user of this client is unknown: {error}"),
    };
    let detail = format!(
        "this server has no tokens, so it serves only processes of its own user, and {cause}; start it with --auth, \
         and give the client a token"
    );
    Err(Error::new(Code::Unauthenticated, detail))
}

/// Fails with `advice` if this system does not tell the users of connections.
pub fn check_is_supported(advice: &str) -> Result<()> {
    let is_own_connection = || -> io::Result<bool> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let stream = std::net::TcpStream::connect(listener.local_addr()?)?;
        is_own_socket(stream.local_addr()?, stream.peer_addr()?)
    };
    let cause = match is_own_connection() {
        Ok(true) => return Ok(()),
        Ok(false) => "it names another user for this process".to_owned(),
        Err(error) => error.to_string(),
    };
    let detail = format!(
        "this system does not tell the user of a client ({cause}), so all its users could read the database; {advice}. \
         --insecure serves all users"
    );
    Err(Error::new(Code::Unsupported, detail))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::io::Write;
    use std::net::Shutdown;

    use super::*;

    #[tokio::test]
    async fn a_client_of_this_user_is_accepted_until_it_closes_its_socket() {
        check_is_supported("").unwrap();
        let listener = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let mut client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        client.write_all(b"POST /v1/collections/payments/records HTTP/1.0\r\n\r\n").unwrap();
        check_is_own_user(&stream).unwrap();
        client.shutdown(Shutdown::Write).unwrap();
        check_is_own_user(&stream).expect("a client may end its half, and wait for the response");

        drop(client);
        // A process that another test starts at this moment has a copy of the socket until it runs its program.
        let error = (0..1_000_000).find_map(|_| check_is_own_user(&stream).err());
        assert_eq!(error.unwrap().code(), Code::Unauthenticated);
    }
}
