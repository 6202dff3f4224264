//! Ends the dead connections to one address. While a request is in progress, the HTTP/2 library sends a ping after each
//! second without a message. So a connection on which no byte arrives is *silent*: it is dead, or its server is paused, or
//! the ping waits behind a long request. A *probe* tells these apart. It is a request over a new connection.
//!
//! | the probe | the silent connection is ended |
//! |---|---|
//! | gets a response | after 5 s, but not before a slow link could have delivered all written bytes |
//! | fails | after 5 s |
//! | is silent too, and the client has other addresses | after 5 s |
//! | is silent too, and this is the only address | after 20 s, because a new connection would not help |
//!
//! The watchdog counts its own ticks, and does not read the clock. So the time in which the client's process was frozen, or
//! no thread ran its runtime, does not count. It runs only while requests are in progress.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::sleep;
use tonic::transport::Endpoint;

use super::socket_activity::{SocketActivity, Sockets};
use super::{CONNECT_TIMEOUT, liveness_request};
use crate::client::dialing::Dialer;
use crate::client::pool::ConnectionPool;
use crate::client::transport::call_stream::client::{GrpcConnection, send_ordinary};

const TICK: Duration = Duration::from_millis(500);
/// The silence after which a probe begins. The response to a ping is then overdue by more than a second.
const PROBE_AFTER_TICKS: u32 = 5;
/// A probe is replaced after this time, because its connection may be dead too. It is shorter than [`CONNECT_TIMEOUT`].
const PROBE_TICKS_MAX: u32 = 8;
/// The wait after the end of a probe. A server that continues after a pause responds on all connections within this time.
const AFTER_PROBE_TICKS: u32 = 2;
/// The silence after which a connection is ended if another one can help.
const SILENT_TICKS_MAX: u32 = 10;
/// The silence after which the only server counts as failed. Until then, its transactions and imports can continue.
const PAUSED_TICKS_MAX: u32 = 40;
/// The speed of the slowest link that is expected, 128 kbit/s, halved because the backlog is an estimate.
const SLOW_LINK_BYTES_PER_TICK: usize = 4 << 10;

type Pool = ConnectionPool<Arc<GrpcConnection>>;

/// How a probe has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProbeOutcome {
    Responded,
    Failed,
}

/// The time since a socket that owes a response has received its last byte.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Silence {
    ticks: u32,
    /// The outcome of the first probe that began and ended within this silence.
    probe_outcome: Option<ProbeOutcome>,
    /// The value of `ticks` at the end of that probe.
    probed_at_ticks: u32,
}

impl Silence {
    fn needs_probe(&self) -> bool {
        self.ticks >= PROBE_AFTER_TICKS && self.probe_outcome.is_none()
    }

    /// Whether the socket is to be ended. `has_backlog` means that a slow link may still be delivering written bytes.
    fn is_dead(&self, has_backlog: bool, has_other_nodes: bool) -> bool {
        let has_waited_after_probe = self.ticks >= self.probed_at_ticks + AFTER_PROBE_TICKS;
        self.ticks >= SILENT_TICKS_MAX
            && match self.probe_outcome {
                Some(ProbeOutcome::Responded) => has_waited_after_probe && !has_backlog,
                Some(ProbeOutcome::Failed) => has_waited_after_probe,
                None => has_other_nodes || (self.ticks >= PAUSED_TICKS_MAX && !has_backlog),
            }
    }
}

/// A probe in progress. Dropping it closes its connection.
struct Probe {
    task: JoinHandle<ProbeOutcome>,
    /// Dropping the task does not end a TLS handshake that waits for the server.
    sockets: Arc<Sockets>,
    age_ticks: u32,
}

impl Probe {
    fn begin(endpoint: &Endpoint) -> Probe {
        let sockets = Arc::new(Sockets::default());
        let dialer = Dialer::tcp(CONNECT_TIMEOUT, sockets.clone());
        let channel = endpoint.connect_with_connector_lazy(dialer);
        let task = tokio::spawn(async move {
            match send_ordinary(channel, liveness_request()).await {
                Ok(_) => ProbeOutcome::Responded,
                // The repeated call meets the same error, and reports it.
                Err(_) => ProbeOutcome::Failed,
            }
        });
        Probe { task, sockets, age_ticks: 0 }
    }

