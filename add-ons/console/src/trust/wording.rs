//! Turns what is known about a collection into sentences and advice.

use super::Coverage::{Complete, Failed, Missing, Partial, Unknown};
use super::{Coverage, CoveredPrefix, Protection, ProtectionJob, TrustInputs, format_time};

const WITNESS_SETTING: &str = "[witness]\nwitnesses = [\"URL KEY\"]";
const PUBLISH_SETTING: &str = "[publish]\nplace = \"s3://audit/checkpoints\"";
const BACKUP_SETTING: &str = "[backup]\nplace = \"s3://backups/shop\"";

/// Describes the five protections of a collection.
pub(super) fn describe_protections(inputs: &TrustInputs) -> [Protection; 5] {
    [
        describe_signing(inputs),
        describe_witnessing(inputs),
        describe_publishing(inputs),
        describe_verification(inputs),
        describe_backups(inputs),
    ]
}

impl Protection {
    fn new(name: &'static str, state: Coverage, detail: impl Into<String>) -> Protection {
        let detail = detail.into();
        let is_local = false;
        Protection {
            name,
            state,
            is_local,
            at: None,
            size: None,
            detail,
            command: None,
            setting: None,
        }
    }

    /// A protection that is complete or partial, with the sentence for each case.
    fn from_prefix(
        name: &'static str,
        inputs: &TrustInputs,
        prefix: CoveredPrefix,
        complete_text: &str,
        partial_text: &str,
    ) -> Protection {
        let (state, detail) = if prefix.leaf_count >= inputs.size {
            (Complete, complete_text)
        } else {
            (Partial, partial_text)
        };
        Protection {
            at: Some(format_time(prefix.at_us)),
            size: Some(prefix.leaf_count),
            ..Protection::new(name, state, detail)
        }
    }

    /// Adds the command that helps, unless nothing is missing.
    fn with_command(self, args: &[&str]) -> Protection {
        let args = || args.iter().map(|word| (*word).to_owned()).collect();
        Protection { command: (self.state != Complete).then(args), ..self }
    }

    fn with_setting(self, setting: &'static str) -> Protection {
        Protection { setting: Some(setting), ..self }
    }

    /// Adds the warning `risk` if the job writes to the file system of the database.
    fn warn_if_local<T>(
        self,
        job: &ProtectionJob<T>,
        risk: &str,
        setting: &'static str,
    ) -> Protection {
        if job.is_local {
            let detail = format!("{} {risk}", self.detail);
            Protection { is_local: true, detail, ..self.with_setting(setting) }
        } else {
            self
        }
    }

    /// Reports a failure instead, and keeps the last success.
    fn with_failure(self, summary: &str, failure: Option<&String>) -> Protection {
        let Some(reason) = failure else { return self };
        Protection { state: Failed, detail: format!("{summary}: {reason}"), ..self }
    }
}

fn describe_signing(inputs: &TrustInputs) -> Protection {
    let protection = match inputs.signed_prefix {
        Some(prefix) => Protection::from_prefix(
            "signed",
            inputs,
            prefix,
            "A signed checkpoint covers all records.",
            "The newest records have no signature yet. A running database signs them within about a minute.",
        ),
        None => Protection::new(
            "signed",
            Missing,
            "There is no signed checkpoint yet. Without one, no record can be proven.",
        ),
    };
    protection.with_command(&["checkpoint", &inputs.name])
}

fn describe_witnessing(inputs: &TrustInputs) -> Protection {
    const NAME: &str = "witnessed";
    let protection = match &inputs.witnessed {
        Some((prefix, names)) => {
            let cosigned_text = format!("Cosigned by {}.", names.join(", "));
            Protection::from_prefix(
                NAME,
                inputs,
                *prefix,
                &cosigned_text,
                &format!("{cosigned_text} Newer records have no cosignature."),
            )
        }
        None if inputs.jobs.witnessing.is_some() => Protection::new(
            NAME,
            Unknown,
            "Witnesses are configured, and no cosignature has arrived here yet.",
        ),
        None if inputs.is_cluster_node => Protection::new(
            NAME,
            Unknown,
            "This node asks no witness, and has no cosignature. Another node can have one.",
        ),
        None => Protection::new(
            NAME,
            Missing,
            "The database has no cosignature of a witness. The owner of the signing key could sign a second history.",
        ),
    };
    match &inputs.jobs.witnessing {
        // The failure concerns another collection.
        Some(_) if protection.state == Complete => protection,
        Some(job) => protection.with_failure("A witness does not sign", job.failure.as_ref()),
        None if inputs.is_serverless_folder => {
            protection.with_command(&["witness", "ask", &inputs.name, "--witness", "URL KEY"])
        }
        None => protection.with_setting(WITNESS_SETTING),
    }
}

fn describe_publishing(inputs: &TrustInputs) -> Protection {
    const NAME: &str = "published";
    let Some(job) = &inputs.jobs.publishing else {
        let detail = if inputs.is_serverless_folder {
            "A folder keeps no note of published checkpoints. A server can copy them to storage that you cannot change."
        } else {
            "This server publishes no checkpoints. Copies in storage that its operator cannot change reveal a rewritten history."
        };
        return Protection::new(NAME, Unknown, detail).with_setting(PUBLISH_SETTING);
    };
    let protection = match job.last_success {
        Some(prefix) => Protection::from_prefix(
            NAME,
            inputs,
            prefix,
            "The newest checkpoint has a copy outside of the database.",
            "Newer records follow with the next copy.",
        ),
        None => Protection::new(
            NAME,
            Unknown,
            "This server has published no checkpoint since its start.",
        ),
    };
    let risk = "The copies are on the disk of the database, where its operator can replace them.";
    protection
        .warn_if_local(job, risk, PUBLISH_SETTING)
        .with_failure("Publishing fails", job.failure.as_ref())
}

