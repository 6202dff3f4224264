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

use crate::command::free_ports;
use crate::http::{self, Http};
use crate::process::Process;
use crate::slow_disk::{self, SYNC_MS};
use crate::{
    CLIENTS_MAX, ROUNDS, SHARING, Setup, VALUE_BYTES, connections, create, median, rate,
    start_cluster,
};

/// The number of collections, and of the clients that write to them.
const COLLECTIONS: usize = 64;

#[derive(Clone, Copy)]
enum Protocol {
    Grpc,
    Http,
}

/// A server or a cluster, with the connections of its clients.
struct System {
    nodes: Vec<Process>,
    /// The address of the first node.
    address: String,
    clients: Vec<Db>,
    has_slow_disk: bool,
}

/// The inserts of a round.
#[derive(Clone, Copy)]
struct Load<'a> {
    system: &'a System,
    protocol: Protocol,
    clients: usize,
    /// Each client writes to one of them.
    collections: usize,
}

/// The result of a round, or the medians of several.
struct Figures {
    per_second: f64,
    /// On the node that has synced most often.
    per_sync: f64,
}

fn name_of(collection: usize) -> String {
    format!("c{collection}")
}

impl System {
    fn server(folder: &Path, setup: &Setup) -> Result<System> {
        let address = free_ports(1)?.remove(0);
        create(folder)?;
        let nodes = vec![setup.start(folder, &address)?];
        System::connected(nodes, &format!("http://{address}"), address, setup)
    }

    fn cluster(folder: &Path, setup: &Setup) -> Result<System> {
        std::fs::create_dir(folder)?;
        let ports = free_ports(6)?;
        let (nodes, urls) = start_cluster(folder, &ports, setup)?;
        System::connected(nodes, &urls.join(","), ports[0].clone(), setup)
    }

    fn connected(
        nodes: Vec<Process>,
        urls: &str,
        address: String,
        setup: &Setup,
    ) -> Result<System> {
        let clients = connections(urls, CLIENTS_MAX, Reads::Linearizable)?;
        for collection in 0..COLLECTIONS {
            clients[0].create_collection(&name_of(collection), Default::default())?;
        }
        Ok(System { nodes, address, clients, has_slow_disk: setup.slow_disk.is_some() })
    }
}

impl Load<'_> {
    fn round(self, length: Duration) -> Result<Figures> {
        let Load { system, protocol, clients, collections } = self;
        let names: Vec<String> = (0..collections).map(name_of).collect();
        let document = doc! { "v": "x".repeat(VALUE_BYTES) };
        let (per_second, used) = match protocol {
            Protocol::Grpc => rate(length, &system.nodes, clients, |client| {
                let collection =
                    system.clients[client / SHARING].collection(&names[client % collections]);
                Ok(collection.insert(document.clone()).map(drop)?)
            })?,
            Protocol::Http => {
                let requests: Vec<String> =
                    names.iter().map(|name| http::post(name, &document)).collect();
                let open = (0..clients).map(|_| Http::connect(&system.address).map(Mutex::new));
                let open = open.collect::<Result<Vec<_>>>()?;
                rate(length, &system.nodes, clients, |client| {
                    let mut http = open[client].lock().map_err(|_| anyhow!("a client panicked"))?;
                    http.exchange(&requests[client % collections], " 201 ")
                })?
            }
        };
        if system.has_slow_disk {
            slow_disk::check(&used)?;
        }
        let syncs = used.iter().map(|node| node.syncs).fold(0.0, f64::max);
        Ok(Figures { per_second, per_sync: 1.0 / syncs })
    }
}

/// Runs two loads in turn, and returns the medians of their rounds.
fn compare(length: Duration, loads: [Load<'_>; 2]) -> Result<[Figures; 2]> {
    let mut rounds = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        for (load, rounds) in loads.iter().zip(&mut rounds) {
            rounds.push(load.round(length)?);
        }
    }
    Ok(rounds.map(|rounds| Figures {
        per_second: median(rounds.iter().map(|round| round.per_second).collect()),
        per_sync: median(rounds.iter().map(|round| round.per_sync).collect()),
    }))
}

/// Prints the rows of the first table for one kind of disk.
fn print_collections(
    length: Duration,
    disk: &str,
    server: &System,
    cluster: &System,
) -> Result<()> {
    for (name, system, protocol) in [
        ("one server, gRPC", server, Protocol::Grpc),
        ("one server, HTTP", server, Protocol::Http),
        ("three nodes, gRPC", cluster, Protocol::Grpc),
    ] {
        let load = |collections| Load { system, protocol, clients: COLLECTIONS, collections };
        let [one, many] = compare(length, [load(1), load(COLLECTIONS)])?;
        println!(
            "| {name}, {disk} | {:.0} | {:.1} | {:.0} | {:.1} | {:.2} |",
            one.per_second,
            one.per_sync,
            many.per_second,
            many.per_sync,
            many.per_second / one.per_second
        );
    }
    Ok(())
}

/// Prints the second table.
fn print_nodes(length: Duration, server: &System, cluster: &System) -> Result<()> {
    println!(
        "| per second, simulated sync of {SYNC_MS} ms | cluster | one server | cluster / one server |"
    );
    println!("|---|---:|---:|---:|");
    for clients in [1, 16, 64, CLIENTS_MAX] {
        let load = |system| Load { system, protocol: Protocol::Grpc, clients, collections: 1 };
        let [three, one] = compare(length, [load(cluster), load(server)])?.map(|it| it.per_second);
        let noun = if clients == 1 { "client" } else { "clients" };
        println!("| writes, {clients} {noun} | {three:.0} | {one:.0} | {:.2} |", three / one);
    }
    Ok(())
}

/// Measures and prints both tables.
pub fn run(arguments: &[String]) -> Result<()> {
    let length = match arguments {
        [] => Duration::from_secs(2),
        [seconds] => Duration::try_from_secs_f64(seconds.parse()?)?,
        _ => bail!("too many arguments; use: cluster syncs [SECONDS]"),
    };
    let folder = tempfile::tempdir_in(".")?;
    let place = |name: &str| folder.path().join(name);
    let real = Setup::new()?;
    let slow = Setup { slow_disk: Some(slow_disk::compile(folder.path())?), ..Setup::new()? };
    println!(
        "| inserts of {COLLECTIONS} clients | 1 collection, per second | per sync | \
         {COLLECTIONS} collections, per second | per sync | ratio |"
    );
    println!("|---|---:|---:|---:|---:|---:|");
    {
        let server = System::server(&place("server"), &real)?;
        let cluster = System::cluster(&place("cluster"), &real)?;
        print_collections(length, "real disk", &server, &cluster)?;
    }
    let server = System::server(&place("slow-server"), &slow)?;
    let cluster = System::cluster(&place("slow-cluster"), &slow)?;
    print_collections(length, &format!("simulated sync of {SYNC_MS} ms"), &server, &cluster)?;
    println!();
    print_nodes(length, &server, &cluster)
}
