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
use blockdb::{ConnectOptions, Db, Document, KeyedDocument, doc};
use blockdb_proto::v1;
use blockdb_proto::v1::block_db_client::BlockDbClient;
use command::ChildGuard;
use http::HttpConnection;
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
const CLIENTS_PER_CONNECTION: u64 = 8;
const RECORDS: u64 = 100_000;

fn document(number: u64) -> Document {
    doc! { "n": number as i64, "text": "x".repeat(200) }
}

/// Returns the calls per second of all clients together. `call` gets the client and the number of its call.
fn measure_rate(
    seconds: f64,
    clients: u64,
    call: impl Fn(u64, u64) -> Result<u64> + Sync,
) -> Result<f64> {
    let (call_count, call) = (AtomicU64::new(0), &call);
    let started = Instant::now();
    let deadline = started + Duration::from_secs_f64(seconds);
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..clients)
            .map(|client| {
                let call_count = &call_count;
                scope.spawn(move || {
                    let mut call_number = 0;
                    while Instant::now() < deadline {
                        call_count.fetch_add(call(client, call_number)?, Ordering::Relaxed);
                        call_number += 1;
                    }
                    anyhow::Ok(())
                })
            })
            .collect();
        threads.into_iter().try_for_each(|thread| thread.join().map_err(|_| anyhow!("panicked"))?)
    })?;
    Ok(call_count.load(Ordering::Relaxed) as f64 / started.elapsed().as_secs_f64())
}

/// Returns the calls per second of clients that share one thread, as in programs with an event loop. This shows the
/// capacity of the server when its clients use little of the machine. `start_clients` starts the clients. Each returns the
/// number of calls it made until the given time.
fn single_event_loop_rate<F: Future<Output = Result<Vec<JoinHandle<Result<u64>>>>>>(
    seconds: f64,
    start_clients: impl FnOnce(Instant) -> F,
) -> Result<f64> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    tokio::task::LocalSet::new().block_on(&runtime, async {
        let (started, mut call_count) = (Instant::now(), 0);
        for client in start_clients(started + Duration::from_secs_f64(seconds)).await? {
            call_count += client.await??;
        }
        Ok(call_count as f64 / started.elapsed().as_secs_f64())
    })
}

/// Returns the calls per second over gRPC. `call` gets a channel, the client and the number of its call.
fn grpc_event_loop_rate<F: Future<Output = Result<()>> + 'static>(
    seconds: f64,
    url: &str,
    call: impl Fn(Channel, u64, u64) -> F + Copy + 'static,
) -> Result<f64> {
    single_event_loop_rate(seconds, |deadline| async move {
        let mut clients = Vec::new();
        for _ in 0..CLIENTS / CLIENTS_PER_CONNECTION {
            let channel = Channel::from_shared(url.to_owned())?.tcp_nodelay(true).connect().await?;
            for _ in 0..CLIENTS_PER_CONNECTION {
                let (client_channel, client_index) = (channel.clone(), clients.len() as u64);
                clients.push(tokio::task::spawn_local(async move {
                    let mut call_count = 0;
                    while Instant::now() < deadline {
                        call(client_channel.clone(), client_index, call_count).await?;
                        call_count += 1;
                    }
                    Ok(call_count)
                }));
            }
        }
        Ok(clients)
    })
}

/// Returns the key of a pseudo-random existing record.
fn random_key(client: u64, call_number: u64) -> String {
    let mixed = (client << 32 | call_number).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 20;
    format!("r-{:08}", mixed % RECORDS)
}

fn preload_read_keys(db: &Db) -> Result<()> {
    let records = db.create_collection("records", Default::default())?;
    records.insert_many((0..RECORDS).map(|number| (format!("r-{number:08}"), document(number))))?;
    db.create_collection("written", Default::default())?;
    db.wait_until_idle()?;
    Ok(())
}

