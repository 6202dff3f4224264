//! Blocks, checkpoints and proofs. Each function handles the RPC of the same name.

use blockdb::ProveOptions;
use blockdb::api::remote::wire;
use blockdb_proto::v1;

use crate::grpc::message_limits::split_text;
use crate::grpc::responses::{
    GrpcRequest, GrpcResult, ResponseStream, run_call, run_streaming, stream_from_vec,
};

pub async fn seal(
    grpc_request: GrpcRequest<v1::CollectionRequest>,
) -> GrpcResult<v1::SealResponse> {
    let GrpcRequest { app, request, .. } = grpc_request;
    run_call(&app, move |app| {
        let block = app.db.collection(&request.collection).seal()?;
        Ok(v1::SealResponse { block: block.map(wire::encode_block) })
    })
    .await
}

pub async fn block(grpc_request: GrpcRequest<v1::BlockRequest>) -> GrpcResult<v1::BlockInfo> {
    let GrpcRequest { app, request, .. } = grpc_request;
    run_call(&app, move |app| {
        app.db.collection(&request.collection).block(request.block).map(wire::encode_block)
    })
    .await
}

pub async fn checkpoint(
    grpc_request: GrpcRequest<v1::CheckpointRequest>,
) -> GrpcResult<v1::CheckpointResponse> {
    let GrpcRequest { app, request, .. } = grpc_request;
    run_call(&app, move |app| {
        let collection = app.db.collection(&request.collection);
        let note = match request.last {
            true => collection.last_checkpoint()?,
            false => Some(collection.checkpoint()?),
        };
        Ok(v1::CheckpointResponse { note })
    })
    .await
}

pub async fn origin(
    grpc_request: GrpcRequest<v1::CollectionRequest>,
) -> GrpcResult<v1::OriginResponse> {
    let GrpcRequest { app, request, .. } = grpc_request;
    run_call(&app, move |app| {
        let origin = app.db.collection(&request.collection).origin()?;
        Ok(v1::OriginResponse { origin })
    })
    .await
}

pub async fn prove(grpc_request: GrpcRequest<v1::ProveRequest>) -> GrpcResult<v1::Receipt> {
    let GrpcRequest { app, request, .. } = grpc_request;
    run_call(&app, move |app| {
        let collection = app.db.collection(&request.collection);
        let receipt = collection.prove_with(&request.key, &prove_options(&request))?;
        Ok(v1::Receipt { receipt: receipt.into() })
    })
    .await
}

/// The optional parts of the receipt that a request asks for.
pub fn prove_options(request: &v1::ProveRequest) -> ProveOptions {
    let v1::ProveRequest { revision, block, cose, .. } = *request;
    ProveOptions { revision, since: request.since.clone(), block, cose }
}

pub async fn prove_range(
    grpc_request: GrpcRequest<v1::ProveRangeRequest>,
) -> GrpcResult<ResponseStream<v1::ProvenLeaves>> {
    let GrpcRequest { app, request, .. } = grpc_request;
    run_streaming(&app, move |app, sender| {
        let end_seq = Some(request.end_seq).filter(|end_seq| *end_seq > 0);
        let name = &request.collection;
        let first_seq = request.first_seq;
        let engine = app.authorized_engine("scan_verified", name)?;
        app.caller
            .iter()
            .try_for_each(|it| it.access_guard.check_may_see_documents("scan_verified", name))?;
        let proven = engine.prover().prove_range(name, first_seq, end_seq)?;
        let Some((checkpoint, runs)) = proven else { return Ok(()) };
        let mut checkpoint = Some(checkpoint);
        // A run is a sequence of consecutive leaves. Its proof has the hashes to the left and to the right of it.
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
                left: wire::encode_hashes(&run.proof.left),
                right: wire::encode_hashes(&run.proof.right),
            };
            sender.blocking_send(message)?;
        }
        Ok(())
    })
    .await
}

pub async fn consistency(
    grpc_request: GrpcRequest<v1::ConsistencyRequest>,
) -> GrpcResult<v1::ConsistencyResponse> {
    let GrpcRequest { app, request, .. } = grpc_request;
    run_call(&app, move |app| {
        let collection = app.db.collection(&request.collection);
        let proof = collection.consistency(request.from_size, request.to_size)?;
        Ok(v1::ConsistencyResponse { path: wire::encode_hashes(&proof.path) })
    })
    .await
}

pub async fn verifier_key(
    grpc_request: GrpcRequest<v1::Empty>,
) -> GrpcResult<v1::VerifierKeyResponse> {
    let GrpcRequest { app, .. } = grpc_request;
    run_call(&app, |app| Ok(v1::VerifierKeyResponse { lines: app.db.verifier_key()? })).await
}

/// Streams the verifier key in several messages, for a text that is too long for one.
pub async fn verifier_key_in_parts(
    grpc_request: GrpcRequest<v1::Empty>,
) -> GrpcResult<ResponseStream<v1::VerifierKeyResponse>> {
    let GrpcRequest { app, .. } = grpc_request;
    let parts = run_call(&app, |app| {
        let parts = split_text(&app.db.verifier_key()?).into_iter();
        Ok(parts.map(|lines| v1::VerifierKeyResponse { lines }).collect::<Vec<_>>())
    });
    Ok(parts.await?.map(stream_from_vec))
}
