//! The limit of an HTTP server: hyper alone, with the runtime and the allocator of `blockdb serve`. It responds to each
//! request with the JSON text that is its argument. It prints its address, and serves until it is killed.
//! `http_reads.py` runs it.

use std::convert::Infallible;
use std::net::Ipv4Addr;

use anyhow::{Context, Result};
use hyper::Response;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> Result<()> {
    let body = std::env::args().nth(1).context("give the body of the responses")?;
    Runtime::new()?.block_on(serve(body.leak()))
}

async fn serve(body: &'static str) -> Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    println!("{}", listener.local_addr()?);
    let service = service_fn(move |_| async move {
        let mut response = Response::new(body.to_owned());
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        Ok::<_, Infallible>(response)
    });
    loop {
        let (socket, _) = listener.accept().await?;
        socket.set_nodelay(true)?;
        // The client counts the connections that fail.
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(socket), service));
    }
}
