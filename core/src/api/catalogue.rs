//! All operations, with their name in each interface and the permission that each needs. The list is made of the
//! specifications in [`operation`]. The tests of the command line, the server and the bindings use it to find missing
//! operations. Code that checks the permission of an operation that is not in this list does not compile.

use crate::access::{Needs, Permission};
use crate::api::operation;

pub use crate::api::operation::{OperationSpec as Operation, OperationTarget};

/// All operations on databases, collections and transactions, except for four methods of the database:
/// `collection` only creates a handle, `transaction` is a loop around `begin` and `commit`, and `close` and
/// `repair` are for the process that has the files.
pub const OPERATIONS: &[Operation] = &{
    let mut listed = [operation::ALL[0].facts; LISTED_COUNT];
    let mut count = 0;
    let mut at = 0;
    while at < operation::ALL.len() {
        if operation::ALL[at].facts.is_listed {
            listed[count] = operation::ALL[at].facts;
            count += 1;
        }
        at += 1;
    }
    listed
};

const LISTED_COUNT: usize = {
    let mut count = 0;
    let mut at = 0;
    while at < operation::ALL.len() {
        count += operation::ALL[at].facts.is_listed as usize;
        at += 1;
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
pub const fn needs(on: OperationTarget, name: &str) -> Needs {
    let mut index = 0;
    while index < OPERATIONS.len() {
        let operation = &OPERATIONS[index];
        if operation.on as u8 == on as u8 && str_eq(operation.name, name) {
            return operation.needs;
        }
        index += 1;
    }
    panic!("the operation is not in the list")
}

use Needs::One;
use Permission::{Grant, Operate, Purge};

/// An operation of administrators. Only servers offer these, apart from `purge_collection` and those on tokens, roles and
/// tenants, which are also calls of an embedded database.
#[derive(Clone, Copy, Debug)]
pub struct Administration {
    /// Its name in the audit log.
    pub name: &'static str,
    /// The path of its gRPC method; empty if there is none.
    pub grpc: &'static str,
    /// Method and path of its HTTP route; empty if there is none.
    pub http: &'static str,
    /// The command of the command line; empty if there is none.
    pub command: &'static str,
    /// What a caller needs to use it.
    pub needs: Needs,
}

const fn admin_op(
    name: &'static str,
    grpc: &'static str,
    http: &'static str,
    command: &'static str,
    needs: Needs,
) -> Administration {
    Administration { name, grpc, http, command, needs }
}

const MANAGE_ACCESS_PATH: &str = "/blockdb.v1.BlockDB/ManageAccess";

/// All operations of administrators.
#[rustfmt::skip]
pub const ADMINISTRATION: &[Administration] = &[
    admin_op("purge_collection", "/blockdb.v1.BlockDB/DropCollection", "DELETE /v1/collections/{collection}?purge=true", "drop --purge", One(Purge)),
    admin_op("tokens", MANAGE_ACCESS_PATH, "GET /v1/access/tokens", "token list", One(Grant)),
    admin_op("create_token", MANAGE_ACCESS_PATH, "POST /v1/access/tokens", "token create", One(Grant)),
    admin_op("revoke_token", MANAGE_ACCESS_PATH, "DELETE /v1/access/tokens/{name}", "token revoke", One(Grant)),
    admin_op("roles", MANAGE_ACCESS_PATH, "GET /v1/access/roles", "role list", One(Grant)),
    admin_op("set_role", MANAGE_ACCESS_PATH, "PUT /v1/access/roles/{name}", "role set", One(Grant)),
    admin_op("remove_role", MANAGE_ACCESS_PATH, "DELETE /v1/access/roles/{name}", "role remove", One(Grant)),
    admin_op("tenants", MANAGE_ACCESS_PATH, "GET /v1/access/tenants", "tenant list", One(Grant)),
    admin_op("set_tenant", MANAGE_ACCESS_PATH, "PUT /v1/access/tenants/{name}", "tenant set", One(Grant)),
    admin_op("remove_tenant", MANAGE_ACCESS_PATH, "DELETE /v1/access/tenants/{name}", "tenant remove", One(Grant)),
    admin_op("metrics", "", "GET /metrics", "top", One(Operate)),
    admin_op("cluster_health", "", "GET /health/cluster", "", One(Operate)),
    admin_op("cluster_status", "/blockdb.cluster.v1.Cluster/Status", "", "cluster status", One(Operate)),
    admin_op("transfer_lead", "/blockdb.cluster.v1.Cluster/TransferLead", "", "cluster transfer-leader", One(Operate)),
    admin_op("drain", "/blockdb.cluster.v1.Cluster/Drain", "", "cluster drain", One(Operate)),
    admin_op("cluster_groups", "/blockdb.cluster.v1.Cluster/Groups", "", "cluster groups", One(Operate)),
    admin_op("add_groups", "/blockdb.cluster.v1.Cluster/AddGroups", "", "cluster add-groups", One(Operate)),
    admin_op("move_collection", "/blockdb.cluster.v1.Cluster/MoveCollection", "", "cluster move", One(Operate)),
    admin_op("balance", "/blockdb.cluster.v1.Cluster/Balance", "", "cluster balance", One(Operate)),
    admin_op("spread", "/blockdb.cluster.v1.Cluster/Spread", "", "cluster spread", One(Operate)),
    admin_op("recover_group", "/blockdb.cluster.v1.Cluster/RecoverGroup", "", "cluster recover", One(Operate)),
    admin_op("remove_node", "/blockdb.cluster.v1.Cluster/Remove", "", "cluster remove", One(Operate)),
];

// Programs for version 0.1 use this name.
#[doc(hidden)]
pub use self::OperationTarget as On;

#[cfg(test)]
#[cfg(not(explored))]
mod tests {
    use super::*;

    #[test]
    fn no_operation_is_listed_twice() {
        let mut names: Vec<String> =
            OPERATIONS.iter().map(|each| format!("{:?}.{}", each.on, each.name)).collect();
        let count = names.len();
        names.sort();
        names.dedup();
        assert_eq!(names.len(), count);
        let mut names: Vec<&str> = ADMINISTRATION.iter().map(|each| each.name).collect();
        names.sort();
        names.dedup();
        assert_eq!(names.len(), ADMINISTRATION.len());
    }
}
