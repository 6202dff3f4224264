//! Names what the database has lost, by comparing it with the folder: whole collections with their holds, and erasures.

use std::collections::BTreeSet;

use blockdb::Result;
use blockdb::proof::LogName;

use super::Monitor;
use super::journal::{Finding, FindingKind, Journal, Severity};

impl Monitor {
    /// Stores that the server does not show the known logs `origins`. `are_drops_known` means that the round has read the
    /// system collections to their ends.
    pub(super) fn record_missing_logs(
        &mut self,
        origins: &[String],
        are_drops_known: bool,
    ) -> Result<()> {
        let mut findings = Vec::new();
        for origin in origins {
            if self.settings.is_none() || !self.missing_origins.insert(origin.clone()) {
                continue;
            }
            let name = LogName::of(origin).collection();
            let missing =
                Finding::of_missing_log(origin, format!("missing {}", self.journal.last_number()));
            let watches = &self.state_store.state.collection_audits;
            let Some((collection_id, watch)) = watches.iter().find(|(_, it)| it.origin == *origin)
            else {
                findings.push(missing);
                continue;
            };
            let is_drop =
                |it: &&Finding| it.kind == FindingKind::Drop && it.id.contains(collection_id);
            let is_drop_accepted =
                self.journal.findings().iter().filter(is_drop).any(|it| it.accepted.is_some());
            findings.push(if is_drop_accepted {
                Finding { severity: Severity::Note, ..missing }
            } else if are_drops_known && !watch.is_dropped && watch.newest_us > 0 {
                let text = format!(
                    "{name}: the collection is gone with the records that you have verified, although it was not dropped; a \
                     restore has lost it, or the server hides it"
                );
                Finding { severity: Severity::Failure, text, ..missing }
            } else {
                missing
            });
            for hold in watch.rules.holds.keys() {
                let detail = format!(
                    "the collection is gone, but it had the legal hold {hold:?} at your last check, and you have not seen its release"
                );
                let id = format!("gone with hold {origin} {hold:?}");
                findings.push(Finding::new(
                    FindingKind::WeakenedRule,
                    Severity::Warning,
                    name,
                    id,
                    &detail,
                ));
            }
        }
        self.record(findings)
    }
}

/// The findings about the erasures in `journal` that a restored log lacks. `log_findings` are those of the whole log.
pub fn lost_erasures(journal: &Journal, log_findings: &[Finding]) -> Vec<Finding> {
    let Some(restore) = log_findings.iter().find(|it| it.id.starts_with("restore ")) else {
        return Vec::new();
    };
    let name = restore.collection();
    let kept_ids: BTreeSet<&str> = log_findings.iter().map(|it| &*it.id).collect();
    let newest_first = journal.findings().iter().rev().filter(|it| it.collection() == name);
    // Before a drop, the name was that of another collection.
    let of_this_collection = newest_first.take_while(|it| it.kind != FindingKind::Drop);
    let lost = of_this_collection
        .filter(|it| it.id.starts_with("erasure ") && !kept_ids.contains(&*it.id));
    let to_finding = |erasure: &Finding| {
        let detail = format!(
            "a restore has undone an erasure ({}); its documents can be back, unless the operator has erased them again",
            erasure.detail()
        );
        Finding::new(
            FindingKind::Erasure,
            Severity::Warning,
            name,
            format!("undone {}", erasure.id),
            &detail,
        )
    };
    lost.map(to_finding).collect()
}
