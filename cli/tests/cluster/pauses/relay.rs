//! Relays on loopback addresses, which delay the bytes between two nodes. Like TCP, they send lost packets again, and later
//! bytes wait for them.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, mpsc};
use std::time::{Duration, Instant};

use blockdb::internals::host::simulated::SeededRng;
use blockdb_test_support::{ports, wait};

use super::NODES;

/// A lost packet is sent again after this time, and then after twice as long each time.
const RESEND: Duration = Duration::from_millis(200);
/// A packet is delayed by its losses up to about this time.
const RESENT_WITHIN: Duration = Duration::from_secs(3);
/// etcd names the sender in this header of its requests to other nodes.
const SENDER: &[u8] = b"X-Server-From: ";

#[derive(Default)]
struct Link {
    delay_ms: AtomicU64,
    /// Number of lost packets per thousand.
    lost: AtomicU64,
}

/// The links between the nodes, by sender and receiver.
#[derive(Default)]
pub struct Links([[Link; NODES]; NODES]);

impl Links {
    pub fn new() -> Arc<Links> {
        Arc::default()
    }

    /// Delays packets, and loses this number of them per thousand.
    pub fn set(&self, (from, to): (usize, usize), delay_ms: u64, lost: u64) {
        self.0[from][to].delay_ms.store(delay_ms, Ordering::Relaxed);
        self.0[from][to].lost.store(lost, Ordering::Relaxed);
    }

    pub fn heal(&self) {
        for from in 0..NODES {
            (0..NODES).for_each(|to| self.set((from, to), 0, 0));
        }
    }

    /// Returns how much longer the next packet takes.
    fn latency(&self, from: usize, to: usize, dice: &mut SeededRng) -> Duration {
        let link = &self.0[from][to];
        let mut delay = Duration::from_millis(link.delay_ms.load(Ordering::Relaxed));
        let lost = link.lost.load(Ordering::Relaxed);
        let mut resend = RESEND;
        while lost > 0 && delay < RESENT_WITHIN && dice.chance(lost, 1000) {
            delay += resend;
            resend *= 2;
        }
        delay
    }
}

/// The node that opens a connection.
#[derive(Clone)]
pub enum Sender {
    Node(usize),
    /// The number of each node by the id in its requests.
    Named(Arc<OnceLock<BTreeMap<String, usize>>>),
}

impl Sender {
    fn node(&self, bytes: &[u8]) -> Option<usize> {
        match self {
            Sender::Node(node) => Some(*node),
            Sender::Named(nodes) => {
                let at = bytes.windows(SENDER.len()).position(|found| found == SENDER)?;
                let id = bytes[at + SENDER.len()..].split(|byte| *byte == b'\r').next()?;
                nodes.get()?.get(std::str::from_utf8(id).ok()?).copied()
            }
        }
    }
}

/// Starts a relay to `target`, an address of the node `to`, and returns its address. It runs as long as the process.
pub fn start(links: &Arc<Links>, sender: &Sender, to: usize, target: &str) -> String {
    let listener = TcpListener::bind(ports::ANY).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let links = links.clone();
    let sender = sender.clone();
    let target = target.to_owned();
    std::thread::spawn(move || {
        for near in listener.incoming().map_while(Result::ok) {
            // A node that does not run refuses the connection. Then this one is closed, too.
            let Ok(far) = TcpStream::connect(&target) else { continue };
            let from = Arc::new(OnceLock::new());
            let sender = sender.clone();
            let known = from.clone();
            let there = move |bytes: &[u8]| {
                if known.get().is_none()
                    && let Some(node) = sender.node(bytes)
                {
                    let _ = known.set(node);
                }
                known.get().map(|node| (*node, to))
            };
            let back = move |_: &[u8]| from.get().map(|node| (to, *node));
            let (Ok(near_too), Ok(far_too)) = (near.try_clone(), far.try_clone()) else { continue };
            pass(links.clone(), there, near, far);
            pass(links.clone(), back, far_too, near_too);
        }
    });
    address
}

/// Passes all bytes from one connection to another. `link` returns sender and receiver, if they are known.
fn pass(
    links: Arc<Links>,
    link: impl Fn(&[u8]) -> Option<(usize, usize)> + Send + 'static,
    mut from: TcpStream,
    mut to: TcpStream,
) {
    let _ = to.set_nodelay(true);
    let (give, take) = mpsc::channel::<(Instant, Vec<u8>)>();
    std::thread::spawn(move || {
        for (due, bytes) in take {
            // This is the simulated delay of the link.
            wait::let_time_pass(due.saturating_duration_since(Instant::now()));
            if to.write_all(&bytes).is_err() {
                break;
            }
        }
        // The connection may have ended already.
        let _ = to.shutdown(Shutdown::Write);
    });
    std::thread::spawn(move || {
        let seed = from.local_addr().map_or(0, |address| u64::from(address.port()));
        let mut dice = SeededRng::new(seed);
        let mut buffer = vec![0; 64 << 10];
        let mut due = Instant::now();
        while let Ok(count @ 1..) = from.read(&mut buffer) {
            let bytes = &buffer[..count];
            let delay = link(bytes).map_or(Duration::ZERO, |(a, b)| links.latency(a, b, &mut dice));
            // Later bytes never overtake earlier ones.
            due = due.max(Instant::now() + delay);
            if give.send((due, bytes.to_vec())).is_err() {
                break;
            }
        }
        let _ = from.shutdown(Shutdown::Read);
    });
}
