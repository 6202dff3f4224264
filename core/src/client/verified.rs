//! Verified reads from a server. The server sends leaves and proofs. They are checked here, with the keys in
//! this client's configuration and with the remembered checkpoint of the log. The *opening* of a leaf is the
//! salt and the body that it commits to. An erased leaf has none.

mod erasure_search;

use std::sync::Arc;

use blockdb_proto::v1;
use tonic::Streaming;

use self::erasure_search::ErasureSearch;
pub(super) use self::erasure_search::SearchedErasureRange;
use crate::api::engine::Records;
use crate::api::leaves::{VerifiedLeaf, VerifiedLeafRef, VerifiedLeaves};
use crate::api::operation::proofs::{self, fetch_consistency_path};
use crate::api::operation::{OperationControl, perform};
use crate::api::record::Record;
use crate::api::trust::Trust;
use crate::client::client::RemoteEngine;
use crate::client::status::error_from_grpc_status;
use crate::client::transport::{RetryPolicy, grpc_call_fn};
use crate::client::wire;
use crate::document::{Document, Timestamp};
use crate::error::{Code, Error, Result};
use crate::host::suspension;
use crate::proof::{
    self, Checkpoint, LeafRef, Note, RangeProof, Receipt, TlogProof, VerifiedCheckpoint, batch,
    decode_leaf,
};

/// Returns the newest revision of a key that the server has, after verifying that it is in the log.
pub fn get(
    remote: &RemoteEngine,
    collection_name: &str,
    key: &str,
    trust: &Trust,
) -> Result<Record> {
    let response = remote.transport.run_operation(|transport| {
        let batcher = remote.batcher.clone();
        let collection = collection_name.to_owned();
        let key = key.to_owned();
        let request = v1::ProveRequest { collection, key, ..Default::default() };
        async move { batcher.prove(&transport, request).await }
    })?;
    let receipt = Receipt::decode(&response.receipt)?;
    let proof = TlogProof::parse(&receipt.proof)?;
    // The call waits without a thread for the proof, which can take long, but not for the next steps.
    let verified = suspension::run_blocking(|| {
        verify_checkpoint(remote, collection_name, &proof.checkpoint, trust)
    })?;
    let leaf = decode_leaf(&receipt.leaf)?;
    let is_other_key = |found: &[u8]| found != key.as_bytes();
    if leaf.key.is_some_and(is_other_key) || leaf.seq != proof.index {
        return Err(wrong_key_error(key));
    }
    proof.verify(&proof::hash_leaf(&receipt.leaf), verified.checkpoint())?;
    let opening = receipt.opening.ok_or_else(|| {
        Error::new(Code::NotFound, format!("the document of {key:?} was erased; its proof remains"))
    })?;
    leaf.check_body(&opening.salt, &opening.body)?;
    let record = record_from_leaf(collection_name, &leaf, opening.body.into())?
        .ok_or_else(|| integrity_error(format!("the server's leaf for {key:?} is not a record")))?;
    // The key can be in the body.
    if record.key == key { Ok(record) } else { Err(wrong_key_error(key)) }
}

fn wrong_key_error(key: &str) -> Error {
    integrity_error(format!("the server's proof is not for the record {key:?}"))
}

/// Verifies a checkpoint that the server sent for this collection's log.
pub(super) fn verify_checkpoint(
    remote: &RemoteEngine,
    collection_name: &str,
    note: &str,
    trust: &Trust,
) -> Result<Arc<VerifiedCheckpoint>> {
    let origin = Checkpoint::parse_text(Note::parse(note)?.text())?.origin;
    trust.require_log(&origin, collection_name)?;
    let fetch_consistency_proof = |trusted_size: u64, received_size: u64| {
        fetch_consistency_path(
            remote,
            collection_name,
            received_size.min(trusted_size),
            received_size.max(trusted_size),
        )
    };
    Ok(trust.verify_and_remember(&origin, note, fetch_consistency_proof)?.checkpoint)
}

/// The record of a leaf with this body, which was checked.
fn record_from_leaf(
    collection_name: &str,
    leaf: &LeafRef<'_>,
    body: bytes::Bytes,
) -> Result<Option<Record>> {
    if leaf.kind != proof::LeafKind::Record {
        return Ok(None);
    }
    let (key, document) = leaf.key_and_document(&body)?;
    Ok(Some(Record {
        collection: collection_name.to_owned(),
        key: key.to_owned(),
        seq: leaf.seq,
        revision: leaf.revision.unwrap_or(1),
        timestamp: Timestamp::from_micros(leaf.time_us),
        schema: leaf.schema.filter(|version| *version > 0),
        transaction: leaf.txn.map(crate::api::record::format_transaction_id),
        actor: leaf.actor.map(str::to_owned),
        document: Document::from_canonical(body.slice_ref(document))?,
    }))
}

