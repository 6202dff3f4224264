//! Tests that tokens and the limits of tenants, which group 0 keeps, hold in all groups and on light nodes.

use blockdb::internals::access::{AccessRequest, AccessResponse, NewToken};
use blockdb::{Code, ConnectOptions, Db, doc};
use blockdb_test_support::wait;

use crate::shell::Shell;
use crate::shell::cluster::Cluster;

#[test]
fn tokens_and_tenants_hold_in_all_groups_and_on_a_light_node() {
    let shell = Shell::new();
    shell.ok("blockdb certs certs");
    let certs = shell.path("certs");
    let ca = certs.join("ca.crt").to_str().unwrap().to_owned();
    let mut admin = String::new();
    let mut cluster = Cluster::start_with(&shell.path(""), Some(&certs), |db| {
        let new = NewToken {
            name: "boss".to_owned(),
            roles: ["admin", "operator", "auditor", "writer"].map(str::to_owned).to_vec(),
            ..NewToken::default()
        };
        let AccessResponse::Issued(issued) =
            db.manage_access(&AccessRequest::CreateToken(new)).unwrap()
        else {
            panic!("no token")
        };
        admin.clone_from(&issued.token);
        ConnectOptions::new().token(&issued.token).ca(&ca)
    });
    let urls = cluster.urls();
    let line = |token: &str, arguments: &str| {
        let mut command = shell.blockdb(&format!("--db {urls} --ca certs/ca.crt {arguments}"));
        command.env("BLOCKDB_TOKEN", token).output().unwrap()
    };
    let added = line(&admin, "cluster add-groups 2");
    assert!(added.status.success(), "{added:?}");
    let [_, _, light] = ["voter", "voter", "light"].map(|role| cluster.join_as(role));
    let ok = |arguments: &str| {
        let ran = line(&admin, arguments);
        assert!(ran.status.success(), "{arguments}: {ran:?}");
        String::from_utf8(ran.stdout).unwrap().trim().to_owned()
    };
    for (name, group) in [("acme.a", 1), ("acme.b", 2), ("other", 1)] {
        ok(&format!("create {name} --group {group}"));
    }
    ok("tenant set acme --records 20");
    let token = ok("--output table token create app --role writer --tenant acme");
    assert!(!line(&token, "cluster move acme.a --to 2").status.success());
    let connect = |node: u64| {
        ConnectOptions::new().token(&token).ca(&ca).connect(&cluster.url(node)).unwrap()
    };
    let clients: [Db; 4] = [1, 2, 3, light].map(connect);
    for db in &clients {
        assert_eq!(db.collection("acme.a").insert(doc! {}).unwrap().actor.as_deref(), Some("app"));
        assert_eq!(
            db.collection("other").insert(doc! {}).unwrap_err().code(),
            Code::PermissionDenied
        );
        let both = |second: &'static str| {
            db.transaction(|tx| {
                tx.collection("acme.b").insert(doc! {})?;
                tx.collection(second).insert(doc! {})
            })
        };
        let key = both("acme.a").unwrap();
        assert_eq!(
            db.collection("acme.a").get(&key).unwrap().unwrap().actor.as_deref(),
            Some("app")
        );
        assert_eq!(both("other").unwrap_err().code(), Code::PermissionDenied);
        let names: Vec<String> =
            db.collections("").unwrap().into_iter().map(|info| info.name).collect();
        assert_eq!(names, ["acme.a", "acme.b"]);
    }

    // These records reach the limit. The groups learn within seconds what the others have.
    clients[0].collection("acme.a").insert_many((0..8).map(|_| doc! {})).unwrap();
    let in_group_2 = clients[0].collection("acme.b");
    // The limit is checked before the key, so a duplicate shows the limit without adding a record.
    let taken = in_group_2.scan(..).all().unwrap().remove(0).key;
    wait::until("group 2 knows the records of group 1", || {
        let code = in_group_2.insert((taken.as_str(), doc! { "n": 1 })).unwrap_err().code();
        assert!(matches!(code, Code::DuplicateKey | Code::StorageFull), "{code:?}");
        code == Code::StorageFull
    });
    assert_eq!(in_group_2.insert(doc! {}).unwrap_err().code(), Code::StorageFull);

    ok("token revoke app");
    let [voters @ .., on_light] = &clients;
    for db in voters {
        for name in ["acme.a", "acme.b"] {
            assert_eq!(db.collection(name).count().unwrap_err().code(), Code::Unauthenticated);
        }
    }
    // The light node coordinates this transaction, so no other node checks the token. On a busy machine, the revocation can
    // reach it after the command has ended.
    wait::until("the light node refuses the token", || {
        let read = on_light.transaction(|tx| tx.collection("acme.a").get("missing"));
        read.is_err_and(|error| error.code() == Code::Unauthenticated)
    });
    let audit = cluster.options.connect(&cluster.urls()).unwrap().collection("_audit");
    for outcome in ["begun", "done"] {
        let events = audit.find(doc! { "operation": "add_groups", "outcome": outcome }).unwrap();
        assert_eq!(events.count().unwrap(), 1, "{outcome}");
    }

    // The groups that erase the records about a person do not know the caller, and still keep to its tenant.
    let all = cluster.options.connect(&cluster.urls()).unwrap();
    for name in ["acme.a", "acme.b", "other"] {
        let collection = all.collection(name);
        collection.set_schema(&doc! { "properties": { "id": { "x-subject": true } } }).unwrap();
        collection.insert(doc! { "id": "ada" }).unwrap();
    }
    let officer =
        ok("--output table token create officer --role eraser --role reader --tenant acme");
    let officer = ConnectOptions::new().token(&officer).ca(&ca).connect(&cluster.url(2)).unwrap();
    let found = |db: &Db| db.export_subject("ada", &Default::default()).unwrap().records.len();
    assert_eq!((found(&officer), found(&all)), (2, 3));
    assert_eq!(officer.erase_subject("ada", "request 1").unwrap().records(), 2);
    assert_eq!((found(&officer), found(&all)), (0, 1));
}
