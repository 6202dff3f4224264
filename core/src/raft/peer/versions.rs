//! Refuses nodes whose programs are from before version 0.3.
//!
//! The requests of version 0.2 do not differ from those of 0.3, and both have the same feature level. Only two
//! responses do: `Compare` names the version, and `Append` has the applied position from 0.3 on. So a node asks each
//! member for its version when it first reaches it, and checks these responses from then on.
//!
//! A refused node gets no entries, and its votes and its requests as a leader do not count. It is asked again
//! regularly, so the refusal ends after its upgrade.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use blockdb_proto::cluster as wire;
use blockdb_proto::cluster::peer_client::PeerClient;
use tonic::Request;
use tonic::transport::Channel;

use super::rejoin_request::send_rejoin_request;
use crate::error::{Code, Error, Result};
use crate::host::locks::RwLock;
use crate::raft::types::NodeId;
use crate::shard::environment::feature_level::{FeatureLevel, unsupported_version_error};
use crate::shard::state::directory::replica_node_id;

/// The major and the minor number of the oldest version that can run in one cluster with this one.
const OLDEST_VERSION: (u64, u64) = (0, 3);
/// Time limit for a response. The request compares no ledgers.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The result of the last check of each other node's version. All groups of a node share it.
#[derive(Clone, Default)]
pub struct PeerVersions(Arc<RwLock<BTreeMap<u64, Result<()>>>>);

impl PeerVersions {
    /// Fails with `unsupported` if the node of `replica` is refused.
    pub(super) fn check(&self, replica: NodeId) -> Result<()> {
        match self.0.read().get(&replica_node_id(replica)) {
            Some(Err(refusal)) => Err(refusal.duplicate()),
            Some(Ok(())) | None => Ok(()),
        }
    }

    /// Whether the node of `replica` has reported a supported version.
    pub(super) fn is_accepted(&self, replica: NodeId) -> bool {
        self.0.read().get(&replica_node_id(replica)).is_some_and(Result::is_ok)
    }

    /// Records the version in a response of `replica`. Fails with `unsupported` if it is too old.
    pub(super) fn record(&self, replica: NodeId, response: &wire::CompareResponse) -> Result<()> {
        let node = replica_node_id(replica);
        self.0.write().insert(node, check_version(&format!("node {node}"), response));
        self.check(replica)
    }

    /// Refuses the node of `replica`, because only versions before 0.3 respond as it did. Returns the reason.
    pub(super) fn refuse(&self, replica: NodeId) -> Error {
        let node = replica_node_id(replica);
        let error = unsupported_version_error(&format!("node {node}"), None);
        self.0.write().insert(node, Err(error.duplicate()));
        error
    }
}

fn check_version(node: &str, response: &wire::CompareResponse) -> Result<()> {
    let version = response.report.as_ref().map(|report| report.version.as_str());
    let version = version.filter(|version| !version.is_empty());
    match version.and_then(major_and_minor) >= Some(OLDEST_VERSION) {
        true => Ok(()),
        false => Err(unsupported_version_error(node, version)),
    }
}

fn major_and_minor(version: &str) -> Option<(u64, u64)> {
    let mut numbers = version.split('.');
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

/// Asks the node `target` for the report with its version.
pub(super) async fn request_version(
    client: &mut PeerClient<Channel>,
    target: wire::Target,
) -> Result<wire::CompareResponse> {
    let mut request = Request::new(wire::CompareRequest { target: Some(target), ends: Vec::new() });
    request.set_timeout(RESPONSE_TIMEOUT);
    match client.compare(request).await {
        Ok(response) => Ok(response.into_inner()),
        Err(status) => Err(Error::new(Code::Unavailable, status.message())),
    }
}

/// Checks the version of the leader behind `client`, which has just added `new_node`. A node cannot ask earlier,
/// because the request needs the id of the cluster. Fails with `unsupported` if the version is too old, and with
/// `unavailable` if it stays unknown.
pub async fn check_version_of_leader(
    client: &mut PeerClient<Channel>,
    new_node: &wire::Target,
) -> Result<()> {
    const LEADER: &str = "the leader of the cluster";
    // With this position, the leader takes the node for a member even before it has applied the new members.
    let members = wire::LogId { term: 0, index: u64::MAX };
    let response = send_rejoin_request(client, new_node.clone(), members).await?;
    let Some(response) = response.filter(|it| it.level >= FeatureLevel::OLDEST.number()) else {
        return Err(unsupported_version_error(LEADER, None));
    };
    // The request for the version must name the number of the leader.
    let Some(vote) = response.vote.filter(|_| response.leads) else {
        return Err(Error::new(Code::Unavailable, "the leader has changed"));
    };
    let leader = wire::Target { node: vote.node, ..new_node.clone() };
    check_version(LEADER, &request_version(client, leader).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(version: &str) -> wire::CompareResponse {
        let report = wire::NodeReport { version: version.to_owned(), ..Default::default() };
        wire::CompareResponse { report: Some(report), ..Default::default() }
    }

    #[test]
    fn versions_are_compared_by_their_numbers() {
        for version in [env!("CARGO_PKG_VERSION"), "0.3.0", "0.10.0", "1.0.0-rc.1"] {
            check_version("node 2", &response(version)).unwrap();
        }
        for version in ["0.2.0", "0.1.0", ""] {
            let error = check_version("node 2", &response(version)).unwrap_err();
            assert_eq!(error.code(), Code::Unsupported);
            assert!(error.detail().contains(version) && error.detail().contains("to 0.3 first"));
        }
    }

    #[test]
    fn a_refusal_covers_all_replicas_of_a_node_and_ends_with_its_upgrade() {
        let versions = PeerVersions::default();
        let other_replica = 1 << 32 | 2;
        assert!(versions.check(2).is_ok() && !versions.is_accepted(2));
        versions.record(2, &response("0.2.0")).unwrap_err();
        assert!(versions.check(other_replica).is_err() && versions.check(3).is_ok());
        versions.record(2, &response("0.3.0")).unwrap();
        assert!(versions.check(other_replica).is_ok() && versions.is_accepted(other_replica));
    }
}