    /// Counts a tick. Returns the outcome if the probe has ended, and must not be called again then.
    async fn tick(&mut self) -> Option<ProbeOutcome> {
        self.age_ticks += 1;
        if !self.task.is_finished() {
            return None;
        }
        Some((&mut self.task).await.unwrap_or(ProbeOutcome::Failed))
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        self.task.abort();
        self.sockets.open().iter().for_each(|socket| socket.cut());
    }
}

/// Watches the connections to one address.
pub(super) struct Watchdog {
    /// The address and the certificates for probes.
    endpoint: Endpoint,
    pool: Pool,
    has_other_nodes: bool,
    /// Whether its task exists.
    is_running: AtomicBool,
}

impl Watchdog {
    pub fn new(endpoint: Endpoint, pool: Pool, has_other_nodes: bool) -> Arc<Watchdog> {
        Arc::new(Watchdog { endpoint, pool, has_other_nodes, is_running: AtomicBool::new(false) })
    }

    /// Starts the task unless it runs. The caller holds a permit of the pool, and is on a Tokio runtime.
    pub fn ensure_running(self: &Arc<Self>) {
        if !self.is_running.load(Ordering::Relaxed)
            && !self.is_running.swap(true, Ordering::Relaxed)
        {
            tokio::spawn(self.clone().run());
        }
    }

    async fn run(self: Arc<Self>) {
        let mut probe: Option<Probe> = None;
        loop {
            sleep(TICK).await;
            let mut ended_probe = None;
            if let Some(probe) = &mut probe {
                ended_probe = probe.tick().await.map(|outcome| (outcome, probe.age_ticks));
            }
            let silences = self.check_sockets(ended_probe);

            let needs_probe = silences.iter().any(Silence::needs_probe);
            probe.take_if(|probe| {
                !needs_probe || ended_probe.is_some() || probe.age_ticks >= PROBE_TICKS_MAX
            });
            if needs_probe && probe.is_none() {
                probe = Some(Probe::begin(&self.endpoint));
            }

            if silences.is_empty() && self.stop_if_idle() {
                return;
            }
        }
    }

    /// Counts a tick for each socket, and ends the dead ones. `ended_probe` has the outcome and the age of a probe that has
    /// just ended. Returns the silences that last.
    fn check_sockets(&self, ended_probe: Option<(ProbeOutcome, u32)>) -> Vec<Silence> {
        let mut silences = Vec::new();
        let mut idle_sockets = Vec::new();
        let mut has_cut = false;
        for (connection, has_requests) in self.pool.connections() {
            let is_used = connection.sockets.take_new_request() || has_requests;
            for socket in connection.sockets.open() {
                let has_backlog = socket.drain_backlog(SLOW_LINK_BYTES_PER_TICK);
                match count_silence(&socket, is_used, ended_probe) {
                    Some(silence) if silence.is_dead(has_backlog, self.has_other_nodes) => {
                        socket.cut();
                        has_cut = true;
                        continue;
                    }
                    Some(silence) => silences.push(silence),
                    None if !has_requests => socket.clear_backlog(),
                    None => {}
                }
                if !has_requests {
                    idle_sockets.push(socket);
                }
            }
        }
        // The idle connections have probably died too. Otherwise the repeated call would wait for each of them in turn.
        if has_cut {
            idle_sockets.iter().for_each(|socket| socket.cut());
        }
        silences
    }

    /// Returns whether the task has to end. The mutex of the pool orders this with the beginning of a request: either that
    /// request starts another task, or this one sees the request.
    fn stop_if_idle(&self) -> bool {
        self.is_running.store(false, Ordering::Relaxed);
        let is_idle = self.pool.connections().iter().all(|(_, has_requests)| !has_requests);
        is_idle || self.is_running.swap(true, Ordering::Relaxed)
    }
}

