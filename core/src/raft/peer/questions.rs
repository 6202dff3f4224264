//! Requests between nodes that are not part of Raft.

use std::time::Duration;

use blockdb_proto::cluster as wire;
use blockdb_proto::cluster::peer_client::PeerClient;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::client::Peer;
use super::convert;
use super::dialogue::{Open, exchange};
use crate::collection::CollectionId;
use crate::database::leader::CommonEnd;
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::raft::leading::leases::Lease;
use crate::raft::leading::rounds::Support;

/// Time limit for getting the newest entry from the leader. A read waits for this response. In a slow network, the
/// leader needs about a second to confirm its leadership.
const LATEST_WITHIN: Duration = Duration::from_secs(3);
/// Time limit for all other requests. Some of them need a write.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);

fn failed(what: impl Into<String>) -> Error {
    Error::new(Code::Unavailable, what)
}

/// The ReadIndex requests to a leader.
#[derive(Default)]
pub(super) struct ReadIndexCalls {
    open: Open<wire::LatestRequest, wire::LatestResponse>,
    /// Whether the leader runs an earlier version, which needs a call for each request.
    is_unknown: bool,
}

impl Peer {
    async fn ask<Q, A>(
        &self,
        question: Q,
        within: Duration,
        ask: impl AsyncFnOnce(PeerClient<Channel>, Request<Q>) -> Result<Response<A>, Status>,
    ) -> Result<A> {
        let mut request = Request::new(question);
        request.set_timeout(within);
        let client = self.client().map_err(|error| failed(error.to_string()))?;
        let answer = ask(client, request).await;
        answer.map(Response::into_inner).map_err(|status| failed(status.message()))
    }

    fn target(&self) -> Option<wire::Target> {
        Some(convert::target(self.recipient()))
    }

    /// Asks the peer for the newest entry that it has applied. The node must be the leader.
    pub async fn latest(&mut self, support: Option<Support>) -> Result<u64> {
        Ok(self.ask_latest(support, 0).await?.applied)
    }

    /// Asks the peer for a lease of this `length`. The node must be the leader. An earlier version grants none.
    pub async fn lease(&mut self, support: Support, length: Duration) -> Result<Option<Lease>> {
        let answer = self.ask_latest(Some(support), length.as_millis() as u64).await?;
        let lease = |wire::Lease { term, from, length_ms }| Lease {
            term,
            from,
            length: Duration::from_millis(length_ms),
        };
        Ok(answer.lease.map(lease))
    }

    async fn ask_latest(
        &mut self,
        support: Option<Support>,
        lease_ms: u64,
    ) -> Result<wire::LatestResponse> {
        let support = support.map(|Support { node, term }| wire::Support { node, term });
        let question = wire::LatestRequest { target: self.target(), support, lease_ms };
        if !self.asking.is_unknown {
            let mut client = self.client().map_err(|error| failed(error.to_string()))?;
            let begin = move |questions| async move { client.latest_each(questions).await };
            // If the caller is cancelled, the call ends. So a response never belongs to an earlier request.
            let asked = exchange(
                self.asking.open.take(),
                self.certificate.load_full(),
                question.clone(),
                begin,
            );
            let (open, answer) = timeout(LATEST_WITHIN, asked)
                .await
                .map_err(|_| failed("the leader has not responded in time"))?;
            self.asking.open = open;
            match answer {
                Err(status) if status.code() == tonic::Code::Unimplemented => {
                    self.asking.is_unknown = true
                }
                answer => return answer.map_err(|status| failed(status.message())),
            }
        }
        self.ask(question, LATEST_WITHIN, async |mut client, it| client.latest(it).await).await
    }

    /// Asks the peer to store an event of `user` in the audit log. The node must be the leader.
    pub async fn note(&self, event: Document, user: Option<&str>) -> Result<()> {
        let target = self.target();
        let user = user.map(str::to_owned);
        let question = wire::NoteRequest { target, event: event.into_bytes(), user };
        let noted = self.ask(question, ANSWER_WITHIN, async |mut client, it| client.note(it).await);
        noted.await.map(drop)
    }

    /// Asks the peer to end the blocks of all collections. The node must be the leader.
    pub async fn end_blocks(&self) -> Result<CommonEnd> {
        let question = wire::EndBlocksRequest { target: self.target() };
        let ended =
            self.ask(question, ANSWER_WITHIN, async |mut client, it| client.end_blocks(it).await);
        let wire::EndBlocksResponse { applied, time_us, ends } = ended.await?;
        let end = |end: wire::LedgerEnd| {
            let id = <[u8; 16]>::try_from(&end.collection[..]);
            let id = id.map_err(|_| failed("the leader sent an invalid collection id"))?;
            Ok((CollectionId(id), end.end))
        };
        Ok(CommonEnd { applied, time_us, ends: ends.into_iter().map(end).collect::<Result<_>>()? })
    }

    /// Asks the peer to sign all logs. The node must be the leader. Returns the last entry that belongs to this.
    pub async fn sign_logs(&self) -> Result<u64> {
        let question = wire::SignLogsRequest { target: self.target() };
        let signed =
            self.ask(question, ANSWER_WITHIN, async |mut client, it| client.sign_logs(it).await);
        Ok(signed.await?.applied)
    }

    /// Returns the collections whose ledgers on the peer differ from those that end at `ends`, and the condition of
    /// this node.
    pub async fn compare(&self, ends: Vec<wire::LedgerEnd>) -> Result<wire::CompareResponse> {
        let question = wire::CompareRequest { target: self.target(), ends };
        self.ask(question, ANSWER_WITHIN, async |mut client, it| client.compare(it).await).await
    }

    /// Asks the peer to transfer the leadership to `node`. The node must be the leader.
    pub async fn want_lead(&self, node: u64) -> Result<()> {
        let question = wire::WantLeadRequest { target: self.target(), node };
        let given =
            self.ask(question, ANSWER_WITHIN, async |mut client, it| client.want_lead(it).await);
        given.await.map(drop)
    }
}
