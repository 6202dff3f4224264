//! The receiver of batches, as the forwarder sees it.

use std::time::Duration;

/// Receives the bodies of requests.
pub trait Destination: Send {
    /// Its name in logs, alerts and reports. It contains no secret.
    fn address(&self) -> &str;

    /// Sends one body, and waits for the response.
    fn send(&mut self, body: Vec<u8>) -> Outcome;
}

/// The result of one request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The destination has taken the request, which must not be repeated.
    Accepted {
        /// The number of events that it has discarded. It does not say which.
        rejected: u64,
        /// Its explanation or warning, which may be empty, and can quote the body.
        message: String,
    },
    /// The destination refuses this body, and may accept a part of it.
    Refused {
        /// The status of the response.
        status: u16,
        /// Its explanation, which can quote the body.
        message: String,
    },
    /// The destination has responded with an error that this body may have caused, or an outage.
    Erred {
        /// The status of the response.
        status: u16,
        /// Its explanation, which can quote the body.
        message: String,
    },
    /// The request has failed for a reason other than its body. The destination may have taken it nevertheless.
    Failed {
        /// The cause.
        reason: String,
        /// The explanation of the destination, which may be empty, and can quote the body.
        message: String,
        /// The pause that the destination has asked for.
        retry_after: Option<Duration>,
    },
}
