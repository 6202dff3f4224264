//! The call of operators that recovers a group. The leader of group 0 answers it.

use blockdb::Result;
use blockdb::unstable::node::groups::{RecoveryErasureFile, RecoveryPlan, SurvivorReport};
use blockdb_proto::cluster::{
    KeptCollection, RecoverGroupRequest, RecoverGroupResponse, ReplicaEnd,
};

use super::GroupManager;

impl GroupManager {
    /// Returns what a group would lose. If the request is confirmed, records its recovery.
    pub async fn recover_group(
        &self,
        request: RecoverGroupRequest,
    ) -> Result<RecoverGroupResponse> {
        let RecoverGroupRequest { group, confirmed, gives_up: accepts_loss, erasures } = request;
        let group_zero_database = self.group_zero_app.unrestricted_engine.clone();
        let task = self.run_blocking(move |router| {
            erasures
                .iter()
                .try_for_each(|text| RecoveryErasureFile(&group_zero_database).check(text))?;
            let plan = RecoveryPlan::assess_loss(router, group)?;
            if confirmed {
                plan.execute(router, accepts_loss, erasures.as_deref())?;
            }
            Ok(plan_to_response(&plan))
        });
        let response = task.await?;
        if confirmed {
            let RecoverGroupResponse { node, transactions, findings, .. } = &response;
            tracing::warn!(group, node, ?transactions, "a group is recovered; writes may be lost");
            for finding in findings {
                tracing::warn!(group, "{finding}");
            }
            self.admin_request_signal.notify_waiters();
        }
        Ok(response)
    }
}

fn plan_to_response(plan: &RecoveryPlan) -> RecoverGroupResponse {
    let replica_end = |(node, survivor_report): (&u64, &Option<SurvivorReport>)| ReplicaEnd {
        node: *node,
        term: survivor_report.as_ref().map(|it| it.term),
        entry: survivor_report.as_ref().map(|it| it.last_index),
    };
    let kept_collection = |(name, records): (&String, &Option<u64>)| KeptCollection {
        name: name.clone(),
        records: *records,
    };
    RecoverGroupResponse {
        replicas: plan.nodes.iter().map(replica_end).collect(),
        node: plan.best_replica().map(|(node, _)| node),
        time_us: plan.best_replica().map_or(0, |(_, best)| best.time_us),
        collections: plan.collections.iter().map(kept_collection).collect(),
        transactions: plan.unresolved_transactions.iter().map(ToString::to_string).collect(),
        moves: plan.abandoned_moves.clone(),
        findings: plan.operator_messages.clone(),
        deletes_records: plan.deletes_records(),
    }
}
