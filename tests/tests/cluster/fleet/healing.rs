//! Nodes that never return, and are replaced without a command.

use std::time::Duration;

use blockdb::internals::multi_raft::ClusterSurvey;
use blockdb::internals::shard::state::directory::replica_node_id;
use blockdb_tests::simulation::campaign::{CaseId, TestCampaign};
use blockdb_tests::simulation::mix_seeds;

use super::{MultiGroupCluster, is_healthy};

/// A transaction over three groups makes about this many calls between nodes.
const CALLS_OF_COMMIT: u64 = 16;

/// The nodes that vote in any group.
fn voters(survey: &ClusterSurvey) -> Vec<u64> {
    let leaders = (0..3).filter_map(|group| survey.leader_report(group));
    leaders.flat_map(|leader| leader.members.voters.iter().copied().map(replica_node_id)).collect()
}

impl MultiGroupCluster {
    /// Loses a node during a request, and makes further ones until no group needs this node.
    fn lose_and_heal(&mut self) {
        // A node is more likely to be chosen if it votes in several groups.
        // A survey has the state of all groups, as the leader of group 0 collects it.
        let survey = self.run_until(|fleet| fleet.survey());
        let lost_node = self.pick(&voters(&survey));
        let calls_until_disconnect = self.rng.next_below(CALLS_OF_COMMIT);
        self.network.state().scheduled_disconnect = Some((lost_node, calls_until_disconnect));
        self.run_client_request();
        self.network.state().scheduled_disconnect = None;
        self.crash(lost_node);
        self.run_until(|fleet| {
            fleet.run_client_request();
            let is_settled = |it: &ClusterSurvey| {
                it.leader_report(0).is_some_and(|it| !it.members.is_in_joint_config)
            };
            fleet
                .survey()
                .filter(|it| is_healthy(it) && is_settled(it) && !voters(it).contains(&lost_node))
        });
        self.run_counter_increments(1);
    }
}

#[test]
fn seven_nodes_lose_one_after_another_down_to_three_and_the_history_is_linearizable() {
    let test = "fleet::healing::seven_nodes_lose_one_after_another_down_to_three_and_the_history_is_linearizable";
    TestCampaign::begin("cluster", test, 100).with_debug_case_count(2).run_rounds(
        |campaign, seed| {
            let numbers = campaign
                .selected_step
                .map_or_else(|| Vec::from_iter(0..campaign.case_count), |step| vec![step]);
            campaign.for_each_parallel(&numbers, |number| {
                let case_id =
                    CaseId { seed, workload: "fleet".to_owned(), step: Some(*number), crash: None };
                campaign.run_case(&case_id, || {
                    let mut fleet = MultiGroupCluster::start(mix_seeds(seed, *number), 7);
                    fleet.replace_silent_node_after = Some(Duration::from_secs(2));
                    fleet.run_counter_increments(2);
                    (0..4).for_each(|_| fleet.lose_and_heal());
                    fleet.check_and_verify();
                    // The three nodes vote in all three groups.
                    let voters = voters(&fleet.run_until(|fleet| fleet.survey()));
                    assert!(
                        voters.len() == 9 && voters.iter().all(|it| fleet.nodes.contains_key(it)),
                        "{voters:?}"
                    );
                    Ok(1)
                });
            });
        },
    );
}
