//! The suite `liar`: a server that has the genuine signing key and lies. An auditor who follows the manual gets no success for a lie
//! that the guarantees cover, and no alarm from an honest server.
//!
//! ```text
//!   auditor ──▶ proxy: changes arguments, chooses the server ──┬─▶ server on the forged folder
//!                                                              └─▶ server on the genuine folder
//! ```
//!
//! A seed chooses the records, the payment that the operator wants to hide, and how the proxy supports each lie. `files.rs` keeps
//! the proofs of one seed for the tests of the packages and the checker page.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "a test with real files")]

mod auditor;
mod files;
mod lies;
mod proxy;
mod remembered;
mod requests;

use blockdb::internals::host::simulated::SeededRng;
use blockdb_test_support::server::ServerProcess;
use blockdb_tests::simulation::campaign::{Campaign, CaseId};

use self::auditor::{Audit, Auditor};
use self::lies::{Demand, LIES, Lie, Truth};
use self::proxy::{Manner, Proxy};
use crate::shell::{Ran, Shell};

#[test]
fn an_auditor_with_one_file_believes_no_lie_and_the_honest_server() {
    let test = "an_auditor_with_one_file_believes_no_lie_and_the_honest_server";
    Campaign::begin("liar", test, 1).in_package("blockdb-cli").run_rounds(|campaign, seed| {
        let mut dice = SeededRng::new(seed);
        let truth = Truth::new(&mut dice);
        let cases: Vec<_> =
            (0..).zip(LIES).map(|(step, lie)| (step, lie, dice.next_u64())).collect();
        campaign.for_each_parallel(&cases, |&(step, lie, own_seed)| {
            if campaign.step.is_none_or(|only| only == step) {
                let name =
                    CaseId { seed, workload: "lie".to_owned(), step: Some(step), crash: None };
                campaign.run_case(&name, || play(&truth, lie, &mut SeededRng::new(own_seed)));
            }
        });
    });
}

/// Tells one lie to all audits. Returns their number.
fn play(truth: &Truth, lie: Lie, dice: &mut SeededRng) -> Result<u64, String> {
    let shell = Shell::new();
    let manner = lie.prepare(truth, &shell, dice);
    let server = ServerProcess::start(&shell.path(""), "127.0.0.1:0");
    let proxy = Proxy::start(&server.url, &truth.server.url, manner.clone());
    let auditor = Auditor {
        shell: &shell,
        url: &proxy.url,
        key: &truth.key,
        passes_file: manner != Manner::IgnoresCheckpoint,
    };
    let mut faults = String::new();
    for audit in Audit::ALL {
        let ran = auditor.run(audit);
        if !fits(lie.demand(audit, &manner), &ran) {
            faults += &format!("\n{audit:?} must be {:?}: {ran:?}", lie.demand(audit, &manner));
        }
    }
    match faults.is_empty() {
        true => Ok(Audit::ALL.len() as u64),
        false => Err(format!("{lie:?}, {manner:?}{faults}")),
    }
}

/// Wrong usage and a panic fit no demand, so that a mistyped command cannot pass for a refusal.
fn fits(demand: Demand, ran: &Ran) -> bool {
    let is_refused = matches!(ran.status, 1 | 3 | 4);
    match demand {
        Demand::Success => ran.status == 0,
        Demand::Refusal => is_refused,
        Demand::Disclosure => is_refused || ran.status == 0 && ran.stdout.contains("erased"),
        Demand::Nothing => is_refused || ran.status == 0,
    }
}
