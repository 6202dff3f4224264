//! Three nodes of etcd, and a client for the two measured calls of its protocol (`etcdserverpb.KV` in etcd's
//! `rpc.proto`).

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result};
use tokio::runtime::Runtime;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

use crate::command::free_local_addresses;
use crate::process::ServerProcess;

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
struct IgnoredResponse {}

/// Returns the version of the program `etcd`.
pub fn version(etcd: &str) -> Result<String> {
    let output = Command::new(etcd).arg("--version").output().context("etcd --version")?;
    let text = String::from_utf8(output.stdout)?;
    let version = text.lines().find_map(|line| line.strip_prefix("etcd Version: "));
    version.map(str::to_owned).context("etcd prints no version")
}

/// Starts three nodes of the program `etcd`. Returns them and their addresses.
pub fn start(etcd: &str, folder: &Path) -> Result<(Vec<ServerProcess>, Vec<String>)> {
    let addresses = free_local_addresses(6)?;
    let peer_url = |node: usize| format!("http://{}", addresses[node + 3]);
    let cluster: Vec<String> = (0..3).map(|node| format!("n{node}={}", peer_url(node))).collect();
    let cluster = cluster.join(",");
    let start = |node: usize| {
        let client_url = format!("http://{}", addresses[node]);
        let mut command = Command::new(etcd);
        command.arg("--data-dir").arg(folder.join(format!("etcd-{node}")));
        for (name, value) in [
            ("--name", &format!("n{node}")),
            ("--listen-client-urls", &client_url),
            ("--advertise-client-urls", &client_url),
            ("--listen-peer-urls", &peer_url(node)),
            ("--initial-advertise-peer-urls", &peer_url(node)),
            ("--initial-cluster", &cluster),
        ] {
            command.args([name, value]);
        }
        let command = command.stdout(Stdio::null()).stderr(Stdio::null());
        let sync_seconds_metric = "etcd_disk_wal_fsync_duration_seconds_sum ";
        ServerProcess::start(command, &addresses[node], sync_seconds_metric).context("etcd")
    };
    let nodes = (0..3).map(start).collect::<Result<_>>()?;
    Ok((nodes, (0..3).map(|node| format!("http://{}", addresses[node])).collect()))
}

/// A client connected to one of the nodes.
#[derive(Clone)]
pub struct EtcdClient(Grpc<Channel>);

impl EtcdClient {
    /// Creates a client that connects with its first call.
    pub fn new(runtime: &Runtime, url: &str) -> Result<EtcdClient> {
        let _entered = runtime.enter();
        Ok(EtcdClient(Grpc::new(
            Endpoint::from_shared(url.to_owned())?.tcp_nodelay(true).connect_lazy(),
        )))
    }

    async fn call<Req, Resp>(&mut self, method: &'static str, request: Req) -> Result<Resp>
    where
        Req: prost::Message + Send + Sync + 'static,
        Resp: prost::Message + Default + Send + Sync + 'static,
    {
        self.0.ready().await?;
        let path = tonic::codegen::http::uri::PathAndQuery::from_static(method);
        let response =
            self.0.unary(tonic::Request::new(request), path, ProstCodec::default()).await;
        Ok(response?.into_inner())
    }

    /// Writes a value.
    pub async fn put(&mut self, key: &str, value: &str) -> Result<()> {
        let request = PutRequest { key: key.into(), value: value.into() };
        self.call::<_, IgnoredResponse>("/etcdserverpb.KV/Put", request).await.map(drop)
    }

    /// Reads the newest value.
    pub async fn get(&mut self, key: &str) -> Result<()> {
        let request = RangeRequest { key: key.into() };
        let response: RangeResponse = self.call("/etcdserverpb.KV/Range", request).await?;
        response.found.first().map(drop).context("the key is there")
    }
}
