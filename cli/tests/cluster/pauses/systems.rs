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

use super::NODES;
use super::relay::{self, Links, Sender};

/// A client waits this long for an answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// A running cluster.
pub trait System: Send + Sync {
    /// Writes one record through a node. Returns whether it was acknowledged.
    fn write(&self, node: usize, number: u64) -> bool;
    fn leader(&self) -> usize;
    /// Sends a signal to the process of a node.
    fn signal(&self, node: usize, signal: Signal);
    fn links(&self) -> &Links;
}

/// Sends a request with a JSON body, and returns the whole answer.
fn post(address: &str, path: &str, body: &Value) -> std::io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address.parse().unwrap(), ANSWER_WITHIN)?;
    stream.set_read_timeout(Some(ANSWER_WITHIN))?;
    let body = body.to_string();
    let length = body.len();
    let head = format!(
        "POST {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncontent-type: application/json\r\n\
         content-length: {length}\r\n\r\n"
    );
    stream.write_all((head + &body).as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}

fn is_success(answer: std::io::Result<String>) -> bool {
    answer.is_ok_and(|answer| answer.starts_with("HTTP/1.1 2"))
}

/// The addresses of the nodes for clients, and then those for other nodes.
fn reserve_addresses() -> [String; 2 * NODES] {
    std::array::from_fn(|_| ports::reserve_address())
}

pub struct BlockDb {
    nodes: Vec<ServerProcess>,
    addresses: Vec<String>,
    links: Arc<Links>,
}

impl BlockDb {
    pub fn start(folder: &Path, links: &Arc<Links>) -> BlockDb {
        let ports = reserve_addresses();
        let dir = |node: usize| folder.join(format!("node-{node}"));
        std::fs::create_dir(dir(0)).unwrap();
        let db = Db::open(dir(0).join("data")).unwrap();
        db.create_collection("events", Default::default()).unwrap();
        db.close().unwrap();
        for node in 1..NODES {
            let copied = Command::new("cp").arg("-r").args([dir(0), dir(node)]).status();
            assert!(copied.unwrap().success());
        }
        for node in 0..NODES {
            // Each node knows the others by the addresses of its own relays.
            let member = |other: usize| {
                let own = [&ports[NODES + other], &ports[other]].map(String::clone);
                let [peer, client] = match other == node {
                    true => own,
                    false => own.map(|it| relay::start(links, &Sender::Node(node), other, &it)),
                };
                (other as u64 + 1, MemberAddresses::new(peer, client).unwrap())
            };
            let members: BTreeMap<_, _> = (0..NODES).map(member).collect();
            let voters: BTreeSet<_> = members.keys().copied().collect();
            let members = Membership::new(vec![voters], members).unwrap();
            let data = dir(node).join("data");
            let number = node as u64 + 1;
            bootstrap::bootstrap_node(&data, &Options::new(), number, [7; 16], &members).unwrap();
        }
        let serve =
            |node: usize| ServerProcess::start_with(&dir(node), &["--listen", &ports[node]]);
        let nodes = (0..NODES).map(serve).collect();
        BlockDb { nodes, addresses: ports[..NODES].to_vec(), links: links.clone() }
    }
}

impl System for BlockDb {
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

    fn links(&self) -> &Links {
        &self.links
    }
}

pub struct Etcd {
    nodes: Vec<Child>,
    addresses: Vec<String>,
    /// The number of each node by its id.
    ids: Arc<OnceLock<BTreeMap<String, usize>>>,
    links: Arc<Links>,
}

impl Etcd {
    pub fn start(program: &OsStr, folder: &Path, links: &Arc<Links>) -> Etcd {
        let ports = reserve_addresses();
        let ids = Arc::<OnceLock<BTreeMap<_, _>>>::default();
        let url = |address: &str| format!("http://{address}");
        // All nodes must know a node by the same address, so the relay finds out who sends.
        let peers: Vec<String> = (0..NODES)
            .map(|to| relay::start(links, &Sender::Named(ids.clone()), to, &ports[NODES + to]))
            .collect();
        let named = |node: usize| format!("n{node}={}", url(&peers[node]));
        let cluster = (0..NODES).map(named).collect::<Vec<_>>().join(",");
        let start = |node: usize| {
            let mut command = Command::new(program);
            command.arg("--data-dir").arg(folder.join(format!("etcd-{node}")));
            for (name, value) in [
                ("--name", &format!("n{node}")),
                ("--listen-client-urls", &url(&ports[node])),
                ("--advertise-client-urls", &url(&ports[node])),
                ("--listen-peer-urls", &url(&ports[NODES + node])),
                ("--initial-advertise-peer-urls", &url(&peers[node])),
                ("--initial-cluster", &cluster),
            ] {
                command.args([name, value]);
            }
            command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()
        };
        let nodes = (0..NODES).map(start).collect();
        let addresses = ports[..NODES].to_vec();
        let etcd = Etcd { nodes, addresses, ids, links: links.clone() };
        let members = wait::until_some("etcd lists its members", || {
            let found = etcd.ask("/v3/cluster/member/list")?;
            let members = found["members"].as_array()?.iter();
            let named = members.map(|member| {
                let node = member["name"].as_str()?.strip_prefix('n')?.parse().ok()?;
                Some((hexadecimal(&member["ID"])?, node))
            });
            named.collect::<Option<BTreeMap<String, usize>>>().filter(|it| it.len() == NODES)
        });
        etcd.ids.set(members).unwrap();
        etcd
    }

    /// Sends an empty request to the first node.
    fn ask(&self, path: &str) -> Option<Value> {
        let answer = post(&self.addresses[0], path, &json!({})).ok()?;
        let json = answer.get(answer.find('{')?..=answer.rfind('}')?)?;
        serde_json::from_str(json).ok()
    }
}

/// The form in which etcd sends the id of a node to others.
fn hexadecimal(id: &Value) -> Option<String> {
    Some(format!("{:x}", id.as_str()?.parse::<u64>().ok()?))
}

impl System for Etcd {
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
            let status = self.ask("/v3/maintenance/status")?;
            self.ids.get()?.get(&hexadecimal(&status["leader"])?).copied()
        };
        wait::until_some("a node leads", leader)
    }

    fn signal(&self, node: usize, signal: Signal) {
        process::signal(&self.nodes[node], signal);
    }

    fn links(&self) -> &Links {
        &self.links
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            // The process may have ended already.
            let _ = node.kill();
            let _ = node.wait();
        }
    }
}
