//! The suite `liar`: a server that has the genuine signing key and lies. An auditor who follows the manual gets no success for a lie
//! that the guarantees cover, and no alarm from an honest server.
//!
//! ```text
//!   auditor ──▶ proxy: changes arguments, chooses the server ──┬─▶ server on the forged folder
//!                                                              └─▶ server on the genuine folder
//! ```
//!
//! A seed chooses the records, the payment that the operator wants to hide, and how the proxy supports
//! each lie. `test_vectors.rs` keeps the proofs of one seed for the tests of the packages and the checker page.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "a test with real files")]

mod auditor;
mod auditor_state;
mod lies;
mod proxy;
mod requests;
mod test_vectors;

use blockdb::internals::host::simulated::SeededRng;
use blockdb_test_support::server::ServerProcess;
use blockdb_tests::simulation::campaign::{CaseId, TestCampaign};

use self::auditor::{AuditKind, Auditor};
use self::lies::{ExpectedOutcome, GenuineDatabase, LIES, Lie};
use self::proxy::{Proxy, ProxyBehavior};
use crate::shell::{CommandOutput, Shell};

#[test]
fn an_auditor_with_one_file_believes_no_lie_and_the_honest_server() {
    let test = "an_auditor_with_one_file_believes_no_lie_and_the_honest_server";
    TestCampaign::begin("liar", test, 1).in_package("blockdb-cli").run_rounds(|campaign, seed| {
        let mut rng = SeededRng::new(seed);
        let genuine = GenuineDatabase::new(&mut rng);
        let cases: Vec<_> =
            (0..).zip(LIES).map(|(step, lie)| (step, lie, rng.next_u64())).collect();
        campaign.for_each_parallel(&cases, |&(step, lie, case_seed)| {
            if campaign.selected_step.is_none_or(|only| only == step) {
                let case_id =
                    CaseId { seed, workload: "lie".to_owned(), step: Some(step), crash: None };
                campaign
                    .run_case(&case_id, || run_lie(&genuine, lie, &mut SeededRng::new(case_seed)));
            }
        });
    });
}

/// Tells one lie to all audits. Returns their number.
fn run_lie(genuine: &GenuineDatabase, lie: Lie, rng: &mut SeededRng) -> Result<u64, String> {
    let shell = Shell::new();
    let behavior = lie.prepare(genuine, &shell, rng);
    let server = ServerProcess::start(&shell.path(""), "127.0.0.1:0");
    let proxy = Proxy::start(&server.url, &genuine.server.url, behavior.clone());
    let auditor = Auditor {
        shell: &shell,
        url: &proxy.url,
        hidden_payment_key: &genuine.hidden_payment_key,
        proves_from_auditor_checkpoint: behavior != ProxyBehavior::IgnoresCheckpoint,
    };
    let mut failures = String::new();
    for audit in AuditKind::ALL {
        let output = auditor.run(audit);
        if !meets_expectation(lie.expected_outcome(audit, &behavior), &output) {
            failures += &format!(
                "\n{audit:?} must be {:?}: {output:?}",
                lie.expected_outcome(audit, &behavior)
            );
        }
    }
    if failures.is_empty() {
        Ok(AuditKind::ALL.len() as u64)
    } else {
        Err(format!("{lie:?}, {behavior:?}{failures}"))
    }
}

/// Wrong usage and a panic meet no expectation, so that a mistyped command cannot pass for a refusal.
fn meets_expectation(expectation: ExpectedOutcome, output: &CommandOutput) -> bool {
    let is_refused = matches!(output.status, 1 | 3 | 4);
    match expectation {
        ExpectedOutcome::Success => output.status == 0,
        ExpectedOutcome::Refusal => is_refused,
        ExpectedOutcome::RefusalOrDisclosure => {
            is_refused || output.status == 0 && output.stdout.contains("erased")
        }
        ExpectedOutcome::Unconstrained => is_refused || output.status == 0,
    }
}
