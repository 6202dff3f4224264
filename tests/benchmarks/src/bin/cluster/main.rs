//! Compares three nodes of BlockDB with three nodes of etcd and with a single BlockDB server. Clients and nodes share
//! this machine. Every write has a value of 256 bytes and is durable on a majority, and every read returns the newest
//! write. `ETCD` is the path of the etcd program. Without it, only BlockDB is measured. The nodes are the
//! command that users install (`command.rs`). `regressions.py` compares two builds of this program.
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
//! With the first argument `running`, the program measures servers that run on other machines (`remote_servers.rs`).
//! With the first argument `groups`, the program measures clusters with several Raft groups instead (`groups/mod.rs`).
//! With the first argument `syncs`, it measures many collections and a slow disk (`syncs.rs`).

#[path = "../../command.rs"]
mod command;
mod etcd;
mod groups;
#[path = "../../http.rs"]
mod http;
mod process;
mod remote_servers;
mod separate_machines;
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
use command::free_local_addresses;
use process::{ResourceUsage, ServerProcess};
use tokio::runtime::Runtime;
use workload::{CallKind, ClientCount, WORKLOADS, Workload};

/// The allocator of the command, so that the clients and the server have the same.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const CLIENTS_MAX: usize = 256;
/// Number of clients that share a connection.
const CLIENTS_PER_CONNECTION: usize = 8;
const ROUNDS: usize = 3;
const VALUE_BYTES: usize = 256;
/// Positions of the cluster and of the single server among the measured systems.
const CLUSTER_INDEX: usize = 0;
const SINGLE_SERVER_INDEX: usize = 1;
/// The collection of all workloads.
const COLLECTION: &str = "values";
/// Number of keys that are read.
const READ_KEY_COUNT: usize = 1000;

/// How the nodes of BlockDB are started.
struct NodeConfig {
    program: PathBuf,
    /// The setting `read_leases`.
    has_leases: bool,
    /// The library that delays their syncs, if they have a slow disk.
    slow_disk_library: Option<PathBuf>,
}

impl NodeConfig {
    /// The command that users install, with its default settings.
    fn new() -> Result<NodeConfig> {
        Ok(NodeConfig {
            program: command::blockdb_command_path()?,
            has_leases: false,
            slow_disk_library: None,
        })
    }

    /// Starts a node. If its folder belongs to no cluster, it is a single server.
    fn start(&self, folder: &Path, listen: &str) -> Result<ServerProcess> {
        let mut command = command::serve_command(&self.program, folder, listen);
        command.env("BLOCKDB_CLUSTER_READ_LEASES", self.has_leases.to_string());
        if let Some(library) = &self.slow_disk_library {
            command.env("LD_PRELOAD", library);
        }
        ServerProcess::start(&mut command, listen, "blockdb_log_sync_seconds_total ")
    }
}

/// Lets the client with this number write a key and its value.
type WriteCall = Box<dyn Fn(usize, &str, &str) -> Result<()> + Sync>;
/// Lets the client with this number read a key.
type ReadCall = Box<dyn Fn(usize, &str) -> Result<()> + Sync>;

/// A measured system: its processes, and the calls of its clients.
struct SystemUnderTest {
    name: &'static str,
    /// Empty if this program has not started them.
    nodes: Vec<ServerProcess>,
    write: WriteCall,
    read: ReadCall,
    /// Reads data that may be a second old. `None` for etcd, which has no such limit.
    read_bounded_stale: Option<ReadCall>,
    /// The URL of each node. Empty for etcd.
    urls: Vec<String>,
}

/// Opens the connections for `clients` clients.
fn open_connections(urls: &str, clients: usize, reads: Reads) -> Result<Vec<Db>> {
    let options = ConnectOptions::new().reads(reads);
    (0..clients.div_ceil(CLIENTS_PER_CONNECTION))
        .map(|_| command::connect_with_retries(&options, urls))
        .collect()
}

fn make_read_call(readers: Vec<Db>) -> ReadCall {
    Box::new(move |client, key| {
        let record = readers[client / CLIENTS_PER_CONNECTION].collection(COLLECTION).get(key)?;
        record.map(drop).context("the key is there")
    })
}

fn connect_system(
    name: &'static str,
    nodes: Vec<ServerProcess>,
    urls: &str,
) -> Result<SystemUnderTest> {
    let clients = open_connections(urls, CLIENTS_MAX, Reads::Linearizable)?;
    let stale_readers = open_connections(urls, CLIENTS_MAX, Reads::Within(Duration::from_secs(1)))?;
    Ok(SystemUnderTest {
        name,
        nodes,
        read: make_read_call(clients.clone()),
        read_bounded_stale: Some(make_read_call(stale_readers)),
        urls: urls.split(',').map(str::to_owned).collect(),
        write: Box::new(move |client, key, value| {
            let values = clients[client / CLIENTS_PER_CONNECTION].collection(COLLECTION);
            Ok(values.insert((key, doc! { "v": value })).map(drop)?)
        }),
    })
}

