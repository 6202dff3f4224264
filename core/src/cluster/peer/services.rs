//! Passes each message of another node to the replica of the group that it names.

use std::collections::BTreeMap;
use std::sync::Arc;

use blockdb_proto::cluster as wire;
use blockdb_proto::cluster::peer_server::Peer;
use futures_util::stream;
use parking_lot::RwLock;
use tonic::{Request, Response, Status, Streaming};

use super::service::{Answer, PeerService, no_replica};

/// The services of all replicas on a node. Clones share them.
#[derive(Clone, Default)]
pub struct Services(Arc<RwLock<BTreeMap<u32, Arc<PeerService>>>>);

impl Services {
    /// Adds the service of a replica.
    pub fn add(&self, service: PeerService) {
        self.0.write().insert(service.group(), Arc::new(service));
    }

    /// Removes the service of a group.
    pub fn remove(&self, group: u32) {
        self.0.write().remove(&group);
    }

    fn of(&self, target: Option<&wire::Target>) -> Result<Arc<PeerService>, Status> {
        let group = target.map_or(0, |target| target.group);
        self.0.read().get(&group).cloned().ok_or_else(|| no_replica(group))
    }
}

/// Implements the calls whose request names the group in the given field.
macro_rules! by_group {
    ($($call:ident($request:ident.$field:ident) -> $answer:ty;)*) => {
        #[tonic::async_trait]
        impl Peer for Services {
            type AppendEachStream = <PeerService as Peer>::AppendEachStream;
            type CopyStream = <PeerService as Peer>::CopyStream;

            $(async fn $call(&self, request: Request<wire::$request>) -> Answer<$answer> {
                self.of(request.get_ref().$field.as_ref())?.$call(request).await
            })*

            async fn append_each(&self, requests: Request<Streaming<wire::AppendRequest>>) -> Answer<Self::AppendEachStream> {
                let call = (self.clone(), requests.into_inner());
                Ok(Response::new(Box::pin(stream::try_unfold(call, append_next))))
            }

            async fn join(&self, request: Request<wire::JoinRequest>) -> Answer<wire::JoinResponse> {
                self.of(None)?.join(request).await
            }
        }
    };
}

by_group! {
    append(AppendRequest.target) -> wire::AppendResponse;
    vote(VoteRequest.target) -> wire::VoteResponse;
    take_lead(TakeLeadRequest.target) -> wire::Empty;
    latest(LatestRequest.target) -> wire::LatestResponse;
    note(NoteRequest.target) -> wire::Empty;
    end_blocks(EndBlocksRequest.target) -> wire::EndBlocksResponse;
    sign_logs(SignLogsRequest.target) -> wire::SignLogsResponse;
    compare(CompareRequest.target) -> wire::CompareResponse;
    want_lead(WantLeadRequest.target) -> wire::Empty;
    copy_needed(CopyNeededRequest.target) -> wire::Empty;
    recall(RecallRequest.from) -> wire::RecallResponse;
    copy(CopyRequest.target) -> Self::CopyStream;
}

type Appending = (Services, Streaming<wire::AppendRequest>);

/// Answers the next request of a call. The replica is looked up each time, because it may have been stopped or replaced.
async fn append_next(
    (services, mut requests): Appending,
) -> Result<Option<(wire::AppendResponse, Appending)>, Status> {
    let Some(request) = requests.message().await? else { return Ok(None) };
    let response = services.of(request.target.as_ref())?.follower.append(&request).await?;
    Ok(Some((response, (services, requests))))
}