/// Returns the calls per second over HTTP, with one connection per client. `request` gets the client and the number of
/// its call.
fn http_event_loop_rate(
    seconds: f64,
    address: &str,
    status: &str,
    request: impl Fn(u64, u64) -> String + Copy + 'static,
) -> Result<f64> {
    single_event_loop_rate(seconds, |deadline| async move {
        let mut clients = Vec::new();
        for client in 0..CLIENTS {
            let mut stream = tokio::net::TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            let expected = format!("HTTP/1.1 {status} ");
            clients.push(tokio::task::spawn_local(async move {
                let (mut call_count, mut response) = (0, vec![0; 8 << 10]);
                while Instant::now() < deadline {
                    stream.write_all(request(client, call_count).as_bytes()).await?;
                    let mut length = 0;
                    while !is_complete_response(&response[..length]) {
                        let read_bytes = stream.read(&mut response[length..]).await?;
                        anyhow::ensure!(read_bytes > 0, "the server ended the connection");
                        length += read_bytes;
                    }
                    let response_text = String::from_utf8_lossy(&response[..length]);
                    anyhow::ensure!(
                        response_text.starts_with(&expected),
                        "the server answered {response_text}"
                    );
                    call_count += 1;
                }
                Ok(call_count)
            }));
        }
        Ok(clients)
    })
}

/// Returns true if an HTTP/1.1 response is complete.
fn is_complete_response(response: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(response) else { return false };
    let Some((head, body)) = text.split_once("\r\n\r\n") else { return false };
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    length.and_then(|length| length.parse().ok()) == Some(body.len())
}

/// Like [`http_event_loop_rate`], with a thread for each client. The connections are new, because the server closes idle ones.
fn http_threaded_rate(
    seconds: f64,
    address: &str,
    status: &str,
    request: fn(u64, u64) -> String,
) -> Result<f64> {
    let connections =
        (0..CLIENTS).map(|_| HttpConnection::connect(address).map(std::sync::Mutex::new));
    let connections = connections.collect::<Result<Vec<_>>>()?;
    measure_rate(seconds, CLIENTS, |client, number| {
        let mut http = connections[client as usize].lock().map_err(|_| anyhow!("poisoned"))?;
        http.send_and_expect_status(&request(client, number), status).map(|()| 1)
    })
}

fn insert_request(number: u64) -> String {
    http::insert_request("written", &document(number))
}

fn get_request(client: u64, number: u64) -> String {
    let key = random_key(client, number);
    format!("GET /v1/collections/records/records/{key} HTTP/1.1\r\nhost: localhost\r\n\r\n")
}