/// Returns all records of a range of the log, verified. The range ends at the current end of the log or before.
pub fn scan(
    remote: &RemoteEngine,
    collection_name: &str,
    after: Option<u64>,
    until: Option<u64>,
    trust: &Arc<Trust>,
) -> Result<Records> {
    let first_seq = after.map_or(0, |after| after.saturating_add(1));
    // If the call ran again, it would find another end of the log.
    let scan = suspension::run_blocking(|| {
        begin_clamped_scan(remote, collection_name, first_seq, until, trust)
    })?;
    let Some(mut scan) = scan else { return Ok(Box::new(std::iter::empty())) };
    let batches = std::iter::from_fn(move || scan.next_batch(to_records));
    Ok(Box::new(batches.flat_map(|batch_result| {
        let (records, error) = match batch_result {
            Ok(records) => (records, None),
            Err(error) => (Vec::new(), Some(error)),
        };
        records.into_iter().map(Ok).chain(error.map(Err))
    })))
}

/// Returns the leaves from `first_seq` up to `end_seq`, which must not be beyond the end of a verified checkpoint.
pub fn scan_leaves(
    remote: &RemoteEngine,
    collection_name: &str,
    first_seq: u64,
    end_seq: u64,
    trust: &Arc<Trust>,
) -> Result<VerifiedLeaves> {
    if first_seq >= end_seq {
        return Ok(Box::new(std::iter::empty()));
    }
    let mut scan = begin_scan(remote, collection_name, first_seq, end_seq, trust)?;
    Ok(Box::new(std::iter::from_fn(move || scan.next_batch(to_owned_leaves))))
}

