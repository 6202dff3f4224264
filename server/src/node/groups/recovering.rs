//! The call of operators that recovers a group. The leader of group 0 answers it.

use blockdb::Result;
use blockdb::hosting::node::groups::{RecoveryErasures, RecoveryPlan, Remains};
use blockdb_proto::cluster::{
    KeptCollection, RecoverGroupRequest, RecoverGroupResponse, ReplicaEnd,
};

use super::Groups;

impl Groups {
    /// Returns what a group would lose. If the request is confirmed, records its recovery.
    pub async fn recover(&self, request: RecoverGroupRequest) -> Result<RecoverGroupResponse> {
        let RecoverGroupRequest { group, confirmed, gives_up, erasures } = request;
        let root = self.app.engine.clone();
        let examined = self.blocking(move |hub| {
            erasures.iter().try_for_each(|text| RecoveryErasures(&root).check(text))?;
            let plan = RecoveryPlan::examine(hub, group)?;
            if confirmed {
                plan.execute(hub, gives_up, erasures.as_deref())?;
            }
            Ok(response_of(&plan))
        });
        let response = examined.await?;
        if confirmed {
            let RecoverGroupResponse { node, transactions, findings, .. } = &response;
            tracing::warn!(group, node, ?transactions, "a group is recovered; writes may be lost");
            for finding in findings {
                tracing::warn!(group, "{finding}");
            }
            self.ordered.notify_waiters();
        }
        Ok(response)
    }
}

fn response_of(plan: &RecoveryPlan) -> RecoverGroupResponse {
    let end = |(node, remains): (&u64, &Option<Remains>)| ReplicaEnd {
        node: *node,
        term: remains.as_ref().map(|it| it.term),
        entry: remains.as_ref().map(|it| it.entry),
    };
    let kept = |(name, records): (&String, &Option<u64>)| KeptCollection {
        name: name.clone(),
        records: *records,
    };
    RecoverGroupResponse {
        replicas: plan.nodes.iter().map(end).collect(),
        node: plan.best().map(|(node, _)| node),
        time_us: plan.best().map_or(0, |(_, best)| best.time_us),
        collections: plan.collections.iter().map(kept).collect(),
        transactions: plan.transactions.iter().map(ToString::to_string).collect(),
        moves: plan.moves.clone(),
        findings: plan.findings.clone(),
        deletes_records: plan.deletes_records(),
    }
}
