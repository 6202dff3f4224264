//! Gets a number and the data for a new node from its cluster.

use std::collections::BTreeSet;
use std::path::Path;

use blockdb::api::remote::Credentials;
use blockdb::hosting::node::members::Level;
use blockdb::hosting::node::peers::{ENCRYPTED, NodeCertificate, client};
use blockdb::hosting::node::recovering::ReceivingFolder;
use blockdb::{Code, Error, Options, Result};
use blockdb_proto::cluster::{CopyPiece, CopyRequest, JoinRequest, Target};
use tokio::time::{Duration, Instant, sleep, timeout};
use tonic::service::Interceptor;
use tonic::{Request, Status, Streaming};

/// Time limit for finding a node that accepts the new one.
const SEEDS_WITHIN: Duration = Duration::from_secs(60);
/// Time limit for a response of a node that adds the new one. The leader waits until the others have confirmed this.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);
/// Time limit for each piece of a copy. Before the first one, the other node ends its blocks and syncs its ledgers.
const PIECE_WITHIN: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(500);
/// Attempts to copy the data, for each address. The other nodes may still be starting or electing a leader.
const COPIES_MAX: usize = 30;

fn failed(status: &Status) -> Error {
    let code = match status.code() {
        tonic::Code::InvalidArgument => Code::InvalidArgument,
        tonic::Code::Unauthenticated => Code::Unauthenticated,
        tonic::Code::PermissionDenied => Code::PermissionDenied,
        _ => Code::Unavailable,
    };
    Error::new(code, status.message())
}

/// The error for a node at `address` that has not added this one.
fn not_joined(address: &str, status: &Status) -> Error {
    let cause = match status.code() {
        tonic::Code::Unimplemented => {
            "this address is for clients; use the one for other nodes, which has port 7421 by default"
        }
        _ => status.message(),
    };
    Error::new(Code::Unavailable, format!("cannot join at {address}: {cause}"))
}

/// Whether the same request would fail again.
fn is_final(status: &Status) -> bool {
    use tonic::Code::{InvalidArgument, PermissionDenied, Unauthenticated};
    [InvalidArgument, PermissionDenied, Unauthenticated].contains(&status.code())
}

/// Joins the cluster that one of `seeds`, peer addresses of its nodes, belongs to: gets a number, and copies
/// everything into the folder `dir`. Without a certificate, the node needs the `credentials` of an administrator,
/// unless the cluster does not authenticate.
pub async fn join(
    dir: &Path,
    options: &Options,
    seeds: &[String],
    request: &JoinRequest,
    certificate: Option<&NodeCertificate>,
    credentials: &Credentials,
) -> Result<()> {
    // Check the folder first, because node numbers are never reused.
    let folder = ReceivingFolder::without_data(dir, options)?;
    let id = folder.id().to_vec().into();
    let level = Level::OWN.number();
    let unencrypted = !folder.is_encrypted()?;
    let request = JoinRequest { folder: id, level, unencrypted, ..request.clone() };
    let deadline = Instant::now() + SEEDS_WITHIN;
    let mut last = Error::invalid("no address of a node was given");
    let mut next: Vec<String> = seeds.to_vec();
    let mut logged = BTreeSet::new();
    while Instant::now() < deadline {
        for address in std::mem::replace(&mut next, seeds.to_vec()) {
            let mut client = client(&address, certificate)?;
            let (metadata, extensions, ()) = credentials
                .clone()
                .call(Request::new(()))
                .map_err(|status| failed(&status))?
                .into_parts();
            let asked = Request::from_parts(metadata, extensions, request.clone());
            let answer = timeout(ANSWER_WITHIN, client.join(asked)).await;
            match answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response in time"))) {
                Ok(answer) => {
                    let is_encrypted = answer.metadata().get(ENCRYPTED).is_some();
                    let answer = answer.into_inner();
                    let Some(target) = answer.target else {
                        next = vec![answer.leader_peer_address];
                        break;
                    };
                    // A leader admits such a node if encryption was given up, or if it has an earlier version.
                    if is_encrypted && unencrypted {
                        tracing::warn!(
                            "the data of the cluster is encrypted, but this node has no master key and stores its copy \
                             unencrypted; to encrypt it, set BLOCKDB_MASTER_KEY and start the node again with --encrypt"
                        );
                    }
                    tracing::info!(node = target.node, "joined; the ledgers are being copied");
                    // If the leader is lost meanwhile, another member can send the data.
                    let sources = [&[address][..], seeds].concat();
                    return copy(&folder, &sources, &target, certificate).await;
                }
                Err(status) if is_final(&status) => return Err(failed(&status)),
                Err(status) => {
                    last = not_joined(&address, &status);
                    // The attempts take a minute, so report each cause when it first occurs.
                    if logged.insert(last.detail().to_owned()) {
                        tracing::warn!("{}; trying again", last.detail());
                    }
                }
            }
        }
        sleep(PAUSE).await;
    }
    Err(last)
}

/// Copies everything from one of the nodes at `addresses` into the folder of node `target`.
pub async fn copy(
    folder: &ReceivingFolder,
    addresses: &[String],
    target: &Target,
    certificate: Option<&NodeCertificate>,
) -> Result<()> {
    let mut last = Error::invalid("there is no node to copy from");
    for address in addresses.iter().cycle().take(COPIES_MAX * addresses.len()) {
        match try_copy(folder, address, target, certificate).await {
            Ok(()) => return Ok(()),
            Err(error) => {
                tracing::warn!(%error, from = address, "copying the ledgers failed");
                last = error.note(format!(
                    "copying from {address} failed; if the other nodes have new addresses, name one with `--join`"
                ));
            }
        }
        sleep(PAUSE).await;
    }
    Err(last)
}

/// Copies everything from the node at `address`, in one attempt.
pub async fn try_copy(
    folder: &ReceivingFolder,
    address: &str,
    target: &Target,
    certificate: Option<&NodeCertificate>,
) -> Result<()> {
    let request = CopyRequest { target: Some(target.clone()), level: Level::OWN.number() };
    let pieces =
        client(address, certificate)?.copy(request).await.map_err(|status| failed(&status))?;
    let mut pieces = pieces.into_inner();
    // Do not delete the old data before the other node has begun to send.
    let mut next = next_piece(&mut pieces).await?;
    if next.is_none() {
        return Err(Error::new(Code::Unavailable, "the other node sent no data"));
    }
    let mut taking = folder.begin()?;
    let mut bytes = 0;
    while let Some(piece) = next {
        bytes += piece.bytes.len();
        // Blocking is fine here: the server has not started.
        tokio::task::block_in_place(|| taking.take(&piece))?;
        next = next_piece(&mut pieces).await?;
    }
    tokio::task::block_in_place(|| taking.end())?;
    tracing::info!(bytes, "copied the ledgers and verified their hashes");
    Ok(())
}

async fn next_piece(pieces: &mut Streaming<CopyPiece>) -> Result<Option<CopyPiece>> {
    match timeout(PIECE_WITHIN, pieces.message()).await {
        Ok(piece) => piece.map_err(|status| failed(&status)),
        Err(_) => {
            let detail = format!("the other node sent nothing for {} s", PIECE_WITHIN.as_secs());
            Err(Error::new(Code::Unavailable, detail))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_for_clients_is_reported_as_the_cause() {
        let error = not_joined("127.0.0.1:7420", &Status::unimplemented(""));
        assert!(error.detail().contains("127.0.0.1:7420"), "{error}");
        assert!(error.detail().contains("7421"), "{error}");
    }
}
