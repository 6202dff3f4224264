//! The list of known differences between the promised commits and this version. It consists of the files `*.diff` in
//! tests/promises. docs/internals/promises.md describes their format.

mod adapt;
mod parse;

use std::collections::BTreeSet;

use anyhow::Context;

pub use self::adapt::{LeftOutTests, adapt_sources};
use super::old_sources::sorted_entries;
use super::suite::{Suite, SuiteKind};
use crate::workspace::{self, path_arg};

/// One entry of the list: an effect on the tests of some commits, and its reason.
#[derive(Debug, PartialEq)]
pub struct Difference {
    pub reason: String,
    pub commits: Vec<&'static str>,
    pub effect: Effect,
}

#[derive(Debug, PartialEq)]
pub enum Effect {
    /// The test with this name runs, and fails.
    Fails(String),
    /// The Rust module `PATH`, or the function `PATH::NAME`, is not compiled. `PATH` has no file extension.
    LeavesOut(String),
    /// The tests run with another text.
    Replaces(Replacement),
}

#[derive(Debug, PartialEq)]
pub struct Replacement {
    /// The files and folders in which it applies.
    pub paths: Vec<String>,
    pub old: String,
    pub new: String,
}

/// Reads the whole list.
pub fn read() -> anyhow::Result<Vec<Difference>> {
    let mut differences = Vec::new();
    for file in sorted_entries(&workspace::root().join("tests/promises"))? {
        if file.extension().is_some_and(|extension| extension == "diff") {
            let text = std::fs::read_to_string(&file).with_context(|| path_arg(&file))?;
            differences.extend(parse::parse(&text).with_context(|| path_arg(&file))?);
        }
    }
    Ok(differences)
}

/// The names of the tests of `suite` that must fail.
pub fn expected_failures(differences: &[Difference], suite: Suite) -> BTreeSet<&str> {
    let of_commit = differences.iter().filter(|it| it.commits.contains(&suite.commit));
    let names = of_commit.filter_map(|difference| match &difference.effect {
        Effect::Fails(name) => Some(name.as_str()),
        Effect::LeavesOut(_) | Effect::Replaces(_) => None,
    });
    names.filter(|name| SuiteKind::of_test(name) == Some(suite.kind)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_of_the_project_is_well_formed() {
        assert!(!read().unwrap().is_empty());
    }

    #[test]
    fn a_failure_is_expected_only_in_its_commits_and_its_kind() {
        let text = "reason: a\ncommits: afe84c7\nfails: node/test/a::b\nfails: cli/tests/c::d";
        let differences = parse::parse(text).unwrap();
        let expected = |commit, kind| expected_failures(&differences, Suite { commit, kind });
        assert_eq!(expected("afe84c7", SuiteKind::Node), ["node/test/a::b"].into());
        assert!(expected("afe84c7", SuiteKind::Python).is_empty());
        assert!(expected("1852cce0", SuiteKind::Node).is_empty());
    }
}
