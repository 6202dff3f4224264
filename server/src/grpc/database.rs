//! Operations on the whole database. Each function handles the RPC of the same name.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use blockdb::api::remote::status::status_of;
use blockdb::api::remote::wire;
use blockdb::hosting::access::AccessRequest;
use blockdb::hosting::limits::ANSWER_BYTES_MAX;
use blockdb::proof::VerifierKeys;
use blockdb::{Error, VerifyOptions};
use blockdb_proto::v1;
use tonic::Response;

use crate::grpc::answers::{Answer, Answers, Received, administer, stream};
use crate::grpc::messages::divide;
use crate::grpc::operations::Reports;
use crate::requests::cursors;

pub async fn verify(received: Received<v1::VerifyRequest>) -> Answer<Answers<v1::VerifyResponse>> {
    let Received { app, request, .. } = received;
    stream(&app, move |app, pieces| {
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
        let reports = Reports::new(pieces, message, stop);
        let report = app.db.verify_as_given(&options, &|done, total| reports.send(done, total))?;
        let report = wire::told(&report.into_claim()).json;
        let parts = if request.in_parts { divide(&report) } else { vec![report] };
        parts.into_iter().try_for_each(|part| {
            pieces.put(v1::VerifyResponse { done: 0, total: 0, report: Some(part) })
        })
    })
    .await
}

pub async fn database_stats(received: Received<v1::Empty>) -> Answer<v1::Description> {
    let Received { app, .. } = received;
    administer(&app, |app| app.db.stats().map(|stats| wire::told(&stats))).await
}

pub async fn backup(received: Received<v1::BackupRequest>) -> Answer<v1::Description> {
    let Received { app, request, .. } = received;
    let done = app.backup(request.folder).await.map_err(|error| status_of(&error))?;
    Ok(Response::new(wire::told(&done)))
}

pub async fn manage_access(received: Received<v1::ManageAccessRequest>) -> Answer<v1::Description> {
    let Received { app, request, .. } = received;
    administer(&app, move |app| {
        let act: AccessRequest = serde_json::from_str(&request.act)
            .map_err(|error| Error::invalid(format!("act: {error}")))?;
        let last = request.cursor.as_deref().map(cursors::read).transpose()?;
        if last.is_some() && act.is_change() {
            return Err(Error::invalid(
                "`cursor` cannot be combined with a change; send it with `tokens`, `roles` or `tenants`",
            ));
        }
        let mut answer = app.manage_access(&act)?;
        if let Some(last) = last {
            answer = answer.after(&last);
        }
        let last = match request.in_parts {
            true => answer.shorten(usize::MAX, ANSWER_BYTES_MAX),
            false => None,
        };
        let next_cursor = last.map(|last| cursors::of(&last));
        Ok(v1::Description { next_cursor, ..wire::told(&answer) })
    })
    .await
}
