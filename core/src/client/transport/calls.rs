//! Makes one call on a transport: chooses its address, repeats it after temporary errors, and notes which nodes lead.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::metadata::MetadataMap;
use tonic::{Response, Status};

use super::{Act, Client, PAUSES, Repeat, Transport, is_passing};
use crate::client::reads::{GROUP, GROUP_LEADER, LEADER};
use crate::client::routes::Destination;
use crate::client::status::{error_of, is_unsent};
use crate::error::{Error, Reason, Result};

impl Transport {
    /// Makes a call that has to end at `deadline`, and waits for its response as [`ClientTransport::run_operation`]
    /// does. The other arguments are those of [`ClientTransport::call`].
    pub fn ask<T, F>(
        self: &Arc<Self>,
        deadline: Instant,
        repeat: Repeat,
        to: Destination,
        ask: impl Fn(Client) -> F + Send + Sync + 'static,
    ) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<Response<T>, Status>> + Send + 'static,
    {
        self.complete(|transport| async move { transport.call(deadline, repeat, &to, ask).await })
    }

    /// Makes a call that has to end at `deadline`. After a temporary error, the call is repeated at the next address
    /// until then, if `retry` allows it.
    pub async fn call<T, F>(
        &self,
        deadline: Instant,
        repeat: Repeat,
        to: &Destination,
        ask: impl Fn(Client) -> F + Send + Sync,
    ) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<Response<T>, Status>> + Send + 'static,
    {
        let answer = Arc::new(Mutex::new(None));
        self.attempt(deadline, repeat, to, &|client| {
            let asked = ask(client);
            let answer = answer.clone();
            Box::pin(async move {
                let (headers, given, _) = asked.await?.into_parts();
                *answer.lock() = Some(given);
                Ok(headers)
            })
        })
        .await?;
        Ok(answer.lock().take().expect("it has succeeded"))
    }

    /// [`Self::call`] without type parameters, so that it is compiled once. `send` stores its response itself, and
    /// returns the headers.
    async fn attempt(
        &self,
        deadline: Instant,
        repeat: Repeat,
        to: &Destination,
        ask: &(dyn Fn(Client) -> Act<Result<MetadataMap, Status>> + Send + Sync),
    ) -> Result<()> {
        self.check_open()?;
        let mut pause = PAUSES.after(None);
        let mut before: Option<Error> = None;
        loop {
            let (at, client) = self.next(to, Instant::now());
            let asked = ask(client.clone());
            let answered = match self.is_local() || repeat == Repeat::UntilSentWithoutLimit {
                // A local call may take as long as with an embedded database. Pings notice a process that does not
                // respond.
                true => Ok(asked.await),
                false => timeout_at(deadline, asked).await,
            };
            let (error, was_sent) = match answered {
                Ok(Ok(headers)) => {
                    self.note(to, &headers);
                    return Ok(());
                }
                Ok(Err(status)) => {
                    let error = error_of(&status);
                    // All nodes share an archive, and its outage outlasts a call.
                    if !is_passing(&error) || error.reason() == Some(Reason::ArchiveUnavailable) {
                        // A refusal such as `duplicate_key` depends on data that later reads must see.
                        self.note(to, status.metadata());
                        return Err(error);
                    }
                    (error, !is_unsent(&status))
                }
                Err(_) => {
                    self.avoid(at, to, Instant::now());
                    let error = self.too_late();
                    return Err(match before {
                        Some(before) => {
                            error.note(format!("an earlier attempt: {}", before.detail()))
                        }
                        None => error,
                    });
                }
            };
            // The error is temporary. Back off and try another node, if the policy allows it.
            self.avoid(at, to, Instant::now());
            match repeat {
                Repeat::Safe => {}
                Repeat::UntilSent | Repeat::UntilSentWithoutLimit if !was_sent => {}
                _ => return Err(error),
            }
            let ends = Instant::now() + pause;
            sleep(pause).await;
            // After `close`, a call that is repeated could not succeed any more.
            self.check_open()?;
            if ends >= deadline {
                return Err(error.note(format!("tried again for {} ms", self.timeout.as_millis())));
            }
            pause = PAUSES.after(Some(pause));
            before = Some(error);
        }
    }

    /// Makes one attempt of a call. Only for tasks of this transport's runtime.
    pub async fn ask_once<T, F>(
        &self,
        to: &Destination,
        ask: impl FnOnce(Client) -> F,
    ) -> Result<T, Status>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let (at, client) = self.next(to, Instant::now());
        let answer = ask(client.clone()).await;
        let answer = answer.inspect_err(|status| match is_passing(&error_of(status)) {
            true => self.avoid(at, to, Instant::now()),
            false => self.note(to, status.metadata()),
        })?;
        self.note(to, answer.metadata());
        Ok(answer.into_inner())
    }

    /// Stores the log position, the group and the leaders from the headers of a response.
    fn note(&self, to: &Destination, headers: &MetadataMap) {
        self.spread.note_seen(headers);
        if let Some(leader) = self.spread.node_in(headers, LEADER) {
            self.current.store(leader, Ordering::Relaxed);
        }
        if let Some(group) = headers.get(GROUP).and_then(|it| it.to_str().ok()?.parse().ok()) {
            self.routes.note(to, group, self.spread.node_in(headers, GROUP_LEADER));
        }
    }

    /// Returns the index and the client of the address for the next call.
    fn next(&self, to: &Destination, now: Instant) -> (usize, &Client) {
        match to.is_spread {
            true => {
                let at = self.spread.next(now);
                (at, &self.readers[at])
            }
            false => {
                let at = self.routes.leader(to).unwrap_or_else(|| self.at());
                (at, &self.clients[at])
            }
        }
    }

    /// Sends the next calls to another address, after a temporary error of the one with the index `node`.
    fn avoid(&self, at: usize, to: &Destination, now: Instant) {
        if to.is_spread {
            return self.spread.avoid(at, now);
        }
        self.routes.forget(to, at);
        self.move_on(at);
    }
}
