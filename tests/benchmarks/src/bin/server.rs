//! The cost of a connection over loopback. 64 clients and the server share this machine, and writes are durable. Each
//! result is printed next to that of the same work on the embedded database with the same number of threads. The server
//! is the command that users install (`command.rs`).
//!
//! ```console
//! $ cargo run --release --manifest-path tests/benchmarks/Cargo.toml --features server --bin server [SECONDS [PART OF A NAME]]
//! ```

#[path = "../command.rs"]
mod command;
#[path = "../http.rs"]
mod http;

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use blockdb::api::remote::wire;
use blockdb::{ConnectOptions, Db, Document, Keyed, doc};
use blockdb_proto::v1;
use blockdb_proto::v1::block_db_client::BlockDbClient;
use command::Running;
use http::Http;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinHandle;
use tonic::transport::Channel;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

/// The allocator of the command, so that the clients and the server have the same.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const CLIENTS: u64 = 64;
/// Number of clients that share a connection, like the threads of a program.
const SHARING: u64 = 8;
const RECORDS: u64 = 100_000;

fn document(number: u64) -> Document {
    doc! { "n": number as i64, "text": "x".repeat(200) }
}

/// Returns the calls per second of all clients together. `call` gets the client and the number of its call.
fn rate(seconds: f64, clients: u64, call: impl Fn(u64, u64) -> Result<u64> + Sync) -> Result<f64> {
    let (done, call) = (AtomicU64::new(0), &call);
    let begun = Instant::now();
    let until = begun + Duration::from_secs_f64(seconds);
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..clients)
            .map(|client| {
                let done = &done;
                scope.spawn(move || {
                    let mut number = 0;
                    while Instant::now() < until {
                        done.fetch_add(call(client, number)?, Ordering::Relaxed);
                        number += 1;
                    }
                    anyhow::Ok(())
                })
            })
            .collect();
        threads.into_iter().try_for_each(|thread| thread.join().map_err(|_| anyhow!("panicked"))?)
    })?;
    Ok(done.load(Ordering::Relaxed) as f64 / begun.elapsed().as_secs_f64())
}

/// Returns the calls per second of clients that share one thread, as in programs with an event loop. This shows the
/// capacity of the server when its clients use little of the machine. `begin` starts the clients. Each returns the
/// number of calls it made until the given time.
fn rate_on_one_loop<F: Future<Output = Result<Vec<JoinHandle<Result<u64>>>>>>(
    seconds: f64,
    begin: impl FnOnce(Instant) -> F,
) -> Result<f64> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    tokio::task::LocalSet::new().block_on(&runtime, async {
        let (begun, mut done) = (Instant::now(), 0);
        for client in begin(begun + Duration::from_secs_f64(seconds)).await? {
            done += client.await??;
        }
        Ok(done as f64 / begun.elapsed().as_secs_f64())
    })
}

/// Returns the calls per second over gRPC. `call` gets a channel, the client and the number of its call.
fn rate_of_tasks<F: Future<Output = Result<()>> + 'static>(
    seconds: f64,
    url: &str,
    call: impl Fn(Channel, u64, u64) -> F + Copy + 'static,
) -> Result<f64> {
    rate_on_one_loop(seconds, |until| async move {
        let mut clients = Vec::new();
        for _ in 0..CLIENTS / SHARING {
            let channel = Channel::from_shared(url.to_owned())?.tcp_nodelay(true).connect().await?;
            for _ in 0..SHARING {
                let (client, number) = (channel.clone(), clients.len() as u64);
                clients.push(tokio::task::spawn_local(async move {
                    let mut done = 0;
                    while Instant::now() < until {
                        call(client.clone(), number, done).await?;
                        done += 1;
                    }
                    Ok(done)
                }));
            }
        }
        Ok(clients)
    })
}

/// Returns the key of a pseudo-random existing record.
fn some_key(client: u64, number: u64) -> String {
    let mixed = (client << 32 | number).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 20;
    format!("r-{:08}", mixed % RECORDS)
}

