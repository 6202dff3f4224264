//! The bucket `b` in memory, with conditional writes. Its credentials cover only one prefix.
#![allow(clippy::disallowed_methods, reason = "a test with real sockets")]

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};

/// The content of the objects, by their keys.
pub type Objects = BTreeMap<String, Vec<u8>>;

pub struct Bucket {
    pub endpoint: String,
    service: Arc<Service>,
    allowed_prefix: &'static str,
}

#[derive(Default)]
struct Service {
    objects: Mutex<Objects>,
    ignores_conditions: AtomicBool,
    refuses_writes: AtomicBool,
    /// Uploads of keys with this prefix get no response until it is removed.
    held_prefix: Mutex<Option<&'static str>>,
    held_prefix_removed: Condvar,
    has_held_upload: AtomicBool,
}

impl Bucket {
    /// Starts a service that refuses all keys outside of `allowed_prefix`.
    pub fn start(allowed_prefix: &'static str) -> Bucket {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let service = Arc::<Service>::default();
        let shared = Arc::downgrade(&service);
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let Some(service) = shared.upgrade() else { return };
                std::thread::spawn(move || respond(stream, &service, allowed_prefix));
            }
        });
        Bucket { endpoint, service, allowed_prefix }
    }

    /// Starts another service with the same objects.
    pub fn start_copy(&self) -> Bucket {
        let copy = Bucket::start(self.allowed_prefix);
        *copy.objects() = self.objects().clone();
        copy
    }

    /// Lets the uploads of keys with `prefix` hang until [`Bucket::release_uploads`].
    pub fn hold_uploads(&self, prefix: &'static str) {
        self.service.has_held_upload.store(false, Ordering::Relaxed);
        *self.service.held_prefix.lock().unwrap() = Some(prefix);
    }

    pub fn has_held_upload(&self) -> bool {
        self.service.has_held_upload.load(Ordering::Relaxed)
    }

    /// Stores the uploads that hang, also if their client has gone.
    pub fn release_uploads(&self) {
        *self.service.held_prefix.lock().unwrap() = None;
        self.service.held_prefix_removed.notify_all();
    }

    pub fn objects(&self) -> MutexGuard<'_, Objects> {
        self.service.objects.lock().unwrap()
    }

    pub fn set_refuses_writes(&self, refuses: bool) {
        self.service.refuses_writes.store(refuses, Ordering::Relaxed);
    }

    /// Whether a write with `If-None-Match` replaces an object, as some services do.
    pub fn set_ignores_conditions(&self, ignores: bool) {
        self.service.ignores_conditions.store(ignores, Ordering::Relaxed);
    }
}

impl Drop for Bucket {
    fn drop(&mut self) {
        self.release_uploads();
        // The listening thread ends at the first connection after the service is gone.
        self.service = Arc::default();
        let _ = TcpStream::connect(self.endpoint.trim_start_matches("http://"));
    }
}

/// Responds to one request. Returns `None` if the client has gone.
fn respond(mut stream: TcpStream, service: &Service, allowed_prefix: &str) -> Option<()> {
    let mut reader = BufReader::new(&stream);
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let header = |name: &str| head.iter().find_map(|it| it.strip_prefix(name)?.strip_prefix(": "));
    let mut body = vec![0; header("content-length").map_or(0, |length| length.parse().unwrap())];
    reader.read_exact(&mut body).ok()?;
    let (method, target) = head.first()?.rsplit_once(' ')?.0.split_once(' ')?;
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let prefix = query.split('&').find_map(|parameter| parameter.strip_prefix("prefix="));
    let key = prefix.unwrap_or(path.strip_prefix("/b")?.trim_start_matches('/'));
    let key = key.replace("%2F", "/");

    let is_held = |prefix: &mut Option<&str>| {
        let is_held = method == "PUT" && prefix.is_some_and(|prefix| key.starts_with(prefix));
        service.has_held_upload.fetch_or(is_held, Ordering::Relaxed);
        is_held
    };
    drop(service.held_prefix_removed.wait_while(service.held_prefix.lock().unwrap(), is_held));

    let is_conditional =
        header("if-none-match").is_some() && !service.ignores_conditions.load(Ordering::Relaxed);
    let mut objects = service.objects.lock().unwrap();
    let (status, content) = match method {
        _ if !key.starts_with(allowed_prefix) => (403, Vec::new()),
        "PUT" | "DELETE" if service.refuses_writes.load(Ordering::Relaxed) => (403, Vec::new()),
        "PUT" if is_conditional && objects.contains_key(&key) => (412, Vec::new()),
        "PUT" => {
            objects.insert(key, body);
            (200, Vec::new())
        }
        "DELETE" => {
            objects.remove(&key);
            (204, Vec::new())
        }
        _ if query.contains("versions") => {
            (200, b"<ListVersionsResult></ListVersionsResult>".into())
        }
        _ if !query.is_empty() => (200, listing(&objects, &key).into()),
        _ => objects.get(&key).map_or((404, Vec::new()), |content| (200, content.clone())),
    };
    drop(objects);
    let head = format!(
        "HTTP/1.1 {status} X\r\netag: \"1\"\r\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n\
         connection: close\r\ncontent-length: {}\r\n\r\n",
        content.len()
    );
    stream.write_all(&[head.as_bytes(), &content].concat()).ok()
}

fn listing(objects: &Objects, prefix: &str) -> String {
    let time = "<LastModified>2026-01-01T00:00:00Z</LastModified>";
    let rows = objects.iter().filter(|(key, _)| key.starts_with(prefix)).map(|(key, content)| {
        format!("<Contents><Key>{key}</Key>{time}<Size>{}</Size></Contents>", content.len())
    });
    format!("<ListBucketResult>{}</ListBucketResult>", rows.collect::<Vec<_>>().concat())
}
