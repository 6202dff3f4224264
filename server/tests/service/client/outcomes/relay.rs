//! A relay between a client and its server. It reads the frames of HTTP/2 (RFC 9113, section 4.1), and injects a fault at one of
//! them. A *step* is a frame with a request or a response message.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use axum::Router;
use axum::http::StatusCode;
use blockdb::Db;
use blockdb_test_support::{ports, wait};

use super::claims::stored_marks;
use super::machine::{Crash, Machine};
use crate::serving::TestServer;

/// A client sends this many bytes before its first frame.
const PREFACE_BYTES: usize = 24;
const FRAME_HEADER_BYTES: usize = 9;
const DATA_FRAME: u8 = 0;
const HEADERS_FRAME: u8 = 1;
/// How long the server gets for a late request. It ignores some of them, so the end of this time is not a failure.
const LATE_RESPONSE_WAIT: Duration = Duration::from_millis(200);

/// When the fault happens.
#[derive(Clone, Copy, Debug)]
pub enum Trigger {
    /// At this step, counted from 0.
    Step(u64),
    /// At the first response after the server has stored a record.
    OnceStored,
}

/// What happens to the open connections.
#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// They are closed after this share of the frame's bytes.
    Cut { percent: usize },
    /// Requests still reach the server, but no response returns.
    LoseResponses,
    /// Like `LoseResponses`, but requests wait until [`Relay::deliver_late_requests`].
    DelayRequests,
    /// The server gets the request, if the frame is one, and restarts.
    Restart(Crash),
}

/// What new connections find after the fault. All outages but `Short` last until [`Relay::end_outage`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outage {
    /// This many connections are closed at once. The next ones reach the server.
    Short { hang_ups: u64 },
    /// No program listens.
    Refused,
    /// Each connection is closed at once.
    HangUp,
    /// A proxy responds with the status 502.
    BadGateway,
    /// No bytes return. The client also gets no notice that its open connections have failed, unless they were cut.
    Silent,
}

const NO_OUTAGE: Outage = Outage::Short { hang_ups: 0 };

#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub trigger: Trigger,
    pub fault: Fault,
    pub outage: Outage,
}

/// A server with a new database, and the relay through which clients reach it.
pub struct Relay(SharedState);

type SharedState = Arc<Mutex<State>>;

struct State {
    address: String,
    listener: Option<Listener>,
    machine: Machine,
    server: TestServer,
    gateway: Option<TestServer>,
    links: Vec<Link>,
    /// The fault that has not happened yet.
    plan: Option<Plan>,
    step_count: u64,
    outage: Outage,
    /// Whether one request frame had several documents.
    has_seen_batch: bool,
}

/// A client's connection, and its continuation to the server.
struct Link {
    client: TcpStream,
    server: TcpStream,
    /// After a fault, the client gets no more frames, and the server does not learn that the client has given up.
    is_broken: bool,
    /// The delayed frames, while requests are delayed.
    delayed: Option<Vec<u8>>,
    response_count: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Request,
    Response,
}

