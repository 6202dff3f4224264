//! Any sequence of calls must give the same results as a plain map with a history.

use blockdb_tests::simulation::campaign::{CaseId, TestCampaign};
use blockdb_tests::simulation::{mix_seeds, random_walk};

const STEPS_PER_WALK: u64 = 200;

#[test]
fn random_walks_agree_with_a_plain_model() {
    let test = "random_walks_agree_with_a_plain_model";
    // Unoptimised builds run a twentieth of this.
    let case_count = if blockdb_tests::is_debug_build() { 400 } else { 600 };
    // A campaign runs rounds of cases, one round per seed. A selected step limits it to the walk with that number.
    TestCampaign::begin("model", test, case_count).run_rounds(|campaign, seed| {
        let walks: Vec<u64> = match campaign.selected_step {
            Some(step) => vec![step],
            None => (0..campaign.case_count).collect(),
        };
        campaign.for_each_parallel(&walks, |number| {
            let case_id =
                CaseId { seed, workload: "walk".to_owned(), step: Some(*number), crash: None };
            campaign.run_case(&case_id, || {
                random_walk::run_random_walk(mix_seeds(seed, *number), STEPS_PER_WALK)
                    .map(|()| 1)
                    .map_err(|error| format!("walk {number} of seed {seed}: {error}"))
            });
        });
    });
}