/// Creates a database with the collection [`COLLECTION`].
fn create_database(dir: &Path) -> Result<()> {
    let db = Db::open(dir)?;
    db.create_collection(COLLECTION, Default::default())?;
    Ok(db.close()?)
}

/// Founds and starts a cluster. The first half of the `addresses` is for clients, and the second one for the other nodes. Returns the
/// nodes and their URLs, in the order of the node numbers.
fn start_cluster(
    folder: &Path,
    addresses: &[String],
    config: &NodeConfig,
) -> Result<(Vec<ServerProcess>, Vec<String>)> {
    let dir = |node: usize| folder.join(format!("node-{node}"));
    let (client_addresses, peer_addresses) = addresses.split_at(addresses.len() / 2);
    create_database(&dir(0))?;
    let member = |node: usize| {
        Ok((dir(node), MemberAddresses::new(&peer_addresses[node], &client_addresses[node])?))
    };
    let members = (0..client_addresses.len()).map(member).collect::<Result<Vec<_>>>()?;
    bootstrap::bootstrap_cluster(&Options::new(), &members)?;
    let nodes =
        (0..client_addresses.len()).map(|node| config.start(&dir(node), &client_addresses[node]));
    let urls = client_addresses.iter().map(|address| format!("http://{address}"));
    Ok((nodes.collect::<Result<_>>()?, urls.collect()))
}

/// Starts a cluster and a single server.
fn start_cluster_and_single_server(
    folder: &Path,
    config: &NodeConfig,
) -> Result<Vec<SystemUnderTest>> {
    std::fs::create_dir(folder)?;
    let (addresses, dir) = (free_local_addresses(7)?, folder.join("single"));
    let (nodes, urls) = start_cluster(folder, &addresses[..6], config)?;
    create_database(&dir)?;
    let single = vec![config.start(&dir, &addresses[6])?];
    Ok(vec![
        connect_system("BlockDB", nodes, &urls.join(","))?,
        connect_system("one server", single, &format!("http://{}", addresses[6]))?,
    ])
}

/// Starts a cluster whose nodes use leases.
fn start_cluster_with_leases(folder: &Path) -> Result<SystemUnderTest> {
    std::fs::create_dir(folder)?;
    let config = NodeConfig { has_leases: true, ..NodeConfig::new()? };
    let (nodes, urls) = start_cluster(folder, &free_local_addresses(6)?, &config)?;
    connect_system("BlockDB", nodes, &urls.join(","))
}

/// Reads the arguments `[SECONDS [WORKLOAD…]]`. Returns the length of a round, and the named workloads, or all of `available`.
fn parse_workload_arguments(
    arguments: &[String],
    available: &[Workload],
) -> Result<(Duration, Vec<Workload>)> {
    let seconds: f64 = arguments.first().map_or(Ok(4.0), |word| word.parse())?;
    let find = |name: &String| {
        let found = available.iter().copied().find(|workload| workload.name() == *name);
        let names: Vec<String> = available.iter().map(Workload::name).collect();
        found.with_context(|| format!("unknown workload {name:?}; use one of {names:?}"))
    };
    let workloads = match arguments.get(1..).unwrap_or_default() {
        [] => available.to_vec(),
        names => names.iter().map(find).collect::<Result<Vec<_>>>()?,
    };
    Ok((Duration::try_from_secs_f64(seconds)?, workloads))
}

fn start_systems(folder: &Path, runtime: &'static Runtime) -> Result<Vec<SystemUnderTest>> {
    let config = NodeConfig::new()?;
    let mut systems = start_cluster_and_single_server(&folder.join("own"), &config)?;
    if let Ok(program) = std::env::var("ETCD") {
        println!("| peer | version |\n|---|---|\n| etcd | {} |\n", etcd::version(&program)?);
        let (nodes, urls) = etcd::start(&program, folder)?;
        let client = |number: usize| etcd::EtcdClient::new(runtime, &urls[number % urls.len()]);
        let clients: Vec<_> =
            (0..CLIENTS_MAX / CLIENTS_PER_CONNECTION).map(client).collect::<Result<_>>()?;
        let readers = clients.clone();
        let started = Instant::now();
        while runtime.block_on(clients[0].clone().put("first", "")).is_err() {
            anyhow::ensure!(started.elapsed() < Duration::from_secs(30), "etcd does not answer");
            std::thread::sleep(Duration::from_millis(100));
        }
        systems.push(SystemUnderTest {
            name: "etcd",
            nodes,
            write: Box::new(move |client, key, value| {
                runtime.block_on(clients[client / CLIENTS_PER_CONNECTION].clone().put(key, value))
            }),
            read: Box::new(move |client, key| {
                runtime.block_on(readers[client / CLIENTS_PER_CONNECTION].clone().get(key))
            }),
            read_bounded_stale: None,
            urls: Vec::new(),
        });
    }
    Ok(systems)
}

