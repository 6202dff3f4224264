//! The workloads of the comparison.

/// The calls of a workload.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Calls {
    Writes,
    Reads,
    RecentReads,
}

/// The number of concurrent clients.
#[derive(Clone, Copy)]
pub enum Clients {
    /// The same for each system.
    InAll(usize),
    /// A cluster has three times as many as a single server. Each client uses all nodes.
    PerNode(usize),
    /// They read from one node after the other. Each node then shares this machine with as many threads as a single server does.
    InTurn(usize),
}

/// A row of the table.
#[derive(Clone, Copy)]
pub struct Workload {
    pub calls: Calls,
    /// Whether the cluster has the setting `read_leases`.
    pub has_leases: bool,
    pub clients: Clients,
}

pub const WORKLOADS: [Workload; 13] = [
    Workload::of(Calls::Writes, Clients::InAll(1)),
    Workload::of(Calls::Writes, Clients::InAll(16)),
    Workload::of(Calls::Writes, Clients::InAll(64)),
    Workload::of(Calls::Writes, Clients::InAll(256)),
    Workload::of(Calls::Writes, Clients::InAll(256)).with_leases(),
    Workload::of(Calls::Reads, Clients::InAll(64)),
    Workload::of(Calls::Reads, Clients::InAll(256)),
    Workload::of(Calls::Reads, Clients::PerNode(64)),
    Workload::of(Calls::Reads, Clients::InAll(64)).with_leases(),
    Workload::of(Calls::Reads, Clients::InAll(192)).with_leases(),
    Workload::of(Calls::Reads, Clients::PerNode(64)).with_leases(),
    Workload::of(Calls::Reads, Clients::InTurn(64)).with_leases(),
    Workload::of(Calls::RecentReads, Clients::InAll(64)),
];

impl Workload {
    const fn of(calls: Calls, clients: Clients) -> Self {
        Workload { calls, has_leases: false, clients }
    }

    const fn with_leases(self) -> Self {
        Workload { has_leases: true, ..self }
    }

    /// Returns the number of clients of a system with so many `nodes`.
    pub fn clients(&self, nodes: usize) -> usize {
        match self.clients {
            Clients::InAll(clients) | Clients::InTurn(clients) => clients,
            Clients::PerNode(clients) => clients * nodes,
        }
    }

    /// Returns the first cell of the row.
    pub fn name(&self) -> String {
        let calls = match self.calls {
            Calls::Writes => "writes",
            Calls::Reads => "reads",
            Calls::RecentReads => "1 s reads",
        };
        let leases = if self.has_leases { " with leases" } else { "" };
        let clients = match self.clients {
            Clients::InAll(1) => "1 client".to_owned(),
            Clients::InAll(clients) => format!("{clients} clients"),
            Clients::PerNode(clients) => format!("{clients} clients per node"),
            Clients::InTurn(clients) => format!("{clients} clients per node, in turn"),
        };
        format!("{calls}{leases}, {clients}")
    }
}
