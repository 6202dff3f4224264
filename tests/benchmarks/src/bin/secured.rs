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
use blockdb::internals::access::{AccessRequest, AccessResponse, NewToken};
use blockdb::{ConnectOptions, Db, doc};
use command::Running;

/// The allocator of the command, so that the clients and the server have the same.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const CLIENTS: usize = 64;
/// Number of clients that share a connection, like the threads of a program.
const SHARING: usize = 8;
const RECORDS: usize = 10_000;
const ROUNDS: usize = 3;

/// A server and its clients with persistent connections.
struct Served {
    clients: Vec<Db>,
    _server: Running,
}

fn serve(folder: &Path, is_secured: bool) -> Result<Served> {
    let data = folder.join(if is_secured { "secured" } else { "plain" });
    let db = Db::open(&data)?;
    let records = db.create_collection("records", Default::default())?;
    let document = || doc! { "text": "x".repeat(200) };
    records.insert_many((0..RECORDS).map(|n| (format!("r-{n:05}"), document())))?;
    db.create_collection("written", Default::default())?;
    let address = command::free_ports(1)?.remove(0);
    let mut server = command::serve(&command::path()?, &data, &address);
    let mut options = ConnectOptions::new();
    if is_secured {
        let new =
            NewToken { name: "app".into(), roles: vec!["writer".into()], ..Default::default() };
        let AccessResponse::Issued(issued) = db.manage_access(&AccessRequest::CreateToken(new))?
        else {
            bail!("a new token is the answer");
        };
        let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
        let [certificate, key] = ["server.crt", "server.key"].map(|name| folder.join(name));
        std::fs::write(&certificate, made.cert.pem())?;
        std::fs::write(&key, made.signing_key.serialize_pem())?;
        server
            .env("BLOCKDB_TLS_CERTIFICATE", certificate)
            .env("BLOCKDB_TLS_KEY", key)
            .arg("--auth");
        options = options.token(&issued.token).ca(&made.cert.pem());
    }
    drop(records);
    db.close()?;
    let server = Running(server.spawn()?);
    let url = format!("http{}://{address}", if is_secured { "s" } else { "" });
    let connect = |_| command::connect(&options, &url);
    let clients = (0..CLIENTS / SHARING).map(connect).collect::<Result<_>>()?;
    Ok(Served { clients, _server: server })
}

/// Returns the calls per second of all clients together.
fn rate(length: Duration, clients: &[Db], call: fn(&Db, usize) -> Result<()>) -> Result<f64> {
    let begun = Instant::now();
    let done = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..CLIENTS)
            .map(|client| {
                scope.spawn(move || {
                    let mut done = 0;
                    while begun.elapsed() < length {
                        call(&clients[client / SHARING], client * 7919 + done)?;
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
    Ok(done as f64 / begun.elapsed().as_secs_f64())
}

fn read(db: &Db, number: usize) -> Result<()> {
    let key = format!("r-{:05}", number % RECORDS);
    db.collection("records").get(&key)?.map(drop).context("the record is there")
}

fn write(db: &Db, _number: usize) -> Result<()> {
    db.collection("written").insert(doc! { "text": "x".repeat(200) })?;
    Ok(())
}

fn main() -> Result<()> {
    let seconds = std::env::args().nth(1).map_or(Ok(4.0), |word| word.parse())?;
    let length = Duration::from_secs_f64(seconds);
    let folder = tempfile::tempdir_in(".")?;
    let plain = serve(folder.path(), false)?;
    let secured = serve(folder.path(), true)?;
    println!("| per second | TLS and tokens | neither | ratio |\n|---|---:|---:|---:|");
    type Call = fn(&Db, usize) -> Result<()>;
    for (name, call) in [("reads", read as Call), ("writes", write)] {
        let mut rates = [Vec::new(), Vec::new()];
        for _ in 0..ROUNDS {
            for (served, rates) in [&plain, &secured].into_iter().zip(&mut rates) {
                rates.push(rate(length, &served.clients, call)?);
            }
        }
        let [without, with] = rates.map(|mut rates| {
            rates.sort_by(f64::total_cmp);
            rates[ROUNDS / 2]
        });
        println!("| {name} | {with:.0} | {without:.0} | {:.2} |", with / without);
    }
    Ok(())
}
