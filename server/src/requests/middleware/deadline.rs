//! The deadline of a gRPC call, from its `grpc-timeout` header (gRPC over HTTP/2, "Timeout").

use std::future::Future;
use std::time::Duration;

use axum::http::HeaderMap;
use blockdb::unstable::text::duration::{self, DurationUnit};
use tokio::time::{Instant, timeout_at};

use super::classification::{Protocol, RequestClass};

/// By how much the wait for a lock may exceed the deadline.
const GRACE_MS: u64 = 100;
/// The units of the header `grpc-timeout` (gRPC over HTTP/2, "Requests").
const UNITS: [DurationUnit; 6] = [
    ("H", Duration::from_secs(3600)),
    ("M", Duration::from_secs(60)),
    ("S", Duration::from_secs(1)),
    ("m", Duration::from_millis(1)),
    ("u", Duration::from_micros(1)),
    ("n", Duration::from_nanos(1)),
];

tokio::task_local! {
    /// The deadline of the call that the current task handles.
    static DEADLINE: Instant;
}

/// Parses the header `grpc-timeout`. Returns `None` for HTTP, and if the header is missing or invalid.
pub fn parse_timeout(class: &RequestClass, headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get("grpc-timeout").filter(|_| class.protocol == Protocol::Grpc)?;
    let text = text.to_str().ok()?;
    // The protocol allows eight digits and the unit.
    duration::parse_duration(text, &UNITS).filter(|_| text.len() <= 9)
}

/// Runs `handler` until `deadline`; returns `None` if it is not finished by then. Database calls inside it can read
/// the remaining time with [`max_lock_wait_ms`].
pub async fn run_until<F: Future>(deadline: Instant, handler: F) -> Option<F::Output> {
    timeout_at(deadline, DEADLINE.scope(deadline, handler)).await.ok()
}

/// How long the current call may wait for locks, in milliseconds: until its deadline and a little longer, so that the
/// client gets the status of the deadline and not that of the lock. `u64::MAX` without a deadline.
pub fn max_lock_wait_ms() -> u64 {
    let remaining = |deadline: &Instant| deadline.saturating_duration_since(Instant::now());
    DEADLINE
        .try_with(remaining)
        .map_or(u64::MAX, |remaining| remaining.as_millis() as u64 + GRACE_MS)
}

#[cfg(test)]
mod tests {
    use axum::http::{HeaderValue, Method};

    use super::*;

    #[test]
    fn a_timeout_has_at_most_eight_digits_and_a_unit() {
        let parse = |content_type: &'static str, timeout: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert("content-type", HeaderValue::from_static(content_type));
            headers.insert("grpc-timeout", HeaderValue::from_static(timeout));
            parse_timeout(
                &RequestClass::classify(&Method::POST, "/blockdb.v1.BlockDB/Get", &headers),
                &headers,
            )
        };
        for (text, expected) in [
            ("300m", Some(Duration::from_millis(300))),
            ("2S", Some(Duration::from_secs(2))),
            ("1H", Some(Duration::from_secs(3600))),
            ("99999999n", Some(Duration::from_nanos(99_999_999))),
            ("123456789n", None),
            ("5", None),
            ("m", None),
            ("", None),
            ("5s", None),
        ] {
            assert_eq!(parse("application/grpc", text), expected, "{text:?}");
        }
        assert_eq!(parse("application/json", "300m"), None);
    }
}
