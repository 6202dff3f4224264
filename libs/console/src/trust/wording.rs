//! Turns what is known about a collection into sentences and advice.

use super::Coverage::{Complete, Failed, Missing, Partial, Unknown};
use super::{Coverage, Fact, Job, Known, Mark, time};

const WITNESS: &str = "[witness]\nwitnesses = [\"URL KEY\"]";
const PUBLISH: &str = "[publish]\nplace = \"s3://audit/checkpoints\"";
const BACKUP: &str = "[backup]\nplace = \"s3://backups/shop\"";

/// Describes the five protections of a collection.
pub(super) fn facts(known: &Known) -> [Fact; 5] {
    [signed(known), witnessed(known), published(known), verified(known), backed_up(known)]
}

impl Fact {
    fn new(name: &'static str, state: Coverage, detail: impl Into<String>) -> Fact {
        let detail = detail.into();
        let is_local = false;
        Fact { name, state, is_local, at: None, size: None, detail, command: None, setting: None }
    }

    /// A protection that is complete or partial, with the sentence for each case.
    fn up_to(name: &'static str, known: &Known, mark: Mark, all: &str, some: &str) -> Fact {
        let (state, detail) =
            if mark.size >= known.size { (Complete, all) } else { (Partial, some) };
        Fact { at: Some(time(mark.at_us)), size: Some(mark.size), ..Fact::new(name, state, detail) }
    }

    /// Adds the command that helps, unless nothing is missing.
    fn run(self, words: &[&str]) -> Fact {
        let words = || words.iter().map(|word| (*word).to_owned()).collect();
        Fact { command: (self.state != Complete).then(words), ..self }
    }

    fn set(self, setting: &'static str) -> Fact {
        Fact { setting: Some(setting), ..self }
    }

    /// Adds the warning `risk` if the job writes to the file system of the database.
    fn stored_by<T>(self, job: &Job<T>, risk: &str, setting: &'static str) -> Fact {
        match job.is_local {
            true => {
                let detail = format!("{} {risk}", self.detail);
                Fact { is_local: true, detail, ..self.set(setting) }
            }
            false => self,
        }
    }

    /// Reports a failure instead, and keeps the last success.
    fn unless(self, what: &str, failure: Option<&String>) -> Fact {
        let Some(why) = failure else { return self };
        Fact { state: Failed, detail: format!("{what}: {why}"), ..self }
    }
}

fn signed(known: &Known) -> Fact {
    let fact = match known.signed {
        Some(mark) => Fact::up_to(
            "signed",
            known,
            mark,
            "A signed checkpoint covers all records.",
            "The newest records have no signature yet. A running database signs them within about a minute.",
        ),
        None => Fact::new(
            "signed",
            Missing,
            "There is no signed checkpoint yet. Without one, no record can be proven.",
        ),
    };
    fact.run(&["checkpoint", &known.name])
}

fn witnessed(known: &Known) -> Fact {
    const NAME: &str = "witnessed";
    let fact = match &known.witnessed {
        Some((mark, names)) => {
            let by = format!("Cosigned by {}.", names.join(", "));
            Fact::up_to(
                NAME,
                known,
                *mark,
                &by,
                &format!("{by} Newer records have no cosignature."),
            )
        }
        None if known.jobs.witnessing.is_some() => Fact::new(
            NAME,
            Unknown,
            "Witnesses are configured, and no cosignature has arrived here yet.",
        ),
        None if known.is_node => Fact::new(
            NAME,
            Unknown,
            "This node asks no witness, and has no cosignature. Another node can have one.",
        ),
        None => Fact::new(
            NAME,
            Missing,
            "The database has no cosignature of a witness. The owner of the signing key could sign a second history.",
        ),
    };
    match &known.jobs.witnessing {
        // The failure concerns another collection.
        Some(_) if fact.state == Complete => fact,
        Some(job) => fact.unless("A witness does not sign", job.failure.as_ref()),
        None if known.is_folder => {
            fact.run(&["witness", "ask", &known.name, "--witness", "URL KEY"])
        }
        None => fact.set(WITNESS),
    }
}

