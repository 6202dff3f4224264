//! The cost of TLS and tokens. 64 clients with persistent connections call a server with both, and alternately one
//! without. Clients and servers share this machine, and writes are durable. The servers are the command that users
//! install (`command.rs`).
//!
//! ```console
//! $ cargo run --release --manifest-path tests/benchmarks/Cargo.toml --features server --bin secured [SECONDS]
//! ```

#[path = "../command.rs"]
mod command;

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use blockdb::internals::access::{AccessRequest, AccessResult, NewToken};
use blockdb::{ConnectOptions, Db, doc};
use command::ChildGuard;

/// The allocator of the command, so that the clients and the server have the same.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const CLIENTS: usize = 64;
/// Number of clients that share a connection, like the threads of a program.
const CLIENTS_PER_CONNECTION: usize = 8;
const RECORDS: usize = 10_000;
const ROUNDS: usize = 3;

/// A server and its clients with persistent connections.
struct ServerWithClients {
    clients: Vec<Db>,
    _server: ChildGuard,
}

fn serve(folder: &Path, is_secured: bool) -> Result<ServerWithClients> {
    let data = folder.join(if is_secured { "secured" } else { "plain" });
    let db = Db::open(&data)?;
    let records = db.create_collection("records", Default::default())?;
    let document = || doc! { "text": "x".repeat(200) };
    records.insert_many((0..RECORDS).map(|n| (format!("r-{n:05}"), document())))?;
    db.create_collection("written", Default::default())?;
    let address = command::free_local_addresses(1)?.remove(0);
    let mut server_command =
        command::serve_command(&command::blockdb_command_path()?, &data, &address);
    let mut options = ConnectOptions::new();
    if is_secured {
        let new_token =
            NewToken { name: "app".into(), roles: vec!["writer".into()], ..Default::default() };
        let AccessResult::Issued(issued) =
            db.manage_access(&AccessRequest::CreateToken(new_token))?
        else {
            bail!("a new token is the answer");
        };
        let self_signed = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
        let [certificate, key] = ["server.crt", "server.key"].map(|name| folder.join(name));
        std::fs::write(&certificate, self_signed.cert.pem())?;
        std::fs::write(&key, self_signed.signing_key.serialize_pem())?;
        server_command
            .env("BLOCKDB_TLS_CERTIFICATE", certificate)
            .env("BLOCKDB_TLS_KEY", key)
            .arg("--auth");
        options = options.token(&issued.token).ca(&self_signed.cert.pem());
    }
    drop(records);
    db.close()?;
    let server = ChildGuard(server_command.spawn()?);
    let url = format!("http{}://{address}", if is_secured { "s" } else { "" });
    let connect = |_| command::connect_with_retries(&options, &url);
    let clients = (0..CLIENTS / CLIENTS_PER_CONNECTION).map(connect).collect::<Result<_>>()?;
    Ok(ServerWithClients { clients, _server: server })
}

/// Returns the calls per second of all clients together.
fn measure_rate(
    duration: Duration,
    clients: &[Db],
    call: fn(&Db, usize) -> Result<()>,
) -> Result<f64> {
    let started = Instant::now();
    let call_count = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..CLIENTS)
            .map(|client| {
                scope.spawn(move || {
                    let mut call_count = 0;
                    while started.elapsed() < duration {
                        call(
                            &clients[client / CLIENTS_PER_CONNECTION],
                            client * 7919 + call_count,
                        )?;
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
    Ok(call_count as f64 / started.elapsed().as_secs_f64())
}

fn measure_verified_reads(db: &Db, number: usize) -> Result<()> {
    let key = format!("r-{:05}", number % RECORDS);
    db.collection("records").get(&key)?.map(drop).context("the record is there")
}

fn insert_and_measure_latency(db: &Db, _number: usize) -> Result<()> {
    db.collection("written").insert(doc! { "text": "x".repeat(200) })?;
    Ok(())
}

fn main() -> Result<()> {
    let seconds = std::env::args().nth(1).map_or(Ok(4.0), |word| word.parse())?;
    let duration = Duration::from_secs_f64(seconds);
    let folder = tempfile::tempdir_in(".")?;
    let plain = serve(folder.path(), false)?;
    let secured = serve(folder.path(), true)?;
    println!("| per second | TLS and tokens | neither | ratio |\n|---|---:|---:|---:|");
    type Call = fn(&Db, usize) -> Result<()>;
    for (name, call) in
        [("reads", measure_verified_reads as Call), ("writes", insert_and_measure_latency)]
    {
        let mut rates = [Vec::new(), Vec::new()];
        for _ in 0..ROUNDS {
            for (server, rates) in [&plain, &secured].into_iter().zip(&mut rates) {
                rates.push(measure_rate(duration, &server.clients, call)?);
            }
        }
        let [plain_rate, secured_rate] = rates.map(|mut rates| {
            rates.sort_by(f64::total_cmp);
            rates[ROUNDS / 2]
        });
        println!(
            "| {name} | {secured_rate:.0} | {plain_rate:.0} | {:.2} |",
            secured_rate / plain_rate
        );
    }
    Ok(())
}
