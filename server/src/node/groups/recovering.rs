//! The call of operators that recovers a group. The leader of group 0 answers it.

use blockdb::Result;
use blockdb::groups::{Loss, Remains};
use blockdb_proto::cluster::{
    KeptCollection, RecoverGroupRequest, RecoverGroupResponse, ReplicaEnd,
};

use super::Groups;

impl Groups {
    /// Returns what a group would lose. If the request is confirmed, records its recovery.
    pub async fn recover(&self, request: RecoverGroupRequest) -> Result<RecoverGroupResponse> {
        let RecoverGroupRequest { group, confirmed, gives_up, erasures } = request;
        let examined = self.blocking(move |hub| {
            erasures.iter().try_for_each(|text| hub.check_erasures(text))?;
            let loss = hub.examine_group(group)?;
            if confirmed {
                hub.recover_group(&loss, gives_up, erasures.as_deref())?;
            }
            Ok(response_of(&loss))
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

fn response_of(loss: &Loss) -> RecoverGroupResponse {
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
        replicas: loss.nodes.iter().map(end).collect(),
        node: loss.best().map(|(node, _)| node),
        time_us: loss.best().map_or(0, |(_, best)| best.time_us),
        collections: loss.collections.iter().map(kept).collect(),
        transactions: loss.transactions.iter().map(ToString::to_string).collect(),
        moves: loss.moves.clone(),
        findings: loss.findings.clone(),
        deletes_records: loss.deletes_records(),
    }
}
