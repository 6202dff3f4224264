//! Sends requests with log entries to another node, one after the other.

use std::time::Duration;

use blockdb_proto::cluster as wire;
use blockdb_proto::cluster::peer_client::PeerClient;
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
}

type Open = dialogue::Open<wire::AppendRequest, wire::AppendResponse>;

impl AppendCalls {
    /// Sends a request and returns the response. The call over `client` uses `certificates`.
    ///
    /// After a timeout, or if the caller is cancelled, the call ends. So a response never belongs to an earlier
    /// request.
    pub async fn send(
        &mut self,
        mut client: PeerClient<Channel>,
        certificates: Certificates,
        request: wire::AppendRequest,
        within: Duration,
    ) -> Answer {
        let begin = move |requests| async move { client.append_each(requests).await };
        let exchanged = Box::pin(exchange(self.open.take(), certificates, request, begin));
        let Ok((open, answer)) = timeout(within, exchanged).await else {
            return Err(Status::deadline_exceeded("no response in time"));
        };
        self.open = open;
        answer
    }
}