/// Counts a tick of a socket, and returns its silence. A silence continues after its requests were cancelled, so that a
/// client whose calls have a short timeout also gets a new connection.
fn count_silence(
    socket: &SocketActivity,
    is_used: bool,
    ended_probe: Option<(ProbeOutcome, u32)>,
) -> Option<Silence> {
    let mut current = socket.silence.lock();
    if socket.take_received() || (!is_used && current.is_none()) {
        *current = None;
        return None;
    }
    let silence = current.get_or_insert_default();
    silence.ticks += 1;
    if let Some((outcome, age_ticks)) = ended_probe
        && silence.probe_outcome.is_none()
        && silence.ticks > age_ticks
    {
        silence.probe_outcome = Some(outcome);
        silence.probed_at_ticks = silence.ticks;
    }
    Some(*silence)
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use std::pin::Pin;
    use std::task::{Context, Waker};

    use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

    use super::*;

    /// The seconds until a socket is ended that receives nothing after a write of `written_bytes`. A probe ends with the
    /// given outcome after the given number of seconds.
    fn seconds_until_cut(
        written_bytes: usize,
        probe: Option<(ProbeOutcome, u32)>,
        has_other_nodes: bool,
    ) -> u32 {
        let sockets = Sockets::default();
        let mut stream = sockets.watch(Vec::<u8>::new());
        let mut context = Context::from_waker(Waker::noop());
        assert!(Pin::new(&mut stream).poll_write(&mut context, &vec![0; written_bytes]).is_ready());
        let socket = sockets.open().remove(0);
        let is_cut_at = |tick: &u32| {
            let ended_probe = probe.filter(|(_, seconds)| *tick == 2 * seconds);
            let has_backlog = socket.drain_backlog(SLOW_LINK_BYTES_PER_TICK);
            // The request is cancelled after the first tick.
            let silence = count_silence(&socket, *tick == 1, ended_probe.map(|it| (it.0, 1)));
            silence.unwrap().is_dead(has_backlog, has_other_nodes)
        };
        (1..1000).find(is_cut_at).unwrap() / 2
    }

    #[test]
    fn a_silent_connection_is_ended_soon_only_if_another_one_can_help() {
        use ProbeOutcome::{Failed, Responded};
        for (case, written_bytes, probe, has_other_nodes, seconds) in [
            ("only this connection is dead", 100, Some((Responded, 3)), false, 5),
            ("the server has ended", 400_000, Some((Failed, 3)), false, 5),
            ("one of several nodes is paused", 400_000, None, true, 5),
            ("the only server is paused", 100, None, false, 20),
            ("the network returns without this connection", 100, Some((Responded, 8)), false, 9),
            ("a slow link delivers a long request", 160 << 10, Some((Responded, 3)), true, 20),
            ("the estimate has a limit", 4 << 20, Some((Responded, 3)), false, 64),
        ] {
            assert_eq!(seconds_until_cut(written_bytes, probe, has_other_nodes), seconds, "{case}");
        }
    }

    #[test]
    fn any_received_byte_ends_a_silence_and_a_cut_socket_fails() {
        let sockets = Sockets::default();
        let mut stream = sockets.watch(&[0_u8; 100][..]);
        let socket = sockets.open().remove(0);
        let mut read_byte = || {
            let mut context = Context::from_waker(Waker::noop());
            Pin::new(&mut stream).poll_read(&mut context, &mut ReadBuf::new(&mut [0]))
        };
        assert!(count_silence(&socket, false, None).is_none(), "an idle socket owes nothing");
        for _ in 0..100 {
            assert_eq!(count_silence(&socket, true, None).unwrap().ticks, 1);
            assert!(read_byte().is_ready());
            assert!(count_silence(&socket, true, None).is_none());
        }
        socket.cut();
        assert!(matches!(read_byte(), std::task::Poll::Ready(Err(_))));
    }
}
