//! Any sequence of calls must give the same results as a plain map with a history.

use blockdb_tests::simulation::campaign::{Campaign, CaseId};
use blockdb_tests::simulation::{mix_seeds, random_walk};

const STEPS_PER_WALK: u64 = 200;

#[test]
fn random_walks_agree_with_a_plain_model() {
    let test = "random_walks_agree_with_a_plain_model";
    // Unoptimised builds run a twentieth of this.
    let cases = if blockdb_tests::is_debug_build() { 400 } else { 600 };
    Campaign::begin("model", test, cases).run_rounds(|campaign, seed| {
        let walks: Vec<u64> = match campaign.step {
            Some(step) => vec![step],
            None => (0..campaign.cases).collect(),
        };
        campaign.for_each_parallel(&walks, |number| {
            let name =
                CaseId { seed, workload: "walk".to_owned(), step: Some(*number), crash: None };
            campaign.run_case(&name, || {
                random_walk::walk(mix_seeds(seed, *number), STEPS_PER_WALK)
                    .map(|()| 1)
                    .map_err(|what| format!("walk {number} of seed {seed}: {what}"))
            });
        });
    });
}
