//! The server's log: events with fields, written to standard error as text or as one JSON object per line. It never
//! contains documents. It contains request paths, and with them record keys, at level `debug` and for failed requests.

#[cfg(feature = "otel")]
pub mod traces;

use blockdb::unstable::system::set_warning_handler;
use blockdb::{Error, Result};
use tracing_subscriber::layer::{Layered, SubscriberExt};
use tracing_subscriber::reload::{self, Handle};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, Registry};

use crate::config::{LogFormat, LogSettings};

type FilteredRegistry = Layered<reload::Layer<EnvFilter, Registry>, Registry>;
type OutputLayer = Box<dyn Layer<FilteredRegistry> + Send + Sync>;

/// The log of this process.
pub struct LogHandle {
    filter: Handle<EnvFilter, Registry>,
    #[cfg(feature = "otel")]
    _traces: Option<traces::TraceExporter>,
}

impl LogHandle {
    /// Starts logging. Call it once per process, inside the server's runtime.
    pub fn start(settings: &LogSettings) -> Result<LogHandle> {
        let (filter, handle) = reload::Layer::new(settings.filter()?);
        let output = tracing_subscriber::fmt::layer().with_writer(std::io::stderr);
        let output = match settings.format {
            LogFormat::Text => output.with_target(false).boxed(),
            LogFormat::Json => output.json().flatten_event(true).boxed(),
        };
        #[cfg_attr(not(feature = "otel"), expect(unused_mut, reason = "lines alone"))]
        let mut layers: Vec<OutputLayer> = vec![output];
        #[cfg(feature = "otel")]
        let traces = match settings.traces.is_empty() {
            true => None,
            false => Some(traces::TraceExporter::start(&settings.traces)?),
        };
        #[cfg(feature = "otel")]
        layers.extend(traces.as_ref().map(traces::TraceExporter::layer));
        tracing_subscriber::registry()
            .with(filter)
            .with(layers)
            .try_init()
            .map_err(|_| Error::invalid("this process already has a log"))?;
        set_warning_handler(|message| tracing::warn!("{message}"));
        // Log panics too, in the format of the log.
        std::panic::set_hook(Box::new(|panic| {
            let place = panic.location().map(ToString::to_string);
            let message = panic.payload_as_str().unwrap_or("without a message");
            tracing::error!(place, "a defect: {message}");
        }));
        Ok(LogHandle {
            filter: handle,
            #[cfg(feature = "otel")]
            _traces: traces,
        })
    }

    /// Changes the filter at run time.
    pub fn reload_filter(&self, settings: &LogSettings) -> Result<()> {
        let filter = settings.filter()?;
        self.filter.reload(filter).map_err(|error| Error::invalid(error.to_string()))
    }
}
