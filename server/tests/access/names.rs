//! Which callers of a server share the names of writes: all tokens and interfaces of one tenant, and no others.

use blockdb::internals::access::{AccessRequest, NewTenant, NewToken};
use blockdb::{Code, Db, OperationList, Reason, Record, RequestId, Result, doc};
use blockdb_test_support::wait;

use crate::serving::TestServer;

fn order_id() -> RequestId {
    RequestId::from_name("order/17").unwrap()
}

fn order(db: &Db, collection: &str, cents: i64) -> Result<Record> {
    db.collection(collection).insert_once(doc! { "cents": cents }, &order_id())
}

fn connect_writer(server: &TestServer, name: &str) -> Db {
    server.connect_with_token(&server.issue_role_token(name, "writer", "*")).unwrap()
}

/// Creates a tenant and its collection `NAME.orders`.
fn create_tenant(server: &TestServer, name: &str, records_max: Option<u64>) {
    let records_max = Some(records_max);
    let tenant = NewTenant { name: name.to_owned(), records_max, ..NewTenant::default() };
    server.db.manage_access(&AccessRequest::SetTenant(tenant)).unwrap();
    server.db.create_collection(&format!("{name}.orders"), Default::default()).unwrap();
}

fn connect_tenant(server: &TestServer, tenant: &str, token_name: &str) -> Db {
    let token = server.issue_token(NewToken {
        name: token_name.to_owned(),
        roles: vec!["writer".to_owned()],
        tenant: Some(tenant.to_owned()),
        ..NewToken::default()
    });
    server.connect_with_token(&token).unwrap()
}

#[test]
fn two_services_can_use_one_name_and_a_new_token_repeats_the_writes_of_both() {
    let server = TestServer::with_auth(|_| {});
    let [shop, billing, successor] =
        ["shop", "billing", "shop-2"].map(|name| connect_writer(&server, name));
    let first = order(&shop, "events", 5).unwrap();
    let second = order(&billing, "events", 7).unwrap();
    assert_ne!(first.seq, second.seq);
    for db in [&shop, &successor] {
        assert_eq!(order(db, "events", 5).unwrap(), first);
    }
    for db in [&billing, &successor] {
        assert_eq!(order(db, "events", 7).unwrap(), second);
    }
    for db in [&shop, &billing] {
        assert_eq!(order(db, "events", 9).unwrap_err().reason(), Some(Reason::RequestIdReused));
    }
    assert_eq!(server.db.collection("events").count().unwrap(), 3);
}

#[test]
fn under_another_token_a_function_is_compared_by_its_request_or_refused() {
    let server = TestServer::with_auth(|_| {});
    server.db.create_collection("invoices", Default::default()).unwrap();
    let [first, second] = ["first", "second"].map(|name| connect_writer(&server, name));
    let refusal = |db: &Db, collection: &str, id: RequestId| {
        let result = db.transaction_once(&id, |tx| tx.collection(collection).insert(doc! {}));
        result.err().map(|error| error.reason().unwrap())
    };
    let bound = |cents: i64| order_id().bound_to(&doc! { "cents": cents });
    assert_eq!(refusal(&first, "events", bound(5)), None);
    assert_eq!(refusal(&second, "events", bound(5)), Some(Reason::AlreadyCommitted));
    assert_eq!(refusal(&second, "events", bound(7)), None);

    let unbound = RequestId::from_name("job/1").unwrap();
    assert_eq!(refusal(&first, "events", unbound), None);
    assert_eq!(refusal(&second, "events", unbound), Some(Reason::RequestIdReused));
    assert_eq!(refusal(&second, "invoices", unbound), None);
    assert_eq!(server.db.collection("events").count().unwrap(), 4);
}

#[test]
fn a_tenant_neither_sees_nor_uses_up_the_names_of_another() {
    let server = TestServer::with_auth(|_| {});
    let [acme, other] = ["acme", "other"].map(|name| {
        create_tenant(&server, name, None);
        connect_tenant(&server, name, &format!("{name}-app"))
    });
    // Within one tenant, an equal request would be a repetition.
    let id = order_id().bound_to(&doc! { "cents": 5 });
    let write =
        |db: &Db, name: &str| db.transaction_once(&id, |tx| tx.collection(name).insert(doc! {}));
    write(&acme, "acme.orders").unwrap();
    assert!(other.committed(&id).unwrap().is_none());
    assert!(connect_writer(&server, "no-tenant").committed(&id).unwrap().is_none());
    write(&other, "other.orders").unwrap();
    let successor = connect_tenant(&server, "acme", "acme-app-2");
    assert_eq!(successor.committed(&id).unwrap().unwrap().records[0].collection, "acme.orders");
    assert_eq!(
        acme.collection("_requests").get("secret").unwrap_err().code(),
        Code::PermissionDenied
    );
}

#[test]
fn a_full_tenant_gets_the_first_result_of_a_repetition() {
    let server = TestServer::with_auth(|_| {});
    create_tenant(&server, "acme", Some(2));
    let acme = connect_tenant(&server, "acme", "acme-app");
    let mut list = OperationList::default();
    list.insert("acme.orders", doc! {});
    let run = |name: &str| acme.run_once(&list, Default::default(), &RequestId::from_name(name)?);
    let record = order(&acme, "acme.orders", 5).unwrap();
    let results = run("list/1").unwrap();

    // The server counts the usage only from time to time.
    wait::until("the tenant is full", || {
        acme.collection("acme.orders")
            .insert(doc! {})
            .is_err_and(|it| it.code() == Code::StorageFull)
    });
    let count = server.db.collection("acme.orders").count().unwrap();
    assert_eq!(run("list/2").unwrap_err().code(), Code::StorageFull);
    assert_eq!(order(&acme, "acme.orders", 5).unwrap(), record);
    assert_eq!(run("list/1").unwrap(), results);
    assert_eq!(server.db.collection("acme.orders").count().unwrap(), count);
}

#[test]
fn http_grpc_and_the_folder_share_their_names() {
    let server = TestServer::with_auth(|_| {});
    let token = server.issue_role_token("shop", "writer", "*");
    let post = |cents: i64| {
        let headers = format!(
            "authorization: Bearer {token}\r\ncontent-type: application/json\r\nidempotency-key: order/17\r\n"
        );
        let body = format!(r#"{{"document": {{"cents": {cents}}}}}"#);
        server.send_raw_request("POST", "/v1/collections/events/records", &headers, &body).0
    };
    let first = order(&server.connect_with_token(&token).unwrap(), "events", 5).unwrap();
    assert_eq!([post(5), post(9)], [201, 422]);
    assert_eq!(order(&server.db, "events", 5).unwrap(), first);
    assert_eq!(server.db.collection("events").count().unwrap(), 2);
}
