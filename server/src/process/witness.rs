//! Runs a [`Witness`] as a process, with the log and the signals of a server.

use std::time::Duration;

use blockdb::Result;
use blockdb::unstable::system::Host;
use blockdb_audit::witness::{Witness, WitnessOptions};
use tokio::time::{MissedTickBehavior, interval};

use super::run_on_new_runtime;
use super::signals::{SignalAction, Signals};
use crate::config::LogSettings;

/// How often the file with the verifier keys of the accepted logs is checked for changes.
const RELOAD_INTERVAL: Duration = Duration::from_secs(3);

/// Runs a witness until a signal ends the process.
pub fn run(options: &WitnessOptions) -> Result<()> {
    run_on_new_runtime(&LogSettings::default(), async |_| {
        let mut signals = Signals::new()?;
        let mut witness = Witness::start(options, &Host::real()).await?;
        let name = witness.verifier_keys()[0].name().to_owned();
        tracing::info!(name, address = %witness.address(), "the witness is ready");
        let mut reload_timer = interval(RELOAD_INTERVAL);
        reload_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                signal = signals.next() => match signal {
                    SignalAction::Shutdown => return Ok(()),
                    SignalAction::Reload => witness.reload(),
                },
                _ = reload_timer.tick() => witness.reload(),
            }
        }
    })
}
