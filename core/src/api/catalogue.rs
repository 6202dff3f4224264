//! All operations, with their name in each interface and the permission that each needs. The list is made of the
//! specifications in [`operation`]. The tests of the command line, the server and the bindings use it to find missing
//! operations. Code that checks the permission of an operation that is not in this list does not compile.

use crate::access::{Needs, Permission};
use crate::api::operation;

pub use crate::api::operation::{Facts as Operation, On};

/// All operations on databases, collections and transactions, except for four methods of the database:
/// `collection` only creates a handle, `transaction` is a loop around `begin` and `commit`, and `close` and
/// `repair` are for the process that has the files.
pub const OPERATIONS: &[Operation] = &{
    let mut listed = [operation::ALL[0].facts; COUNT];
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

const COUNT: usize = {
    let mut count = 0;
    let mut at = 0;
    while at < operation::ALL.len() {
        count += operation::ALL[at].facts.is_listed as usize;
        at += 1;
    }
    count
};

const fn is_same(a: &str, b: &str) -> bool {
    let (a, b) = (a.as_bytes(), b.as_bytes());
    if a.len() != b.len() {
        return false;
    }
    let mut at = 0;
    while at < a.len() {
        if a[at] != b[at] {
            return false;
        }
        at += 1;
    }
    true
}

/// Returns what a caller needs for the operation `name`. This is evaluated at compile time, so a name that is
/// not in the list does not compile.
pub const fn needs(on: On, name: &str) -> Needs {
    let mut at = 0;
    while at < OPERATIONS.len() {
        let operation = &OPERATIONS[at];
        if operation.on as u8 == on as u8 && is_same(operation.name, name) {
            return operation.needs;
        }
        at += 1;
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

const fn administered(
    name: &'static str,
    grpc: &'static str,
    http: &'static str,
    command: &'static str,
    needs: Needs,
) -> Administration {
    Administration { name, grpc, http, command, needs }
}

const ACCESS: &str = "/blockdb.v1.BlockDB/ManageAccess";

/// All operations of administrators.
#[rustfmt::skip]
pub const ADMINISTRATION: &[Administration] = &[
    administered("purge_collection", "/blockdb.v1.BlockDB/DropCollection", "DELETE /v1/collections/{collection}?purge=true", "drop --purge", One(Purge)),
    administered("tokens", ACCESS, "GET /v1/access/tokens", "token list", One(Grant)),
    administered("create_token", ACCESS, "POST /v1/access/tokens", "token create", One(Grant)),
    administered("revoke_token", ACCESS, "DELETE /v1/access/tokens/{name}", "token revoke", One(Grant)),
    administered("roles", ACCESS, "GET /v1/access/roles", "role list", One(Grant)),
    administered("set_role", ACCESS, "PUT /v1/access/roles/{name}", "role set", One(Grant)),
    administered("remove_role", ACCESS, "DELETE /v1/access/roles/{name}", "role remove", One(Grant)),
    administered("tenants", ACCESS, "GET /v1/access/tenants", "tenant list", One(Grant)),
    administered("set_tenant", ACCESS, "PUT /v1/access/tenants/{name}", "tenant set", One(Grant)),
    administered("remove_tenant", ACCESS, "DELETE /v1/access/tenants/{name}", "tenant remove", One(Grant)),
    administered("metrics", "", "GET /metrics", "top", One(Operate)),
    administered("cluster_health", "", "GET /health/cluster", "", One(Operate)),
    administered("cluster_status", "/blockdb.cluster.v1.Cluster/Status", "", "cluster status", One(Operate)),
    administered("transfer_lead", "/blockdb.cluster.v1.Cluster/TransferLead", "", "cluster transfer-leader", One(Operate)),
    administered("drain", "/blockdb.cluster.v1.Cluster/Drain", "", "cluster drain", One(Operate)),
    administered("cluster_groups", "/blockdb.cluster.v1.Cluster/Groups", "", "cluster groups", One(Operate)),
    administered("add_groups", "/blockdb.cluster.v1.Cluster/AddGroups", "", "cluster add-groups", One(Operate)),
    administered("move_collection", "/blockdb.cluster.v1.Cluster/MoveCollection", "", "cluster move", One(Operate)),
    administered("balance", "/blockdb.cluster.v1.Cluster/Balance", "", "cluster balance", One(Operate)),
    administered("spread", "/blockdb.cluster.v1.Cluster/Spread", "", "cluster spread", One(Operate)),
    administered("recover_group", "/blockdb.cluster.v1.Cluster/RecoverGroup", "", "cluster recover", One(Operate)),
    administered("remove_node", "/blockdb.cluster.v1.Cluster/Remove", "", "cluster remove", One(Operate)),
];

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