fn lock(state: &SharedState) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Relay {
    /// Listens at `address`, which must be reserved.
    pub fn start(address: &str) -> Relay {
        let machine = Machine::start();
        let relay = Relay(Arc::new(Mutex::new(State {
            address: address.to_owned(),
            listener: None,
            server: TestServer::start_grpc(machine.db.clone()),
            machine,
            gateway: None,
            links: Vec::new(),
            plan: None,
            step_count: 0,
            outage: NO_OUTAGE,
            has_seen_batch: false,
        })));
        relay.end_outage();
        relay
    }

    /// The database of the running server.
    pub fn db(&self) -> Db {
        lock(&self.0).machine.db.clone()
    }

    pub fn has_seen_batch(&self) -> bool {
        lock(&self.0).has_seen_batch
    }

    pub fn has_lock_waiter(&self) -> bool {
        lock(&self.0).server.lock_waiter_count() > 0
    }

    /// Begins to count steps.
    pub fn schedule(&self, plan: Plan) {
        let mut state = lock(&self.0);
        state.plan = Some(plan);
        state.step_count = 0;
        state.has_seen_batch = false;
    }

    /// Lets clients reach the server over new connections. Returns whether the scheduled fault has happened.
    pub fn end_outage(&self) -> bool {
        let mut state = lock(&self.0);
        state.outage = NO_OUTAGE;
        state.links.iter().for_each(Link::hang_up);
        if state.listener.is_none() {
            state.listener = Some(Listener::start(&state.address, self.0.clone()));
        }
        state.plan.take().is_none()
    }

    /// Sends the delayed requests to the server, and gives it time to execute them.
    pub fn deliver_late_requests(&self) {
        let link_count = lock(&self.0).links.len();
        for index in 0..link_count {
            let mut state = lock(&self.0);
            let link = &mut state.links[index];
            let Some(frames) = link.delayed.take().filter(|it| !it.is_empty()) else { continue };
            let count_before = link.response_count;
            send(&link.server, &frames);
            drop(state);
            let _ = wait::retry_within(LATE_RESPONSE_WAIT, || {
                (lock(&self.0).links[index].response_count > count_before).then_some(()).ok_or(())
            });
        }
    }

    pub fn restart_server(&self, crash: Crash) {
        let mut state = lock(&self.0);
        state.restart_server(crash);
        state.links.iter().for_each(Link::hang_up);
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        let mut state = lock(&self.0);
        state.outage = Outage::Refused;
        state.listener = None;
        state.links.iter().for_each(Link::close);
    }
}

impl State {
    /// The address to which a new connection leads. `None` if it is closed.
    fn route_new_connection(&mut self) -> Option<SocketAddr> {
        match &mut self.outage {
            Outage::Short { hang_ups: 0 } | Outage::Silent => Some(self.server.address),
            Outage::Short { hang_ups } => {
                *hang_ups -= 1;
                None
            }
            Outage::Refused | Outage::HangUp => None,
            Outage::BadGateway => {
                let routes =
                    |_| Router::new().fallback(async || (StatusCode::BAD_GATEWAY, "<html>"));
                let db = self.machine.db.clone();
                let start = || TestServer::start_grpc_at(db, ports::ANY_PORT_ADDRESS, routes);
                Some(self.gateway.get_or_insert_with(start).address)
            }
        }
    }

    fn restart_server(&mut self, crash: Crash) {
        self.links.iter_mut().for_each(|link| link.is_broken = true);
        self.machine.restart(crash);
        self.server = TestServer::start_grpc(self.machine.db.clone());
    }

    fn handle_frame(&mut self, index: usize, direction: Direction, frame: &[u8]) {
        let is_step = frame[3] == DATA_FRAME && frame.len() > FRAME_HEADER_BYTES;
        if is_step && direction == Direction::Request {
            self.has_seen_batch |= frame.windows(4).filter(|it| it == b"mark").count() > 1;
        }
        match is_step.then(|| self.count_step(direction)).flatten() {
            Some(plan) => self.inject(plan, index, direction, frame),
            None => self.links[index].pass(direction, frame),
        }
    }

    /// Returns the plan if its fault is due.
    fn count_step(&mut self, direction: Direction) -> Option<Plan> {
        self.step_count += 1;
        self.plan.take_if(|plan| match plan.trigger {
            Trigger::Step(step) => step + 1 == self.step_count,
            Trigger::OnceStored => {
                direction == Direction::Response && !stored_marks(&self.machine.db).is_empty()
            }
        })
    }

    fn inject(&mut self, plan: Plan, index: usize, direction: Direction, frame: &[u8]) {
        // The outage begins first, because the client connects again as soon as it notices the fault.
        self.outage = plan.outage;
        if plan.outage == Outage::Refused {
            self.listener = None;
        }
        for link in &mut self.links {
            link.is_broken = true;
            link.delayed = matches!(plan.fault, Fault::DelayRequests).then(Vec::new);
        }
        let link = &mut self.links[index];
        if let Fault::Cut { percent } = plan.fault {
            send(link.receiver(direction), &frame[..frame.len() * percent / 100]);
            return self.links.iter().for_each(Link::close);
        }
        link.pass(direction, frame);
        if let Fault::Restart(crash) = plan.fault {
            self.restart_server(crash);
        }
        if plan.outage != Outage::Silent {
            self.links.iter().for_each(Link::hang_up);
        }
    }
}

