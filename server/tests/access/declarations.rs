//! The declaration of a collection on a server with users.

use blockdb::{Code, CollectionOptions, Document, IndexOptions, doc};

use crate::retention::token_with_roles;
use crate::serving::TestServer;

fn declaration(schema: &Document, indexed_fields: &[&str]) -> CollectionOptions {
    let options = CollectionOptions::new().if_not_exists(true).schema(schema.to_object());
    indexed_fields
        .iter()
        .fold(options, |it, field| it.index(field, &[field], IndexOptions::default()))
}

#[test]
fn a_declaration_changes_an_existing_collection_only_with_configure() {
    let server = TestServer::with_auth(|_| {});
    let writer = server.connect_with_token(&server.issue_role_token("app", "writer", "*")).unwrap();
    let deployer =
        server.connect_with_token(&token_with_roles(&server, &["writer", "operator"])).unwrap();
    let old_schema = doc! { "properties": { "name": {} } };
    let new_schema = doc! { "properties": { "name": {}, "city": {} } };
    let users = writer.create_collection("users", declaration(&old_schema, &["name"])).unwrap();
    let schema_version_and_index_count = || {
        let info = users.describe().unwrap();
        (info.schema.unwrap().version, info.indexes.len())
    };

    for changed in
        [declaration(&new_schema, &["name"]), declaration(&old_schema, &["name", "city"])]
    {
        let error = writer.create_collection("users", changed).unwrap_err();
        assert_eq!(error.code(), Code::PermissionDenied);
        assert!(error.detail().contains("configure"), "{error}");
        assert_eq!(schema_version_and_index_count(), (1, 1));
    }

    deployer.create_collection("users", declaration(&new_schema, &["name", "city"])).unwrap();
    writer.create_collection("users", declaration(&new_schema, &["name", "city"])).unwrap();
    writer.create_collection("users", declaration(&old_schema, &["name"])).unwrap();
    assert_eq!(schema_version_and_index_count(), (2, 2));
}

#[test]
fn an_old_worker_gets_its_warning_from_the_server() {
    let server = TestServer::with_auth(|_| {});
    let deployer =
        server.connect_with_token(&token_with_roles(&server, &["writer", "operator"])).unwrap();
    let declare = |title: &str| {
        deployer.declare_collection("users", declaration(&doc! { "title": title }, &[])).unwrap()
    };
    declare("old");
    assert_eq!(declare("new").warnings, []);
    let message = declare("old").warnings.remove(0).message;
    for part in ["keeps version 2", "declared schema is version 1", "set_schema"] {
        assert!(message.contains(part), "{message}");
    }
}

#[test]
fn a_declaration_replaces_a_failed_index_only_with_configure() {
    let server = TestServer::with_auth(|_| {});
    let writer = server.connect_with_token(&server.issue_role_token("app", "writer", "*")).unwrap();
    let deployer =
        server.connect_with_token(&token_with_roles(&server, &["writer", "operator"])).unwrap();
    let payments = writer.create_collection("payments", Default::default()).unwrap();
    payments.insert_many([doc! {}, doc! {}]).unwrap();
    let with_index = |sparse: bool| {
        let options = IndexOptions { unique: true, sparse, ..IndexOptions::default() };
        CollectionOptions::new().if_not_exists(true).index("by_ref", &["ref"], options)
    };
    let error = deployer.create_collection("payments", with_index(false)).unwrap_err();
    assert_eq!(error.code(), Code::DuplicateKey);

    let error = writer.create_collection("payments", with_index(true)).unwrap_err();
    assert_eq!(error.code(), Code::PermissionDenied);
    assert!(error.detail().contains("whose build has failed"), "{error}");
    deployer.create_collection("payments", with_index(true)).unwrap();
    writer.create_collection("payments", with_index(true)).unwrap();
}
