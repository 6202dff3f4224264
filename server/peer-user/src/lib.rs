//! Finds out whether the other end of a loopback connection belongs to the user of this process. Every user of a machine can
//! reach a port, so a port without tokens would otherwise give more access than the permissions of a folder.
//!
//! Only Linux tells the owner of a TCP socket to every process, through sock_diag(7).

use std::io;
use std::net::SocketAddr;

/// Whether this user has the socket open that connects the address `local` with `remote`. Fails if its process has closed it.
#[cfg(target_os = "linux")]
pub fn is_own_socket(local: SocketAddr, remote: SocketAddr) -> io::Result<bool> {
    use netlink_packet_core::{NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
    use netlink_packet_sock_diag::inet::{ExtensionFlags, InetRequest, SocketId, StateFlags};
    use netlink_packet_sock_diag::{AF_INET, AF_INET6, IPPROTO_TCP, SockDiagMessage};
    use netlink_sys::Socket;

    /// The number of the protocol, from `linux/netlink.h`.
    const NETLINK_SOCK_DIAG: i32 = 4;
    /// Matches every socket with these addresses.
    const NO_COOKIE: [u8; 8] = [0xff; 8];

    let socket_id = SocketId {
        source_address: local.ip().to_canonical(),
        source_port: local.port(),
        destination_address: remote.ip().to_canonical(),
        destination_port: remote.port(),
        interface_id: 0,
        cookie: NO_COOKIE,
    };
    let mut request = NetlinkMessage::from(SockDiagMessage::InetRequest(InetRequest {
        family: if socket_id.source_address.is_ipv4() { AF_INET } else { AF_INET6 },
        protocol: IPPROTO_TCP,
        extensions: ExtensionFlags::empty(),
        states: StateFlags::all(),
        socket_id,
    }));
    request.header.flags = NLM_F_REQUEST;
    request.finalize();
    let mut request_bytes = vec![0; request.buffer_len()];
    request.serialize(&mut request_bytes);

    // The kernel answers within `send`, so nothing here waits. Only the kernel can send to a connected socket.
    let kernel = Socket::new(NETLINK_SOCK_DIAG)?;
    kernel.connect(&netlink_sys::SocketAddr::new(0, 0))?;
    kernel.send(&request_bytes, 0)?;
    let (response_bytes, _) = kernel.recv_from_full()?;
    let response = NetlinkMessage::deserialize(&response_bytes).map_err(io::Error::other)?;
    let found = match response.payload {
        NetlinkPayload::InnerMessage(SockDiagMessage::InetResponse(found)) => found.header,
        NetlinkPayload::Error(error) => return Err(error.to_io()),
        _ => return Err(io::Error::other("the kernel has sent an unexpected response")),
    };
    // A socket that was closed has no inode, and can have the user 0. If it is gone, the kernel returns a listener on its port.
    if found.inode == 0 || found.socket_id.destination_port != remote.port() {
        return Err(io::Error::other("it has closed its connection"));
    }
    Ok(found.uid == rustix::process::geteuid().as_raw())
}

/// Fails, because only Linux tells.
#[cfg(not(target_os = "linux"))]
pub fn is_own_socket(_local: SocketAddr, _remote: SocketAddr) -> io::Result<bool> {
    if cfg!(feature = "single-user-tests") {
        return Ok(true);
    }
    Err(io::Error::other("only Linux tells it"))
}
