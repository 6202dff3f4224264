//! Which command runs which parts, and in which order. A part is one check that can run alone.

use super::CiPart;
use super::summary::skipped::MANUAL_CHECKS;

/// The parts of one command.
pub struct CiPlan {
    /// The option of `cargo xtask test` that runs it.
    cli_flag: &'static str,
    /// These run one at a time next to all others, with the lowest priority. So they use the processors while the others
    /// compile a single crate or wait for timers.
    pub background_parts: &'static [CiPart],
    /// These run one at a time. They begin with the cheapest, so that a formatting error is reported before minutes of compilation.
    pub initial_parts: &'static [CiPart],
    /// Then two of these run at a time. They are sorted by duration, so that both workers end at about the same time.
    pub parallel_parts: &'static [CiPart],
    /// These run last, one at a time. They use what the parallel parts have built, or need the whole machine.
    pub final_parts: &'static [CiPart],
}

/// What CI runs after the quick tests. `CiPart::Machine` has the tests that need PostgreSQL, special mounts
/// or root. `CiPart::Foreign` checks proofs with independent implementations.
pub const REST_PLAN: CiPlan = CiPlan {
    cli_flag: "--rest",
    background_parts: &[CiPart::Sql, CiPart::Phones, CiPart::SmallServer],
    initial_parts: &[CiPart::Fmt, CiPart::Build],
    parallel_parts: &[
        CiPart::Tests,
        CiPart::Python,
        CiPart::Console,
        CiPart::Node,
        CiPart::Machine,
        CiPart::Release,
        CiPart::Clients,
        CiPart::Storage,
        CiPart::Verifier,
        CiPart::Wasm,
        CiPart::Doctest,
        CiPart::Openapi,
        CiPart::Foreign,
        CiPart::Otlp,
        CiPart::Deny,
    ],
    final_parts: &[CiPart::Network],
};

/// The checks that each need a long build of their own. CI leaves them out to end in time, and
/// `.github/workflows/nightly.yml` runs them.
pub const NIGHTLY_PLAN: CiPlan = CiPlan {
    cli_flag: "--nightly",
    background_parts: &[CiPart::Cross],
    initial_parts: &[CiPart::Build],
    parallel_parts: &[CiPart::SqlTests, CiPart::Kotlin],
    final_parts: &[CiPart::Upgrades, CiPart::Defects, CiPart::Benchmarks, CiPart::Programs],
};

const ALL_PLANS: [&CiPlan; 2] = [&REST_PLAN, &NIGHTLY_PLAN];

impl CiPlan {
    /// All parts, in the order in which they begin.
    pub fn parts(&self) -> Vec<CiPart> {
        [self.background_parts, self.initial_parts, self.parallel_parts, self.final_parts].concat()
    }

    /// The checks that this plan leaves to other commands, each with the command that runs it.
    pub fn omitted_checks(&self) -> Vec<(String, String)> {
        let included = self.parts();
        let mut checks = Vec::new();
        for other in ALL_PLANS {
            let advice = format!("not run; run `cargo xtask test {}`", other.cli_flag);
            let parts = other.parts().into_iter().filter(|part| !included.contains(part));
            checks.extend(parts.map(|part| (part.name(), advice.clone())));
        }
        checks.extend(MANUAL_CHECKS.map(|(check, reason)| (check.to_owned(), reason.to_owned())));
        checks
    }
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;

    /// The part of a plan that does the work of `part`.
    fn covering_part(part: CiPart) -> CiPart {
        match part {
            CiPart::Lint | CiPart::Clippy | CiPart::Doc | CiPart::Demo => CiPart::Build,
            CiPart::Unit | CiPart::Suites | CiPart::Schedules | CiPart::Processes => CiPart::Tests,
            part => part,
        }
    }

    #[test]
    fn each_check_is_in_exactly_one_plan() {
        let planned = ALL_PLANS.map(CiPlan::parts).concat();
        for part in CiPart::value_variants().iter().copied().map(covering_part) {
            let expected = if part == CiPart::Build { ALL_PLANS.len() } else { 1 };
            let count = planned.iter().filter(|other| **other == part).count();
            assert_eq!(count, expected, "{part:?}");
        }
    }

    #[test]
    fn ci_names_each_check_that_it_leaves_out() {
        let not_run = REST_PLAN.omitted_checks();
        let mut nightly_parts = NIGHTLY_PLAN.parts();
        nightly_parts.retain(|part| *part != CiPart::Build);
        for part in &nightly_parts {
            let row = (part.name(), "not run; run `cargo xtask test --nightly`".to_owned());
            assert!(not_run.contains(&row), "{part:?}");
        }
        assert_eq!(not_run.len(), nightly_parts.len() + MANUAL_CHECKS.len());
    }
}
