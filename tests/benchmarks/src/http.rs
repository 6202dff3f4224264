//! A small HTTP client, which leaves most of the machine to the server.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use anyhow::{Context, Result};
use blockdb::Document;

/// A persistent HTTP connection with only the features that the measurements need.
pub struct HttpConnection(BufReader<TcpStream>);

impl HttpConnection {
    pub fn connect(address: &str) -> Result<HttpConnection> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        Ok(HttpConnection(BufReader::new(stream)))
    }

    /// Sends a request and reads the response, whose first line must contain `status`.
    pub fn send_and_expect_status(&mut self, request: &str, status: &str) -> Result<()> {
        self.0.get_mut().write_all(request.as_bytes())?;
        let mut line = String::new();
        self.0.read_line(&mut line)?;
        anyhow::ensure!(line.contains(status), "the server answered {line}");
        let mut length = 0;
        loop {
            line.clear();
            self.0.read_line(&mut line)?;
            if line.trim().is_empty() {
                break;
            }
            if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
                length = value.trim().parse()?;
            }
        }
        self.0.read_exact(&mut vec![0; length]).context("the body")
    }
}

/// Returns the request that inserts `document` into `collection`.
pub fn insert_request(collection: &str, document: &Document) -> String {
    let body = format!("{{\"document\":{}}}", document.to_json());
    format!(
        "POST /v1/collections/{collection}/records HTTP/1.1\r\nhost: localhost\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
}
