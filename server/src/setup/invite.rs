//! Invites machines to join a server: `blockdb cluster invite`. A single server becomes node 1 first.

use std::net::{IpAddr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Duration;

use blockdb::unstable::node::cluster_bootstrap;
use blockdb::unstable::system::{RealVfs, Vfs, if_exists};
use blockdb::{Code, Error, Options, Result};
use serde::Serialize;

use super::invitation::{EXTENSION, Invitation};
use super::{DEFAULT_PORT, RecoveryFolder, ServerFolder, files};
use crate::config::{Config, wildcard_address};
use crate::process::bootstrap::{NodeAddresses, bootstrap_request_file};
use crate::transport::tls::authority::{CertificateSubject, check_hosts};
use crate::transport::tls::subject_alt_names;

/// The pause between two checks of a running server that is to become a node.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The server has this many intervals to take the request, and ten times as many to close its database.
const PICKUP_POLLS_MAX: u32 = 150;

/// The result of [`invite`].
#[derive(Debug, Serialize)]
pub struct InviteReport {
    /// The file for each machine.
    pub invitations: Vec<PathBuf>,
    /// The URLs of the present and the invited nodes, separated by commas.
    pub urls: String,
    /// Whether the server has become node 1 of a new cluster.
    pub is_new_cluster: bool,
}

/// A host name or IP address, and the port for clients. Other nodes use the next port.
#[derive(Clone, Debug)]
struct Machine {
    host: String,
    port: u16,
}

impl Machine {
    fn parse(text: &str) -> Result<Machine> {
        let (host, port) = match (text.parse::<SocketAddr>(), text.split_once(':')) {
            (Ok(address), _) => (address.ip().to_string(), Some(address.port())),
            (_, Some((host, port))) if !port.contains(':') => (host.to_owned(), port.parse().ok()),
            _ => (text.trim_matches(['[', ']']).to_owned(), Some(DEFAULT_PORT)),
        };
        let is_valid = !host.starts_with('*') && check_hosts(std::slice::from_ref(&host)).is_ok();
        match port.filter(|port| is_valid && (1..u16::MAX).contains(port)) {
            Some(port) => Ok(Machine { host, port }),
            None => Err(Error::invalid(format!(
                "invalid machine {text:?}; use a host name or an IP address, such as db2.example.com or 10.0.0.2:7420"
            ))),
        }
    }

    /// Whether only programs on the same machine reach this address.
    fn is_local(&self) -> bool {
        self.host == "localhost" || self.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    }

    fn addresses(&self) -> NodeAddresses {
        let Machine { host, port } = self;
        let host = if host.contains(':') { format!("[{host}]") } else { host.clone() };
        NodeAddresses { client: format!("{host}:{port}"), peer: format!("{host}:{}", port + 1) }
    }

    fn file_name(&self) -> String {
        let port =
            if self.port == DEFAULT_PORT { String::new() } else { format!("-{}", self.port) };
        format!("{}{port}.{EXTENSION}", self.host.replace(':', "-"))
    }
}

/// Writes an invitation for each of `hosts` into `folder`. The server there has the settings `config`, and `options`
/// open its database. It may be running.
pub fn invite(
    folder: &ServerFolder,
    config: &Config,
    recovery: &RecoveryFolder,
    hosts: &[String],
    options: &Options,
) -> Result<InviteReport> {
    folder.check_database_exists()?;
    recovery.check_authority(config)?;
    let machines: Vec<Machine> =
        hosts.iter().map(|host| Machine::parse(host)).collect::<Result<_>>()?;
    let is_new_cluster = !cluster_bootstrap::is_cluster_folder(options, &folder.database_dir())?;
    let mut nodes = Vec::new();
    if is_new_cluster {
        nodes.push(local_machine(config)?.addresses());
    } else {
        for member in cluster_bootstrap::member_addresses(options, &folder.database_dir())? {
            nodes.push(NodeAddresses {
                client: member.client_address().to_owned(),
                peer: member.peer_address().to_owned(),
            });
        }
    }
    check_machines(&nodes, &machines, is_new_cluster)?;

    // All that can be refused comes before the server changes.
    let seed_peer_addresses: Vec<String> = nodes.iter().map(|node| node.peer.clone()).collect();
    let prepare = |machine: &Machine| {
        Invitation::new(
            folder,
            config,
            recovery,
            &machine.host,
            machine.addresses(),
            seed_peer_addresses.clone(),
        )
    };
    let unwritten_invitations: Vec<Invitation> =
        machines.iter().map(prepare).collect::<Result<_>>()?;
    if config.tls.node_certificate.is_empty() {
        add_node_certificate(folder, recovery)?;
    }
    if is_new_cluster {
        bootstrap_first_node(folder, &nodes[0], options)?;
    }

    let mut invitations = Vec::new();
    for (machine, invitation) in machines.iter().zip(unwritten_invitations) {
        let path = folder.root().join(machine.file_name());
        invitation.write(&files::absolute(&path)?, options, &folder.database_dir())?;
        invitations.push(path);
        if !nodes.contains(&machine.addresses()) {
            nodes.push(machine.addresses());
        }
    }
    let urls: Vec<String> = nodes.iter().map(|node| format!("https://{}", node.client)).collect();
    Ok(InviteReport { invitations, urls: urls.join(","), is_new_cluster })
}

/// The first name in the certificate of a server, and its port.
fn local_machine(config: &Config) -> Result<Machine> {
    let listen = config.listen_address()?;
    let path = &config.tls.certificate;
    let names = subject_alt_names(path, files::read("tls.certificate", path)?.as_bytes())?;
    let host = match names.into_iter().find(|name| !name.starts_with('*')) {
        Some(name) if !listen.ip().is_loopback() => name,
        _ => "localhost".to_owned(),
    };
    Ok(Machine { host, port: listen.port().min(u16::MAX - 1) })
}

/// Refuses `machines` that could not reach the present `nodes`, or that would share a port. A machine that was a node
/// before can be invited again.
fn check_machines(
    nodes: &[NodeAddresses],
    machines: &[Machine],
    is_new_cluster: bool,
) -> Result<()> {
    let mut taken_addresses = if is_new_cluster { nodes.to_vec() } else { Vec::new() };
    let first_node = Machine::parse(&nodes[0].client)?;
    for machine in machines {
        if !machine.is_local() && first_node.is_local() {
            return Err(Error::invalid(format!(
                "{} could not reach this server, whose address is {}; give it a name with `blockdb certs FOLDER --renew --authority \
                 RECOVERY --host NAME`, set server.listen to \"0.0.0.0:{}\", and restart it",
                machine.host, nodes[0].client, first_node.port
            )));
        }
        let addresses = machine.addresses();
        if taken_addresses.iter().any(|other| {
            [&other.client, &other.peer].contains(&&addresses.client)
                || other.client == addresses.peer
        }) {
            return Err(Error::invalid(format!(
                "{} would share a port with another node; name only the new machines, and leave two ports for each",
                addresses.client
            )));
        }
        taken_addresses.push(addresses);
    }
    Ok(())
}

/// Completes a folder for which an earlier `init` has made no certificate of a node.
fn add_node_certificate(folder: &ServerFolder, recovery: &RecoveryFolder) -> Result<()> {
    let certs = files::absolute(folder.root())?.join("certs");
    let mut config = folder.settings()?;
    config.tls.node_certificate = files::path_to_setting(certs.join("node.crt"))?;
    config.tls.node_key = files::path_to_setting(certs.join("node.key"))?;
    recovery.write_certificate(
        CertificateSubject::Node,
        &config.tls.node_certificate,
        &config.tls.node_key,
    )?;
    folder.append_settings(&config)
}

fn bootstrap_first_node(
    folder: &ServerFolder,
    addresses: &NodeAddresses,
    options: &Options,
) -> Result<()> {
    // A node that cannot listen for the others does not start.
    let bind_address = if Machine::parse(&addresses.peer)?.is_local()
        || addresses.peer.parse::<SocketAddr>().is_ok()
    {
        addresses.peer.replace("localhost", "127.0.0.1")
    } else {
        wildcard_address::unspecified_socket_addr_for_host(&addresses.peer)?.to_string()
    };
    TcpListener::bind(&bind_address).map(drop).map_err(|error| {
        Error::new(
            Code::Unavailable,
            format!("cannot listen on {bind_address} for other nodes: {error}"),
        )
    })?;
    match addresses
        .bootstrap_cluster(&options.clone().create(false).wait_ms(0), &folder.database_dir())
    {
        Err(error) if error.code() == Code::Locked => {
            let request_path = bootstrap_request_file(&files::absolute(&folder.settings_file())?);
            files::write(
                &request_path,
                &serde_json::to_string(addresses).expect("texts have a form in JSON"),
            )?;
            await_first_node(&request_path, &folder.database_dir(), options)
        }
        result => result,
    }
}

/// Waits until the running server has taken the file at `request_path`, and its database in `dir` is a node.
#[allow(clippy::disallowed_methods, reason = "a command waits for another process")]
fn await_first_node(request_path: &Path, dir: &Path, options: &Options) -> Result<()> {
    for polls in 0..10 * PICKUP_POLLS_MAX {
        if cluster_bootstrap::is_cluster_folder(options, dir)? {
            return Ok(());
        }
        if polls == PICKUP_POLLS_MAX {
            let unlink_result = if_exists(RealVfs.unlink(request_path));
            if unlink_result
                .map_err(|error| Error::storage("remove", request_path, error))?
                .is_some()
            {
                break;
            }
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    let detail = "the running server has not become a node; its log names the cause";
    Err(Error::new(Code::Locked, detail))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_is_a_name_or_an_address_with_an_optional_port() {
        for (text, peer, file) in [
            ("db2.example.com", "db2.example.com:7421", "db2.example.com.invitation"),
            ("localhost:7430", "localhost:7431", "localhost-7430.invitation"),
            ("fd00::2", "[fd00::2]:7421", "fd00--2.invitation"),
            ("[fd00::2]:80", "[fd00::2]:81", "fd00--2-80.invitation"),
        ] {
            let machine = Machine::parse(text).unwrap();
            assert_eq!(machine.addresses().peer, peer);
            assert_eq!(machine.file_name(), file);
        }
        for text in ["https://db2", "a,b", "db2:0", "db2:65535", "../db2", "*.example.com", ""] {
            assert!(Machine::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_server_on_a_loopback_address_can_invite_only_other_loopback_addresses() {
        let nodes = [Machine::parse("localhost:7500").unwrap().addresses()];
        let check = |text| check_machines(&nodes, &[Machine::parse(text).unwrap()], true);
        for text in ["localhost:7430", "127.0.0.1:7430", "127.0.0.2", "[::1]:7430"] {
            check(text).unwrap();
        }
        // The advice keeps the port that the server's clients use.
        let error = check("db2.example.com").unwrap_err();
        assert!(error.detail().contains("server.listen to \"0.0.0.0:7500\""), "{error}");
    }
}
