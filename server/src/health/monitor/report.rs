//! The results of health checks.

use std::collections::BTreeMap;

use blockdb::unstable::OldestVerification;
use serde::Serialize;
use tokio::time::Instant;

use super::RaisedAlert;

/// The check that fails if data is damaged.
pub const VERIFICATION_CHECK: &str = "verification";

/// One round of checks.
#[derive(Clone, Debug, Serialize)]
pub struct HealthReport {
    /// The results by name of the check.
    pub checks: BTreeMap<&'static str, CheckResult>,
    /// The alerts that are raised.
    pub alerts: Vec<RaisedAlert>,
    /// The collection whose last complete verification is the oldest.
    pub oldest_check: Option<OldestVerification>,
    /// What was repaired since the start.
    #[serde(skip)]
    pub repaired: Option<String>,
    /// Whether the server stays ready despite damage. It does if no other server could avoid the damage: this one
    /// belongs to no cluster, or only the shared archive is damaged.
    #[serde(skip)]
    pub stays_ready_with_damage: bool,
    /// When the checks ended.
    #[serde(skip)]
    pub checked_at: Instant,
}

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct CheckResult {
    /// Whether it passed.
    pub ok: bool,
    /// A message for operators.
    pub detail: String,
    /// Duration in milliseconds.
    pub took_ms: f64,
}

impl Default for HealthReport {
    fn default() -> Self {
        HealthReport {
            checks: BTreeMap::new(),
            alerts: Vec::new(),
            oldest_check: None,
            repaired: None,
            stays_ready_with_damage: false,
            checked_at: Instant::now(),
        }
    }
}

impl HealthReport {
    /// Adds the result of a check.
    pub fn add(&mut self, name: &'static str, check: CheckResult) {
        self.checks.insert(name, check);
    }

    /// A message for operators of the other nodes about each failed check of this one.
    pub fn problems(&self) -> Vec<String> {
        // The other nodes see themselves which nodes have lost contact.
        let failed_checks =
            self.checks.iter().filter(|(name, check)| !check.ok && **name != "cluster");
        let problem = |(name, check): (&&str, &CheckResult)| match *name {
            "disk_space" => format!("the disk is nearly full, free some space ({})", check.detail),
            name => format!("the health check `{name}` fails: {}", check.detail),
        };
        failed_checks.map(problem).collect()
    }

    /// Whether requests can be sent to this server. Damage of one collection does not stop a single server, because
    /// the others would be unavailable too. A node of a cluster is not ready then, so that undamaged nodes answer.
    pub fn is_ready(&self) -> bool {
        let passes = |(name, check): (&&str, &CheckResult)| {
            check.ok || (self.stays_ready_with_damage && *name == VERIFICATION_CHECK)
        };
        !self.checks.is_empty() && self.checks.iter().all(passes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_is_reported_to_the_other_nodes() {
        let mut report = HealthReport::default();
        let check = |ok, detail: &str| CheckResult { ok, detail: detail.to_owned(), took_ms: 0.0 };
        report.add("read", check(true, "a record"));
        report.add("cluster", check(false, "no contact"));
        assert!(report.problems().is_empty());
        report.add("disk_space", check(false, "0 bytes free"));
        let problems = report.problems();
        assert!(problems.len() == 1 && problems[0].contains("0 bytes free"), "{problems:?}");
    }
}
