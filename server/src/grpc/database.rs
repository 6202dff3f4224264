//! Operations on the whole database. Each function handles the RPC of the same name.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use blockdb::api::remote::status::status_from_error;
use blockdb::api::remote::wire;
use blockdb::proof::VerifierKeys;
use blockdb::unstable::access::AccessRequest;
use blockdb::unstable::limits::RESPONSE_BYTES_MAX;
use blockdb::{Error, VerifyOptions};
use blockdb_proto::v1;
use tonic::Response;

use crate::grpc::message_limits::split_text;
use crate::grpc::operations::ProgressReporter;
use crate::grpc::responses::{
    GrpcRequest, GrpcResult, ResponseStream, run_admin_call, run_streaming,
};
use crate::requests::cursors;

pub async fn verify(
    grpc_request: GrpcRequest<v1::VerifyRequest>,
) -> GrpcResult<ResponseStream<v1::VerifyResponse>> {
    let GrpcRequest { app, request, .. } = grpc_request;
    run_streaming(&app, move |app, sender| {
        let lines = request.verifier_keys.join("\n");
        let keys = Some(lines).filter(|lines| !lines.is_empty());
        let stop = Arc::new(AtomicBool::new(false));
        let options = VerifyOptions {
            collection: request.collection,
            threads: 1,
            verifier_keys: keys.as_deref().map(VerifierKeys::parse).transpose()?,
            against: request.against,
            expect: request.expect.map(|receipt| receipt.to_vec()),
            from_block: request.from_block,
            stop: Some(stop.clone()),
        };
        let message = |done, total| v1::VerifyResponse { done, total, report: None };
        let reporter = ProgressReporter::new(sender, message, stop);
        let report = app.verify(&options, &|done, total| reporter.send(done, total))?;
        let report = wire::encode_json(&report).json;
        let parts = if request.in_parts { split_text(&report) } else { vec![report] };
        parts.into_iter().try_for_each(|part| {
            sender.blocking_send(v1::VerifyResponse { done: 0, total: 0, report: Some(part) })
        })
    })
    .await
}

pub async fn database_stats(grpc_request: GrpcRequest<v1::Empty>) -> GrpcResult<v1::Description> {
    let GrpcRequest { app, .. } = grpc_request;
    run_admin_call(&app, |app| app.db.stats().map(|stats| wire::encode_json(&stats))).await
}

pub async fn backup(grpc_request: GrpcRequest<v1::BackupRequest>) -> GrpcResult<v1::Description> {
    let GrpcRequest { app, request, .. } = grpc_request;
    let report = app.backup(request.folder).await.map_err(|error| status_from_error(&error))?;
    Ok(Response::new(wire::encode_json(&report)))
}

pub async fn manage_access(
    grpc_request: GrpcRequest<v1::ManageAccessRequest>,
) -> GrpcResult<v1::Description> {
    let GrpcRequest { app, request, .. } = grpc_request;
    run_admin_call(&app, move |app| {
        let access_request: AccessRequest = serde_json::from_str(&request.act)
            .map_err(|error| Error::invalid(format!("act: {error}")))?;
        let last_name = request.cursor.as_deref().map(cursors::decode).transpose()?;
        if last_name.is_some() && access_request.is_change() {
            return Err(Error::invalid(
                "`cursor` cannot be combined with a change; send it with `tokens`, `roles` or `tenants`",
            ));
        }
        let mut response = app.manage_access(&access_request)?;
        if let Some(last_name) = last_name {
            response = response.skip_past_name(&last_name);
        }
        let last_name = match request.in_parts {
            true => response.truncate_to_page(usize::MAX, RESPONSE_BYTES_MAX),
            false => None,
        };
        let next_cursor = last_name.map(|last_name| cursors::encode(&last_name));
        Ok(v1::Description { next_cursor, ..wire::encode_json(&response) })
    })
    .await
}