fn main() -> Result<()> {
    let seconds = std::env::args().nth(1).map_or(Ok(4.0), |word| word.parse())?;
    let name_filter = std::env::args().nth(2).unwrap_or_default();
    let folder = tempfile::tempdir_in(".")?;
    let embedded_db = Db::open(folder.path().join("here"))?;
    let server_dir = folder.path().join("there");
    let server_db = Db::open(&server_dir)?;
    preload_read_keys(&embedded_db)?;
    preload_read_keys(&server_db)?;
    let verifier_key = server_db.verifier_key()?;
    server_db.close()?;
    let runtime = tokio::runtime::Runtime::new()?;
    let address = command::free_local_addresses(1)?.remove(0);
    let _server = ChildGuard(
        command::serve_command(&command::blockdb_command_path()?, &server_dir, &address).spawn()?,
    );
    let url = format!("http://{address}");
    let options = ConnectOptions::new().verifier_key(&verifier_key);
    let remote_dbs = (0..CLIENTS / CLIENTS_PER_CONNECTION)
        .map(|_| command::connect_with_retries(&options, &url));
    let remote_dbs = remote_dbs.collect::<Result<Vec<_>>>()?;
    let remote_collection = |client: u64, name: &str| {
        remote_dbs[(client / CLIENTS_PER_CONNECTION) as usize].collection(name)
    };
    let insert_collection = embedded_db.collection("written");
    let records = embedded_db.collection("records");

    println!("{CLIENTS} clients, records of 200 bytes, durable\n");
    type Measure<'a> = &'a dyn Fn() -> Result<f64>;
    let print_row = |label: &str, measure: Measure, embedded: Measure| {
        if label.contains(&name_filter) {
            let (rate, embedded) = (measure()?, embedded()?);
            println!("| {label} | {rate:.0} | {embedded:.0} | {:.2} |", rate / embedded);
        }
        anyhow::Ok(())
    };
    println!("| per second | server | embedded | ratio |\n|---|---:|---:|---:|");

    // The cost of gRPC itself, measured with the standard health service of tonic.
    let (_, health) = tonic_health::server::health_reporter();
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0"))?;
    let bare_grpc_url = format!("http://{}", listener.local_addr()?);
    let incoming = tonic::transport::server::TcpIncoming::from(listener).with_nodelay(Some(true));
    runtime.spawn(
        tonic::transport::Server::builder().add_service(health).serve_with_incoming(incoming),
    );
    let health_check = |channel, _, _| async move {
        HealthClient::new(channel).check(HealthCheckRequest::default()).await?;
        Ok(())
    };
    let no_baseline = || Ok(f64::NAN);
    print_row(
        "bare gRPC, event loop",
        &|| grpc_event_loop_rate(seconds, &bare_grpc_url, health_check),
        &no_baseline,
    )?;
    print_row(
        "health check, event loop",
        &|| grpc_event_loop_rate(seconds, &url, health_check),
        &no_baseline,
    )?;

    let embedded_insert_rate = || {
        measure_rate(seconds, CLIENTS, |_, n| {
            Ok(insert_collection.insert(document(n)).map(|_| 1)?)
        })
    };
    let grpc_insert = |c, n| Ok(remote_collection(c, "written").insert(document(n)).map(|_| 1)?);
    print_row(
        "inserts, gRPC",
        &|| measure_rate(seconds, CLIENTS, grpc_insert),
        &embedded_insert_rate,
    )?;
    let grpc_insert_call = |client, _, number| async move {
        let item =
            Some(wire::encode_item(&KeyedDocument { key: None, document: document(number) }));
        let collection = "written".to_owned();
        BlockDbClient::new(client)
            .insert(v1::InsertRequest { collection, item, ..Default::default() })
            .await?;
        Ok(())
    };
    print_row(
        "inserts, gRPC, event loop",
        &|| grpc_event_loop_rate(seconds, &url, grpc_insert_call),
        &embedded_insert_rate,
    )?;
    let http_rate =
        || http_threaded_rate(seconds, &address, " 201 ", |_, number| insert_request(number));
    print_row("inserts, HTTP", &http_rate, &embedded_insert_rate)?;
    let http_event_loop_insert_rate =
        || http_event_loop_rate(seconds, &address, "201", |_, number| insert_request(number));
    print_row("inserts, HTTP, event loop", &http_event_loop_insert_rate, &embedded_insert_rate)?;

    let batch_items = |client: u64, number: u64| {
        (0..10_000)
            .map(move |index| (format!("b-{client}-{number:06}-{index:05}"), document(index)))
    };
    let streamed_insert =
        |c, n| Ok(remote_collection(c, "written").insert_many(batch_items(c, n))?.inserted);
    let embedded_batch_rate = || {
        measure_rate(seconds, 1, |c, n| {
            Ok(insert_collection.insert_many(batch_items(c, n))?.inserted)
        })
    };
    print_row(
        "streamed batches, one client",
        &|| measure_rate(seconds, 1, streamed_insert),
        &embedded_batch_rate,
    )?;

    let require_record =
        |record: Option<_>| record.map(|_: blockdb::Record| 1).context("it is there");
    let embedded_read_rate =
        || measure_rate(seconds, CLIENTS, |c, n| require_record(records.get(&random_key(c, n))?));
    let grpc_read_rate = || {
        measure_rate(seconds, CLIENTS, |c, n| {
            require_record(remote_collection(c, "records").get(&random_key(c, n))?)
        })
    };
    print_row("point reads, gRPC", &grpc_read_rate, &embedded_read_rate)?;
    let grpc_read_call = |channel, client_index, call_number| async move {
        let (collection, key) = ("records".to_owned(), random_key(client_index, call_number));
        BlockDbClient::new(channel)
            .get(v1::GetRequest { collection, key, ..Default::default() })
            .await?;
        Ok(())
    };
    print_row(
        "point reads, gRPC, event loop",
        &|| grpc_event_loop_rate(seconds, &url, grpc_read_call),
        &embedded_read_rate,
    )?;
    let http_rate = || http_threaded_rate(seconds, &address, " 200 ", get_request);
    print_row("point reads, HTTP", &http_rate, &embedded_read_rate)?;
    let http_event_loop_read_rate = || http_event_loop_rate(seconds, &address, "200", get_request);
    print_row("point reads, HTTP, event loop", &http_event_loop_read_rate, &embedded_read_rate)?;
    let verified_read =
        |c, n| Ok(remote_collection(c, "records").get_verified(&random_key(c, n)).map(|_| 1)?);
    print_row(
        "verified point reads",
        &|| measure_rate(seconds, CLIENTS, verified_read),
        &embedded_read_rate,
    )?;
    Ok(())
}
