//! All operations, with their name in each interface and the permission that each needs. The list is made of the
//! specifications in [`operation`]. The tests of the command line, the server and the bindings use it to find missing
//! operations. Code that checks the permission of an operation that is not in this list does not compile.

use crate::access::{AccessRequirement, Permission};
use crate::api::operation;

pub use crate::api::operation::{OperationSpec as Operation, OperationTarget};

/// All operations on databases, collections and transactions, except for four methods of the database:
/// `collection` only creates a handle, `transaction` is a loop around `begin` and `commit`, and `close` and
/// `repair` are for the process that has the files.
pub const OPERATIONS: &[Operation] = &{
    let mut listed = [operation::ALL_OPERATIONS[0].facts; LISTED_COUNT];
    let mut count = 0;
    let mut index = 0;
    while index < operation::ALL_OPERATIONS.len() {
        if operation::ALL_OPERATIONS[index].facts.is_listed {
            listed[count] = operation::ALL_OPERATIONS[index].facts;
            count += 1;
        }
        index += 1;
    }
    listed
};

const LISTED_COUNT: usize = {
    let mut count = 0;
    let mut index = 0;
    while index < operation::ALL_OPERATIONS.len() {
        count += operation::ALL_OPERATIONS[index].facts.is_listed as usize;
        index += 1;
    }
    count
};

const fn str_eq(a: &str, b: &str) -> bool {
    let (a, b) = (a.as_bytes(), b.as_bytes());
    if a.len() != b.len() {
        return false;
    }
    let mut index = 0;
    while index < a.len() {
        if a[index] != b[index] {
            return false;
        }
        index += 1;
    }
    true
}

/// Returns what a caller needs for the operation `name`. This is evaluated at compile time, so a name that is
/// not in the list does not compile.
pub const fn required_permissions(target: OperationTarget, name: &str) -> AccessRequirement {
    let mut index = 0;
    while index < OPERATIONS.len() {
        let operation = &OPERATIONS[index];
        if operation.on as u8 == target as u8 && str_eq(operation.name, name) {
            return operation.needs;
        }
        index += 1;
    }
    panic!("the operation is not in the list")
}

use AccessRequirement::Single;
use Permission::{Grant, Operate, Purge};

/// An operation of administrators. Only servers offer these, apart from `purge_collection` and those on tokens, roles and
/// tenants, which are also calls of an embedded database.
#[derive(Clone, Copy, Debug)]
pub struct AdminOperation {
    /// Its name in the audit log.
    pub name: &'static str,
    /// The path of its gRPC method; empty if there is none.
    pub grpc: &'static str,
    /// Method and path of its HTTP route; empty if there is none.
    pub http: &'static str,
    /// The command of the command line; empty if there is none.
    pub command: &'static str,
    /// What a caller needs to use it.
    pub needs: AccessRequirement,
}

const fn admin_op(
    name: &'static str,
    grpc: &'static str,
    http: &'static str,
    command: &'static str,
    needs: AccessRequirement,
) -> AdminOperation {
    AdminOperation { name, grpc, http, command, needs }
}

const MANAGE_ACCESS_PATH: &str = "/blockdb.v1.BlockDB/ManageAccess";

/// All operations of administrators.
#[rustfmt::skip]
pub const ADMIN_OPERATIONS: &[AdminOperation] = &[
    admin_op("purge_collection", "/blockdb.v1.BlockDB/DropCollection", "DELETE /v1/collections/{collection}?purge=true", "drop --purge", Single(Purge)),
    admin_op("tokens", MANAGE_ACCESS_PATH, "GET /v1/access/tokens", "token list", Single(Grant)),
    admin_op("create_token", MANAGE_ACCESS_PATH, "POST /v1/access/tokens", "token create", Single(Grant)),
    admin_op("revoke_token", MANAGE_ACCESS_PATH, "DELETE /v1/access/tokens/{name}", "token revoke", Single(Grant)),
    admin_op("roles", MANAGE_ACCESS_PATH, "GET /v1/access/roles", "role list", Single(Grant)),
    admin_op("set_role", MANAGE_ACCESS_PATH, "PUT /v1/access/roles/{name}", "role set", Single(Grant)),
    admin_op("remove_role", MANAGE_ACCESS_PATH, "DELETE /v1/access/roles/{name}", "role remove", Single(Grant)),
    admin_op("tenants", MANAGE_ACCESS_PATH, "GET /v1/access/tenants", "tenant list", Single(Grant)),
    admin_op("set_tenant", MANAGE_ACCESS_PATH, "PUT /v1/access/tenants/{name}", "tenant set", Single(Grant)),
    admin_op("remove_tenant", MANAGE_ACCESS_PATH, "DELETE /v1/access/tenants/{name}", "tenant remove", Single(Grant)),
    admin_op("metrics", "", "GET /metrics", "top", Single(Operate)),
    admin_op("cluster_health", "", "GET /health/cluster", "", Single(Operate)),
    admin_op("cluster_status", "/blockdb.cluster.v1.Cluster/Status", "", "cluster status", Single(Operate)),
    admin_op("transfer_lead", "/blockdb.cluster.v1.Cluster/TransferLead", "", "cluster transfer-leader", Single(Operate)),
    admin_op("drain", "/blockdb.cluster.v1.Cluster/Drain", "", "cluster drain", Single(Operate)),
    admin_op("cluster_groups", "/blockdb.cluster.v1.Cluster/Groups", "", "cluster groups", Single(Operate)),
    admin_op("add_groups", "/blockdb.cluster.v1.Cluster/AddGroups", "", "cluster add-groups", Single(Operate)),
    admin_op("move_collection", "/blockdb.cluster.v1.Cluster/MoveCollection", "", "cluster move", Single(Operate)),
    admin_op("balance", "/blockdb.cluster.v1.Cluster/Balance", "", "cluster balance", Single(Operate)),
    admin_op("spread", "/blockdb.cluster.v1.Cluster/Spread", "", "cluster spread", Single(Operate)),
    admin_op("recover_group", "/blockdb.cluster.v1.Cluster/RecoverGroup", "", "cluster recover", Single(Operate)),
    admin_op("remove_node", "/blockdb.cluster.v1.Cluster/Remove", "", "cluster remove", Single(Operate)),
];

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    #[test]
    fn no_operation_is_listed_twice() {
        let mut names: Vec<String> = OPERATIONS
            .iter()
            .map(|operation| format!("{:?}.{}", operation.on, operation.name))
            .collect();
        let count = names.len();
        names.sort();
        names.dedup();
        assert_eq!(names.len(), count);
        let mut names: Vec<&str> =
            ADMIN_OPERATIONS.iter().map(|operation| operation.name).collect();
        names.sort();
        names.dedup();
        assert_eq!(names.len(), ADMIN_OPERATIONS.len());
    }
}
