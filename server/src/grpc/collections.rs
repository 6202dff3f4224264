//! Collections, their schemas and their indexes. Each function handles the RPC of the same name.

use blockdb::api::operation::collections::IndexDeclaration;
use blockdb::api::remote::wire;
use blockdb::{CollectionOptions, IndexOptions, Result};
use blockdb_proto::v1;

use crate::grpc::answers::{Answer, Received, administer, answer};
use crate::grpc::messages::part;
use crate::requests::cursors;

pub async fn create_collection(
    received: Received<v1::CreateCollectionRequest>,
) -> Answer<v1::Description> {
    let Received { app, request, .. } = received;
    answer(&app, move |app| {
        let mut options = CollectionOptions::new().if_not_exists(request.if_not_exists);
        for (name, value) in wire::read_object(request.settings)? {
            options = options.set(&name, value);
        }
        if request.schema.is_some() {
            options = options.schema(wire::read_object(request.schema)?);
        }
        for v1::IndexDeclaration { name, fields, unique, sparse, background } in request.indexes {
            options =
                options.with_index(IndexDeclaration { name, fields, unique, sparse, background });
        }
        let collection = app.db.create_collection(&request.collection, options)?;
        collection.describe().map(|info| wire::told(&info))
    })
    .await
}

pub async fn list_collections(
    received: Received<v1::ListCollectionsRequest>,
) -> Answer<v1::Descriptions> {
    let Received { app, request, .. } = received;
    answer(&app, move |app| {
        let cursor = request.cursor.as_deref();
        let last = cursor.map(cursors::read).transpose()?;
        let infos = app.db.collections_after(&request.prefix, last.as_deref())?;
        let mut names = Vec::new();
        let described = infos.map(|info| -> Result<v1::Description> {
            let info = info?;
            let description = wire::told(&info);
            names.push(info.name);
            Ok(description)
        });
        let (described, has_more) = part(described, request.in_parts)?;
        let last = described.len().checked_sub(1).filter(|_| has_more);
        Ok(v1::Descriptions {
            json: described.into_iter().map(|description| description.json).collect(),
            next_cursor: last.map(|last| cursors::of(&names[last])),
        })
    })
    .await
}

pub async fn describe_collection(
    received: Received<v1::CollectionRequest>,
) -> Answer<v1::Description> {
    let Received { app, request, .. } = received;
    answer(&app, move |app| {
        app.db.collection(&request.collection).describe().map(|info| wire::told(&info))
    })
    .await
}

pub async fn configure_collection(
    received: Received<v1::ConfigureCollectionRequest>,
) -> Answer<v1::Description> {
    let Received { app, request, .. } = received;
    administer(&app, move |app| {
        let changes: Vec<_> = wire::read_object(request.changes)?.into_iter().collect();
        let info = app.db.collection(&request.collection).configure(&changes)?;
        Ok(wire::told(&info))
    })
    .await
}

pub async fn drop_collection(
    received: Received<v1::DropCollectionRequest>,
) -> Answer<v1::Tombstone> {
    let Received { app, request, .. } = received;
    administer(&app, move |app| {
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

pub async fn set_schema(received: Received<v1::SetSchemaRequest>) -> Answer<v1::SetSchemaResponse> {
    let Received { app, request, .. } = received;
    answer(&app, move |app| {
        let schema = wire::read_document(request.schema)?;
        let version = app.db.collection(&request.collection).set_schema(&schema)?;
        Ok(v1::SetSchemaResponse { version })
    })
    .await
}

pub async fn create_index(received: Received<v1::CreateIndexRequest>) -> Answer<v1::Description> {
    let Received { app, request, .. } = received;
    answer(&app, move |app| {
        let options = IndexOptions {
            unique: request.unique,
            sparse: request.sparse,
            background: request.background,
            if_not_exists: request.if_not_exists,
        };
        let fields: Vec<&str> = request.fields.iter().map(String::as_str).collect();
        let collection = app.db.collection(&request.collection);
        collection.create_index(&request.index, &fields, options).map(|info| wire::told(&info))
    })
    .await
}

pub async fn drop_index(received: Received<v1::DropIndexRequest>) -> Answer<v1::Empty> {
    let Received { app, request, .. } = received;
    answer(&app, move |app| {
        app.db.collection(&request.collection).drop_index(&request.index)?;
        Ok(v1::Empty {})
    })
    .await
}

pub async fn list_indexes(received: Received<v1::CollectionRequest>) -> Answer<v1::Descriptions> {
    let Received { app, request, .. } = received;
    answer(&app, move |app| {
        let infos = app.db.collection(&request.collection).indexes()?;
        let json = infos.iter().map(|info| wire::told(info).json).collect();
        Ok(v1::Descriptions { json, next_cursor: None })
    })
    .await
}

pub async fn collection_stats(
    received: Received<v1::CollectionRequest>,
) -> Answer<v1::Description> {
    let Received { app, request, .. } = received;
    answer(&app, move |app| {
        app.db.collection(&request.collection).stats().map(|stats| wire::told(&stats))
    })
    .await
}
