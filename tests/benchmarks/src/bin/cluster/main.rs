//! Compares three nodes of BlockDB with three nodes of etcd and with a single BlockDB server. Clients and nodes share
//! this machine. Every write has a value of 256 bytes and is durable on a majority, and every read returns the newest
//! write. `ETCD` is the path of the etcd program. Without it, only BlockDB is measured. The nodes are the
//! command that users install (`command.rs`). `OLDER` can be the path of another `blockdb`. Its cluster and its single server then take
//! part too.
//!
//! After each workload, the last line calculates how three separate machines would compare with one server. It divides the
//! processor time that a call needs on the single server by that on the busiest node.
//!
//! ```console
//! $ ETCD=/usr/bin/etcd cargo run --release --manifest-path tests/benchmarks/Cargo.toml --no-default-features \
//!     --features server --bin cluster [SECONDS [WORKLOAD…]]
//! ```
//!
//! A workload is named as in the table, for example `"writes, 256 clients"`. By default, all of them run.
//!
//! With the first argument `running`, the program measures servers that run on other machines (`running.rs`).
//! With the first argument `groups`, the program measures clusters with several Raft groups instead (`groups/mod.rs`).
//! With the first argument `syncs`, it measures many collections and a slow disk (`syncs.rs`).

#[path = "../../command.rs"]
mod command;
mod etcd;
mod groups;
#[path = "../../http.rs"]
mod http;
mod process;
mod running;
mod separate;
mod slow_disk;
mod syncs;
mod workload;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use blockdb::internals::raft::MemberAddresses;
use blockdb::internals::raft::membership::bootstrap;
use blockdb::{ConnectOptions, Db, Options, Reads, doc};
use command::free_ports;
use process::{Process, Used};
use tokio::runtime::Runtime;
use workload::{Calls, Clients, WORKLOADS, Workload};

/// The allocator of the command, so that the clients and the server have the same.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const CLIENTS_MAX: usize = 256;
/// Number of clients that share a connection.
const SHARING: usize = 8;
const ROUNDS: usize = 3;
const VALUE_BYTES: usize = 256;
/// Positions of the cluster and of the single server among the measured systems.
const CLUSTER: usize = 0;
const SINGLE: usize = 1;
/// The collection of all workloads.
const COLLECTION: &str = "values";
/// Number of keys that are read.
const READ: usize = 1000;

/// How the nodes of BlockDB are started.
struct Setup {
    program: PathBuf,
    /// The setting `read_leases`.
    has_leases: bool,
    /// The library that delays their syncs, if they have a slow disk.
    slow_disk: Option<PathBuf>,
}

impl Setup {
    /// The command that users install, with its default settings.
    fn new() -> Result<Setup> {
        Ok(Setup { program: command::path()?, has_leases: false, slow_disk: None })
    }

    /// Starts a node. If its folder belongs to no cluster, it is a single server.
    fn start(&self, folder: &Path, listen: &str) -> Result<Process> {
        let mut command = command::serve(&self.program, folder, listen);
        command.env("BLOCKDB_CLUSTER_READ_LEASES", self.has_leases.to_string());
        if let Some(library) = &self.slow_disk {
            command.env("LD_PRELOAD", library);
        }
        Process::start(&mut command, listen, "blockdb_log_sync_seconds_total ")
    }
}

/// Lets the client with this number write a key and its value.
type WriteCall = Box<dyn Fn(usize, &str, &str) -> Result<()> + Sync>;
/// Lets the client with this number read a key.
type ReadCall = Box<dyn Fn(usize, &str) -> Result<()> + Sync>;

/// A measured system: its processes, and the calls of its clients.
struct Peer {
    name: &'static str,
    /// Empty if this program has not started them.
    nodes: Vec<Process>,
    write: WriteCall,
    read: ReadCall,
    /// Reads data that may be a second old. `None` for etcd, which has no such limit.
    read_recent: Option<ReadCall>,
    /// The URL of each node. Empty for etcd.
    urls: Vec<String>,
}

/// Opens the connections for `clients` clients.
fn connections(urls: &str, clients: usize, reads: Reads) -> Result<Vec<Db>> {
    let options = ConnectOptions::new().reads(reads);
    (0..clients.div_ceil(SHARING)).map(|_| command::connect(&options, urls)).collect()
}

fn reading(readers: Vec<Db>) -> ReadCall {
    Box::new(move |client, key| {
        let found = readers[client / SHARING].collection(COLLECTION).get(key)?;
        found.map(drop).context("the key is there")
    })
}

