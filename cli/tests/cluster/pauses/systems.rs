//! The measured clusters: three nodes of BlockDB or etcd, whose messages to each other pass relays.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use blockdb::internals::raft::membership::bootstrap;
use blockdb::internals::raft::{MemberAddresses, Membership};
use blockdb::{Db, Options};
use blockdb_server::node::cluster::{NodeAdminRequest, send_node_request};
use blockdb_test_support::process::{self, Signal};
use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::{ports, wait};
use serde_json::{Value, json};

use super::NODE_COUNT;
use super::relay::{self, LinkMatrix, SenderIdentity};

/// A client waits this long for a response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A running cluster.
pub trait MeasuredCluster: Send + Sync {
    /// Writes one record through a node. Returns whether it was acknowledged.
    fn write(&self, node: usize, number: u64) -> bool;
    fn leader(&self) -> usize;
    /// Sends a signal to the process of a node.
    fn signal(&self, node: usize, signal: Signal);
    fn links(&self) -> &LinkMatrix;
}

/// Sends a request with a JSON body, and returns the whole response.
fn post(address: &str, path: &str, body: &Value) -> std::io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address.parse().unwrap(), RESPONSE_TIMEOUT)?;
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
    let body = body.to_string();
    let length = body.len();
    let request_head = format!(
        "POST {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncontent-type: application/json\r\n\
         content-length: {length}\r\n\r\n"
    );
    stream.write_all((request_head + &body).as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

fn is_success(response: std::io::Result<String>) -> bool {
    response.is_ok_and(|response| response.starts_with("HTTP/1.1 2"))
}

/// The addresses of the nodes for clients, and then those for other nodes.
fn reserve_addresses() -> [String; 2 * NODE_COUNT] {
    std::array::from_fn(|_| ports::reserve_address())
}

pub struct BlockDbCluster {
    nodes: Vec<ServerProcess>,
    addresses: Vec<String>,
    links: Arc<LinkMatrix>,
}

impl BlockDbCluster {
    pub fn start(folder: &Path, links: &Arc<LinkMatrix>) -> BlockDbCluster {
        let all_addresses = reserve_addresses();
        let dir = |node: usize| folder.join(format!("node-{node}"));
        std::fs::create_dir(dir(0)).unwrap();
        let db = Db::open(dir(0).join("data")).unwrap();
        db.create_collection("events", Default::default()).unwrap();
        db.close().unwrap();
        for node in 1..NODE_COUNT {
            let copy_status = Command::new("cp").arg("-r").args([dir(0), dir(node)]).status();
            assert!(copy_status.unwrap().success());
        }
        for node in 0..NODE_COUNT {
            // Each node knows the others by the addresses of its own relays.
            let member = |other: usize| {
                let direct_addresses =
                    [&all_addresses[NODE_COUNT + other], &all_addresses[other]].map(String::clone);
                let [peer, client] = match other == node {
                    true => direct_addresses,
                    false => direct_addresses
                        .map(|it| relay::start(links, &SenderIdentity::Node(node), other, &it)),
                };
                (other as u64 + 1, MemberAddresses::new(peer, client).unwrap())
            };
            let members: BTreeMap<_, _> = (0..NODE_COUNT).map(member).collect();
            let voters: BTreeSet<_> = members.keys().copied().collect();
            let members = Membership::new(vec![voters], members).unwrap();
            let data_dir = dir(node).join("data");
            let node_id = node as u64 + 1;
            bootstrap::bootstrap_node(&data_dir, &Options::new(), node_id, [7; 16], &members)
                .unwrap();
        }
        let serve = |node: usize| {
            ServerProcess::start_with(&dir(node), &["--listen", &all_addresses[node]])
        };
        let nodes = (0..NODE_COUNT).map(serve).collect();
        BlockDbCluster {
            nodes,
            addresses: all_addresses[..NODE_COUNT].to_vec(),
            links: links.clone(),
        }
    }
}

impl MeasuredCluster for BlockDbCluster {
    fn write(&self, node: usize, number: u64) -> bool {
        let record = json!({ "key": number.to_string(), "document": { "n": number } });
        is_success(post(&self.addresses[node], "/v1/collections/events/records", &record))
    }

    fn leader(&self) -> usize {
        let leader = || {
            let status = send_node_request(&self.nodes[0].url, NodeAdminRequest::Status).ok()?;
            (status.leader as usize).checked_sub(1)
        };
        wait::until_some("a node leads", leader)
    }

    fn signal(&self, node: usize, signal: Signal) {
        self.nodes[node].signal(signal);
    }

    fn links(&self) -> &LinkMatrix {
        &self.links
    }
}

pub struct EtcdCluster {
    nodes: Vec<Child>,
    addresses: Vec<String>,
    /// The number of each node by its id.
    node_by_member_id: Arc<OnceLock<BTreeMap<String, usize>>>,
    links: Arc<LinkMatrix>,
}

impl EtcdCluster {
    pub fn start(program: &OsStr, folder: &Path, links: &Arc<LinkMatrix>) -> EtcdCluster {
        let all_addresses = reserve_addresses();
        let ids = Arc::<OnceLock<BTreeMap<_, _>>>::default();
        let url = |address: &str| format!("http://{address}");
        // All nodes must know a node by the same address, so the relay finds out who sends.
        let relay_addresses: Vec<String> = (0..NODE_COUNT)
            .map(|to| {
                relay::start(
                    links,
                    &SenderIdentity::FromHeader(ids.clone()),
                    to,
                    &all_addresses[NODE_COUNT + to],
                )
            })
            .collect();
        let member_entry = |node: usize| format!("n{node}={}", url(&relay_addresses[node]));
        let initial_cluster = (0..NODE_COUNT).map(member_entry).collect::<Vec<_>>().join(",");
        let start = |node: usize| {
            let mut command = Command::new(program);
            command.arg("--data-dir").arg(folder.join(format!("etcd-{node}")));
            for (name, value) in [
                ("--name", &format!("n{node}")),
                ("--listen-client-urls", &url(&all_addresses[node])),
                ("--advertise-client-urls", &url(&all_addresses[node])),
                ("--listen-peer-urls", &url(&all_addresses[NODE_COUNT + node])),
                ("--initial-advertise-peer-urls", &url(&relay_addresses[node])),
                ("--initial-cluster", &initial_cluster),
            ] {
                command.args([name, value]);
            }
            command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()
        };
        let nodes = (0..NODE_COUNT).map(start).collect();
        let addresses = all_addresses[..NODE_COUNT].to_vec();
        let etcd = EtcdCluster { nodes, addresses, node_by_member_id: ids, links: links.clone() };
        let members = wait::until_some("etcd lists its members", || {
            let response = etcd.query_first_node("/v3/cluster/member/list")?;
            let members = response["members"].as_array()?.iter();
            let member_entries = members.map(|member| {
                let node = member["name"].as_str()?.strip_prefix('n')?.parse().ok()?;
                Some((member_id_hex(&member["ID"])?, node))
            });
            member_entries
                .collect::<Option<BTreeMap<String, usize>>>()
                .filter(|it| it.len() == NODE_COUNT)
        });
        etcd.node_by_member_id.set(members).unwrap();
        etcd
    }

    /// Sends an empty request to the first node.
    fn query_first_node(&self, path: &str) -> Option<Value> {
        let response = post(&self.addresses[0], path, &json!({})).ok()?;
        let json = response.get(response.find('{')?..=response.rfind('}')?)?;
        serde_json::from_str(json).ok()
    }
}

/// The form in which etcd sends the id of a node to others.
fn member_id_hex(id: &Value) -> Option<String> {
    Some(format!("{:x}", id.as_str()?.parse::<u64>().ok()?))
}

impl MeasuredCluster for EtcdCluster {
    fn write(&self, node: usize, number: u64) -> bool {
        // Eight digits are valid base64.
        let text = format!("{number:08}");
        is_success(post(
            &self.addresses[node],
            "/v3/kv/put",
            &json!({ "key": text, "value": text }),
        ))
    }

    fn leader(&self) -> usize {
        let leader = || {
            let status = self.query_first_node("/v3/maintenance/status")?;
            self.node_by_member_id.get()?.get(&member_id_hex(&status["leader"])?).copied()
        };
        wait::until_some("a node leads", leader)
    }

    fn signal(&self, node: usize, signal: Signal) {
        process::signal(&self.nodes[node], signal);
    }

    fn links(&self) -> &LinkMatrix {
        &self.links
    }
}

impl Drop for EtcdCluster {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            // The process may have ended already.
            let _ = node.kill();
            let _ = node.wait();
        }
    }
}
