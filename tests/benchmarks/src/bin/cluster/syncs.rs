//! Measures how writes share syncs, on the real disk and on a simulated one whose syncs take 5 ms. The first table compares
//! inserts into 64 collections with inserts into one. The second one compares three nodes with one server.
//!
//! ```console
//! $ cargo run --release --manifest-path tests/benchmarks/Cargo.toml --no-default-features --features server \
//!     --bin cluster -- syncs [SECONDS]
//! ```

use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use blockdb::{Db, Reads, doc};

use crate::command::free_local_addresses;
use crate::http::{self, HttpConnection};
use crate::process::ServerProcess;
use crate::slow_disk::{self, SYNC_MS};
use crate::{
    CLIENTS_MAX, CLIENTS_PER_CONNECTION, NodeConfig, ROUNDS, VALUE_BYTES, create_database,
    measure_rate, median, open_connections, start_cluster,
};

/// The number of collections, and of the clients that write to them.
const COLLECTION_COUNT: usize = 64;

#[derive(Clone, Copy)]
enum Protocol {
    Grpc,
    Http,
}

/// A server or a cluster, with the connections of its clients.
struct Deployment {
    nodes: Vec<ServerProcess>,
    /// The address of the first node.
    address: String,
    clients: Vec<Db>,
    has_slow_disk: bool,
}

/// The inserts of a round.
#[derive(Clone, Copy)]
struct InsertLoad<'a> {
    deployment: &'a Deployment,
    protocol: Protocol,
    client_count: usize,
    /// Each client writes to one of them.
    collection_count: usize,
}

/// The result of a round, or the medians of several.
struct InsertRates {
    inserts_per_second: f64,
    /// On the node that has synced most often.
    inserts_per_sync: f64,
}

fn collection_name(collection: usize) -> String {
    format!("c{collection}")
}

impl Deployment {
    fn start_server(folder: &Path, config: &NodeConfig) -> Result<Deployment> {
        let address = free_local_addresses(1)?.remove(0);
        create_database(folder)?;
        let nodes = vec![config.start(folder, &address)?];
        Deployment::connect(nodes, &format!("http://{address}"), address, config)
    }

    fn start_cluster(folder: &Path, config: &NodeConfig) -> Result<Deployment> {
        std::fs::create_dir(folder)?;
        let addresses = free_local_addresses(6)?;
        let (nodes, urls) = start_cluster(folder, &addresses, config)?;
        Deployment::connect(nodes, &urls.join(","), addresses[0].clone(), config)
    }

    fn connect(
        nodes: Vec<ServerProcess>,
        urls: &str,
        address: String,
        config: &NodeConfig,
    ) -> Result<Deployment> {
        let clients = open_connections(urls, CLIENTS_MAX, Reads::Linearizable)?;
        for collection in 0..COLLECTION_COUNT {
            clients[0].create_collection(&collection_name(collection), Default::default())?;
        }
        Ok(Deployment {
            nodes,
            address,
            clients,
            has_slow_disk: config.slow_disk_library.is_some(),
        })
    }
}

impl InsertLoad<'_> {
    fn run_round(self, round_duration: Duration) -> Result<InsertRates> {
        let InsertLoad {
            deployment: system,
            protocol,
            client_count: clients,
            collection_count: collections,
        } = self;
        let names: Vec<String> = (0..collections).map(collection_name).collect();
        let document = doc! { "v": "x".repeat(VALUE_BYTES) };
        let (per_second, usage) = match protocol {
            Protocol::Grpc => measure_rate(round_duration, &system.nodes, clients, |client| {
                let collection = system.clients[client / CLIENTS_PER_CONNECTION]
                    .collection(&names[client % collections]);
                Ok(collection.insert(document.clone()).map(drop)?)
            })?,
            Protocol::Http => {
                let requests: Vec<String> =
                    names.iter().map(|name| http::insert_request(name, &document)).collect();
                let http_connections =
                    (0..clients).map(|_| HttpConnection::connect(&system.address).map(Mutex::new));
                let http_connections = http_connections.collect::<Result<Vec<_>>>()?;
                measure_rate(round_duration, &system.nodes, clients, |client| {
                    let mut http = http_connections[client]
                        .lock()
                        .map_err(|_| anyhow!("a client panicked"))?;
                    http.send_and_expect_status(&requests[client % collections], " 201 ")
                })?
            }
        };
        if system.has_slow_disk {
            slow_disk::check(&usage)?;
        }
        let syncs_per_insert = usage.iter().map(|node| node.log_sync_count).fold(0.0, f64::max);
        Ok(InsertRates { inserts_per_second: per_second, inserts_per_sync: 1.0 / syncs_per_insert })
    }
}

