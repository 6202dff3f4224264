//! Gets a number and the data for a new node from its cluster.

use std::collections::BTreeSet;
use std::path::Path;

use blockdb::api::remote::Credentials;
use blockdb::unstable::node::members::FeatureLevel;
use blockdb::unstable::node::peers::{
    ENCRYPTED_FILES_HEADER, NodeCertificate, check_version_of_leader, new_peer_client,
};
use blockdb::unstable::node::recovery::ReceivingFolder;
use blockdb::{Code, Error, Options, Result};
use blockdb_proto::cluster::peer_client::PeerClient;
use blockdb_proto::cluster::{CopyPiece, CopyRequest, JoinRequest, Target};
use tokio::time::{Duration, Instant, sleep, timeout};
use tonic::service::Interceptor;
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming};

/// Time limit for finding a node that accepts the new one.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for a response of a node that adds the new one. The leader waits until the others have confirmed this.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Time limit for each chunk of a copy. Before the first one, the other node seals its blocks and syncs its
/// ledgers.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Attempts to copy the data, for each address. The other nodes may still be starting or electing a leader.
const COPY_ATTEMPTS_MAX: usize = 30;

fn error_from_status(status: &Status) -> Error {
    let code = match status.code() {
        tonic::Code::InvalidArgument => Code::InvalidArgument,
        tonic::Code::Unauthenticated => Code::Unauthenticated,
        tonic::Code::PermissionDenied => Code::PermissionDenied,
        _ => Code::Unavailable,
    };
    Error::new(code, status.message())
}

/// The error for a node at `address` that has not added this one.
fn join_error(address: &str, status: &Status) -> Error {
    let cause = match status.code() {
        tonic::Code::Unimplemented => {
            "this address is for clients; use the one for other nodes, which has port 7421 by default"
        }
        _ => status.message(),
    };
    Error::new(Code::Unavailable, format!("cannot join at {address}: {cause}"))
}

/// Whether the same request would fail again.
fn is_permanent(status: &Status) -> bool {
    use tonic::Code::{InvalidArgument, PermissionDenied, Unauthenticated};
    [InvalidArgument, PermissionDenied, Unauthenticated].contains(&status.code())
}

/// Joins the cluster that one of `seeds`, peer addresses of its nodes, belongs to: gets a number, and copies
/// everything into the folder `dir`. Without a certificate, the node needs the `credentials` of an administrator,
/// unless the cluster does not authenticate.
pub async fn join_cluster(
    dir: &Path,
    options: &Options,
    seeds: &[String],
    request: &JoinRequest,
    certificate: Option<&NodeCertificate>,
    credentials: &Credentials,
) -> Result<()> {
    // Check the folder first, because node numbers are never reused.
    let folder = ReceivingFolder::for_empty_node(dir, options)?;
    let folder_id = folder.folder_id().to_vec().into();
    let feature_level = FeatureLevel::CURRENT.number();
    let is_unencrypted = !folder.is_encrypted()?;
    let request = JoinRequest {
        folder: folder_id,
        level: feature_level,
        unencrypted: is_unencrypted,
        ..request.clone()
    };
    let deadline = Instant::now() + JOIN_TIMEOUT;
    let mut last_error = Error::invalid("no address of a node was given");
    let mut addresses_to_try: Vec<String> = seeds.to_vec();
    let mut logged_errors = BTreeSet::new();
    while Instant::now() < deadline {
        for address in std::mem::replace(&mut addresses_to_try, seeds.to_vec()) {
            let mut client = new_peer_client(&address, certificate)?;
            let (metadata, extensions, ()) = credentials
                .clone()
                .call(Request::new(()))
                .map_err(|status| error_from_status(&status))?
                .into_parts();
            let rpc_request = Request::from_parts(metadata, extensions, request.clone());
            let response = timeout(RESPONSE_TIMEOUT, client.join(rpc_request)).await;
            match response.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response in time")))
            {
                Ok(response) => {
                    let is_encrypted = response.metadata().get(ENCRYPTED_FILES_HEADER).is_some();
                    let response = response.into_inner();
                    // A node that does not lead names the leader instead.
                    let Some(target) = response.target else {
                        addresses_to_try = vec![response.leader_peer_address];
                        break;
                    };
                    refuse_old_leader(&mut client, &target).await?;
                    // A leader admits such a node if encryption was given up.
                    if is_encrypted && is_unencrypted {
                        tracing::warn!(
                            "the data of the cluster is encrypted, but this node has no master key and stores its copy \
                             unencrypted; to encrypt it, set BLOCKDB_MASTER_KEY and start the node again with --encrypt"
                        );
                    }
                    tracing::info!(node = target.node, "joined; the ledgers are being copied");
                    // If the leader is lost meanwhile, another member can send the data.
                    let sources = [&[address][..], seeds].concat();
                    return copy_from_peers(&folder, &sources, &target, certificate).await;
                }
                Err(status) if is_permanent(&status) => return Err(error_from_status(&status)),
                Err(status) => {
                    last_error = join_error(&address, &status);
                    // The attempts take a minute, so report each cause when it first occurs.
                    if logged_errors.insert(last_error.detail().to_owned()) {
                        tracing::warn!("{}; trying again", last_error.detail());
                    }
                }
            }
        }
        sleep(RETRY_DELAY).await;
    }
    Err(last_error)
}

