//! The workloads of the comparison.

/// The calls of a workload.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum CallKind {
    Writes,
    Reads,
    BoundedStaleReads,
}

/// The number of concurrent clients.
#[derive(Clone, Copy)]
pub enum ClientCount {
    /// The same for each system.
    Total(usize),
    /// A cluster has three times as many as a single server. Each client uses all nodes.
    PerNode(usize),
    /// They read from one node after the other. Each node then shares this machine with as many threads as a single server does.
    NodeByNode(usize),
}

/// A row of the table.
#[derive(Clone, Copy)]
pub struct Workload {
    pub call_kind: CallKind,
    /// Whether the cluster has the setting `read_leases`.
    pub has_leases: bool,
    pub clients: ClientCount,
}

pub const WORKLOADS: [Workload; 13] = [
    Workload::new(CallKind::Writes, ClientCount::Total(1)),
    Workload::new(CallKind::Writes, ClientCount::Total(16)),
    Workload::new(CallKind::Writes, ClientCount::Total(64)),
    Workload::new(CallKind::Writes, ClientCount::Total(256)),
    Workload::new(CallKind::Writes, ClientCount::Total(256)).with_leases(),
    Workload::new(CallKind::Reads, ClientCount::Total(64)),
    Workload::new(CallKind::Reads, ClientCount::Total(256)),
    Workload::new(CallKind::Reads, ClientCount::PerNode(64)),
    Workload::new(CallKind::Reads, ClientCount::Total(64)).with_leases(),
    Workload::new(CallKind::Reads, ClientCount::Total(192)).with_leases(),
    Workload::new(CallKind::Reads, ClientCount::PerNode(64)).with_leases(),
    Workload::new(CallKind::Reads, ClientCount::NodeByNode(64)).with_leases(),
    Workload::new(CallKind::BoundedStaleReads, ClientCount::Total(64)),
];

impl Workload {
    const fn new(call_kind: CallKind, clients: ClientCount) -> Self {
        Workload { call_kind, has_leases: false, clients }
    }

    const fn with_leases(self) -> Self {
        Workload { has_leases: true, ..self }
    }

    /// Returns the number of clients of a system with so many `nodes`.
    pub fn client_count(&self, nodes: usize) -> usize {
        match self.clients {
            ClientCount::Total(clients) | ClientCount::NodeByNode(clients) => clients,
            ClientCount::PerNode(clients) => clients * nodes,
        }
    }

    /// Returns the first cell of the row.
    pub fn name(&self) -> String {
        let calls = match self.call_kind {
            CallKind::Writes => "writes",
            CallKind::Reads => "reads",
            CallKind::BoundedStaleReads => "1 s reads",
        };
        let leases = if self.has_leases { " with leases" } else { "" };
        let clients = match self.clients {
            ClientCount::Total(1) => "1 client".to_owned(),
            ClientCount::Total(clients) => format!("{clients} clients"),
            ClientCount::PerNode(clients) => format!("{clients} clients per node"),
            ClientCount::NodeByNode(clients) => format!("{clients} clients per node, in turn"),
        };
        format!("{calls}{leases}, {clients}")
    }
}
