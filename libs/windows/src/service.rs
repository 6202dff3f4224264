//! A process that the service manager of Windows has started. The manager expects an answer within 30 seconds, and a report
//! when the process has stopped. Otherwise it takes the process for a failed one.

use std::ffi::OsString;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use windows_service::service::{
    ServiceControl, ServiceControlAccept, ServiceExitCode, ServiceState, ServiceStatus, ServiceType,
};
use windows_service::service_control_handler::{ServiceControlHandlerResult, register};
use windows_service::{Result, define_windows_service, service_dispatcher};

/// The manager ignores the name, because the process has only one service.
const NAME: &str = "";
/// How long the manager waits for a process that is stopping.
const STOPS_WITHIN: Duration = Duration::from_secs(60);

/// The thread of the system that runs [`main`] takes this.
static STARTED: Mutex<Option<Started>> = Mutex::new(None);

struct Started {
    /// Begins the shutdown. It runs in the handler that the service manager calls.
    stop: Box<dyn Fn() + Send>,
    /// Lets `Service::begin` return. If it is dropped without a message, the process is not a
    /// service.
    is_running: Sender<()>,
    /// The handler and the `Service` send on this channel, and `report` receives.
    events: (Sender<Event>, Receiver<Event>),
}

#[derive(Debug)]
enum Event {
    Asked,
    Ended,
}

/// A running service. Drop it when the work has ended. If the manager has not asked for the end, it takes the end of the
/// process for a failure, and can start it again.
#[derive(Debug)]
pub struct Service {
    /// Set by the handler before it calls `stop`. Only then does `drop` report a regular end.
    is_asked: Arc<AtomicBool>,
    /// Sends `Event::Ended` to `report`.
    events: Sender<Event>,
    /// The thread that is connected to the service manager. `drop` joins it after a regular end.
    dispatcher: Option<JoinHandle<()>>,
}

impl Service {
    /// Reports to the service manager that this process runs. The manager calls `stop` to end it. Returns `None` if something
    /// else has started the process.
    pub fn begin(stop: impl Fn() + Send + 'static) -> Option<Service> {
        let (is_running, runs) = channel();
        let events = channel();
        let is_asked = Arc::new(AtomicBool::new(false));
        let sender = events.0.clone();
        let asked = is_asked.clone();
        let stop = Box::new(move || {
            asked.store(true, Ordering::Release);
            stop();
        });
        *STARTED.lock().unwrap_or_else(PoisonError::into_inner) =
            Some(Started { stop, is_running, events });
        let dispatcher = std::thread::spawn(|| {
            // This fails immediately if there is no manager. Otherwise it returns when the service has stopped.
            let _ = service_dispatcher::start(NAME, system_main);
            drop(STARTED.lock().unwrap_or_else(PoisonError::into_inner).take());
        });
        runs.recv().ok()?;
        Some(Service { is_asked, events: sender, dispatcher: Some(dispatcher) })
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        if self.is_asked.load(Ordering::Acquire)
            && self.events.send(Event::Ended).is_ok()
            && let Some(dispatcher) = self.dispatcher.take()
        {
            // The thread does not panic.
            let _ = dispatcher.join();
        }
    }
}

define_windows_service!(system_main, main);

fn main(_: Vec<OsString>) {
    let started = STARTED.lock().unwrap_or_else(PoisonError::into_inner).take();
    if let Some(started) = started {
        // If the manager cannot be reached, the process continues without it.
        let _ = report(started);
    }
}

fn report(started: Started) -> Result<()> {
    let Started { stop, is_running, events: (sender, events) } = started;
    let status = register(NAME, move |control| match control {
        ServiceControl::Stop | ServiceControl::Shutdown => {
            stop();
            // The receiver may have ended already.
            let _ = sender.send(Event::Asked);
            ServiceControlHandlerResult::NoError
        }
        ServiceControl::Interrogate => ServiceControlHandlerResult::NoError,
        _ => ServiceControlHandlerResult::NotImplemented,
    })?;
    let accepted = ServiceControlAccept::STOP | ServiceControlAccept::SHUTDOWN;
    status.set_service_status(in_state(ServiceState::Running, accepted, Duration::ZERO))?;
    // The caller waits for this.
    let _ = is_running.send(());
    let nothing = ServiceControlAccept::empty();
    for event in events {
        match event {
            Event::Asked => {
                let stopping = in_state(ServiceState::StopPending, nothing, STOPS_WITHIN);
                status.set_service_status(stopping)?;
            }
            Event::Ended => break,
        }
    }
    status.set_service_status(in_state(ServiceState::Stopped, nothing, Duration::ZERO))
}

fn in_state(
    current_state: ServiceState,
    controls_accepted: ServiceControlAccept,
    wait_hint: Duration,
) -> ServiceStatus {
    ServiceStatus {
        service_type: ServiceType::OWN_PROCESS,
        current_state,
        controls_accepted,
        exit_code: ServiceExitCode::Win32(0),
        checkpoint: 0,
        wait_hint,
        process_id: None,
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_process_that_a_user_has_started_is_not_a_service() {
        assert!(super::Service::begin(|| {}).is_none());
    }
}