fn fill(db: &Db) -> Result<()> {
    let records = db.create_collection("records", Default::default())?;
    records.insert_many((0..RECORDS).map(|number| (format!("r-{number:08}"), document(number))))?;
    db.create_collection("written", Default::default())?;
    db.settle()?;
    Ok(())
}

/// Returns the calls per second over HTTP, with one connection per client. `request` gets the client and the number of
/// its call.
fn rate_of_connections(
    seconds: f64,
    address: &str,
    status: &str,
    request: impl Fn(u64, u64) -> String + Copy + 'static,
) -> Result<f64> {
    rate_on_one_loop(seconds, |until| async move {
        let mut clients = Vec::new();
        for client in 0..CLIENTS {
            let mut stream = tokio::net::TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            let expected = format!("HTTP/1.1 {status} ");
            clients.push(tokio::task::spawn_local(async move {
                let (mut done, mut answer) = (0, vec![0; 8 << 10]);
                while Instant::now() < until {
                    stream.write_all(request(client, done).as_bytes()).await?;
                    let mut length = 0;
                    while !is_whole(&answer[..length]) {
                        let more = stream.read(&mut answer[length..]).await?;
                        anyhow::ensure!(more > 0, "the server ended the connection");
                        length += more;
                    }
                    let found = String::from_utf8_lossy(&answer[..length]);
                    anyhow::ensure!(found.starts_with(&expected), "the server answered {found}");
                    done += 1;
                }
                Ok(done)
            }));
        }
        Ok(clients)
    })
}

/// Returns true if an HTTP/1.1 response is complete.
fn is_whole(answer: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(answer) else { return false };
    let Some((head, body)) = text.split_once("\r\n\r\n") else { return false };
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    length.and_then(|length| length.parse().ok()) == Some(body.len())
}

/// Like [`rate_of_connections`], with a thread for each client. The connections are new, because the server closes idle ones.
fn rate_of_threads(
    seconds: f64,
    address: &str,
    status: &str,
    request: fn(u64, u64) -> String,
) -> Result<f64> {
    let open = (0..CLIENTS).map(|_| Http::connect(address).map(std::sync::Mutex::new));
    let open = open.collect::<Result<Vec<_>>>()?;
    rate(seconds, CLIENTS, |client, number| {
        let mut http = open[client as usize].lock().map_err(|_| anyhow!("poisoned"))?;
        http.exchange(&request(client, number), status).map(|()| 1)
    })
}

fn post(number: u64) -> String {
    http::post("written", &document(number))
}

fn get(client: u64, number: u64) -> String {
    let key = some_key(client, number);
    format!("GET /v1/collections/records/records/{key} HTTP/1.1\r\nhost: localhost\r\n\r\n")
}

