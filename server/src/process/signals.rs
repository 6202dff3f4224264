//! Signals of the operating system: SIGTERM, SIGINT and Ctrl-C end the process, SIGHUP reloads the configuration. On
//! Windows, Ctrl-Break, a closed console, a shutdown and the service manager end it too, and no signal reloads the
//! configuration.

#[cfg(windows)]
use std::time::Duration;

use blockdb::{Code, Error, Result};
#[cfg(windows)]
use tokio::{sync::Notify, time::Instant};

/// What a signal asks the process to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignalAction {
    /// Shut down.
    Shutdown,
    /// Read the configuration again.
    #[cfg_attr(not(unix), expect(dead_code, reason = "only Unix has a signal for this"))]
    Reload,
}

fn not_installed(error: std::io::Error) -> Error {
    Error::new(Code::Unavailable, format!("cannot install a signal handler: {error}"))
}

/// The signals that the process handles.
#[cfg(unix)]
pub struct Signals {
    /// SIGTERM and SIGINT.
    shutdown_signals: [tokio::signal::unix::Signal; 2],
    reload: tokio::signal::unix::Signal,
}

#[cfg(unix)]
impl Signals {
    /// Installs the handlers.
    pub fn new() -> Result<Self> {
        use tokio::signal::unix::{SignalKind, signal};
        let listen = |kind| signal(kind).map_err(not_installed);
        Ok(Signals {
            shutdown_signals: [listen(SignalKind::terminate())?, listen(SignalKind::interrupt())?],
            reload: listen(SignalKind::hangup())?,
        })
    }

    /// Waits for the next signal.
    pub async fn next(&mut self) -> SignalAction {
        let [terminate, interrupt] = &mut self.shutdown_signals;
        tokio::select! {
            _ = terminate.recv() => SignalAction::Shutdown,
            _ = interrupt.recv() => SignalAction::Shutdown,
            _ = self.reload.recv() => SignalAction::Reload,
        }
    }
}

/// Windows ends a process 5 seconds after its console was closed. Running calls get this part of that time.
#[cfg(windows)]
const CALLS_END_WITHIN: Duration = Duration::from_secs(2);

/// Set when the service manager stops the process.
#[cfg(windows)]
static STOPPED: Notify = Notify::const_new();

/// Answers the service manager of Windows, if it has started this process. Keep the result until the server has ended.
#[cfg(windows)]
pub fn begin_windows_service() -> Option<blockdb_windows::Service> {
    blockdb_windows::Service::begin(|| STOPPED.notify_one())
}

/// The signals that the process handles.
#[cfg(windows)]
pub struct Signals {
    interrupt: tokio::signal::windows::CtrlC,
    interrupt_hard: tokio::signal::windows::CtrlBreak,
    close: tokio::signal::windows::CtrlClose,
    shutdown: tokio::signal::windows::CtrlShutdown,
    /// When to ask for the end a second time, which ends running calls.
    ends_calls: Option<Instant>,
}

#[cfg(windows)]
impl Signals {
    /// Installs the handlers.
    pub fn new() -> Result<Self> {
        use tokio::signal::windows::{ctrl_break, ctrl_c, ctrl_close, ctrl_shutdown};
        Ok(Signals {
            interrupt: ctrl_c().map_err(not_installed)?,
            interrupt_hard: ctrl_break().map_err(not_installed)?,
            close: ctrl_close().map_err(not_installed)?,
            shutdown: ctrl_shutdown().map_err(not_installed)?,
            ends_calls: None,
        })
    }

    /// Waits for the next signal.
    pub async fn next(&mut self) -> SignalAction {
        let ends_calls = self.ends_calls;
        // Completes when it is time for the second shutdown request, which ends running calls.
        let second = async {
            match ends_calls {
                Some(time) => tokio::time::sleep_until(time).await,
                None => std::future::pending().await,
            }
        };
        self.ends_calls = tokio::select! {
            _ = self.interrupt.recv() => None,
            _ = self.interrupt_hard.recv() => None,
            _ = self.close.recv() => Some(Instant::now() + CALLS_END_WITHIN),
            _ = self.shutdown.recv() => Some(Instant::now() + CALLS_END_WITHIN),
            () = STOPPED.notified() => None,
            () = second => None,
        };
        SignalAction::Shutdown
    }
}
