//! Sends requests with log entries to another node, one after the other.

use std::time::Duration;

use blockdb_proto::cluster as wire;
use blockdb_proto::cluster::peer_client::PeerClient;
use tokio::time::timeout;
use tonic::Status;
use tonic::transport::Channel;

use super::channels::OptionalNodeCertificate;
use super::streaming_call::{self, send_on_stream};

type AppendCallResult = Result<wire::AppendResponse, Status>;

/// The requests to one node.
#[derive(Default)]
pub(super) struct AppendClient {
    /// The open call that sends entries.
    open_call: CachedAppendCall,
}

type CachedAppendCall = streaming_call::CachedCall<wire::AppendRequest, wire::AppendResponse>;

impl AppendClient {
    /// Sends a request and returns the response. The call over `client` uses `certificate`.
    ///
    /// After a timeout, or if the caller is cancelled, the call ends. So a response never belongs to an earlier
    /// request.
    pub async fn send(
        &mut self,
        mut client: PeerClient<Channel>,
        certificate: OptionalNodeCertificate,
        request: wire::AppendRequest,
        time_limit: Duration,
    ) -> AppendCallResult {
        let start_call = move |requests| async move { client.append_each(requests).await };
        let call =
            Box::pin(send_on_stream(self.open_call.take(), certificate, request, start_call));
        let Ok((open_call, response)) = timeout(time_limit, call).await else {
            return Err(Status::deadline_exceeded("no response in time"));
        };
        self.open_call = open_call;
        response
    }
}
