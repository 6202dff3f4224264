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
const SERVICE_NAME: &str = "";
/// How long the manager waits for a process that is stopping.
const STOP_WAIT_HINT: Duration = Duration::from_secs(60);

/// The thread of the system that runs [`main`] takes this.
static STARTUP_STATE: Mutex<Option<StartupState>> = Mutex::new(None);

struct StartupState {
    /// Begins the shutdown. It runs in the handler that the service manager calls.
    stop: Box<dyn Fn() + Send>,
    /// Lets `Service::begin` return. If it is dropped without a message, the process is not a
    /// service.
    running_sender: Sender<()>,
    /// The handler and the `Service` send on this channel, and `report_status` receives.
    events: (Sender<ServiceEvent>, Receiver<ServiceEvent>),
}

#[derive(Debug)]
enum ServiceEvent {
    StopRequested,
    Stopped,
}

/// A running service. Drop it when the work has ended. If the manager has not asked for the end, it takes the end of the
/// process for a failure, and can start it again.
#[derive(Debug)]
pub struct Service {
    /// Set by the handler before it calls `stop`. Only then does `drop` report a regular end.
    is_stop_requested: Arc<AtomicBool>,
    /// Sends `ServiceEvent::Stopped` to `report_status`.
    event_sender: Sender<ServiceEvent>,
    /// The thread that is connected to the service manager. `drop` joins it after a regular end.
    dispatcher: Option<JoinHandle<()>>,
}

impl Service {
    /// Reports to the service manager that this process runs. The manager calls `stop` to end it. Returns `None` if something
    /// else has started the process.
    pub fn begin(stop: impl Fn() + Send + 'static) -> Option<Service> {
        let (running_sender, running_receiver) = channel();
        let events = channel();
        let is_stop_requested = Arc::new(AtomicBool::new(false));
        let sender = events.0.clone();
        let stop_flag = is_stop_requested.clone();
        let stop = Box::new(move || {
            stop_flag.store(true, Ordering::Release);
            stop();
        });
        *STARTUP_STATE.lock().unwrap_or_else(PoisonError::into_inner) =
            Some(StartupState { stop, running_sender, events });
        let dispatcher = std::thread::spawn(|| {
            // This fails immediately if there is no manager. Otherwise it returns when the service has stopped.
            let _ = service_dispatcher::start(SERVICE_NAME, system_main);
            drop(STARTUP_STATE.lock().unwrap_or_else(PoisonError::into_inner).take());
        });
        running_receiver.recv().ok()?;
        Some(Service { is_stop_requested, event_sender: sender, dispatcher: Some(dispatcher) })
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        if self.is_stop_requested.load(Ordering::Acquire)
            && self.event_sender.send(ServiceEvent::Stopped).is_ok()
            && let Some(dispatcher) = self.dispatcher.take()
        {
            // The thread does not panic.
            let _ = dispatcher.join();
        }
    }
}

define_windows_service!(system_main, main);

fn main(_: Vec<OsString>) {
    let startup_state = STARTUP_STATE.lock().unwrap_or_else(PoisonError::into_inner).take();
    if let Some(startup_state) = startup_state {
        // If the manager cannot be reached, the process continues without it.
        let _ = report_status(startup_state);
    }
}

fn report_status(startup_state: StartupState) -> Result<()> {
    let StartupState { stop, running_sender, events: (sender, events) } = startup_state;
    let status_handle = register(SERVICE_NAME, move |control| match control {
        ServiceControl::Stop | ServiceControl::Shutdown => {
            stop();
            // The receiver may have ended already.
            let _ = sender.send(ServiceEvent::StopRequested);
            ServiceControlHandlerResult::NoError
        }
        ServiceControl::Interrogate => ServiceControlHandlerResult::NoError,
        _ => ServiceControlHandlerResult::NotImplemented,
    })?;
    let accepted_controls = ServiceControlAccept::STOP | ServiceControlAccept::SHUTDOWN;
    status_handle.set_service_status(service_status(
        ServiceState::Running,
        accepted_controls,
        Duration::ZERO,
    ))?;
    // The caller waits for this.
    let _ = running_sender.send(());
    let no_controls = ServiceControlAccept::empty();
    for event in events {
        match event {
            ServiceEvent::StopRequested => {
                let stopping =
                    service_status(ServiceState::StopPending, no_controls, STOP_WAIT_HINT);
                status_handle.set_service_status(stopping)?;
            }
            ServiceEvent::Stopped => break,
        }
    }
    status_handle.set_service_status(service_status(
        ServiceState::Stopped,
        no_controls,
        Duration::ZERO,
    ))
}

fn service_status(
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