fn connected(name: &'static str, nodes: Vec<Process>, urls: &str) -> Result<Peer> {
    let clients = connections(urls, CLIENTS_MAX, Reads::Linearizable)?;
    let recent = connections(urls, CLIENTS_MAX, Reads::Within(Duration::from_secs(1)))?;
    Ok(Peer {
        name,
        nodes,
        read: reading(clients.clone()),
        read_recent: Some(reading(recent)),
        urls: urls.split(',').map(str::to_owned).collect(),
        write: Box::new(move |client, key, value| {
            let values = clients[client / SHARING].collection(COLLECTION);
            Ok(values.insert((key, doc! { "v": value })).map(drop)?)
        }),
    })
}

/// Creates a database with the collection [`COLLECTION`].
fn create(dir: &Path) -> Result<()> {
    let db = Db::open(dir)?;
    db.create_collection(COLLECTION, Default::default())?;
    Ok(db.close()?)
}

/// Founds and starts a cluster. The first half of the `ports` is for clients, and the second one for the other nodes. Returns the
/// nodes and their URLs, in the order of the node numbers.
fn start_cluster(
    folder: &Path,
    ports: &[String],
    setup: &Setup,
) -> Result<(Vec<Process>, Vec<String>)> {
    let dir = |node: usize| folder.join(format!("node-{node}"));
    let (clients, peers) = ports.split_at(ports.len() / 2);
    create(&dir(0))?;
    let member = |node: usize| Ok((dir(node), MemberAddresses::new(&peers[node], &clients[node])?));
    let members = (0..clients.len()).map(member).collect::<Result<Vec<_>>>()?;
    bootstrap::bootstrap_cluster(&Options::new(), &members)?;
    let nodes = (0..clients.len()).map(|node| setup.start(&dir(node), &clients[node]));
    let urls = clients.iter().map(|port| format!("http://{port}"));
    Ok((nodes.collect::<Result<_>>()?, urls.collect()))
}

