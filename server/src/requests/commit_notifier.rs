//! Wakes feeds after commits, so that a waiting feed needs no thread of its own. One thread waits for the engine's
//! signal and passes it on to all feeds. It runs only while feeds are listening.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use blockdb::unstable::CommitSignal;
use blockdb::{Code, Error, Result};
use tokio::sync::watch;

/// How often the thread checks whether feeds are still listening.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Interval at which feeds over several groups ask them for new commits.
const REMOTE_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Notifies feeds of commits.
#[derive(Clone, Debug)]
pub struct CommitNotifier {
    /// `None` if the commits happen on other nodes.
    signal: Option<CommitSignal>,
    /// The counter of the commit signal. Only the notifying thread sends, and each feed holds a
    /// receiver.
    sender: watch::Sender<u64>,
    /// Whether the notifying thread runs. It is started and decides to exit under this lock, so no
    /// feed is left without it.
    is_running: Arc<Mutex<bool>>,
}

impl CommitNotifier {
    /// For the database of `signal`.
    pub fn new(signal: CommitSignal) -> Self {
        CommitNotifier { signal: Some(signal), ..CommitNotifier::polling() }
    }

    /// For feeds over several groups. No signal reports their commits, so the feeds are woken regularly.
    pub fn polling() -> Self {
        CommitNotifier { signal: None, sender: watch::Sender::new(0), is_running: Arc::default() }
    }

    /// Returns a receiver that changes after every commit from now on.
    pub fn subscribe(&self) -> Result<watch::Receiver<u64>> {
        let receiver = self.sender.subscribe();
        let mut is_running = self.is_running.lock().unwrap_or_else(PoisonError::into_inner);
        if !*is_running {
            let notifier = self.clone();
            let last_seen = self.signal.as_ref().map_or(0, CommitSignal::version);
            let thread = std::thread::Builder::new().name("feeds".to_owned());
            thread.spawn(move || notifier.run(last_seen)).map_err(|error| {
                Error::new(Code::Unavailable, format!("cannot start a thread for feeds: {error}"))
            })?;
            *is_running = true;
        }
        Ok(receiver)
    }

    /// Waits for a commit after the one with the number `last_seen`, for a limited time. Returns the number of the
    /// newest one.
    #[allow(clippy::disallowed_methods)] // Servers use the real clock.
    fn wait_for_commit(&self, last_seen: u64) -> u64 {
        let Some(signal) = &self.signal else {
            std::thread::sleep(REMOTE_POLL_INTERVAL);
            return last_seen + 1;
        };
        signal.wait(last_seen, IDLE_CHECK_INTERVAL);
        signal.version()
    }

    fn run(&self, mut last_seen: u64) {
        loop {
            let latest = self.wait_for_commit(last_seen);
            if latest != last_seen {
                last_seen = latest;
                self.sender.send_replace(latest);
            }
            let mut is_running = self.is_running.lock().unwrap_or_else(PoisonError::into_inner);
            // A feed that subscribes after this check waits for the lock in `subscribe` and starts the next thread.
            if self.sender.receiver_count() == 0 {
                *is_running = false;
                return;
            }
        }
    }
}
