//! Requests between nodes that are not part of Raft.

use std::time::Duration;

use blockdb_proto::cluster as wire;
use blockdb_proto::cluster::peer_client::PeerClient;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::client::PeerConnection;
use super::convert;
use super::streaming_call::send_on_stream;
use crate::collection::CollectionId;
use crate::database::leader_forwarding::SealPoint;
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::raft::leader::leases::ReadLease;
use crate::raft::leader::read_index::VoterAck;

/// Time limit for getting the newest entry from the leader. A read waits for this response. In a slow network, the
/// leader needs about a second to confirm its leadership.
const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(3);
/// Time limit for all other requests. Some of them need a write.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

fn unavailable_error(detail: impl Into<String>) -> Error {
    Error::new(Code::Unavailable, detail)
}

impl PeerConnection {
    async fn unary_call<Q, A>(
        &self,
        message: Q,
        send: impl AsyncFnOnce(PeerClient<Channel>, Request<Q>) -> Result<Response<A>, Status>,
    ) -> Result<A> {
        let mut request = Request::new(message);
        request.set_timeout(RESPONSE_TIMEOUT);
        let client = self.client().map_err(|error| unavailable_error(error.to_string()))?;
        let response = send(client, request).await;
        response.map(Response::into_inner).map_err(|status| unavailable_error(status.message()))
    }

    fn target(&self) -> Option<wire::Target> {
        Some(convert::to_wire_target(self.recipient()))
    }

    /// Asks the peer for the newest entry that it has applied. The node must be the leader.
    pub async fn read_index(&mut self, ack: Option<VoterAck>) -> Result<u64> {
        Ok(self.request_read_index(ack, 0).await?.applied)
    }

    /// Asks the peer for a lease of this `length`. The node must be the leader.
    pub async fn request_lease(
        &mut self,
        ack: VoterAck,
        length: Duration,
    ) -> Result<Option<ReadLease>> {
        let response = self.request_read_index(Some(ack), length.as_millis() as u64).await?;
        let decode_lease = |wire::Lease { term, from: start_index, length_ms }| ReadLease {
            term,
            start_index,
            duration: Duration::from_millis(length_ms),
        };
        Ok(response.lease.map(decode_lease))
    }

    async fn request_read_index(
        &mut self,
        ack: Option<VoterAck>,
        lease_ms: u64,
    ) -> Result<wire::LatestResponse> {
        // The term of this node's newest vote is included, so that the leader need not ask for it.
        let ack = ack.map(|VoterAck { node, term }| wire::Support { node, term });
        let message = wire::LatestRequest { target: self.target(), support: ack, lease_ms };
        let mut client = self.client().map_err(|error| unavailable_error(error.to_string()))?;
        let start_call = move |requests| async move { client.latest_each(requests).await };
        // If the caller is cancelled, the call ends. So a response never belongs to an earlier request.
        let certificate = self.certificate.load_full();
        let call = send_on_stream(self.read_index_call.take(), certificate, message, start_call);
        let (open_call, response) = timeout(READ_INDEX_TIMEOUT, call)
            .await
            .map_err(|_| unavailable_error("the leader has not responded in time"))?;
        self.read_index_call = open_call;
        response.map_err(|status| unavailable_error(status.message()))
    }

    /// Asks the peer to store an event of `user` in the audit log. The node must be the leader.
    pub async fn store_audit_event(&self, event: Document, user: Option<&str>) -> Result<()> {
        let target = self.target();
        let user = user.map(str::to_owned);
        // The protocol calls this request `Note`.
        let message = wire::NoteRequest { target, event: event.into_bytes(), user };
        let call = self.unary_call(message, async |mut client, it| client.note(it).await);
        call.await.map(drop)
    }

    /// Asks the peer to end the blocks of all collections. The node must be the leader.
    pub async fn seal_all_collections(&self) -> Result<SealPoint> {
        let message = wire::EndBlocksRequest { target: self.target() };
        let call = self.unary_call(message, async |mut client, it| client.end_blocks(it).await);
        let wire::EndBlocksResponse { applied, time_us, ends } = call.await?;
        let decode_end = |ledger_end: wire::LedgerEnd| {
            let id = <[u8; 16]>::try_from(&ledger_end.collection[..]);
            let id =
                id.map_err(|_| unavailable_error("the leader sent an invalid collection id"))?;
            Ok((CollectionId(id), ledger_end.end))
        };
        Ok(SealPoint {
            applied_index: applied,
            time_us,
            end_seqs: ends.into_iter().map(decode_end).collect::<Result<_>>()?,
        })
    }

    /// Asks the peer to sign all logs. The node must be the leader. Returns the last entry that belongs to this.
    pub async fn sign_logs(&self) -> Result<u64> {
        let message = wire::SignLogsRequest { target: self.target() };
        let call = self.unary_call(message, async |mut client, it| client.sign_logs(it).await);
        Ok(call.await?.applied)
    }

    /// Returns the collections whose ledgers on the peer differ from those that end at `ends`, and the condition of
    /// this node. Fails with `unsupported` if its version is too old.
    pub async fn compare_ledgers(
        &self,
        ends: Vec<wire::LedgerEnd>,
    ) -> Result<wire::CompareResponse> {
        let message = wire::CompareRequest { target: self.target(), ends };
        let response =
            self.unary_call(message, async |mut client, it| client.compare(it).await).await?;
        self.versions.record(self.recipient().node.node_id, &response)?;
        Ok(response)
    }

    /// Asks the peer to transfer the leadership to `node`. The node must be the leader.
    pub async fn request_leadership(&self, node: u64) -> Result<()> {
        let message = wire::WantLeadRequest { target: self.target(), node };
        let call = self.unary_call(message, async |mut client, it| client.want_lead(it).await);
        call.await.map(drop)
    }
}