impl Link {
    fn receiver(&self, direction: Direction) -> &TcpStream {
        match direction {
            Direction::Request => &self.server,
            Direction::Response => &self.client,
        }
    }

    /// Forwards, delays or drops a frame.
    fn pass(&mut self, direction: Direction, frame: &[u8]) {
        let is_of_call = matches!(frame[3], DATA_FRAME | HEADERS_FRAME);
        self.response_count += u64::from(is_of_call && direction == Direction::Response);
        if !self.is_broken {
            send(self.receiver(direction), frame);
        } else if is_of_call && direction == Direction::Request {
            match &mut self.delayed {
                Some(delayed) => delayed.extend(frame),
                None => send(&self.server, frame),
            }
        }
    }

    /// Ends the connection for the client. The frames that it has sent are still read.
    fn hang_up(&self) {
        let _ = self.client.shutdown(Shutdown::Write);
    }

    fn close(&self) {
        for stream in [&self.client, &self.server] {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }
}

/// Ignores a closed connection, because the thread that reads it notices this too.
fn send(mut stream: &TcpStream, bytes: &[u8]) {
    let _ = stream.write_all(bytes);
}

/// Accepts connections. Dropping it closes the port.
struct Listener {
    address: SocketAddr,
    should_stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Listener {
    fn start(address: &str, state: SharedState) -> Listener {
        let socket = TcpListener::bind(address).unwrap();
        let address = socket.local_addr().unwrap();
        let should_stop = Arc::new(AtomicBool::new(false));
        let stop_flag = should_stop.clone();
        // This thread must not lock the state, because `drop` waits for it under that lock.
        let thread = std::thread::spawn(move || {
            let incoming = socket.incoming().take_while(|_| !stop_flag.load(Ordering::SeqCst));
            for client in incoming.flatten() {
                let state = state.clone();
                std::thread::spawn(move || relay_connection(&state, client));
            }
        });
        Listener { address, should_stop, thread: Some(thread) }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.should_stop.store(true, Ordering::SeqCst);
        // A connection wakes the thread. It fails if the thread has ended already.
        let _ = TcpStream::connect(self.address);
        self.thread.take().unwrap().join().unwrap();
    }
}

fn relay_connection(shared: &SharedState, mut client: TcpStream) -> io::Result<()> {
    let mut preface = [0; PREFACE_BYTES];
    client.read_exact(&mut preface)?;
    let mut state = lock(shared);
    let Some(address) = state.route_new_connection() else { return Ok(()) };
    let mut server = TcpStream::connect(address)?;
    server.write_all(&preface)?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let is_silent = state.outage == Outage::Silent;
    let link = Link {
        client: client.try_clone()?,
        server: server.try_clone()?,
        is_broken: is_silent,
        delayed: None,
        response_count: 0,
    };
    if is_silent {
        link.server.shutdown(Shutdown::Both)?;
    }
    let index = state.links.len();
    state.links.push(link);
    drop(state);
    std::thread::scope(|scope| {
        scope.spawn(|| relay_frames(shared, index, Direction::Response, &server));
        relay_frames(shared, index, Direction::Request, &client);
    });
    Ok(())
}

fn relay_frames(state: &SharedState, index: usize, direction: Direction, source: &TcpStream) {
    while let Ok(frame) = read_frame(source) {
        lock(state).handle_frame(index, direction, &frame);
    }
    let link = &lock(state).links[index];
    if !link.is_broken {
        link.close();
    }
}

fn read_frame(mut source: &TcpStream) -> io::Result<Vec<u8>> {
    let mut frame = vec![0; FRAME_HEADER_BYTES];
    source.read_exact(&mut frame)?;
    let payload_bytes = u32::from_be_bytes([0, frame[0], frame[1], frame[2]]) as usize;
    frame.resize(FRAME_HEADER_BYTES + payload_bytes, 0);
    source.read_exact(&mut frame[FRAME_HEADER_BYTES..])?;
    Ok(frame)
}