fn published(known: &Known) -> Fact {
    const NAME: &str = "published";
    let Some(job) = &known.jobs.publishing else {
        let detail = match known.is_folder {
            true => {
                "A folder keeps no note of published checkpoints. A server can copy them to storage that you cannot change."
            }
            false => {
                "This server publishes no checkpoints. Copies in storage that its operator cannot change reveal a rewritten history."
            }
        };
        return Fact::new(NAME, Unknown, detail).set(PUBLISH);
    };
    let fact = match job.last {
        Some(mark) => Fact::up_to(
            NAME,
            known,
            mark,
            "The newest checkpoint has a copy outside of the database.",
            "Newer records follow with the next copy.",
        ),
        None => {
            Fact::new(NAME, Unknown, "This server has published no checkpoint since its start.")
        }
    };
    let risk = "The copies are on the disk of the database, where its operator can replace them.";
    fact.stored_by(job, risk, PUBLISH).unless("Publishing fails", job.failure.as_ref())
}

fn verified(known: &Known) -> Fact {
    const NAME: &str = "verified";
    let fact = match &known.verification {
        Some(verification) => Fact::up_to(
            NAME,
            known,
            verification.mark,
            "All records were hashed again, and match their stored hashes.",
            "No fault was found. Newer records were not hashed again yet.",
        ),
        None if known.is_folder => Fact::new(
            NAME,
            Unknown,
            "This console has not verified the collection. Start a verification under Operate, or run the command.",
        ),
        None => Fact::new(
            NAME,
            Unknown,
            "This server verifies in the background, and has not reached the end of the collection since its start.",
        ),
    };
    let fault = known.verification.as_ref().and_then(|it| it.fault.as_ref());
    fact.unless("Data is damaged", fault.or(known.damage.as_ref())).run(&["verify", &known.name])
}

fn backed_up(known: &Known) -> Fact {
    const NAME: &str = "backed_up";
    let Some(job @ Job { last, failure, .. }) = &known.jobs.backups else {
        return match known.is_folder {
            true => Fact::new(NAME, Unknown, "A folder keeps no note of its backups.")
                .run(&["backup", "/mnt/backup"]),
            false => Fact::new(
                NAME,
                Unknown,
                "This server makes no scheduled backups, and keeps no note of other backups.",
            )
            .set(BACKUP),
        };
    };
    let fact = match *last {
        Some(last_us) if last_us >= known.changed_us => Fact {
            size: Some(known.size),
            ..Fact::new(NAME, Complete, "The last backup contains all records.")
        },
        Some(_) => Fact::new(NAME, Partial, "Newer records follow with the next backup."),
        None => {
            Fact::new(NAME, Unknown, "Backups are scheduled, and this server has seen none yet.")
        }
    };
    let risk = "The backups are on the disk of the database, and are lost with it.";
    let fact = Fact { at: last.map(time), ..fact }.stored_by(job, risk, BACKUP);
    fact.unless("The last attempt failed", failure.as_ref()).run(&["backup", "--now"])
}

#[cfg(test)]
mod tests {
    use super::super::Jobs;
    use super::*;

    fn states(known: &Known) -> [Coverage; 5] {
        facts(known).map(|fact| fact.state)
    }

    #[test]
    fn only_what_the_files_show_is_called_missing() {
        let folder = Known { size: 3, is_folder: true, ..Known::default() };
        assert_eq!(states(&folder), [Missing, Missing, Unknown, Unknown, Unknown]);
        assert!(facts(&folder).iter().all(|it| it.command.is_some() || it.setting.is_some()));
        let node = Known { size: 3, is_node: true, ..Known::default() };
        assert_eq!(states(&node), [Missing, Unknown, Unknown, Unknown, Unknown]);
    }

    #[test]
    fn new_records_make_a_fact_partial_and_a_failure_keeps_the_last_success() {
        let mark = Mark { at_us: 5, size: 3 };
        let jobs = |failure: Option<String>| Jobs {
            witnessing: Some(Job { last: None, failure: failure.clone(), is_local: false }),
            publishing: Some(Job { last: Some(mark), failure: failure.clone(), is_local: false }),
            backups: Some(Job { last: Some(5), failure, is_local: false }),
        };
        let mut known = Known {
            size: 3,
            changed_us: 5,
            signed: Some(mark),
            witnessed: Some((mark, vec!["w".to_owned()])),
            verification: Some(super::super::Verification { mark, fault: None }),
            jobs: jobs(None),
            ..Known::default()
        };
        assert_eq!(states(&known), [Complete; 5]);
        assert!(facts(&known).iter().all(|it| it.command.is_none() && it.setting.is_none()));
        known.size = 4;
        known.changed_us = 6;
        assert_eq!(states(&known), [Partial; 5]);
        known.jobs = jobs(Some("no route".to_owned()));
        known.damage = Some("a bit".to_owned());
        assert_eq!(states(&known), [Partial, Failed, Failed, Failed, Failed]);
        assert!(facts(&known).iter().all(|fact| fact.at.is_some()));
    }
}