fn main() -> Result<()> {
    let seconds = std::env::args().nth(1).map_or(Ok(4.0), |word| word.parse())?;
    let only = std::env::args().nth(2).unwrap_or_default();
    let folder = tempfile::tempdir_in(".")?;
    let here = Db::open(folder.path().join("here"))?;
    let served = folder.path().join("there");
    let there = Db::open(&served)?;
    fill(&here)?;
    fill(&there)?;
    let key = there.verifier_key()?;
    there.close()?;
    let runtime = tokio::runtime::Runtime::new()?;
    let address = command::free_ports(1)?.remove(0);
    let _server = Running(command::serve(&command::path()?, &served, &address).spawn()?);
    let url = format!("http://{address}");
    let options = ConnectOptions::new().verifier_key(&key);
    let remote = (0..CLIENTS / SHARING).map(|_| command::connect(&options, &url));
    let remote = remote.collect::<Result<Vec<_>>>()?;
    let of = |client: u64, name: &str| remote[(client / SHARING) as usize].collection(name);
    let written = here.collection("written");
    let records = here.collection("records");

    println!("{CLIENTS} clients, records of 200 bytes, durable\n");
    type Measure<'a> = &'a dyn Fn() -> Result<f64>;
    let show = |what: &str, measure: Measure, embedded: Measure| {
        if what.contains(&only) {
            let (rate, embedded) = (measure()?, embedded()?);
            println!("| {what} | {rate:.0} | {embedded:.0} | {:.2} |", rate / embedded);
        }
        anyhow::Ok(())
    };
    println!("| per second | server | embedded | ratio |\n|---|---:|---:|---:|");

    // The cost of gRPC itself, measured with the standard health service of tonic.
    let (_, health) = tonic_health::server::health_reporter();
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0"))?;
    let bare = format!("http://{}", listener.local_addr()?);
    let incoming = tonic::transport::server::TcpIncoming::from(listener).with_nodelay(Some(true));
    runtime.spawn(
        tonic::transport::Server::builder().add_service(health).serve_with_incoming(incoming),
    );
    let check = |client, _, _| async move {
        HealthClient::new(client).check(HealthCheckRequest::default()).await?;
        Ok(())
    };
    let nothing = || Ok(f64::NAN);
    show("bare gRPC, event loop", &|| rate_of_tasks(seconds, &bare, check), &nothing)?;
    show("health check, event loop", &|| rate_of_tasks(seconds, &url, check), &nothing)?;

    let insert = || rate(seconds, CLIENTS, |_, n| Ok(written.insert(document(n)).map(|_| 1)?));
    let grpc = |c, n| Ok(of(c, "written").insert(document(n)).map(|_| 1)?);
    show("inserts, gRPC", &|| rate(seconds, CLIENTS, grpc), &insert)?;
    let tasks = |client, _, number| async move {
        let item = Some(wire::item(&Keyed { key: None, document: document(number) }));
        let collection = "written".to_owned();
        BlockDbClient::new(client)
            .insert(v1::InsertRequest { collection, item, ..Default::default() })
            .await?;
        Ok(())
    };
    show("inserts, gRPC, event loop", &|| rate_of_tasks(seconds, &url, tasks), &insert)?;
    let rest = || rate_of_threads(seconds, &address, " 201 ", |_, number| post(number));
    show("inserts, HTTP", &rest, &insert)?;
    let tasks = || rate_of_connections(seconds, &address, "201", |_, number| post(number));
    show("inserts, HTTP, event loop", &tasks, &insert)?;

    let batch = |client: u64, number: u64| {
        (0..10_000).map(move |at| (format!("b-{client}-{number:06}-{at:05}"), document(at)))
    };
    let streamed = |c, n| Ok(of(c, "written").insert_many(batch(c, n))?.inserted);
    let embedded = || rate(seconds, 1, |c, n| Ok(written.insert_many(batch(c, n))?.inserted));
    show("streamed batches, one client", &|| rate(seconds, 1, streamed), &embedded)?;

    let found = |record: Option<_>| record.map(|_: blockdb::Record| 1).context("it is there");
    let embedded = || rate(seconds, CLIENTS, |c, n| found(records.get(&some_key(c, n))?));
    let plain = || rate(seconds, CLIENTS, |c, n| found(of(c, "records").get(&some_key(c, n))?));
    show("point reads, gRPC", &plain, &embedded)?;
    let tasks = |client, number, call| async move {
        let (collection, key) = ("records".to_owned(), some_key(number, call));
        BlockDbClient::new(client)
            .get(v1::GetRequest { collection, key, ..Default::default() })
            .await?;
        Ok(())
    };
    show("point reads, gRPC, event loop", &|| rate_of_tasks(seconds, &url, tasks), &embedded)?;
    let rest = || rate_of_threads(seconds, &address, " 200 ", get);
    show("point reads, HTTP", &rest, &embedded)?;
    let tasks = || rate_of_connections(seconds, &address, "200", get);
    show("point reads, HTTP, event loop", &tasks, &embedded)?;
    let verified = |c, n| Ok(of(c, "records").get_verified(&some_key(c, n)).map(|_| 1)?);
    show("verified point reads", &|| rate(seconds, CLIENTS, verified), &embedded)?;
    Ok(())
}
