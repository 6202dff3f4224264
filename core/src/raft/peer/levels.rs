//! Requests the feature level of another node (`shard/environment/level.rs`).

use std::time::Duration;

use blockdb_proto::cluster::CallRequest;
use blockdb_proto::cluster::calls_client::CallsClient;
use blockdb_proto::cluster::recall_response::Standing;
use tonic::{Code as Answered, Request};

use super::channels::channel;
use super::client::Peer;
use super::convert;
use crate::error::{Code, Error, Result};
use crate::shard::environment::level::Level;
use crate::shard::member::Member;

/// Time limit for a response. The node answers from memory.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// A call of `sharding/` without arguments and effects, which programs know from [`Level::Archives`] on.
const CALL_OF_ARCHIVES: &str = "IsWhole";

impl Peer {
    /// Returns the number of the other node's feature level. `local_member` is this node.
    pub async fn level(&self, own: &Member) -> Result<u64> {
        let answer = self.recall(own).await?;
        if answer.standing() != Standing::Member {
            return Err(Error::new(Code::Unavailable, "the node is not in the same cluster"));
        }
        if answer.level > 0 { Ok(answer.level) } else { Ok(self.unstated_level().await?.number()) }
    }

    /// Infers the level of a program that does not state it.
    async fn unstated_level(&self) -> Result<Level> {
        let target = Some(convert::target(self.recipient()));
        let name = CALL_OF_ARCHIVES.to_owned();
        let mut request = Request::new(CallRequest { target, name, ..CallRequest::default() });
        request.set_timeout(ANSWER_WITHIN);
        let client = channel(&self.address, self.certificate.load_full().as_deref())?;
        match CallsClient::new(client).call(request).await {
            Ok(_) => Ok(Level::Archives),
            Err(status) if status.code() == Answered::Unimplemented => Ok(Level::Records),
            Err(status) => Err(Error::new(Code::Unavailable, status.message())),
        }
    }
}
