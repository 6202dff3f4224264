//! Blocks, checkpoints and proofs. Each function handles the RPC of the same name.

use blockdb::ProveOptions;
use blockdb::api::remote::wire;
use blockdb_proto::v1;

use crate::grpc::answers::{Answer, Answers, Received, answer, ready, stream};
use crate::grpc::messages::divide;

pub async fn seal(received: Received<v1::CollectionRequest>) -> Answer<v1::SealResponse> {
    let Received { app, request, .. } = received;
    answer(&app, move |app| {
        let block = app.db.collection(&request.collection).seal()?;
        Ok(v1::SealResponse { block: block.map(wire::block) })
    })
    .await
}

pub async fn block(received: Received<v1::BlockRequest>) -> Answer<v1::BlockInfo> {
    let Received { app, request, .. } = received;
    answer(&app, move |app| {
        app.db.collection(&request.collection).block(request.block).map(wire::block)
    })
    .await
}

pub async fn checkpoint(
    received: Received<v1::CheckpointRequest>,
) -> Answer<v1::CheckpointResponse> {
    let Received { app, request, .. } = received;
    answer(&app, move |app| {
        let collection = app.db.collection(&request.collection);
        let note = match request.last {
            true => collection.last_checkpoint()?,
            false => Some(collection.checkpoint()?),
        };
        Ok(v1::CheckpointResponse { note })
    })
    .await
}

pub async fn origin(received: Received<v1::CollectionRequest>) -> Answer<v1::OriginResponse> {
    let Received { app, request, .. } = received;
    answer(&app, move |app| {
        let origin = app.db.collection(&request.collection).origin()?;
        Ok(v1::OriginResponse { origin })
    })
    .await
}

pub async fn prove(received: Received<v1::ProveRequest>) -> Answer<v1::Receipt> {
    let Received { app, request, .. } = received;
    answer(&app, move |app| {
        let collection = app.db.collection(&request.collection);
        let receipt = collection.prove_with(&request.key, &options_of(&request))?;
        Ok(v1::Receipt { receipt: receipt.into() })
    })
    .await
}

/// The optional parts of the receipt that a request asks for.
pub fn options_of(request: &v1::ProveRequest) -> ProveOptions {
    let v1::ProveRequest { revision, block, cose, .. } = *request;
    ProveOptions { revision, since: request.since.clone(), block, cose }
}

pub async fn prove_range(
    received: Received<v1::ProveRangeRequest>,
) -> Answer<Answers<v1::ProvenLeaves>> {
    let Received { app, request, .. } = received;
    stream(&app, move |app, pieces| {
        let end_seq = Some(request.end_seq).filter(|end_seq| *end_seq > 0);
        let name = &request.collection;
        let first_seq = request.first_seq;
        let engine = app.reach("scan_verified", name)?;
        app.caller.iter().try_for_each(|it| it.guard.check_listing("scan_verified", name))?;
        let proven = engine.prover().prove_range(name, first_seq, end_seq)?;
        let Some((checkpoint, runs)) = proven else { return Ok(()) };
        let mut checkpoint = Some(checkpoint);
        for run in runs {
            let run = run?;
            let leaves = run.leaves.into_iter().map(|proven| {
                let (salt, body) = proven.opening.unzip();
                let salt = salt.map(|salt| salt.to_vec().into());
                v1::ProvenLeaf { leaf: proven.leaf.into(), salt, body }
            });
            let message = v1::ProvenLeaves {
                checkpoint: checkpoint.take(),
                first_seq: run.first_seq,
                leaves: leaves.collect(),
                left: wire::hashes(&run.proof.left),
                right: wire::hashes(&run.proof.right),
            };
            pieces.put(message)?;
        }
        Ok(())
    })
    .await
}

pub async fn consistency(
    received: Received<v1::ConsistencyRequest>,
) -> Answer<v1::ConsistencyResponse> {
    let Received { app, request, .. } = received;
    answer(&app, move |app| {
        let collection = app.db.collection(&request.collection);
        let proof = collection.consistency(request.from_size, request.to_size)?;
        Ok(v1::ConsistencyResponse { path: wire::hashes(&proof.path) })
    })
    .await
}

pub async fn verifier_key(received: Received<v1::Empty>) -> Answer<v1::VerifierKeyResponse> {
    let Received { app, .. } = received;
    answer(&app, |app| Ok(v1::VerifierKeyResponse { lines: app.db.verifier_key()? })).await
}

pub async fn verifier_key_in_parts(
    received: Received<v1::Empty>,
) -> Answer<Answers<v1::VerifierKeyResponse>> {
    let Received { app, .. } = received;
    let parts = answer(&app, |app| {
        let parts = divide(&app.db.verifier_key()?).into_iter();
        Ok(parts.map(|lines| v1::VerifierKeyResponse { lines }).collect::<Vec<_>>())
    });
    Ok(parts.await?.map(ready))
}
