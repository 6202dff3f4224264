//! Nodes that never return, and are replaced without a command.

use std::time::Duration;

use blockdb::internals::shard::state::directory::node_of;
use blockdb::internals::sharding::ClusterSurvey;
use blockdb_tests::simulation::campaign::{Campaign, CaseId};
use blockdb_tests::simulation::mix_seeds;

use super::{Fleet, is_whole};

/// A transaction over three groups makes about this many calls between nodes.
const CALLS_OF_COMMIT: u64 = 16;

/// The nodes that vote in any group.
fn voters(survey: &ClusterSurvey) -> Vec<u64> {
    let leaders = (0..3).filter_map(|group| survey.leader(group));
    leaders.flat_map(|leader| leader.members.voters.iter().copied().map(node_of)).collect()
}

impl Fleet {
    /// Loses a node during a request, and makes further ones until no group needs this node.
    fn lose_and_heal(&mut self) {
        // A node is more likely to be chosen if it votes in several groups.
        let survey = self.until(|fleet| fleet.survey());
        let lost = self.pick(&voters(&survey));
        let calls = self.dice.below(CALLS_OF_COMMIT);
        self.switch.state().doomed = Some((lost, calls));
        self.request();
        self.switch.state().doomed = None;
        self.crash(lost);
        self.until(|fleet| {
            fleet.request();
            let is_settled =
                |it: &ClusterSurvey| it.leader(0).is_some_and(|it| !it.members.is_changing);
            fleet
                .survey()
                .filter(|it| is_whole(it) && is_settled(it) && !voters(it).contains(&lost))
        });
        self.increment(1);
    }
}

#[test]
fn seven_nodes_lose_one_after_another_down_to_three_and_the_history_is_linearizable() {
    let test = "fleet::healing::seven_nodes_lose_one_after_another_down_to_three_and_the_history_is_linearizable";
    Campaign::begin("cluster", test, 100).in_debug_build(2).run_rounds(|campaign, seed| {
        let numbers =
            campaign.step.map_or_else(|| Vec::from_iter(0..campaign.cases), |step| vec![step]);
        campaign.for_each_parallel(&numbers, |number| {
            let name =
                CaseId { seed, workload: "fleet".to_owned(), step: Some(*number), crash: None };
            campaign.run_case(&name, || {
                let mut fleet = Fleet::start(mix_seeds(seed, *number), 7);
                fleet.patience = Some(Duration::from_secs(2));
                fleet.increment(2);
                (0..4).for_each(|_| fleet.lose_and_heal());
                fleet.finish();
                // The three nodes vote in all three groups.
                let voters = voters(&fleet.until(|fleet| fleet.survey()));
                assert!(
                    voters.len() == 9 && voters.iter().all(|it| fleet.nodes.contains_key(it)),
                    "{voters:?}"
                );
                Ok(1)
            });
        });
    });
}
