//! Sends requests with log entries to another node, one after the other.
//!
//! openraft stops waiting for a heartbeat after a while. Its request must not be cancelled then. The other node would find
//! one cancelled request for each heartbeat after a pause of its process, and close the connection because of their
//! number. So a request goes on without its caller, and the next one waits for its end.

use std::pin::Pin;
use std::time::Duration;

use blockdb_proto::cluster as wire;
use blockdb_proto::cluster::peer_client::PeerClient;
use parking_lot::Mutex;
use tokio::time::timeout;
use tonic::Status;
use tonic::transport::Channel;

use super::channels::Certificates;
use super::dialogue::{self, exchange};

type Answer = Result<wire::AppendResponse, Status>;

/// The requests to one node.
#[derive(Default)]
pub(super) struct AppendCalls {
    /// The open call that sends entries.
    open: Open,
    /// The last request, if its caller has stopped waiting. It has taken the open call. The lock makes this type `Sync`.
    running: Mutex<Option<Running>>,
}

type Open = dialogue::Open<wire::AppendRequest, wire::AppendResponse>;
type Running = Pin<Box<dyn Future<Output = (Open, Answer)> + Send>>;

impl AppendCalls {
    /// Sends a request and returns the response. Before that, waits for the end of the last request. The call over `client`
    /// uses `certificates`.
    pub async fn send(
        &mut self,
        mut client: PeerClient<Channel>,
        certificates: Certificates,
        request: wire::AppendRequest,
        within: Duration,
    ) -> Answer {
        let answer = timeout(within, async {
            self.finish().await;
            let begin = move |requests| async move { client.append_each(requests).await };
            let running = exchange(self.open.take(), certificates, request, begin);
            *self.running.get_mut() = Some(Box::pin(running));
            self.finish().await.unwrap_or_else(|| Err(Status::internal("the request is gone")))
        });
        match answer.await {
            Ok(answer) => answer,
            Err(_) => {
                // The other node may never answer. Cancel the request, so that the next one uses a new call.
                *self.running.get_mut() = None;
                Err(Status::deadline_exceeded("no response in time"))
            }
        }
    }

    /// Waits for the end of the running request, if there is one.
    async fn finish(&mut self) -> Option<Answer> {
        let running = self.running.get_mut();
        let (open, answer) = running.as_mut()?.await;
        *running = None;
        self.open = open;
        Some(answer)
    }
}
