//! Operations that a server executes by their name. Their arguments are sent as a document, and the response is JSON.

use std::sync::Arc;

use blockdb_proto::v1;
use tokio::sync::Mutex;
use tonic::{Response, Streaming};

use crate::api::operation::Execution;
use crate::client::lanes::{Sent, WRITE};
use crate::client::routes::Destination;
use crate::client::status::{error_of, is_unknown_method};
use crate::client::transport::{Client, Repeat, Transport, broken};
use crate::client::{inside, wire};
use crate::error::{Code, Error, Result};
use crate::host::suspension;

/// Executes an operation on the server.
pub fn perform(transport: &Arc<Transport>, execution: &dyn Execution) -> Result<()> {
    let facts = execution.facts();
    let request = v1::PerformRequest {
        operation: execution.path(),
        arguments: Some(wire::document(&execution.arguments()?)),
    };
    let repeat = if facts.can_repeat { Repeat::Safe } else { Repeat::UntilSent };
    // The deadline applies to the whole response, unless the operation reports its progress.
    let is_whole = !facts.reports_progress;
    let is_of_node = facts.is_of_node;
    let collection = execution.collection().filter(|_| !is_of_node);
    let to = collection.map_or(Destination::CURRENT, |name| transport.leader_of(name));
    let write = facts.writes.then(|| (transport.writes.clone(), suspension::stop_flag()));
    let begun = transport.ask(transport.deadline(), repeat, to, move |mut client: Client| {
        let mut request = inside::request(request.clone());
        // After any error the write counts as cancelled, which does no harm if the server has ended it.
        let sent = write.as_ref().map(|(writes, is_cancelled)| writes.begin(is_cancelled.clone()));
        let id = sent.as_ref().map(|sent| format!("{:x}.{:x}", sent.client, sent.number));
        if let Some(id) = id.and_then(|id| id.parse().ok()) {
            request.metadata_mut().insert(WRITE, id);
        }
        async move {
            let answer = match is_of_node {
                true => client.perform_on_node(request).await,
                false => client.perform(request).await,
            };
            let answer = match answer {
                Err(status) if is_unknown_method(&status) => return Ok(Response::new(None)),
                answer => answer?,
            };
            let (metadata, mut parts, extensions) = answer.into_parts();
            let mut json = String::new();
            while is_whole && let Some(part) = parts.message().await? {
                json.push_str(&part.answer);
            }
            Ok(Response::from_parts(metadata, Some((json, parts, sent)), extensions))
        }
    })?;
    let Some((mut json, parts, sent)) = begun else {
        let detail = format!(
            "the server is older than this client and cannot execute {}; upgrade the server first",
            facts.name
        );
        return Err(Error::new(Code::Unsupported, detail));
    };
    if !is_whole {
        json = follow(transport, execution, parts)?;
    }
    sent.into_iter().for_each(Sent::end);
    if json.is_empty() {
        return Err(broken("the response"));
    }
    execution.answered(&json)
}

/// Reports the progress of an operation to the caller, and returns the response.
fn follow(
    transport: &Transport,
    execution: &dyn Execution,
    parts: Streaming<v1::PerformResponse>,
) -> Result<String> {
    let control = execution.control();
    let mut json = String::new();
    let parts = Arc::new(Mutex::new(parts));
    loop {
        let next = parts.clone();
        let part = transport.wait(async move { next.lock().await.message().await });
        let Some(part) = part.map_err(|status| error_of(&status))? else { return Ok(json) };
        json.push_str(&part.answer);
        if part.total > 0 {
            (control.progress)(part.done, part.total);
        }
        if control.is_stopped() {
            let detail = "the caller stopped the operation; the server has stopped it too";
            return Err(Error::new(Code::Unavailable, detail));
        }
    }
}