/// Starts a cluster and a single server.
fn cluster_and_single(folder: &Path, setup: &Setup, names: [&'static str; 2]) -> Result<Vec<Peer>> {
    std::fs::create_dir(folder)?;
    let (ports, dir) = (free_ports(7)?, folder.join("single"));
    let (nodes, urls) = start_cluster(folder, &ports[..6], setup)?;
    create(&dir)?;
    let single = vec![setup.start(&dir, &ports[6])?];
    Ok(vec![
        connected(names[CLUSTER], nodes, &urls.join(","))?,
        connected(names[SINGLE], single, &format!("http://{}", ports[6]))?,
    ])
}

/// Starts a cluster whose nodes use leases.
fn cluster_with_leases(folder: &Path) -> Result<Peer> {
    std::fs::create_dir(folder)?;
    let setup = Setup { has_leases: true, ..Setup::new()? };
    let (nodes, urls) = start_cluster(folder, &free_ports(6)?, &setup)?;
    connected("BlockDB", nodes, &urls.join(","))
}

/// Reads the arguments `[SECONDS [WORKLOAD…]]`. Returns the length of a round, and the named workloads, or all of `offered`.
fn chosen(arguments: &[String], offered: &[Workload]) -> Result<(Duration, Vec<Workload>)> {
    let seconds: f64 = arguments.first().map_or(Ok(4.0), |word| word.parse())?;
    let find = |name: &String| {
        let found = offered.iter().copied().find(|workload| workload.name() == *name);
        let names: Vec<String> = offered.iter().map(Workload::name).collect();
        found.with_context(|| format!("unknown workload {name:?}; use one of {names:?}"))
    };
    let workloads = match arguments.get(1..).unwrap_or_default() {
        [] => offered.to_vec(),
        names => names.iter().map(find).collect::<Result<Vec<_>>>()?,
    };
    Ok((Duration::try_from_secs_f64(seconds)?, workloads))
}

fn peers(folder: &Path, runtime: &'static Runtime) -> Result<Vec<Peer>> {
    let own = Setup::new()?;
    let mut peers = cluster_and_single(&folder.join("own"), &own, ["BlockDB", "one server"])?;
    if let Some(older) = std::env::var_os("OLDER") {
        peers.extend(cluster_and_single(
            &folder.join("older"),
            &Setup { program: older.into(), ..own },
            ["older", "older, one"],
        )?);
    }
    if let Ok(program) = std::env::var("ETCD") {
        println!("| peer | version |\n|---|---|\n| etcd | {} |\n", etcd::version(&program)?);
        let (nodes, urls) = etcd::start(&program, folder)?;
        let client = |number: usize| etcd::Client::new(runtime, &urls[number % urls.len()]);
        let clients: Vec<_> = (0..CLIENTS_MAX / SHARING).map(client).collect::<Result<_>>()?;
        let readers = clients.clone();
        let begun = Instant::now();
        while runtime.block_on(clients[0].clone().put("first", "")).is_err() {
            anyhow::ensure!(begun.elapsed() < Duration::from_secs(30), "etcd does not answer");
            std::thread::sleep(Duration::from_millis(100));
        }
        peers.push(Peer {
            name: "etcd",
            nodes,
            write: Box::new(move |client, key, value| {
                runtime.block_on(clients[client / SHARING].clone().put(key, value))
            }),
            read: Box::new(move |client, key| {
                runtime.block_on(readers[client / SHARING].clone().get(key))
            }),
            read_recent: None,
            urls: Vec::new(),
        });
    }
    Ok(peers)
}

/// Returns the calls per second of `clients` concurrent clients, and the resources that each call used on each node.
fn rate(
    length: Duration,
    nodes: &[Process],
    clients: usize,
    call: impl Fn(usize) -> Result<()> + Sync,
) -> Result<(f64, Vec<Used>)> {
    let before = nodes.iter().map(Process::used).collect::<Result<Vec<_>>>()?;
    let begun = Instant::now();
    let done = std::thread::scope(|scope| {
        let call = &call;
        let threads: Vec<_> = (0..clients)
            .map(|client| {
                // A small number of clients is spread over the connections too.
                let client = if clients < SHARING { client * SHARING } else { client };
                scope.spawn(move || {
                    let mut done = 0;
                    while begun.elapsed() < length {
                        call(client)?;
                        done += 1;
                    }
                    anyhow::Ok(done)
                })
            })
            .collect();
        let join = |thread: std::thread::ScopedJoinHandle<'_, Result<usize>>| {
            thread.join().map_err(|_| anyhow!("a client panicked"))?
        };
        threads.into_iter().map(join).sum::<Result<usize>>()
    })?;
    let seconds = begun.elapsed().as_secs_f64();
    let each = |(node, before): (&Process, &Used)| {
        let after = node.used()?;
        Ok(Used {
            processor_us: (after.processor_us - before.processor_us) / done as f64,
            disk_us: (after.disk_us - before.disk_us) / done as f64,
            syncs: (after.syncs - before.syncs) / done as f64,
            disk_bytes: (after.disk_bytes - before.disk_bytes) / done as f64,
            requests: (after.requests - before.requests) / done as f64,
        })
    };
    let used = nodes.iter().zip(&before).map(each).collect::<Result<_>>()?;
    Ok((done as f64 / seconds, used))
}

/// Like [`rate`], but the clients read from one node of `peer` after the other. The result is for equally many calls to each
/// node, and includes the work of a node during the turns of the others.
fn rate_in_turn(
    length: Duration,
    peer: &Peer,
    clients: usize,
    read: impl Fn(&ReadCall, usize) -> Result<()> + Sync,
) -> Result<(f64, Vec<Used>)> {
    let turns = peer.urls.len() as f64;
    let (mut seconds_per_call, mut mean) = (0.0, vec![Used::default(); peer.nodes.len()]);
    for url in &peer.urls {
        let call = reading(connections(url, clients, Reads::Linearizable)?);
        let (rate, used) = rate(length, &peer.nodes, clients, |client| read(&call, client))?;
        seconds_per_call += 1.0 / rate / turns;
        for (mean, used) in mean.iter_mut().zip(used) {
            mean.processor_us += used.processor_us / turns;
            mean.disk_us += used.disk_us / turns;
            mean.syncs += used.syncs / turns;
            mean.disk_bytes += used.disk_bytes / turns;
            mean.requests += used.requests / turns;
        }
    }
    Ok((1.0 / seconds_per_call, mean))
}

/// Writes the keys that are read.
fn fill(peer: &Peer) -> Result<()> {
    let value = "x".repeat(VALUE_BYTES);
    (0..READ).try_for_each(|key| (peer.write)(key % CLIENTS_MAX, &format!("r-{key}"), &value))
}

