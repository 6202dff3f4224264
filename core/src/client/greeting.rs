//! The first call of a client. It checks that a server responds, and waits for a server that is starting, or for a
//! cluster that elects its leader.

use std::sync::Arc;
use std::time::Duration;

use blockdb_proto::v1;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use crate::client::routes::Destination;
use crate::client::status::{error_of, is_lasting, is_of_server, is_unknown_method};
use crate::client::transport::{Client, Transport, is_passing};
use crate::error::{Code, Error, Result};

/// Pause after all addresses have failed.
const LOOK_AGAIN: Duration = Duration::from_millis(200);
/// Time limit for one of several addresses. A node responds within 8 seconds, also if its cluster elects no leader.
const ANSWERED_WITHIN: Duration = Duration::from_secs(10);

/// A request that every user may make. The result is empty, because no collection's name begins with `~`.
pub fn greeting() -> v1::ListCollectionsRequest {
    v1::ListCollectionsRequest { prefix: "~".to_owned(), ..Default::default() }
}

/// Probes the addresses of `transport` one by one until one responds, at most for the timeout of a call. If the client
/// does not need the leader of a cluster, any response of a node is enough. An address where no server listens is
/// reported after `startup_timeout`.
pub fn greet(
    transport: &Arc<Transport>,
    needs_leader: bool,
    starts_within: Duration,
) -> Result<()> {
    let count = transport.addresses();
    let begun = transport.now();
    let deadline = transport.deadline();
    let mut reason = None;
    let mut hopeless = 0;
    for greeting in 1.. {
        let at = transport.at();
        let now = transport.now();
        let until = if count > 1 { deadline.min(now + ANSWERED_WITHIN) } else { deadline };
        let Some(greeted) = ask(transport, until) else {
            if until == deadline {
                break;
            }
            transport.move_on(at);
            continue;
        };
        let Err(status) = greeted else { return Ok(()) };
        let error = error_of(&status);
        let is_answer = is_of_server(&status);
        if !is_passing(&error) {
            return Err(error);
        }
        if is_answer && !needs_leader {
            return Ok(());
        }
        // Count the addresses in a row where waiting does not help.
        let waits = now - begun < starts_within;
        let can_pass = (is_answer && count > 1) || (waits && !is_lasting(&status));
        hopeless = if can_pass { 0 } else { hopeless + 1 };
        // The response of a server explains more than a failed connection to another address.
        if is_answer || !matches!(reason, Some((true, _))) {
            reason = Some((is_answer, error));
        }
        let has_asked_all = greeting % count == 0;
        if hopeless == count || (has_asked_all && transport.now() + LOOK_AGAIN >= deadline) {
            break;
        }
        if has_asked_all {
            transport.pause(LOOK_AGAIN);
        }
    }
    Err(match reason {
        Some((_, error)) => error,
        None => {
            let detail =
                format!("no server responded within {} ms", transport.timeout().as_millis());
            Error::new(Code::Unavailable, detail)
        }
    })
}

/// Probes one address. Returns `None` if it does not respond before `deadline`.
fn ask(transport: &Arc<Transport>, deadline: Instant) -> Option<Result<(), Status>> {
    let asked = transport.clone();
    transport.wait(async move {
        let greeted = async {
            if !asked.is_spread() {
                let list =
                    |mut client: Client| async move { client.list_collections(greeting()).await };
                return asked.ask_once(&Destination::CURRENT, list).await.map(drop);
            }
            // A read that any node may serve, also if the cluster has no leader. Earlier versions do not know it.
            let get = |mut client: Client| async move {
                client.get_each(v1::GetEachRequest::default()).await
            };
            match asked.ask_once(&Destination::any(true), get).await {
                Err(status) if is_unknown_method(&status) => Ok(()),
                got => got.map(drop),
            }
        };
        timeout_at(deadline, greeted).await.ok()
    })
}
