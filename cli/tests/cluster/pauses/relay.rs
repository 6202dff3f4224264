//! Relays on loopback addresses, which delay the bytes between two nodes. Like TCP, they send lost packets again, and later
//! bytes wait for them.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, OnceLock, mpsc};
use std::time::{Duration, Instant};

use blockdb::internals::host::simulated::SeededRng;
use blockdb_test_support::{ports, wait};

use super::NODE_COUNT;

/// A lost packet is sent again after this time, and then after twice as long each time.
const RETRANSMIT_TIMEOUT: Duration = Duration::from_millis(200);
/// A packet is delayed by its losses up to about this time.
const MAX_RETRANSMIT_DELAY: Duration = Duration::from_secs(3);
/// etcd names the sender in this header of its requests to other nodes.
const SENDER_HEADER: &[u8] = b"X-Server-From: ";

#[derive(Default)]
struct Link {
    delay_ms: AtomicU64,
    /// Number of lost packets per thousand.
    loss_per_thousand: AtomicU64,
}

/// The links between the nodes, by sender and receiver.
#[derive(Default)]
pub struct LinkMatrix {
    links: [[Link; NODE_COUNT]; NODE_COUNT],
    is_held: Mutex<bool>,
    hold_changed: Condvar,
}

impl LinkMatrix {
    pub fn new() -> Arc<LinkMatrix> {
        Arc::default()
    }

    /// Delays packets, and loses this number of them per thousand.
    pub fn set_delay_and_loss(
        &self,
        (from, to): (usize, usize),
        delay_ms: u64,
        loss_per_thousand: u64,
    ) {
        self.links[from][to].delay_ms.store(delay_ms, Ordering::Relaxed);
        self.links[from][to].loss_per_thousand.store(loss_per_thousand, Ordering::Relaxed);
    }

    pub fn heal(&self) {
        for from in 0..NODE_COUNT {
            (0..NODE_COUNT).for_each(|to| self.set_delay_and_loss((from, to), 0, 0));
        }
    }

    /// While the links are held, they deliver nothing. The bytes wait, and the connections stay open.
    pub fn set_held(&self, is_held: bool) {
        *self.is_held.lock().unwrap() = is_held;
        self.hold_changed.notify_all();
    }

    fn await_release(&self) {
        drop(self.hold_changed.wait_while(self.is_held.lock().unwrap(), |is_held| *is_held));
    }

    /// Returns how much longer the next packet takes.
    fn latency(&self, from: usize, to: usize, rng: &mut SeededRng) -> Duration {
        let link = &self.links[from][to];
        let mut delay = Duration::from_millis(link.delay_ms.load(Ordering::Relaxed));
        let loss_per_thousand = link.loss_per_thousand.load(Ordering::Relaxed);
        let mut retransmit_timeout = RETRANSMIT_TIMEOUT;
        while loss_per_thousand > 0
            && delay < MAX_RETRANSMIT_DELAY
            && rng.chance(loss_per_thousand, 1000)
        {
            delay += retransmit_timeout;
            retransmit_timeout *= 2;
        }
        delay
    }
}

/// The node that opens a connection.
#[derive(Clone)]
pub enum SenderIdentity {
    Node(usize),
    /// The number of each node by the id in its requests.
    FromHeader(Arc<OnceLock<BTreeMap<String, usize>>>),
}

impl SenderIdentity {
    fn node(&self, bytes: &[u8]) -> Option<usize> {
        match self {
            SenderIdentity::Node(node) => Some(*node),
            SenderIdentity::FromHeader(nodes) => {
                let offset =
                    bytes.windows(SENDER_HEADER.len()).position(|found| found == SENDER_HEADER)?;
                let id =
                    bytes[offset + SENDER_HEADER.len()..].split(|byte| *byte == b'\r').next()?;
                nodes.get()?.get(std::str::from_utf8(id).ok()?).copied()
            }
        }
    }
}

/// Starts a relay to `target`, an address of the node `to`, and returns its address. It runs as long as the process.
pub fn start(links: &Arc<LinkMatrix>, sender: &SenderIdentity, to: usize, target: &str) -> String {
    let listener = TcpListener::bind(ports::ANY_PORT_ADDRESS).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let links = links.clone();
    let sender = sender.clone();
    let target = target.to_owned();
    std::thread::spawn(move || {
        for inbound in listener.incoming().map_while(Result::ok) {
            // A node that does not run refuses the connection. Then this one is closed, too.
            let Ok(outbound) = TcpStream::connect(&target) else { continue };
            let reverse_sender_node = Arc::new(OnceLock::new());
            let sender = sender.clone();
            let sender_node = reverse_sender_node.clone();
            let forward_link = move |bytes: &[u8]| {
                if sender_node.get().is_none()
                    && let Some(node) = sender.node(bytes)
                {
                    let _ = sender_node.set(node);
                }
                sender_node.get().map(|node| (*node, to))
            };
            let reverse_link = move |_: &[u8]| reverse_sender_node.get().map(|node| (to, *node));
            let (Ok(inbound_clone), Ok(outbound_clone)) =
                (inbound.try_clone(), outbound.try_clone())
            else {
                continue;
            };
            spawn_forwarder(links.clone(), forward_link, inbound, outbound);
            spawn_forwarder(links.clone(), reverse_link, outbound_clone, inbound_clone);
        }
    });
    address
}

/// Passes all bytes from one connection to another. `link` returns sender and receiver, if they are known.
fn spawn_forwarder(
    links: Arc<LinkMatrix>,
    link: impl Fn(&[u8]) -> Option<(usize, usize)> + Send + 'static,
    mut from: TcpStream,
    mut to: TcpStream,
) {
    let _ = to.set_nodelay(true);
    let (tx, rx) = mpsc::channel::<(Instant, Vec<u8>)>();
    let delivering_links = links.clone();
    std::thread::spawn(move || {
        for (delivery_time, bytes) in rx {
            // This is the simulated delay of the link.
            wait::let_time_pass(delivery_time.saturating_duration_since(Instant::now()));
            delivering_links.await_release();
            if to.write_all(&bytes).is_err() {
                break;
            }
        }
        // The connection may have ended already.
        let _ = to.shutdown(Shutdown::Write);
    });
    std::thread::spawn(move || {
        let seed = from.local_addr().map_or(0, |address| u64::from(address.port()));
        let mut rng = SeededRng::new(seed);
        let mut buffer = vec![0; 64 << 10];
        let mut delivery_time = Instant::now();
        while let Ok(count @ 1..) = from.read(&mut buffer) {
            let bytes = &buffer[..count];
            let delay = link(bytes).map_or(Duration::ZERO, |(a, b)| links.latency(a, b, &mut rng));
            // Later bytes never overtake earlier ones.
            delivery_time = delivery_time.max(Instant::now() + delay);
            if tx.send((delivery_time, bytes.to_vec())).is_err() {
                break;
            }
        }
        let _ = from.shutdown(Shutdown::Read);
    });
}
