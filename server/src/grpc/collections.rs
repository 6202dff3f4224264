//! Collections, their schemas and their indexes. Each function handles the RPC of the same name.

use blockdb::api::operation::collections::IndexDeclaration;
use blockdb::api::remote::wire;
use blockdb::{CollectionOptions, IndexOptions, Result};
use blockdb_proto::v1;

use crate::grpc::message_limits::take_fitting_items;
use crate::grpc::responses::{GrpcRequest, GrpcResult, run_admin_call, run_call};
use crate::requests::cursors;

pub async fn create_collection(
    grpc_request: GrpcRequest<v1::CreateCollectionRequest>,
) -> GrpcResult<v1::Description> {
    let GrpcRequest { app, request, .. } = grpc_request;
    run_call(&app, move |app| {
        let mut options = CollectionOptions::new().if_not_exists(request.if_not_exists);
        for (name, value) in wire::decode_object(request.settings)? {
            options = options.set(&name, value);
        }
        if request.schema.is_some() {
            options = options.schema(wire::decode_object(request.schema)?);
        }
        for v1::IndexDeclaration { name, fields, unique, sparse, background } in request.indexes {
            options =
                options.with_index(IndexDeclaration { name, fields, unique, sparse, background });
        }
        let declared = app.db.declare_collection(&request.collection, options)?;
        Ok(wire::encode_json(&declared))
    })
    .await
}

pub async fn list_collections(
    grpc_request: GrpcRequest<v1::ListCollectionsRequest>,
) -> GrpcResult<v1::Descriptions> {
    let GrpcRequest { app, request, .. } = grpc_request;
    run_call(&app, move |app| {
        let cursor = request.cursor.as_deref();
        let last_name = cursor.map(cursors::decode).transpose()?;
        let infos = app.db.collections_after(&request.prefix, last_name.as_deref())?;
        let mut names = Vec::new();
        let descriptions = infos.map(|info| -> Result<v1::Description> {
            let info = info?;
            let description = wire::encode_json(&info);
            names.push(info.name);
            Ok(description)
        });
        let (descriptions, has_more) = take_fitting_items(descriptions, request.in_parts)?;
        let last_index = descriptions.len().checked_sub(1).filter(|_| has_more);
        Ok(v1::Descriptions {
            json: descriptions.into_iter().map(|description| description.json).collect(),
            next_cursor: last_index.map(|last| cursors::encode(&names[last])),
        })
    })
    .await
}

pub async fn describe_collection(
    grpc_request: GrpcRequest<v1::CollectionRequest>,
) -> GrpcResult<v1::Description> {
    let GrpcRequest { app, request, .. } = grpc_request;
    run_call(&app, move |app| {
        app.db.collection(&request.collection).describe().map(|info| wire::encode_json(&info))
    })
    .await
}

pub async fn configure_collection(
    grpc_request: GrpcRequest<v1::ConfigureCollectionRequest>,
) -> GrpcResult<v1::Description> {
    let GrpcRequest { app, request, .. } = grpc_request;
    run_admin_call(&app, move |app| {
        let changes: Vec<_> = wire::decode_object(request.changes)?.into_iter().collect();
        let info = app.db.collection(&request.collection).configure(&changes)?;
        Ok(wire::encode_json(&info))
    })
    .await
}

pub async fn drop_collection(
    grpc_request: GrpcRequest<v1::DropCollectionRequest>,
) -> GrpcResult<v1::Tombstone> {
    let GrpcRequest { app, request, .. } = grpc_request;
    run_admin_call(&app, move |app| {
        let tombstone = app.db.drop_collection(&request.collection, request.purge)?;
        Ok(v1::Tombstone {
            dropped_us: tombstone.dropped_us,
            size: tombstone.size,
            root: tombstone.root.to_vec().into(),
            erased: tombstone.erased,
        })
    })
    .await
}

pub async fn set_schema(
    grpc_request: GrpcRequest<v1::SetSchemaRequest>,
) -> GrpcResult<v1::SetSchemaResponse> {
    let GrpcRequest { app, request, .. } = grpc_request;
    run_call(&app, move |app| {
        let schema = wire::decode_document(request.schema)?;
        let version = app.db.collection(&request.collection).set_schema(&schema)?;
        Ok(v1::SetSchemaResponse { version })
    })
    .await
}

pub async fn create_index(
    grpc_request: GrpcRequest<v1::CreateIndexRequest>,
) -> GrpcResult<v1::Description> {
    let GrpcRequest { app, request, .. } = grpc_request;
    run_call(&app, move |app| {
        let options = IndexOptions {
            unique: request.unique,
            sparse: request.sparse,
            background: request.background,
            if_not_exists: request.if_not_exists,
        };
        let fields: Vec<&str> = request.fields.iter().map(String::as_str).collect();
        let collection = app.db.collection(&request.collection);
        collection
            .create_index(&request.index, &fields, options)
            .map(|info| wire::encode_json(&info))
    })
    .await
}

pub async fn drop_index(grpc_request: GrpcRequest<v1::DropIndexRequest>) -> GrpcResult<v1::Empty> {
    let GrpcRequest { app, request, .. } = grpc_request;
    run_call(&app, move |app| {
        app.db.collection(&request.collection).drop_index(&request.index)?;
        Ok(v1::Empty {})
    })
    .await
}

pub async fn list_indexes(
    grpc_request: GrpcRequest<v1::CollectionRequest>,
) -> GrpcResult<v1::Descriptions> {
    let GrpcRequest { app, request, .. } = grpc_request;
    run_call(&app, move |app| {
        let infos = app.db.collection(&request.collection).indexes()?;
        let json = infos.iter().map(|info| wire::encode_json(info).json).collect();
        Ok(v1::Descriptions { json, next_cursor: None })
    })
    .await
}

pub async fn collection_stats(
    grpc_request: GrpcRequest<v1::CollectionRequest>,
) -> GrpcResult<v1::Description> {
    let GrpcRequest { app, request, .. } = grpc_request;
    run_call(&app, move |app| {
        app.db.collection(&request.collection).stats().map(|stats| wire::encode_json(&stats))
    })
    .await
}
