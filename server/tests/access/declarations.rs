//! The declaration of a collection on a server with users.

use blockdb::{Code, CollectionOptions, Document, IndexOptions, doc};

use crate::retention::token_with;
use crate::serving::Served;

fn declaration(schema: &Document, indexed: &[&str]) -> CollectionOptions {
    let options = CollectionOptions::new().if_not_exists(true).schema(schema.to_object());
    indexed.iter().fold(options, |it, field| it.index(field, &[field], IndexOptions::default()))
}

#[test]
fn a_declaration_changes_an_existing_collection_only_with_configure() {
    let served = Served::new(|_| {});
    let writer = served.connect(&served.token("app", "writer", "*")).unwrap();
    let deployer = served.connect(&token_with(&served, &["writer", "operator"])).unwrap();
    let old = doc! { "properties": { "name": {} } };
    let new = doc! { "properties": { "name": {}, "city": {} } };
    let users = writer.create_collection("users", declaration(&old, &["name"])).unwrap();
    let state = || {
        let info = users.describe().unwrap();
        (info.schema.unwrap().version, info.indexes.len())
    };

    for changed in [declaration(&new, &["name"]), declaration(&old, &["name", "city"])] {
        let error = writer.create_collection("users", changed).unwrap_err();
        assert_eq!(error.code(), Code::PermissionDenied);
        assert!(error.detail().contains("configure"), "{error}");
        assert_eq!(state(), (1, 1));
    }

    deployer.create_collection("users", declaration(&new, &["name", "city"])).unwrap();
    writer.create_collection("users", declaration(&new, &["name", "city"])).unwrap();
    writer.create_collection("users", declaration(&old, &["name"])).unwrap();
    assert_eq!(state(), (2, 2));
}