/// Passes the verified leaves of a range of the log `origin` to `visit`, message by message. The caller must look for the erasures of
/// missing documents.
pub(super) fn visit_leaves(
    remote: &RemoteEngine,
    (collection_name, origin): (&str, &str),
    seqs: std::ops::Range<u64>,
    trust: &Arc<Trust>,
    visit: &mut dyn FnMut(&[VerifiedLeafRef<'_>]) -> Result<()>,
) -> Result<()> {
    if seqs.is_empty() {
        return Ok(());
    }
    let mut scan = begin_scan(remote, collection_name, seqs.start, seqs.end, trust)?;
    scan.check_same_log(&Checkpoint { origin: origin.to_owned(), ..scan.checkpoint.clone() })?;
    while let Some(message) = scan.fetch_message()? {
        visit(&scan.verify(&message)?)?;
    }
    Ok(())
}

/// Begins a scan that ends after `until`, or at the end of the log. Returns `None` if this range is empty.
fn begin_clamped_scan(
    remote: &RemoteEngine,
    collection_name: &str,
    first_seq: u64,
    until: Option<u64>,
    trust: &Arc<Trust>,
) -> Result<Option<RemoteLeafScan>> {
    // Only a signed checkpoint shows where the log ends. Otherwise, the server could leave out the last records.
    let size = fetch_checkpoint(remote, collection_name, trust)?.checkpoint().size;
    let end_seq = until.map_or(size, |until| until.saturating_add(1).min(size));
    if first_seq < end_seq {
        return begin_scan(remote, collection_name, first_seq, end_seq, trust).map(Some);
    }
    // The server refuses a range that begins after the end of the log.
    request_range(remote, collection_name, first_seq, first_seq)?;
    Ok(None)
}

/// Requests and verifies a checkpoint of the whole log.
pub(super) fn fetch_checkpoint(
    remote: &RemoteEngine,
    collection_name: &str,
    trust: &Trust,
) -> Result<Arc<VerifiedCheckpoint>> {
    // With `last`, the server would return its last signed checkpoint instead of signing a new one.
    let checkpoint = proofs::Checkpoint { collection: collection_name.to_owned(), last: false };
    let signed = perform(remote, &checkpoint, &OperationControl::default())?;
    verify_checkpoint(remote, collection_name, &wire::required_field(signed.note, "note")?, trust)
}

/// Requests a range that is not empty, and verifies the checkpoint in the first message. The log must contain the range.
fn begin_scan(
    remote: &RemoteEngine,
    collection_name: &str,
    first_seq: u64,
    end_seq: u64,
    trust: &Arc<Trust>,
) -> Result<RemoteLeafScan> {
    let (first_message, stream) = request_range(remote, collection_name, first_seq, end_seq)?;
    let first_message = first_message.ok_or_else(|| missing_leaves_error(first_seq))?;
    let note = wire::required_field(first_message.checkpoint.clone(), "checkpoint")?;
    let verified_checkpoint =
        suspension::run_blocking(|| verify_checkpoint(remote, collection_name, &note, trust))?;
    let checkpoint = verified_checkpoint.checkpoint().clone();
    if checkpoint.size < end_seq {
        return Err(missing_leaves_error(checkpoint.size));
    }
    Ok(RemoteLeafScan {
        remote: remote.clone_handle(),
        trust: trust.clone(),
        is_paused_for_search: false,
        erasure_search: None,
        collection_name: collection_name.to_owned(),
        checkpoint,
        collection_id: None,
        next_seq: first_seq,
        end_seq,
        stream: Some(stream),
        pending_message: Some(first_message),
    })
}

/// Requests a range. Returns the first message, if there is one, and the stream of the others.
fn request_range(
    remote: &RemoteEngine,
    collection_name: &str,
    first_seq: u64,
    end_seq: u64,
) -> Result<(Option<v1::ProvenLeaves>, Streaming<v1::ProvenLeaves>)> {
    let request =
        v1::ProveRangeRequest { collection: collection_name.to_owned(), first_seq, end_seq };
    let destination = remote.transport.leader_destination(collection_name);
    let prove = grpc_call_fn!(prove_range, request);
    let mut stream = remote.transport.call_blocking(
        remote.transport.deadline(),
        RetryPolicy::Idempotent,
        destination,
        prove,
    )?;
    let (first_message, stream) =
        remote.transport.block_on(async move { (stream.message().await, stream) });
    Ok((first_message.map_err(|status| error_from_grpc_status(&status))?, stream))
}

/// The records among verified leaves.
fn to_records(collection_name: &str, leaves: Vec<VerifiedLeafRef<'_>>) -> Result<Vec<Record>> {
    let mut records = Vec::with_capacity(leaves.len());
    for (leaf, opening) in leaves {
        if let Some((_, body)) = opening {
            records.extend(record_from_leaf(collection_name, &leaf, body.clone())?);
        }
    }
    Ok(records)
}

fn to_owned_leaves(_: &str, leaves: Vec<VerifiedLeafRef<'_>>) -> Result<Vec<VerifiedLeaf>> {
    let leaves = leaves.into_iter().map(|(leaf, opening)| VerifiedLeaf {
        leaf: leaf.to_owned(),
        opening: opening.map(|(salt, body)| (*salt, body.clone())),
    });
    Ok(leaves.collect())
}

/// A range of verified leaves, which arrives in several messages.
struct RemoteLeafScan {
    remote: RemoteEngine,
    trust: Arc<Trust>,
    /// Whether the stream was closed for a search for erasures, and has to be requested again.
    is_paused_for_search: bool,
    /// The search for erasures that the next call of `next_batch` continues.
    erasure_search: Option<ErasureSearch>,
    collection_name: String,
    checkpoint: Checkpoint,
    /// The collection id, which must be the same in all leaves.
    collection_id: Option<[u8; 16]>,
    next_seq: u64,
    /// The end of the requested range. The server must send exactly the leaves before it.
    end_seq: u64,
    stream: Option<Streaming<v1::ProvenLeaves>>,
    /// A message that has been received, but whose leaves have not been returned yet.
    pending_message: Option<v1::ProvenLeaves>,
}

impl RemoteLeafScan {
    /// Verifies the leaves of the next message.
    fn verify<'m>(&mut self, message: &'m v1::ProvenLeaves) -> Result<Vec<VerifiedLeafRef<'m>>> {
        if message.first_seq != self.next_seq || message.leaves.is_empty() {
            return Err(integrity_error(format!("leaf {} is missing", self.next_seq)));
        }
        if message.leaves.len() as u64 > self.end_seq - self.next_seq {
            return Err(integrity_error(format!(
                "the server sends leaves after {}",
                self.end_seq - 1
            )));
        }
        let hashes =
            batch::hash_leaves(message.leaves.iter().map(|proven_leaf| &proven_leaf.leaf[..]));
        let mut verified_leaves: Vec<VerifiedLeafRef<'m>> =
            Vec::with_capacity(message.leaves.len());
        for (proven_leaf, seq) in message.leaves.iter().zip(self.next_seq..) {
            let leaf = decode_leaf(&proven_leaf.leaf)?;
            let collection_id = *self.collection_id.get_or_insert(leaf.collection);
            if leaf.seq != seq || leaf.collection != collection_id {
                return Err(integrity_error(format!(
                    "leaf {seq} has a wrong position or collection"
                )));
            }
            let opening = match (&proven_leaf.salt, &proven_leaf.body) {
                (Some(salt), Some(body)) => {
                    let salt = <&[u8; 16]>::try_from(&salt[..]).map_err(|_| {
                        integrity_error(format!("the salt of leaf {seq} has a wrong length"))
                    })?;
                    Some((salt, body))
                }
                _ => None,
            };
            verified_leaves.push((leaf, opening));
        }
        let leaves_with_body =
            || verified_leaves.iter().filter_map(|(leaf, opening)| Some((leaf, (*opening)?)));
        let commitments =
            batch::commitments(leaves_with_body().map(|(_, (salt, body))| (salt, &body[..])));
        for ((leaf, (_, body)), commitment) in leaves_with_body().zip(commitments) {
            leaf.check_commitment(&commitment, body)?;
        }
        let range = RangeProof {
            left: wire::decode_hashes(&message.left)?,
            right: wire::decode_hashes(&message.right)?,
        };
        let Checkpoint { size, root, .. } = &self.checkpoint;
        proof::verify_range(self.next_seq, &hashes, *size, &range, root)?;
        self.next_seq += hashes.len() as u64;
        Ok(verified_leaves)
    }

    /// Requests another range of the same log.
    fn open_range(&self, first_seq: u64, end_seq: u64) -> Result<RemoteLeafScan> {
        let scan = suspension::run_blocking(|| {
            begin_scan(&self.remote, &self.collection_name, first_seq, end_seq, &self.trust)
        })?;
        self.check_same_log(&scan.checkpoint)?;
        Ok(RemoteLeafScan { collection_id: self.collection_id, ..scan })
    }

    fn check_same_log(&self, checkpoint: &Checkpoint) -> Result<()> {
        if checkpoint.origin == self.checkpoint.origin {
            return Ok(());
        }
        let detail = format!(
            "collection {:?} has got another log while it was read; read it again",
            self.collection_name
        );
        Err(Error::new(Code::PreconditionFailed, detail))
    }

    fn fetch_message(&mut self) -> Result<Option<v1::ProvenLeaves>> {
        if self.is_paused_for_search
            && self.pending_message.is_none()
            && self.next_seq < self.end_seq
        {
            *self = self.open_range(self.next_seq, self.end_seq)?;
        }
        if let Some(message) = self.pending_message.take() {
            return Ok(Some(message));
        }
        let stream = self.stream.take().filter(|_| self.next_seq < self.end_seq);
        let Some(mut stream) = stream else { return Ok(None) };
        let (message, stream) =
            self.remote.transport.block_on(async move { (stream.message().await, stream) });
        let message = message.map_err(|status| error_from_grpc_status(&status))?;
        let message = message.ok_or_else(|| missing_leaves_error(self.next_seq))?;
        self.stream = Some(stream);
        Ok(Some(message))
    }

    /// Returns the content of the next message, as read by `convert`. Returns nothing more after an error.
    fn next_batch<T>(
        &mut self,
        convert: impl FnOnce(&str, Vec<VerifiedLeafRef<'_>>) -> Result<Vec<T>>,
    ) -> Option<Result<Vec<T>>> {
        let message = self.fetch_message().transpose()?;
        let batch_result = message.and_then(|message| {
            let leaves = self.verify(&message)?;
            // False means that the search for the erasures of missing documents has not ended yet.
            if suspension::run_blocking(|| self.step_erasure_search(&leaves))? {
                return convert(&self.collection_name, leaves);
            }
            // The next call continues the search for this message.
            drop(leaves);
            self.next_seq = message.first_seq;
            self.pending_message = Some(message);
            Ok(Vec::new())
        });
        if batch_result.is_err() {
            self.stream = None;
            self.is_paused_for_search = false;
        }
        Some(batch_result)
    }
}

fn missing_leaves_error(seq: u64) -> Error {
    integrity_error(format!("the leaves from {seq} on are missing"))
}

fn integrity_error(detail: String) -> Error {
    Error::new(Code::IntegrityViolation, detail)
}
