//! What a lasting stream could save for short calls. One client sends the same small request to a server in two ways: each
//! as a gRPC call of its own, and all as messages of one stream. The request is one of gRPC's reflection service, which
//! accepts both. The server checks no token or limit for a message, so a stream for reads would save less.
//!
//! ```console
//! $ cargo run --release --manifest-path tests/benchmarks/Cargo.toml --features server --bin streams
//! ```

#[path = "../command.rs"]
mod command;

use std::time::Instant;

use anyhow::{Context, Result};
use blockdb::{ConnectOptions, doc};
use tokio::sync::mpsc;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::tokio_stream::wrappers::ReceiverStream;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Streaming};
use tonic_prost::ProstCodec;

/// The allocator of the command, so that the client and the server have the same.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const CALLS: u32 = 5000;
const ROUNDS: usize = 7;
const METHOD: &str = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";

/// A `ServerReflectionRequest` for the names of the services.
#[derive(Clone, PartialEq, prost::Message)]
struct ListServices {
    #[prost(string, optional, tag = "7")]
    list_services: Option<String>,
}

/// A response whose content is not used.
#[derive(Clone, PartialEq, prost::Message)]
struct Ignored {}

fn request() -> ListServices {
    ListServices { list_services: Some(String::new()) }
}

async fn in_one_stream(client: &mut Grpc<Channel>) -> Result<()> {
    let (requests, receiver) = mpsc::channel(1);
    let stream = Request::new(ReceiverStream::new(receiver));
    client.ready().await?;
    let method = PathAndQuery::from_static(METHOD);
    let response: Response<Streaming<Ignored>> =
        client.streaming(stream, method, ProstCodec::default()).await?;
    let mut responses = response.into_inner();
    for _ in 0..CALLS {
        requests.send(request()).await?;
        responses.message().await?.context("the stream has ended")?;
    }
    Ok(())
}

async fn as_single_calls(client: &mut Grpc<Channel>) -> Result<()> {
    for _ in 0..CALLS {
        client.ready().await?;
        let method = PathAndQuery::from_static(METHOD);
        let _: Response<Ignored> =
            client.unary(Request::new(request()), method, ProstCodec::default()).await?;
    }
    Ok(())
}

/// Runs `calls`, and returns the microseconds of one.
fn time(calls: impl FnOnce() -> Result<()>) -> Result<f64> {
    let begun = Instant::now();
    calls()?;
    Ok(begun.elapsed().as_secs_f64() * 1e6 / f64::from(CALLS))
}

fn main() -> Result<()> {
    let folder = tempfile::tempdir_in(".")?;
    let address = command::free_ports(1)?.remove(0);
    let server =
        command::serve(&command::path()?, &folder.path().join("data"), &address).spawn()?;
    let _server = command::Running(server);
    let url = format!("http://{address}");
    let db = command::connect(&ConnectOptions::new(), &url)?;
    let records = db.create_collection("records", Default::default())?;
    records.insert(("r-1", doc! { "text": "x".repeat(200) }))?;
    let get = |_| records.get("r-1")?.map(drop).context("the record is there");

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut client = Grpc::new(runtime.block_on(Endpoint::from_shared(url)?.connect())?);
    let mut times = [Vec::new(), Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        times[0].push(time(|| (0..CALLS).try_for_each(get))?);
        times[1].push(time(|| runtime.block_on(as_single_calls(&mut client)))?);
        times[2].push(time(|| runtime.block_on(in_one_stream(&mut client)))?);
    }

    println!("| one client | median, us |\n|---|---:|");
    let names = ["`get` in Rust", "a request as a call", "the same request in a stream"];
    for (name, mut times) in names.into_iter().zip(times) {
        times.sort_by(f64::total_cmp);
        println!("| {name} | {:.0} |", times[ROUNDS / 2]);
    }
    Ok(())
}