/// Returns the calls per second of `clients` concurrent clients, and the resources that each call used on each node.
fn measure_rate(
    duration: Duration,
    nodes: &[ServerProcess],
    clients: usize,
    call: impl Fn(usize) -> Result<()> + Sync,
) -> Result<(f64, Vec<ResourceUsage>)> {
    let before = nodes.iter().map(ServerProcess::resource_usage).collect::<Result<Vec<_>>>()?;
    let started = Instant::now();
    let call_count = std::thread::scope(|scope| {
        let call = &call;
        let threads: Vec<_> = (0..clients)
            .map(|client| {
                // A small number of clients is spread over the connections too.
                let client = if clients < CLIENTS_PER_CONNECTION {
                    client * CLIENTS_PER_CONNECTION
                } else {
                    client
                };
                scope.spawn(move || {
                    let mut call_count = 0;
                    while started.elapsed() < duration {
                        call(client)?;
                        call_count += 1;
                    }
                    anyhow::Ok(call_count)
                })
            })
            .collect();
        let join = |thread: std::thread::ScopedJoinHandle<'_, Result<usize>>| {
            thread.join().map_err(|_| anyhow!("a client panicked"))?
        };
        threads.into_iter().map(join).sum::<Result<usize>>()
    })?;
    let seconds = started.elapsed().as_secs_f64();
    let usage_per_call = |(node, before): (&ServerProcess, &ResourceUsage)| {
        let after = node.resource_usage()?;
        Ok(ResourceUsage {
            processor_us: (after.processor_us - before.processor_us) / call_count as f64,
            log_sync_us: (after.log_sync_us - before.log_sync_us) / call_count as f64,
            log_sync_count: (after.log_sync_count - before.log_sync_count) / call_count as f64,
            disk_bytes: (after.disk_bytes - before.disk_bytes) / call_count as f64,
            requests: (after.requests - before.requests) / call_count as f64,
        })
    };
    let usage = nodes.iter().zip(&before).map(usage_per_call).collect::<Result<_>>()?;
    Ok((call_count as f64 / seconds, usage))
}

/// Like [`measure_rate`], but the clients read from one node of `system` after the other. The result is for equally many calls to each
/// node, and includes the work of a node during the turns of the others.
fn measure_rate_node_by_node(
    duration: Duration,
    system: &SystemUnderTest,
    clients: usize,
    read: impl Fn(&ReadCall, usize) -> Result<()> + Sync,
) -> Result<(f64, Vec<ResourceUsage>)> {
    let turns = system.urls.len() as f64;
    let (mut seconds_per_call, mut mean) =
        (0.0, vec![ResourceUsage::default(); system.nodes.len()]);
    for url in &system.urls {
        let call = make_read_call(open_connections(url, clients, Reads::Linearizable)?);
        let (rate, usage) =
            measure_rate(duration, &system.nodes, clients, |client| read(&call, client))?;
        seconds_per_call += 1.0 / rate / turns;
        for (mean, usage) in mean.iter_mut().zip(usage) {
            mean.processor_us += usage.processor_us / turns;
            mean.log_sync_us += usage.log_sync_us / turns;
            mean.log_sync_count += usage.log_sync_count / turns;
            mean.disk_bytes += usage.disk_bytes / turns;
            mean.requests += usage.requests / turns;
        }
    }
    Ok((1.0 / seconds_per_call, mean))
}

/// Writes the keys that are read.
fn preload_read_keys(system: &SystemUnderTest) -> Result<()> {
    let value = "x".repeat(VALUE_BYTES);
    (0..READ_KEY_COUNT)
        .try_for_each(|key| (system.write)(key % CLIENTS_MAX, &format!("r-{key}"), &value))
}