/// Runs one round of `workload`. Returns the same as [`rate`].
fn round(length: Duration, peer: &Peer, workload: Workload) -> Result<(f64, Vec<Used>)> {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    let (value, next) = ("x".repeat(VALUE_BYTES), || NEXT.fetch_add(1, Ordering::Relaxed));
    let read = |read: &ReadCall, client: usize| read(client, &format!("r-{}", next() % READ));
    let call = |client: usize| match (workload.calls, &peer.read_recent) {
        (Calls::Writes, _) => (peer.write)(client, &format!("w-{:010}", next()), &value),
        (Calls::RecentReads, Some(recent)) => read(recent, client),
        _ => read(&peer.read, client),
    };
    let clients = workload.clients(peer.nodes.len().max(peer.urls.len()));
    match workload.clients {
        Clients::InTurn(_) => rate_in_turn(length, peer, clients, read),
        _ => rate(length, &peer.nodes, clients, call),
    }
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Returns a row of the final table. `rates` has the rounds of each peer.
fn row(name: &str, peers: &[&Peer], rates: &[Vec<f64>], separate: f64) -> String {
    let of = |at: usize| median(rates[at].clone());
    let (cluster, single) = (of(CLUSTER), of(SINGLE));
    let etcd = match peers.iter().position(|peer| peer.name == "etcd").map(of) {
        Some(etcd) => format!("{etcd:.0} | {:.2}", cluster / etcd),
        None => "|".to_owned(),
    };
    format!("| {name} | {cluster:.0} | {etcd} | {single:.0} | {separate:.2} |")
}

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if arguments.first().is_some_and(|word| word == "syncs") {
        return syncs::run(&arguments[1..]);
    }
    if arguments.first().is_some_and(|word| word == "groups") {
        return groups::run(&arguments);
    }
    if arguments.first().is_some_and(|word| word == "running") {
        return running::run(&arguments[1..]);
    }
    let (length, workloads) = chosen(&arguments, &WORKLOADS)?;
    let folder = tempfile::tempdir_in(".")?;
    // The etcd clients use the runtime until the program ends.
    let runtime: &'static Runtime = Box::leak(Box::new(Runtime::new()?));
    let peers = peers(folder.path(), runtime)?;
    let leased = cluster_with_leases(&folder.path().join("leases"))?;
    peers.iter().chain([&leased]).try_for_each(fill)?;
    let mut rows = Vec::new();
    for workload in workloads {
        let (name, calls) = (workload.name(), workload.calls);
        let can_run = |peer: &&Peer| calls != Calls::RecentReads || peer.read_recent.is_some();
        let peers: Vec<&Peer> = match workload.has_leases {
            true => vec![&leased, &peers[SINGLE]],
            false => peers.iter().filter(can_run).collect(),
        };
        let mut rates = vec![Vec::new(); peers.len()];
        let mut used = vec![Vec::new(); peers.len()];
        for _ in 0..ROUNDS {
            if workload.has_leases {
                leased.nodes.iter().try_for_each(Process::wait_for_lease)?;
            }
            for (at, peer) in peers.iter().enumerate() {
                let (rate, each) = round(length, peer, workload)?;
                rates[at].push(rate);
                used[at].push(each);
            }
        }
        let calculated = separate::ratio(&used[CLUSTER], &used[SINGLE]);
        let first = median(rates[0].clone());
        rows.push(row(&name, &peers, &rates, calculated.ratio));
        for ((peer, rates), used) in peers.iter().zip(rates).zip(used) {
            let last = used.last().context("there is a round")?;
            let each: Vec<String> = last
                .iter()
                .map(|one| {
                    let Used { processor_us, disk_us, disk_bytes, .. } = one;
                    let disk_kib = disk_bytes / 1024.0;
                    format!(
                        "{processor_us:.0} us processor, {disk_us:.0} us disk, {disk_kib:.1} KiB"
                    )
                })
                .collect();
            // Concurrent calls of a client share requests. A system with fuller requests needs less time for each call.
            let requests: f64 = last.iter().map(|one| one.requests).sum();
            let sharing = match requests > 0.0 {
                true => format!(", {:.1} calls per request", 1.0 / requests),
                false => String::new(),
            };
            let range = rates
                .iter()
                .fold((f64::MAX, 0.0_f64), |range, rate| (range.0.min(*rate), range.1.max(*rate)));
            println!(
                "{name:<20} {:<11} {:>8.0}/s ({:.0} to {:.0}), {:.2} of BlockDB{sharing}; a call needs on each node: {}",
                peer.name,
                median(rates.clone()),
                range.0,
                range.1,
                median(rates) / first,
                each.join("; ")
            );
        }
        println!("{name:<20} calculated for separate machines: {calculated}");
    }
    println!(
        "\n| per second | cluster | etcd | cluster / etcd | one server | separate machines / one server |"
    );
    println!("|---|---:|---:|---:|---:|---:|\n{}", rows.join("\n"));
    Ok(())
}
