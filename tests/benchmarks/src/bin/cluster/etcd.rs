//! Three nodes of etcd, and a client for the two measured calls of its protocol (`etcdserverpb.KV` in etcd's
//! `rpc.proto`).

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result};
use tokio::runtime::Runtime;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

use crate::command::free_ports;
use crate::process::Process;

#[derive(Clone, PartialEq, prost::Message)]
struct PutRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RangeRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct KeyValue {
    #[prost(bytes = "vec", tag = "5")]
    value: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RangeResponse {
    #[prost(message, repeated, tag = "2")]
    found: Vec<KeyValue>,
}

/// A response whose content is not used.
#[derive(Clone, PartialEq, prost::Message)]
struct Ignored {}

/// Returns the version of the program `etcd`.
pub fn version(etcd: &str) -> Result<String> {
    let output = Command::new(etcd).arg("--version").output().context("etcd --version")?;
    let text = String::from_utf8(output.stdout)?;
    let version = text.lines().find_map(|line| line.strip_prefix("etcd Version: "));
    version.map(str::to_owned).context("etcd prints no version")
}

/// Starts three nodes of the program `etcd`. Returns them and their addresses.
pub fn start(etcd: &str, folder: &Path) -> Result<(Vec<Process>, Vec<String>)> {
    let ports = free_ports(6)?;
    let peer = |node: usize| format!("http://{}", ports[node + 3]);
    let cluster: Vec<String> = (0..3).map(|node| format!("n{node}={}", peer(node))).collect();
    let cluster = cluster.join(",");
    let start = |node: usize| {
        let client = format!("http://{}", ports[node]);
        let mut command = Command::new(etcd);
        command.arg("--data-dir").arg(folder.join(format!("etcd-{node}")));
        for (name, value) in [
            ("--name", &format!("n{node}")),
            ("--listen-client-urls", &client),
            ("--advertise-client-urls", &client),
            ("--listen-peer-urls", &peer(node)),
            ("--initial-advertise-peer-urls", &peer(node)),
            ("--initial-cluster", &cluster),
        ] {
            command.args([name, value]);
        }
        let command = command.stdout(Stdio::null()).stderr(Stdio::null());
        let sync_seconds = "etcd_disk_wal_fsync_duration_seconds_sum ";
        Process::start(command, &ports[node], sync_seconds).context("etcd")
    };
    let nodes = (0..3).map(start).collect::<Result<_>>()?;
    Ok((nodes, (0..3).map(|node| format!("http://{}", ports[node])).collect()))
}

/// A client connected to one of the nodes.
#[derive(Clone)]
pub struct Client(Grpc<Channel>);

impl Client {
    /// Creates a client that connects with its first call.
    pub fn new(runtime: &Runtime, url: &str) -> Result<Client> {
        let _entered = runtime.enter();
        Ok(Client(Grpc::new(
            Endpoint::from_shared(url.to_owned())?.tcp_nodelay(true).connect_lazy(),
        )))
    }

    async fn call<Q, A>(&mut self, method: &'static str, question: Q) -> Result<A>
    where
        Q: prost::Message + Send + Sync + 'static,
        A: prost::Message + Default + Send + Sync + 'static,
    {
        self.0.ready().await?;
        let path = tonic::codegen::http::uri::PathAndQuery::from_static(method);
        let answer = self.0.unary(tonic::Request::new(question), path, ProstCodec::default()).await;
        Ok(answer?.into_inner())
    }

    /// Writes a value.
    pub async fn put(&mut self, key: &str, value: &str) -> Result<()> {
        let question = PutRequest { key: key.into(), value: value.into() };
        self.call::<_, Ignored>("/etcdserverpb.KV/Put", question).await.map(drop)
    }

    /// Reads the newest value.
    pub async fn get(&mut self, key: &str) -> Result<()> {
        let question = RangeRequest { key: key.into() };
        let answer: RangeResponse = self.call("/etcdserverpb.KV/Range", question).await?;
        answer.found.first().map(drop).context("the key is there")
    }
}