/// Runs one round of `workload`. Returns the same as [`measure_rate`].
fn run_round(
    duration: Duration,
    system: &SystemUnderTest,
    workload: Workload,
) -> Result<(f64, Vec<ResourceUsage>)> {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    let (value, next) = ("x".repeat(VALUE_BYTES), || NEXT.fetch_add(1, Ordering::Relaxed));
    let read =
        |read: &ReadCall, client: usize| read(client, &format!("r-{}", next() % READ_KEY_COUNT));
    let call = |client: usize| match (workload.call_kind, &system.read_bounded_stale) {
        (CallKind::Writes, _) => (system.write)(client, &format!("w-{:010}", next()), &value),
        (CallKind::BoundedStaleReads, Some(stale_read)) => read(stale_read, client),
        _ => read(&system.read, client),
    };
    let clients = workload.client_count(system.nodes.len().max(system.urls.len()));
    match workload.clients {
        ClientCount::NodeByNode(_) => measure_rate_node_by_node(duration, system, clients, read),
        _ => measure_rate(duration, &system.nodes, clients, call),
    }
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Returns a row of the final table. `rates` has the rounds of each system.
fn format_row(
    name: &str,
    systems: &[&SystemUnderTest],
    rates: &[Vec<f64>],
    separate_machines_ratio: f64,
) -> String {
    let median_rate = |system_index: usize| median(rates[system_index].clone());
    let (cluster, single) = (median_rate(CLUSTER_INDEX), median_rate(SINGLE_SERVER_INDEX));
    let etcd = match systems.iter().position(|system| system.name == "etcd").map(median_rate) {
        Some(etcd) => format!("{etcd:.0} | {:.2}", cluster / etcd),
        None => "|".to_owned(),
    };
    format!("| {name} | {cluster:.0} | {etcd} | {single:.0} | {separate_machines_ratio:.2} |")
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
        return remote_servers::run(&arguments[1..]);
    }
    let (duration, workloads) = parse_workload_arguments(&arguments, &WORKLOADS)?;
    let folder = tempfile::tempdir_in(".")?;
    // The etcd clients use the runtime until the program ends.
    let runtime: &'static Runtime = Box::leak(Box::new(Runtime::new()?));
    let systems = start_systems(folder.path(), runtime)?;
    let lease_cluster = start_cluster_with_leases(&folder.path().join("leases"))?;
    systems.iter().chain([&lease_cluster]).try_for_each(preload_read_keys)?;
    let mut rows = Vec::new();
    for workload in workloads {
        let (name, call_kind) = (workload.name(), workload.call_kind);
        let can_run = |system: &&SystemUnderTest| {
            call_kind != CallKind::BoundedStaleReads || system.read_bounded_stale.is_some()
        };
        let systems: Vec<&SystemUnderTest> = match workload.has_leases {
            true => vec![&lease_cluster, &systems[SINGLE_SERVER_INDEX]],
            false => systems.iter().filter(can_run).collect(),
        };
        let mut rates = vec![Vec::new(); systems.len()];
        let mut usage = vec![Vec::new(); systems.len()];
        for _ in 0..ROUNDS {
            if workload.has_leases {
                lease_cluster.nodes.iter().try_for_each(ServerProcess::wait_for_lease)?;
            }
            for (system_index, system) in systems.iter().enumerate() {
                let (rate, node_usage) = run_round(duration, system, workload)?;
                rates[system_index].push(rate);
                usage[system_index].push(node_usage);
            }
        }
        let estimate =
            separate_machines::estimate(&usage[CLUSTER_INDEX], &usage[SINGLE_SERVER_INDEX]);
        let cluster_rate = median(rates[0].clone());
        rows.push(format_row(&name, &systems, &rates, estimate.ratio));
        for ((system, rates), usage) in systems.iter().zip(rates).zip(usage) {
            let last = usage.last().context("there is a round")?;
            let node_usage: Vec<String> = last
                .iter()
                .map(|node| {
                    let ResourceUsage { processor_us, log_sync_us, disk_bytes, .. } = node;
                    let disk_kib = disk_bytes / 1024.0;
                    format!(
                        "{processor_us:.0} us processor, {log_sync_us:.0} us disk, {disk_kib:.1} KiB"
                    )
                })
                .collect();
            // Concurrent calls of a client share requests. A system with fuller requests needs less time for each call.
            let requests: f64 = last.iter().map(|node| node.requests).sum();
            let calls_per_request_text = match requests > 0.0 {
                true => format!(", {:.1} calls per request", 1.0 / requests),
                false => String::new(),
            };
            let range = rates
                .iter()
                .fold((f64::MAX, 0.0_f64), |range, rate| (range.0.min(*rate), range.1.max(*rate)));
            println!(
                "{name:<20} {:<11} {:>8.0}/s ({:.0} to {:.0}), {:.2} of BlockDB{calls_per_request_text}; a call needs on each node: {}",
                system.name,
                median(rates.clone()),
                range.0,
                range.1,
                median(rates) / cluster_rate,
                node_usage.join("; ")
            );
        }
        println!("{name:<20} calculated for separate machines: {estimate}");
    }
    println!(
        "\n| per second | cluster | etcd | cluster / etcd | one server | separate machines / one server |"
    );
    println!("|---|---:|---:|---:|---:|---:|\n{}", rows.join("\n"));
    Ok(())
}
