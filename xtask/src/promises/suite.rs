//! A suite: the tests of one kind in one commit.

use std::fmt;
use std::path::PathBuf;

use super::old_sources;

/// The interface that a suite tests.
#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
pub enum SuiteKind {
    /// python/tests
    Python,
    /// node/test
    Node,
    /// cli/tests
    Command,
    /// server/tests/http and tests/clients
    Http,
}

impl SuiteKind {
    /// The kind of a test. The name of each test begins with the path of its file or program.
    pub fn of_test(name: &str) -> Option<SuiteKind> {
        let folders = [
            ("python/tests/", SuiteKind::Python),
            ("node/test/", SuiteKind::Node),
            ("cli/tests/", SuiteKind::Command),
            ("server/tests/http", SuiteKind::Http),
            ("tests/clients/", SuiteKind::Http),
        ];
        folders.into_iter().find(|(folder, _)| name.starts_with(folder)).map(|(_, kind)| kind)
    }

    pub fn name(self) -> &'static str {
        match self {
            SuiteKind::Python => "python",
            SuiteKind::Node => "node",
            SuiteKind::Command => "command",
            SuiteKind::Http => "http",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Suite {
    pub commit: &'static str,
    pub kind: SuiteKind,
}

impl Suite {
    /// The root of the extracted sources of its commit.
    pub fn sources(self) -> PathBuf {
        old_sources::folder(self.commit)
    }
}

impl fmt::Display for Suite {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", self.commit, self.kind.name())
    }
}
