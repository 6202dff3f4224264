//! Calls each administrative operation with each built-in role, over HTTP and over gRPC.

use blockdb::api::catalogue::ADMINISTRATION;
use blockdb::internals::access::{AccessRequest, BUILT_IN_ROLES, NewTenant, NewToken};
use blockdb::{Code, ConnectOptions, Db, Result};
use blockdb_server::node::cluster::{
    AddGroupsRequest, GroupAdminRequest, NodeAdminRequest, recover_group, send_group_request,
    send_node_request_as,
};
use serde_json::{Value, json};

use crate::operations::{expected_of, fresh};
use crate::serving::Served;

/// The expected permissions. The columns are the roles reader, writer, auditor, operator, admin and eraser.
const ADMINISTRATORS: &str = "
purge_collection - - - - - +
tokens           - - - - + -
create_token     - - - - + -
revoke_token     - - - - + -
roles            - - - - + -
set_role         - - - - + -
remove_role      - - - - + -
tenants          - - - - + -
set_tenant       - - - - + -
remove_tenant    - - - - + -
metrics          - - - + - -
cluster_health   - - - + - -
cluster_status   - - - + - -
transfer_lead    - - - + - -
drain            - - - + - -
cluster_groups   - - - + - -
add_groups       - - - + - -
move_collection  - - - + - -
balance          - - - + - -
spread           - - - + - -
recover_group    - - - + - -
remove_node      - - - + - -
";

/// Calls an administrative operation over gRPC; `None` if it has no method.
fn administer(served: &Served, db: &Db, token: &str, name: &str) -> Option<Result<()>> {
    let options = ConnectOptions::new().token(token);
    let allowed = |answered: Result<()>| match answered {
        // An authorized caller gets this error, because the server does not belong to a cluster.
        Err(error) if error.code() == Code::Unsupported => Ok(()),
        answered => answered,
    };
    let cluster =
        |question| allowed(send_node_request_as(&served.url, question, &options).map(drop));
    let groups = |what| allowed(send_group_request(&served.url, &what, &options).map(drop));
    let name_of_object = "object".to_owned();
    let act = match name {
        "purge_collection" => {
            let collection = fresh("purged");
            served.db.create_collection(&collection, Default::default()).unwrap();
            return Some(db.drop_collection(&collection, true).map(drop));
        }
        "metrics" | "cluster_health" => return None,
        "cluster_status" => return Some(cluster(NodeAdminRequest::Status)),
        "transfer_lead" => return Some(cluster(NodeAdminRequest::TransferLead(None))),
        "drain" => return Some(cluster(NodeAdminRequest::Drain)),
        "remove_node" => return Some(cluster(NodeAdminRequest::Remove(9))),
        "cluster_groups" => return Some(groups(GroupAdminRequest::Show(None))),
        "add_groups" => return Some(groups(GroupAdminRequest::Add(AddGroupsRequest::default()))),
        "move_collection" => return Some(groups(GroupAdminRequest::Move(name_of_object, Some(1)))),
        "balance" => return Some(groups(GroupAdminRequest::Balance(true))),
        "spread" => return Some(groups(GroupAdminRequest::Spread(true))),
        "recover_group" => {
            let answered = recover_group(&served.url, &Default::default(), &options);
            return Some(allowed(answered.map(drop)));
        }
        "tokens" => AccessRequest::Tokens {},
        "create_token" => {
            let roles = vec!["reader".to_owned()];
            AccessRequest::CreateToken(NewToken {
                name: fresh("token"),
                roles,
                ..NewToken::default()
            })
        }
        "revoke_token" => AccessRequest::RevokeToken { name: name_of_object },
        "roles" => AccessRequest::Roles {},
        "set_role" => AccessRequest::SetRole { name: name_of_object, grants: Vec::new() },
        "remove_role" => AccessRequest::RemoveRole { name: name_of_object },
        "tenants" => AccessRequest::Tenants {},
        "set_tenant" => {
            AccessRequest::SetTenant(NewTenant { name: name_of_object, ..NewTenant::default() })
        }
        "remove_tenant" => AccessRequest::RemoveTenant { name: name_of_object },
        other => panic!("the test does not call {other}"),
    };
    Some(db.manage_access(&act).map(drop))
}

#[test]
fn administration_is_allowed_to_the_roles_that_have_its_permission_and_to_no_others() {
    let served = Served::new(|_| {});
    let expected = expected_of(ADMINISTRATORS);
    let is_refused = |code: Code| code == Code::PermissionDenied;
    let mut wrong = Vec::new();
    for (column, (role, _, _)) in BUILT_IN_ROLES.iter().enumerate() {
        let token = served.token(&format!("the-{role}"), role, "*");
        let db = served.connect(&token).unwrap();
        for operation in ADMINISTRATION {
            let name = operation.name;
            let row = expected.get(name);
            let is_allowed = row.unwrap_or_else(|| panic!("{name} has no expected result"))[column];
            let called = administer(&served, &db, &token, name);
            // Operations on a missing object also fail, but with another code.
            let refused =
                called.as_ref().map(|called| called.as_ref().is_err_and(|e| is_refused(e.code())));
            if refused == Some(is_allowed) {
                wrong.push(format!("{role} {name}: {called:?}"));
            }
            let Some((method, route)) = operation.http.split_once(' ') else { continue };
            let collection = fresh("purged");
            if name == "purge_collection" {
                served.db.create_collection(&collection, Default::default()).unwrap();
            }
            let path = route.replace("{collection}", &collection).replace("{name}", "object");
            let body = match name {
                "create_token" => json!({ "name": fresh("token"), "roles": ["reader"] }),
                "set_role" => json!({ "grants": [] }),
                "set_tenant" => json!({}),
                _ => Value::Null,
            };
            let body = if body.is_null() { String::new() } else { body.to_string() };
            let headers =
                format!("authorization: Bearer {token}\r\ncontent-type: application/json\r\n");
            let (status, _) = served.ask(method, &path, &headers, &body);
            if (status == 403) == is_allowed || status == 401 || status >= 500 {
                wrong.push(format!("{role} {name} over HTTP: {status}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert_eq!(expected.len(), ADMINISTRATION.len(), "rows without an operation");
}