/// Runs two loads in turn, and returns the medians of their rounds.
fn compare(round_duration: Duration, loads: [InsertLoad<'_>; 2]) -> Result<[InsertRates; 2]> {
    let mut rounds = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        for (load, rounds) in loads.iter().zip(&mut rounds) {
            rounds.push(load.run_round(round_duration)?);
        }
    }
    Ok(rounds.map(|rounds| InsertRates {
        inserts_per_second: median(rounds.iter().map(|round| round.inserts_per_second).collect()),
        inserts_per_sync: median(rounds.iter().map(|round| round.inserts_per_sync).collect()),
    }))
}

/// Prints the rows of the first table for one kind of disk.
fn print_collections_comparison(
    round_duration: Duration,
    disk: &str,
    server: &Deployment,
    cluster: &Deployment,
) -> Result<()> {
    for (name, system, protocol) in [
        ("one server, gRPC", server, Protocol::Grpc),
        ("one server, HTTP", server, Protocol::Http),
        ("three nodes, gRPC", cluster, Protocol::Grpc),
    ] {
        let load = |collections| InsertLoad {
            deployment: system,
            protocol,
            client_count: COLLECTION_COUNT,
            collection_count: collections,
        };
        let [one_collection, many_collections] =
            compare(round_duration, [load(1), load(COLLECTION_COUNT)])?;
        println!(
            "| {name}, {disk} | {:.0} | {:.1} | {:.0} | {:.1} | {:.2} |",
            one_collection.inserts_per_second,
            one_collection.inserts_per_sync,
            many_collections.inserts_per_second,
            many_collections.inserts_per_sync,
            many_collections.inserts_per_second / one_collection.inserts_per_second
        );
    }
    Ok(())
}

/// Prints the second table.
fn print_cluster_comparison(
    round_duration: Duration,
    server: &Deployment,
    cluster: &Deployment,
) -> Result<()> {
    println!(
        "| per second, simulated sync of {SYNC_MS} ms | cluster | one server | cluster / one server |"
    );
    println!("|---|---:|---:|---:|");
    for clients in [1, 16, 64, CLIENTS_MAX] {
        let load = |system| InsertLoad {
            deployment: system,
            protocol: Protocol::Grpc,
            client_count: clients,
            collection_count: 1,
        };
        let [cluster_rate, server_rate] =
            compare(round_duration, [load(cluster), load(server)])?.map(|it| it.inserts_per_second);
        let noun = if clients == 1 { "client" } else { "clients" };
        println!(
            "| writes, {clients} {noun} | {cluster_rate:.0} | {server_rate:.0} | {:.2} |",
            cluster_rate / server_rate
        );
    }
    Ok(())
}

/// Measures and prints both tables.
pub fn run(arguments: &[String]) -> Result<()> {
    let round_duration = match arguments {
        [] => Duration::from_secs(2),
        [seconds] => Duration::try_from_secs_f64(seconds.parse()?)?,
        _ => bail!("too many arguments; use: cluster syncs [SECONDS]"),
    };
    let folder = tempfile::tempdir_in(".")?;
    let subfolder = |name: &str| folder.path().join(name);
    let real_disk_config = NodeConfig::new()?;
    let slow_disk_config = NodeConfig {
        slow_disk_library: Some(slow_disk::compile(folder.path())?),
        ..NodeConfig::new()?
    };
    println!(
        "| inserts of {COLLECTION_COUNT} clients | 1 collection, per second | per sync | \
         {COLLECTION_COUNT} collections, per second | per sync | ratio |"
    );
    println!("|---|---:|---:|---:|---:|---:|");
    {
        let server = Deployment::start_server(&subfolder("server"), &real_disk_config)?;
        let cluster = Deployment::start_cluster(&subfolder("cluster"), &real_disk_config)?;
        print_collections_comparison(round_duration, "real disk", &server, &cluster)?;
    }
    let server = Deployment::start_server(&subfolder("slow-server"), &slow_disk_config)?;
    let cluster = Deployment::start_cluster(&subfolder("slow-cluster"), &slow_disk_config)?;
    print_collections_comparison(
        round_duration,
        &format!("simulated sync of {SYNC_MS} ms"),
        &server,
        &cluster,
    )?;
    println!();
    print_cluster_comparison(round_duration, &server, &cluster)
}
