//! The size of the audit events that the users of each tenant have caused. Events cannot be deleted, so they count for
//! the tenant's limit of bytes.

use std::collections::HashMap;

use crate::document::Document;
use crate::host::locks::Mutex;
use crate::ledger::LedgerBodySlot;
use crate::shard::Shard;

/// Maximum number of events that one call reads. After a start, the sum of a long audit log is complete after some
/// calls.
const EVENTS_PER_CALL_MAX: usize = 100_000;

/// Sums the events by tenant. Each node reads them from its own copy of the audit log.
#[derive(Debug, Default)]
pub struct AuditUsage(Mutex<TenantTotals>);

/// The sums so far. The mutex of `AuditUsage` is held while further events are read.
#[derive(Debug, Default)]
struct TenantTotals {
    /// The first event that was not read.
    next_seq: u64,
    /// The total size of the events before `next_seq`, by the name of the tenant.
    bytes_by_tenant: HashMap<String, u64>,
}

impl AuditUsage {
    /// The bytes of all events of `tenant` in the collection `audit_collection_name`.
    pub fn tenant_bytes(&self, shard: &Shard, audit_collection_name: &str, tenant: &str) -> u64 {
        let mut totals = self.0.lock();
        // Without an audit log there are no events.
        if let Ok(view) = shard.snapshot().by_name(audit_collection_name).cloned() {
            for leaf in view.leaves_from(totals.next_seq).take(EVENTS_PER_CALL_MAX) {
                let Ok(leaf) = leaf else {
                    // Damaged events do not stop the writes of tenants. `verify` reports them.
                    totals.next_seq = view.end_seq;
                    break;
                };
                totals.next_seq = leaf.seq + 1;
                let LedgerBodySlot::Live { body, .. } = leaf.body_slot else { continue };
                let event = Document::from_trusted(body);
                if let Ok(Some(tenant)) = event.text("tenant") {
                    let bytes = event.len_bytes() as u64;
                    match totals.bytes_by_tenant.get_mut(tenant) {
                        Some(sum) => *sum += bytes,
                        None => drop(totals.bytes_by_tenant.insert(tenant.to_owned(), bytes)),
                    }
                }
            }
        }
        totals.bytes_by_tenant.get(tenant).copied().unwrap_or_default()
    }
}