fn describe_verification(inputs: &TrustInputs) -> Protection {
    const NAME: &str = "verified";
    let protection = match &inputs.verification {
        Some(verification) => Protection::from_prefix(
            NAME,
            inputs,
            verification.covered_prefix,
            "All records were hashed again, and match their stored hashes.",
            "No fault was found. Newer records were not hashed again yet.",
        ),
        None if inputs.is_serverless_folder => {
            Protection::new(NAME, Unknown, "This console has not verified the collection.")
        }
        None => Protection::new(
            NAME,
            Unknown,
            "This server verifies in the background, and has not reached the end of the collection since its start.",
        ),
    };
    let fault = inputs.verification.as_ref().and_then(|it| it.fault.as_ref());
    // No command is advised, because it could verify in another process or on another node.
    protection.with_failure("Data is damaged", fault.or(inputs.damage.as_ref()))
}

fn describe_backups(inputs: &TrustInputs) -> Protection {
    const NAME: &str = "backed_up";
    let Some(job @ ProtectionJob { last_success, failure, .. }) = &inputs.jobs.backups else {
        return match inputs.is_serverless_folder {
            true => Protection::new(NAME, Unknown, "A folder keeps no note of its backups.")
                .with_command(&["backup", "/mnt/backup"]),
            false => Protection::new(
                NAME,
                Unknown,
                "This server makes no scheduled backups, and keeps no note of other backups.",
            )
            .with_setting(BACKUP_SETTING),
        };
    };
    let at = last_success.map(format_time);
    let protection = match *last_success {
        Some(last_us) if last_us >= inputs.last_change_us => Protection {
            at,
            size: Some(inputs.size),
            ..Protection::new(NAME, Complete, "The last backup contains all records.")
        },
        Some(last_us) if last_us < inputs.created_us => Protection::new(
            NAME,
            Missing,
            "No backup has this collection, because it is newer than the last backup.",
        ),
        Some(_) => Protection {
            at,
            ..Protection::new(NAME, Partial, "Newer records follow with the next backup.")
        },
        None => Protection::new(
            NAME,
            Unknown,
            "Backups are scheduled, and this server has seen none yet.",
        ),
    };
    let risk = "The backups are on the disk of the database, and are lost with it.";
    protection
        .warn_if_local(job, risk, BACKUP_SETTING)
        .with_failure("The last attempt failed", failure.as_ref())
        .with_command(&["backup", "--now"])
}

#[cfg(test)]
mod tests {
    use super::super::ProtectionJobs;
    use super::*;

    fn states(inputs: &TrustInputs) -> [Coverage; 5] {
        describe_protections(inputs).map(|protection| protection.state)
    }

    #[test]
    fn only_what_the_files_show_is_called_missing() {
        let folder = TrustInputs { size: 3, is_serverless_folder: true, ..TrustInputs::default() };
        assert_eq!(states(&folder), [Missing, Missing, Unknown, Unknown, Unknown]);
        let has_advice =
            describe_protections(&folder).map(|it| it.command.is_some() || it.setting.is_some());
        assert_eq!(has_advice, [true, true, true, false, true]);
        let node = TrustInputs { size: 3, is_cluster_node: true, ..TrustInputs::default() };
        assert_eq!(states(&node), [Missing, Unknown, Unknown, Unknown, Unknown]);
    }

    #[test]
    fn new_records_make_a_fact_partial_and_a_failure_keeps_the_last_success() {
        let prefix = CoveredPrefix { at_us: 5, leaf_count: 3 };
        let jobs = |failure: Option<String>| ProtectionJobs {
            witnessing: Some(ProtectionJob {
                last_success: None,
                failure: failure.clone(),
                is_local: false,
            }),
            publishing: Some(ProtectionJob {
                last_success: Some(prefix),
                failure: failure.clone(),
                is_local: false,
            }),
            backups: Some(ProtectionJob { last_success: Some(5), failure, is_local: false }),
        };
        let mut inputs = TrustInputs {
            size: 3,
            last_change_us: 5,
            signed_prefix: Some(prefix),
            witnessed: Some((prefix, vec!["w".to_owned()])),
            verification: Some(super::super::Verification { covered_prefix: prefix, fault: None }),
            jobs: jobs(None),
            ..TrustInputs::default()
        };
        assert_eq!(states(&inputs), [Complete; 5]);
        assert!(
            describe_protections(&inputs)
                .iter()
                .all(|it| it.command.is_none() && it.setting.is_none())
        );
        inputs.size = 4;
        inputs.last_change_us = 6;
        assert_eq!(states(&inputs), [Partial; 5]);
        inputs.jobs = jobs(Some("no route".to_owned()));
        inputs.damage = Some("a bit".to_owned());
        assert_eq!(states(&inputs), [Partial, Failed, Failed, Failed, Failed]);
        assert!(describe_protections(&inputs).iter().all(|protection| protection.at.is_some()));
    }
}
