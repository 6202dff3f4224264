//! A client of the test server that writes plain HTTP/1.1 to a socket. Unlike a client library, it can
//! send invalid requests and stop in the middle of one.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use blockdb::{Collection, CollectionOptions, Db};
use serde_json::Value;
use tokio::runtime::Runtime;

use crate::contract;
use crate::serving::TestServer;

/// Maximum number of concurrent calls into the database of a test server.
pub const CALLS_MAX: usize = 8;

impl TestServer {
    /// Serves only the HTTP routes of a new database.
    pub fn start() -> TestServer {
        TestServer::start_on_runtime(Runtime::new().unwrap())
    }

    /// Like [`TestServer::start`], on the threads of `runtime`.
    pub fn start_on_runtime(runtime: Runtime) -> TestServer {
        let folder = tempfile::tempdir().unwrap();
        let db = Db::open(folder.path().join("data")).unwrap();
        TestServer::start_http(db, CALLS_MAX, runtime).with_owned_dir(folder)
    }

    /// Starts a server with a collection `events` that has revisions.
    pub fn start_with_events_collection() -> (TestServer, Collection) {
        let server = TestServer::start();
        let options = CollectionOptions::new().revisions(true);
        let events = server.db.create_collection("events", options).unwrap();
        (server, events)
    }

    pub fn get(&self, path: &str) -> HttpResponse {
        self.send("GET", path, &[], b"")
    }

    pub fn get_with_accept(&self, path: &str, media_type: &str) -> HttpResponse {
        self.send("GET", path, &[("accept", media_type)], b"")
    }

    pub fn post(&self, path: &str, body: &str) -> HttpResponse {
        self.send("POST", path, &[("content-type", "application/json")], body.as_bytes())
    }

    /// Sends a request and reads the whole response. Fails the test if the response does not match the OpenAPI
    /// document.
    pub fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> HttpResponse {
        let length = body.len().to_string();
        let mut headers = headers.to_vec();
        if !body.is_empty() {
            headers.push(("content-length", &length));
        }
        let mut connection = self.send_request_head(method, path, &headers);
        // A server that rejects the request early may stop reading the body.
        let _ = connection.write_all(body);
        let response = HttpResponse::read(connection);
        contract::check(self, method, path, &response);
        response
    }

    /// Sends the text of a request unchanged, and reads the response until the server closes the connection.
    pub fn send_raw(&self, request: &str) -> HttpResponse {
        let mut connection = self.connect_tcp();
        connection.write_all(request.as_bytes()).unwrap();
        HttpResponse::read(connection)
    }

    /// Sends the head of a request.
    pub fn send_request_head(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
    ) -> TcpStream {
        let mut connection = self.connect_tcp();
        let mut head =
            format!("{method} {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n");
        for (name, value) in headers {
            head.push_str(&format!("{name}: {value}\r\n"));
        }
        connection.write_all((head + "\r\n").as_bytes()).unwrap();
        connection
    }
}

/// A response that was read to its end.
#[derive(Debug)]
pub struct HttpResponse {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
    /// False if a chunked body ended without its final chunk.
    pub is_complete: bool,
}

impl HttpResponse {
    pub fn read(connection: TcpStream) -> HttpResponse {
        let mut reader = BufReader::new(connection);
        let (status, headers) = read_head(&mut reader);
        let mut response = HttpResponse { status, headers, body: Vec::new(), is_complete: true };
        if response.header("transfer-encoding") == Some("chunked") {
            response.is_complete = loop {
                match read_chunk(&mut reader) {
                    Some(chunk) if chunk.is_empty() => break true,
                    Some(chunk) => response.body.extend(chunk),
                    None => break false,
                }
            };
        } else {
            reader.read_to_end(&mut response.body).unwrap();
        }
        response
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(known, _)| known == name);
        found.map(|(_, value)| value.as_str())
    }

    /// Its ETag header.
    pub fn etag(&self) -> &str {
        self.header("etag").unwrap_or_else(|| panic!("no ETag: {self:?}"))
    }

    pub fn text(&self) -> &str {
        str::from_utf8(&self.body).unwrap()
    }

    /// Checks the status and parses the body as JSON.
    pub fn expect_json(&self, status: u16) -> Value {
        assert_eq!(self.status, status, "{}", String::from_utf8_lossy(&self.body));
        serde_json::from_slice(&self.body).unwrap()
    }

    /// Parses each line of an NDJSON body.
    pub fn ndjson_lines(&self) -> Vec<Value> {
        assert!(self.is_complete);
        assert_eq!(self.header("content-type"), Some("application/x-ndjson"), "{}", self.text());
        self.text().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// Checks that the response is a problem document with this status. Returns its code and detail.
    pub fn expect_problem(&self, status: u16) -> (String, String) {
        assert_eq!(self.header("content-type"), Some("application/problem+json"));
        let problem = self.expect_json(status);
        assert_eq!(problem["status"], status);
        let string_field = |field: &str| problem[field].as_str().unwrap().to_owned();
        (string_field("code"), string_field("detail"))
    }
}

/// Reads the status and the headers. Header names are converted to lower case.
pub fn read_head(reader: &mut impl BufRead) -> (u16, Vec<(String, String)>) {
    let mut read_line = || {
        let mut line = String::new();
        reader.read_line(&mut line).unwrap();
        line.trim_end().to_owned()
    };
    let status_line = read_line();
    let status =
        status_line.split(' ').nth(1).unwrap_or_else(|| panic!("no answer: {status_line:?}"));
    let status = status.parse().unwrap();
    let mut headers = Vec::new();
    loop {
        let line = read_line();
        let Some((name, value)) = line.split_once(": ") else { return (status, headers) };
        headers.push((name.to_lowercase(), value.to_owned()));
    }
}

/// Reads the next chunk of a body. The last chunk is empty; `None` if the connection ends before it.
pub fn read_chunk(reader: &mut impl BufRead) -> Option<Vec<u8>> {
    let mut size = String::new();
    reader.read_line(&mut size).ok()?;
    let size = usize::from_str_radix(size.trim_end(), 16).ok()?;
    let mut chunk = vec![0; size + 2];
    reader.read_exact(&mut chunk).ok()?;
    chunk.truncate(size);
    Some(chunk)
}
