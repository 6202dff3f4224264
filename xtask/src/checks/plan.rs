//! Which command runs which parts, and in which order.

use super::Part;
use super::summary::skipped::ON_REQUEST;

/// The parts of one command.
pub struct Plan {
    /// The option of `cargo xtask test` that runs it.
    option: &'static str,
    /// These run one at a time. They begin with the cheapest, so that a formatting error is reported before minutes of compilation.
    pub first: &'static [Part],
    /// Then two of these run at a time. They are sorted by duration, so that both workers end at about the same time.
    pub queue: &'static [Part],
    /// These use what parts of the queue have built.
    pub last: &'static [Part],
}

/// What CI runs after the quick tests.
pub const REST: Plan = Plan {
    option: "--rest",
    first: &[Part::Fmt, Part::Build],
    queue: &[
        Part::Tests,
        Part::Python,
        Part::Console,
        Part::Node,
        Part::Machine,
        Part::Clients,
        Part::Storage,
        Part::Verifier,
        Part::Wasm,
        Part::Doctest,
        Part::Openapi,
        Part::Foreign,
        Part::Otlp,
        Part::Deny,
    ],
    last: &[Part::Network],
};

/// The checks of other platforms and of the program for SQL. They depend on little but the public API, and each needs a long build
/// of its own. CI leaves them out to end in time.
pub const COMPATIBILITY: Plan = Plan {
    option: "--compatibility",
    first: &[Part::Build],
    queue: &[Part::Sql, Part::Kotlin, Part::Cross],
    last: &[],
};

const ALL: [&Plan; 2] = [&REST, &COMPATIBILITY];

impl Plan {
    /// All parts, in the order in which they begin.
    pub fn parts(&self) -> Vec<Part> {
        [self.first, self.queue, self.last].concat()
    }

    /// The checks that this plan leaves to other commands, each with the command that runs it.
    pub fn not_run(&self) -> Vec<(String, String)> {
        let own = self.parts();
        let mut checks = Vec::new();
        for other in ALL {
            let advice = format!("not run; run `cargo xtask test {}`", other.option);
            let parts = other.parts().into_iter().filter(|part| !own.contains(part));
            checks.extend(parts.map(|part| (part.name(), advice.clone())));
        }
        checks.extend(ON_REQUEST.map(|(check, why)| (check.to_owned(), why.to_owned())));
        checks
    }
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;

    /// The part of a plan that does the work of `part`.
    fn covering(part: Part) -> Part {
        match part {
            Part::Lint | Part::Clippy | Part::Doc | Part::Demo => Part::Build,
            Part::Unit | Part::Suites | Part::Schedules | Part::Processes => Part::Tests,
            part => part,
        }
    }

    #[test]
    fn each_check_is_in_exactly_one_plan() {
        let planned = ALL.map(Plan::parts).concat();
        for part in Part::value_variants().iter().copied().map(covering) {
            let expected = if part == Part::Build { ALL.len() } else { 1 };
            let count = planned.iter().filter(|other| **other == part).count();
            assert_eq!(count, expected, "{part:?}");
        }
    }

    #[test]
    fn ci_names_each_check_that_it_leaves_out() {
        let not_run = REST.not_run();
        for part in COMPATIBILITY.queue {
            let row = (part.name(), "not run; run `cargo xtask test --compatibility`".to_owned());
            assert!(not_run.contains(&row), "{part:?}");
        }
        assert_eq!(not_run.len(), COMPATIBILITY.queue.len() + ON_REQUEST.len());
    }
}
