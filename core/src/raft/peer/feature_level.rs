//! Requests the feature level of another node (`shard/environment/feature_level.rs`).

use std::time::Duration;

use blockdb_proto::cluster::CallRequest;
use blockdb_proto::cluster::calls_client::CallsClient;
use blockdb_proto::cluster::recall_response::Standing;
use tonic::{Code as Answered, Request};

use super::channels::new_channel;
use super::client::PeerConnection;
use super::convert;
use crate::error::{Code, Error, Result};
use crate::shard::environment::feature_level::FeatureLevel;
use crate::shard::member::MemberState;

/// Time limit for a response. The node answers from memory.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// A call of `multi_raft/` without arguments and effects, which programs know from [`FeatureLevel::Archives`] on.
const ARCHIVES_PROBE_CALL: &str = "IsWhole";

impl PeerConnection {
    /// Returns the number of the other node's feature level. `local_member` is this node.
    pub async fn feature_level(&self, local_member: &MemberState) -> Result<u64> {
        let response = self.request_rejoin_info(local_member).await?;
        if response.standing() != Standing::Member {
            return Err(Error::new(Code::Unavailable, "the node is not in the same cluster"));
        }
        if response.level > 0 { Ok(response.level) } else { Ok(self.infer_level().await?.number()) }
    }

    /// Infers the level of a program that does not state it.
    async fn infer_level(&self) -> Result<FeatureLevel> {
        let target = Some(convert::to_wire_target(self.recipient()));
        let name = ARCHIVES_PROBE_CALL.to_owned();
        let mut request = Request::new(CallRequest { target, name, ..CallRequest::default() });
        request.set_timeout(RESPONSE_TIMEOUT);
        let peer_channel = new_channel(&self.address, self.certificate.load_full().as_deref())?;
        match CallsClient::new(peer_channel).call(request).await {
            Ok(_) => Ok(FeatureLevel::Archives),
            // A program at the oldest level does not know the probe.
            Err(status) if status.code() == Answered::Unimplemented => Ok(FeatureLevel::Records),
            Err(status) => Err(Error::new(Code::Unavailable, status.message())),
        }
    }
}
