//! Tests that tokens and the limits of tenants, which group 0 keeps, hold in all groups and on light nodes.
//! A light node has only the system collection of group 0.

use blockdb::internals::access::{AccessRequest, AccessResult, NewToken};
use blockdb::{Code, ConnectOptions, Db, doc};
use blockdb_test_support::wait;

use crate::shell::Shell;
use crate::shell::cluster::Cluster;

#[test]
fn tokens_and_tenants_hold_in_all_groups_and_on_a_light_node() {
    let shell = Shell::new();
    shell.run_ok("blockdb certs certs");
    let certs = shell.path("certs");
    let ca = certs.join("ca.crt").to_str().unwrap().to_owned();
    let mut admin_token = String::new();
    let mut cluster = Cluster::start_with(&shell.path(""), Some(&certs), |db| {
        let new_token = NewToken {
            name: "boss".to_owned(),
            roles: ["admin", "operator", "auditor", "writer"].map(str::to_owned).to_vec(),
            ..NewToken::default()
        };
        let AccessResult::Issued(issued) =
            db.manage_access(&AccessRequest::CreateToken(new_token)).unwrap()
        else {
            panic!("no token")
        };
        admin_token.clone_from(&issued.token);
        ConnectOptions::new().token(&issued.token).ca(&ca)
    });
    let urls = cluster.urls();
    let run_with_token = |token: &str, arguments: &str| {
        let mut command =
            shell.blockdb_command(&format!("--db {urls} --ca certs/ca.crt {arguments}"));
        command.env("BLOCKDB_TOKEN", token).output().unwrap()
    };
    let add_output = run_with_token(&admin_token, "cluster add-groups 2");
    assert!(add_output.status.success(), "{add_output:?}");
    let [_, _, light_node] =
        ["voter", "voter", "light"].map(|role| cluster.join_and_await_role(role));
    let run_as_admin = |arguments: &str| {
        let output = run_with_token(&admin_token, arguments);
        assert!(output.status.success(), "{arguments}: {output:?}");
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    };
    for (name, group) in [("acme.a", 1), ("acme.b", 2), ("other", 1)] {
        run_as_admin(&format!("create {name} --group {group}"));
    }
    run_as_admin("tenant set acme --records 20");
    let token = run_as_admin("--output table token create app --role writer --tenant acme");
    assert!(!run_with_token(&token, "cluster move acme.a --to 2").status.success());
    let connect = |node: u64| {
        ConnectOptions::new().token(&token).ca(&ca).connect(&cluster.url(node)).unwrap()
    };
    let clients: [Db; 4] = [1, 2, 3, light_node].map(connect);
    for db in &clients {
        assert_eq!(db.collection("acme.a").insert(doc! {}).unwrap().actor.as_deref(), Some("app"));
        assert_eq!(
            db.collection("other").insert(doc! {}).unwrap_err().code(),
            Code::PermissionDenied
        );
        let insert_into_both = |second: &'static str| {
            db.transaction(|tx| {
                tx.collection("acme.b").insert(doc! {})?;
                tx.collection(second).insert(doc! {})
            })
        };
        let key = insert_into_both("acme.a").unwrap();
        assert_eq!(
            db.collection("acme.a").get(&key).unwrap().unwrap().actor.as_deref(),
            Some("app")
        );
        assert_eq!(insert_into_both("other").unwrap_err().code(), Code::PermissionDenied);
        let names: Vec<String> =
            db.collections("").unwrap().into_iter().map(|info| info.name).collect();
        assert_eq!(names, ["acme.a", "acme.b"]);
    }

    // These records reach the limit. The groups learn within seconds what the others have.
    clients[0].collection("acme.a").insert_many((0..8).map(|_| doc! {})).unwrap();
    let in_group_2 = clients[0].collection("acme.b");
    // The limit is checked before the key, so a duplicate shows the limit without adding a record.
    let existing_key = in_group_2.scan(..).all().unwrap().remove(0).key;
    wait::until("group 2 knows the records of group 1", || {
        let code = in_group_2.insert((existing_key.as_str(), doc! { "n": 1 })).unwrap_err().code();
        assert!(matches!(code, Code::DuplicateKey | Code::StorageFull), "{code:?}");
        code == Code::StorageFull
    });
    assert_eq!(in_group_2.insert(doc! {}).unwrap_err().code(), Code::StorageFull);

    run_as_admin("token revoke app");
    let [voter_dbs @ .., light_node_db] = &clients;
    for db in voter_dbs {
        for name in ["acme.a", "acme.b"] {
            assert_eq!(db.collection(name).count().unwrap_err().code(), Code::Unauthenticated);
        }
    }
    // The light node coordinates this transaction, so no other node checks the token. On a busy machine, the revocation can
    // reach it after the command has ended.
    wait::until("the light node refuses the token", || {
        let read = light_node_db.transaction(|tx| tx.collection("acme.a").get("missing"));
        read.is_err_and(|error| error.code() == Code::Unauthenticated)
    });
    let audit = cluster.connect_options.connect(&cluster.urls()).unwrap().collection("_audit");
    for outcome in ["begun", "done"] {
        let events = audit.find(doc! { "operation": "add_groups", "outcome": outcome }).unwrap();
        assert_eq!(events.count().unwrap(), 1, "{outcome}");
    }

    // The groups that erase the records about a person do not know the caller, and still keep to its tenant.
    let admin_db = cluster.connect_options.connect(&cluster.urls()).unwrap();
    let error = admin_db.collection("acme.b").insert(doc! {}).unwrap_err();
    assert_eq!(error.code(), Code::StorageFull, "the limit binds tokens without the tenant too");
    run_as_admin("tenant set acme --records none");
    for name in ["acme.a", "acme.b", "other"] {
        let collection = admin_db.collection(name);
        collection.set_schema(&doc! { "properties": { "id": { "x-subject": true } } }).unwrap();
        wait::until("the group knows that the limit is gone", || {
            let result = collection.insert(doc! { "id": "ada" });
            result.map_err(|error| assert_eq!(error.code(), Code::StorageFull)).is_ok()
        });
    }
    let officer_token = run_as_admin(
        "--output table token create officer --role eraser --role reader --tenant acme",
    );
    let officer_db =
        ConnectOptions::new().token(&officer_token).ca(&ca).connect(&cluster.url(2)).unwrap();
    let subject_record_count =
        |db: &Db| db.export_subject("ada", &Default::default()).unwrap().records.len();
    assert_eq!((subject_record_count(&officer_db), subject_record_count(&admin_db)), (2, 3));
    assert_eq!(officer_db.erase_subject("ada", "request 1").unwrap().records(), 2);
    assert_eq!((subject_record_count(&officer_db), subject_record_count(&admin_db)), (0, 1));
}