/// Fails if the leader behind `client`, which has added the node `target`, runs a version before 0.3.
async fn refuse_old_leader(client: &mut PeerClient<Channel>, target: &Target) -> Result<()> {
    match check_version_of_leader(client, target).await {
        Err(error) if error.code() == Code::Unsupported => Err(error.note(format!(
            "the cluster already lists this node; join again after the upgrade, or run `blockdb cluster remove {}`",
            target.node
        ))),
        Err(error) => {
            tracing::warn!(%error, "the version of the leader is checked after the copy");
            Ok(())
        }
        Ok(()) => Ok(()),
    }
}

/// Copies everything from one of the nodes at `addresses` into the folder of node `target`.
pub async fn copy_from_peers(
    folder: &ReceivingFolder,
    addresses: &[String],
    target: &Target,
    certificate: Option<&NodeCertificate>,
) -> Result<()> {
    let mut last_error = Error::invalid("there is no node to copy from");
    for address in addresses.iter().cycle().take(COPY_ATTEMPTS_MAX * addresses.len()) {
        match try_copy_from_peer(folder, address, target, certificate).await {
            Ok(()) => return Ok(()),
            Err(error) => {
                tracing::warn!(%error, from = address, "copying the ledgers failed");
                last_error = error.note(format!(
                    "copying from {address} failed; if the other nodes have new addresses, name one with `--join`"
                ));
            }
        }
        sleep(RETRY_DELAY).await;
    }
    Err(last_error)
}

/// Copies everything from the node at `address`, in one attempt.
pub async fn try_copy_from_peer(
    folder: &ReceivingFolder,
    address: &str,
    target: &Target,
    certificate: Option<&NodeCertificate>,
) -> Result<()> {
    let request =
        CopyRequest { target: Some(target.clone()), level: FeatureLevel::CURRENT.number() };
    let chunks = new_peer_client(address, certificate)?
        .copy(request)
        .await
        .map_err(|status| error_from_status(&status))?;
    let mut chunks = chunks.into_inner();
    // Do not delete the old data before the other node has begun to send.
    let mut next = receive_chunk(&mut chunks).await?;
    if next.is_none() {
        return Err(Error::new(Code::Unavailable, "the other node sent no data"));
    }
    let mut incoming_copy = folder.begin_copy()?;
    let mut bytes = 0;
    while let Some(chunk) = next {
        bytes += chunk.bytes.len();
        // Blocking is fine here: the server has not started.
        tokio::task::block_in_place(|| incoming_copy.write_chunk(&chunk))?;
        next = receive_chunk(&mut chunks).await?;
    }
    tokio::task::block_in_place(|| incoming_copy.finish())?;
    tracing::info!(bytes, "copied the ledgers and verified their hashes");
    Ok(())
}

async fn receive_chunk(chunks: &mut Streaming<CopyPiece>) -> Result<Option<CopyPiece>> {
    match timeout(CHUNK_TIMEOUT, chunks.message()).await {
        Ok(chunk) => chunk.map_err(|status| error_from_status(&status)),
        Err(_) => {
            let detail = format!("the other node sent nothing for {} s", CHUNK_TIMEOUT.as_secs());
            Err(Error::new(Code::Unavailable, detail))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_for_clients_is_reported_as_the_cause() {
        let error = join_error("127.0.0.1:7420", &Status::unimplemented(""));
        assert!(error.detail().contains("127.0.0.1:7420"), "{error}");
        assert!(error.detail().contains("7421"), "{error}");
    }
}
