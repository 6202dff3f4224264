//! Calls each administrative operation with each built-in role, over HTTP and over gRPC.

use blockdb::api::catalogue::ADMIN_OPERATIONS;
use blockdb::internals::access::{AccessRequest, BUILT_IN_ROLES, NewTenant, NewToken};
use blockdb::{Code, ConnectOptions, Db, Result};
use blockdb_server::node::cluster::{
    AddGroupsRequest, GroupAdminRequest, NodeAdminRequest, recover_group, send_group_request,
    send_node_request_with_options,
};
use serde_json::{Value, json};

use crate::operations::{parse_permission_table, unique_name};
use crate::serving::TestServer;

/// The expected permissions. The columns are the roles reader, writer, auditor, operator, admin and eraser.
const EXPECTED_PERMISSIONS: &str = "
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
fn call_admin_operation(
    server: &TestServer,
    db: &Db,
    token: &str,
    name: &str,
) -> Option<Result<()>> {
    let options = ConnectOptions::new().token(token);
    let ignore_unsupported = |result: Result<()>| match result {
        // An authorized caller gets this error, because the server does not belong to a cluster.
        Err(error) if error.code() == Code::Unsupported => Ok(()),
        result => result,
    };
    let send_to_node = |request| {
        ignore_unsupported(send_node_request_with_options(&server.url, request, &options).map(drop))
    };
    let send_to_groups =
        |request| ignore_unsupported(send_group_request(&server.url, &request, &options).map(drop));
    let object_name = "object".to_owned();
    let access_request = match name {
        "purge_collection" => {
            let collection = unique_name("purged");
            server.db.create_collection(&collection, Default::default()).unwrap();
            return Some(db.drop_collection(&collection, true).map(drop));
        }
        "metrics" | "cluster_health" => return None,
        "cluster_status" => return Some(send_to_node(NodeAdminRequest::Status)),
        "transfer_lead" => return Some(send_to_node(NodeAdminRequest::TransferLead(None))),
        "drain" => return Some(send_to_node(NodeAdminRequest::Drain)),
        "remove_node" => return Some(send_to_node(NodeAdminRequest::RemoveNode(9))),
        "cluster_groups" => return Some(send_to_groups(GroupAdminRequest::ListGroups(None))),
        "add_groups" => {
            return Some(send_to_groups(GroupAdminRequest::AddGroups(AddGroupsRequest::default())));
        }
        "move_collection" => {
            return Some(send_to_groups(GroupAdminRequest::MoveCollection(object_name, Some(1))));
        }
        "balance" => return Some(send_to_groups(GroupAdminRequest::SetBalancing(true))),
        "spread" => return Some(send_to_groups(GroupAdminRequest::SetSpreadNewCollections(true))),
        "recover_group" => {
            let result = recover_group(&server.url, &Default::default(), &options);
            return Some(ignore_unsupported(result.map(drop)));
        }
        "tokens" => AccessRequest::Tokens {},
        "create_token" => {
            let roles = vec!["reader".to_owned()];
            AccessRequest::CreateToken(NewToken {
                name: unique_name("token"),
                roles,
                ..NewToken::default()
            })
        }
        "revoke_token" => AccessRequest::RevokeToken { name: object_name },
        "roles" => AccessRequest::Roles {},
        "set_role" => AccessRequest::SetRole { name: object_name, grants: Vec::new() },
        "remove_role" => AccessRequest::RemoveRole { name: object_name },
        "tenants" => AccessRequest::Tenants {},
        "set_tenant" => {
            AccessRequest::SetTenant(NewTenant { name: object_name, ..NewTenant::default() })
        }
        "remove_tenant" => AccessRequest::RemoveTenant { name: object_name },
        other => panic!("the test does not call {other}"),
    };
    Some(db.manage_access(&access_request).map(drop))
}

#[test]
fn administration_is_allowed_to_the_roles_that_have_its_permission_and_to_no_others() {
    let server = TestServer::with_auth(|_| {});
    let expected = parse_permission_table(EXPECTED_PERMISSIONS);
    let is_refused = |code: Code| code == Code::PermissionDenied;
    let mut mismatches = Vec::new();
    for (role_index, (role, _, _)) in BUILT_IN_ROLES.iter().enumerate() {
        let token = server.issue_role_token(&format!("the-{role}"), role, "*");
        let db = server.connect_with_token(&token).unwrap();
        for operation in ADMIN_OPERATIONS {
            let name = operation.name;
            let row = expected.get(name);
            let is_allowed =
                row.unwrap_or_else(|| panic!("{name} has no expected result"))[role_index];
            let grpc_result = call_admin_operation(&server, &db, &token, name);
            // Operations on a missing object also fail, but with another code.
            let was_refused = grpc_result
                .as_ref()
                .map(|grpc_result| grpc_result.as_ref().is_err_and(|e| is_refused(e.code())));
            if was_refused == Some(is_allowed) {
                mismatches.push(format!("{role} {name}: {grpc_result:?}"));
            }
            let Some((method, route)) = operation.http.split_once(' ') else { continue };
            let collection = unique_name("purged");
            if name == "purge_collection" {
                server.db.create_collection(&collection, Default::default()).unwrap();
            }
            let path = route.replace("{collection}", &collection).replace("{name}", "object");
            let body = match name {
                "create_token" => json!({ "name": unique_name("token"), "roles": ["reader"] }),
                "set_role" => json!({ "grants": [] }),
                "set_tenant" => json!({}),
                _ => Value::Null,
            };
            let body = if body.is_null() { String::new() } else { body.to_string() };
            let headers =
                format!("authorization: Bearer {token}\r\ncontent-type: application/json\r\n");
            let (status, _) = server.send_raw_request(method, &path, &headers, &body);
            if (status == 403) == is_allowed || status == 401 || status >= 500 {
                mismatches.push(format!("{role} {name} over HTTP: {status}"));
            }
        }
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
    assert_eq!(expected.len(), ADMIN_OPERATIONS.len(), "rows without an operation");
}
