//! Passes each message of another node to the replica of the group that it names.

use std::collections::BTreeMap;
use std::sync::Arc;

use blockdb_proto::cluster as wire;
use blockdb_proto::cluster::peer_server::Peer;
use futures_util::TryStreamExt;
use tonic::{Request, Response, Status, Streaming};

use super::service::{
    PeerResponseStream, PeerRpcResult, PeerService, no_replica_status, outdated_peer_status,
};
use super::versions::PeerVersions;
use crate::host::locks::RwLock;

/// The services of all replicas on a node. Clones share them.
#[derive(Clone, Default)]
pub struct PeerDispatcher {
    services: Arc<RwLock<BTreeMap<u32, Arc<PeerService>>>>,
    versions: PeerVersions,
}

impl PeerDispatcher {
    /// Adds the service of a replica.
    pub fn add(&self, service: PeerService) {
        self.services.write().insert(service.group(), Arc::new(service));
    }

    /// Removes the service of a group.
    pub fn remove(&self, group: u32) {
        self.services.write().remove(&group);
    }

    /// The versions of the other nodes. The connections of this node must record them here.
    pub fn versions(&self) -> &PeerVersions {
        &self.versions
    }

    /// Refuses the request of a node that is too old.
    fn check_sender(&self, sender: Option<u64>) -> Result<(), Status> {
        sender.map_or(Ok(()), |sender| self.versions.check(sender)).map_err(outdated_peer_status)
    }

    fn service_for(&self, target: Option<&wire::Target>) -> Result<Arc<PeerService>, Status> {
        let group = target.map_or(0, |target| target.group);
        self.services.read().get(&group).cloned().ok_or_else(|| no_replica_status(group))
    }
}

/// Implements the RPCs whose request names the group in the given field. The field after `sender in` names a node
/// that must not be refused. The RPCs under `streaming` stay open, and pass each request to the unary RPC after `by`.
macro_rules! impl_dispatch_by_group {
    (
        unary { $($call:ident($request:ident.$field:ident $(, sender in $sender:ident)?) -> $reply:ty;)* }
        streaming { $($streaming_call:ident($streamed_request:ident) -> $stream:ident<$response:ident> by $unary_call:ident;)* }
    ) => {
        #[tonic::async_trait]
        impl Peer for PeerDispatcher {
            type CopyStream = PeerResponseStream<wire::CopyPiece>;
            $(type $stream = PeerResponseStream<wire::$response>;)*

            $(async fn $call(&self, request: Request<wire::$request>) -> PeerRpcResult<$reply> {
                $(self.check_sender(request.get_ref().$sender.map(|sender| sender.node))?;)?
                self.service_for(request.get_ref().$field.as_ref())?.$call(request).await
            })*

            $(async fn $streaming_call(&self, requests: Request<Streaming<wire::$streamed_request>>) -> PeerRpcResult<Self::$stream> {
                let services = self.clone();
                let responses = requests.into_inner().and_then(move |request| {
                    // The sender and the replica are looked up each time, because both can change during the call.
                    let services = services.clone();
                    async move { Ok(services.$unary_call(Request::new(request)).await?.into_inner()) }
                });
                Ok(Response::new(Box::pin(responses)))
            })*

            async fn join(&self, request: Request<wire::JoinRequest>) -> PeerRpcResult<wire::JoinResponse> {
                self.service_for(None)?.join(request).await
            }
        }
    };
}

impl_dispatch_by_group! {
    unary {
        append(AppendRequest.target, sender in vote) -> wire::AppendResponse;
        vote(VoteRequest.target, sender in vote) -> wire::VoteResponse;
        take_lead(TakeLeadRequest.target, sender in from) -> wire::Empty;
        latest(LatestRequest.target, sender in support) -> wire::LatestResponse;
        note(NoteRequest.target) -> wire::Empty;
        end_blocks(EndBlocksRequest.target) -> wire::EndBlocksResponse;
        sign_logs(SignLogsRequest.target) -> wire::SignLogsResponse;
        compare(CompareRequest.target) -> wire::CompareResponse;
        want_lead(WantLeadRequest.target) -> wire::Empty;
        copy_needed(CopyNeededRequest.target, sender in vote) -> wire::Empty;
        recall(RecallRequest.from) -> wire::RecallResponse;
        copy(CopyRequest.target) -> Self::CopyStream;
    }
    streaming {
        append_each(AppendRequest) -> AppendEachStream<AppendResponse> by append;
        latest_each(LatestRequest) -> LatestEachStream<LatestResponse> by latest;
    }
}
