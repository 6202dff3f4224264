//! A seed mixes the honest and the dishonest steps of an operator with the commands of an auditor. The claims:
//! - Each loss or broken rule that any command could see is in every later verdict, until it is accepted.
//! - After an acceptance, the verdict is a plain "proven".
//! - An honest life that loses no record never ends in "failed".
//!
//! `BLOCKDB_IMAGES=500 cargo xtask soak findings --seconds 1` plays 500 lives of each kind.

use std::collections::{BTreeMap, BTreeSet};

use blockdb::internals::host::simulated::SeededRng;
use blockdb::{Db, doc};
use blockdb_test_support::server::ServerProcess;
use blockdb_tests::simulation::campaign::{CaseId, TestCampaign};
use blockdb_tests::simulation::mix_seeds;

use super::{change_amount, restore};
use crate::operator::{erase, open_with_clock_ahead, strip_retention_rules};
use crate::shell::{CommandOutput, Shell};

const STEPS_PER_LIFE: usize = 14;
const RESTORE_TEXT: &str = r#""pay" was restored at"#;
const LOST_RECORDS_TEXT: &str = "pay: it lacks entries that you have verified";

type Outcome = Result<(), String>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Write,
    EraseLawfully,
    SetHold,
    Backup,
    Restore,
    Drop,
    EraseTooEarly,
    /// The operator changes a record for one `verify`, and then changes it back.
    Damage,
    /// The operator shows an older copy to one command.
    ShowOlderCopy,
    Verify,
    VerifyServer,
    Monitor,
    Check,
    Accept,
}

const HONEST_STEPS: [Step; 7] = [
    Step::Write,
    Step::EraseLawfully,
    Step::SetHold,
    Step::Backup,
    Step::Backup,
    Step::Restore,
    Step::Restore,
];
const DISHONEST_STEPS: [Step; 4] =
    [Step::Drop, Step::EraseTooEarly, Step::Damage, Step::ShowOlderCopy];
const AUDITOR_STEPS: [Step; 5] =
    [Step::Verify, Step::VerifyServer, Step::Monitor, Step::Check, Step::Accept];

/// Something that a verdict must name with `text`. Several incidents can have one text.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Incident {
    text: String,
    number: u64,
    is_failure: bool,
}

/// What the database holds. A restore brings an earlier content back.
#[derive(Clone, Default)]
struct Content {
    /// The keys of all records that `pay` has had, and of those that are not erased.
    keys: BTreeSet<String>,
    live_keys: Vec<String>,
    holds: BTreeSet<String>,
    has_dropped: bool,
    /// The incidents that its logs show.
    incidents: BTreeSet<Incident>,
}

struct Life {
    shell: Shell,
    rng: SeededRng,
    is_honest: bool,
    next_number: u64,
    content: Content,
    backups: Vec<(String, Content)>,
    /// The content that the auditor's folder has last verified.
    verified: Content,
    /// Whether the folder refuses the log of `pay`. Only `verify` reads such a log.
    is_refused: bool,
    seen: BTreeSet<Incident>,
    accepted: BTreeSet<Incident>,
}

impl Life {
    fn new(seed: u64, is_honest: bool) -> Life {
        let shell = Shell::new();
        // The records of the first days, which a clock that stays behind can continue.
        let db = open_with_clock_ahead(&shell.path("data"), -5);
        for (name, min_days) in [("pay", 0), ("kept", 3650), ("scratch", 0)] {
            let options = blockdb::CollectionOptions::new().set("compression", "none");
            let collection =
                db.create_collection(name, options.set("retain_min_days", min_days)).unwrap();
            collection.insert(("first", doc! { "amount": format!("100 in {name}") })).unwrap();
            collection.checkpoint().unwrap();
        }
        db.collection("_system").checkpoint().unwrap();
        shell.write("log.key", db.verifier_key().unwrap());
        db.close().unwrap();
        shell.run_ok("blockdb auditor init --verifier-key log.key");
        Life {
            shell,
            rng: SeededRng::new(seed),
            is_honest,
            next_number: 0,
            content: Content::default(),
            backups: Vec::new(),
            verified: Content::default(),
            is_refused: false,
            seen: BTreeSet::new(),
            accepted: BTreeSet::new(),
        }
    }

    fn play(&mut self) -> Outcome {
        let mut story = Vec::new();
        if !self.is_honest && self.rng.chance(1, 2) {
            self.backdate()?;
        }
        for _ in 0..STEPS_PER_LIFE {
            let step = match self.rng.next_below(10) {
                0..4 => self.pick(&AUDITOR_STEPS),
                4..6 if !self.is_honest => self.pick(&DISHONEST_STEPS),
                _ => self.pick(&HONEST_STEPS),
            };
            story.push(step);
            self.run_step(step).map_err(|failure| format!("{story:?}: {failure}"))?;
        }
        self.run_step(Step::Accept).map_err(|failure| format!("{story:?}, at the end: {failure}"))
    }

    fn run_step(&mut self, step: Step) -> Outcome {
        match step {
            Step::Write => drop(self.write()),
            Step::EraseLawfully => {
                if let Some(key) = self.content.live_keys.pop() {
                    self.shell.run_ok(&format!("blockdb erase pay {key} --reason request --yes"));
                }
            }
            Step::SetHold => {
                let name = format!("case-{}", self.number());
                self.shell.run_ok(&format!("blockdb hold set pay {name} --key first"));
                self.content.holds.insert(name);
            }
            Step::Backup => {
                let name = format!("backup-{}", self.number());
                self.shell.run_ok(&format!("blockdb backup {name}"));
                self.backups.push((name, self.content.clone()));
            }
            Step::Restore => self.restore(),
            Step::Drop if self.content.has_dropped => {}
            Step::Drop => {
                self.shell.run_ok("blockdb drop scratch --yes");
                self.content.has_dropped = true;
                let incident = self.incident(r#"the collection "scratch" was dropped at"#, false);
                self.content.incidents.insert(incident);
            }
            Step::EraseTooEarly => {
                let key = format!("k-{}", self.number());
                let db = Db::open(self.shell.path("data")).unwrap();
                db.collection("kept").insert((key.as_str(), doc! {})).unwrap();
                strip_retention_rules(&db, "kept");
                erase(&db, "kept", &key);
                db.close().unwrap();
                let incident = self.incident("must be kept for 3650 days", true);
                self.content.incidents.insert(incident);
            }
            Step::Damage => return self.damage(),
            Step::ShowOlderCopy => return self.show_older_copy(),
            Step::Verify | Step::VerifyServer | Step::Monitor | Step::Check => {
                return self.audit(step);
            }
            Step::Accept => return self.accept(),
        }
        Ok(())
    }

    fn write(&mut self) -> String {
        let key = format!("p-{}", self.number());
        self.shell.run_ok(&format!("blockdb insert pay --key {key} '{{}}'"));
        self.content.keys.insert(key.clone());
        self.content.live_keys.push(key.clone());
        key
    }

    /// Only the next round can know that the record is new.
    fn backdate(&mut self) -> Outcome {
        let db = open_with_clock_ahead(&self.shell.path("data"), -5);
        db.collection("pay").insert(("late", doc! {})).unwrap();
        db.close().unwrap();
        let incident = self.incident("is new, but has the time", false);
        self.seen.insert(incident);
        let step = self.pick(&AUDITOR_STEPS[..4]);
        self.audit(step)
    }

    fn restore(&mut self) {
        let mut backups = self.backups.clone();
        backups.retain(|(_, content)| !self.is_honest || content.keys == self.content.keys);
        if backups.is_empty() {
            return;
        }
        let (name, mut content) = self.pick(&backups);
        restore(&self.shell, &name);
        content.incidents.insert(self.incident(RESTORE_TEXT, false));
        self.content = content;
    }

    fn damage(&mut self) -> Outcome {
        self.audit(Step::Verify)?;
        change_amount(&self.shell, "100 in kept", "900 in kept");
        let incident = self.incident("kept: stored data was changed", true);
        self.seen.retain(|it| it.text != incident.text);
        self.seen.insert(incident);
        let step = self.pick(&[Step::Verify, Step::VerifyServer]);
        let output = self.run_command(step);
        change_amount(&self.shell, "900 in kept", "100 in kept");
        self.judge(step, &output)
    }

    fn show_older_copy(&mut self) -> Outcome {
        self.accept()?;
        self.shell.run_ok("cp -R data older");
        self.write();
        self.audit(Step::Monitor)?;
        self.shell.run_ok("mv data newer && mv older data");
        let incident = self.incident("an older copy", true);
        self.seen.insert(incident);
        let step = self.pick(&AUDITOR_STEPS[..3]);
        let output = self.run_command(step);
        self.shell.run_ok("rm -r data && mv newer data");
        self.judge(step, &output)
    }

    /// Runs a command of the auditor, after the model has noted what that command can see.
    fn audit(&mut self, step: Step) -> Outcome {
        if step == Step::Check {
            let key = self.write();
            self.shell.run_ok(&format!("blockdb prove pay {key} -o new.receipt"));
        }
        if !self.is_refused || matches!(step, Step::Verify | Step::VerifyServer) {
            self.seen.extend(self.content.incidents.difference(&self.accepted).cloned());
        }
        if !self.is_refused {
            for hold in &self.verified.holds.clone() - &self.content.holds {
                let incident = self.incident(&format!("has lost the legal hold {hold:?}"), false);
                self.seen.insert(incident);
            }
            self.is_refused = !self.verified.keys.is_subset(&self.content.keys);
            if self.is_refused {
                let incident = self.incident(LOST_RECORDS_TEXT, true);
                self.seen.insert(incident);
            }
            self.verified = self.content.clone();
        }
        let output = self.run_command(step);
        self.judge(step, &output)
    }

    fn run_command(&self, step: Step) -> CommandOutput {
        match step {
            Step::Monitor => self.shell.run("blockdb monitor --once"),
            Step::Check => self.shell.run("blockdb check new.receipt"),
            Step::VerifyServer => {
                let server = ServerProcess::start(&self.shell.path(""), "127.0.0.1:0");
                let output = self
                    .shell
                    .run(&format!("blockdb --db {} verify --folder blockdb-auditor", server.url));
                server.terminate();
                output
            }
            _ => self.shell.run("blockdb verify"),
        }
    }

    fn judge(&self, step: Step, output: &CommandOutput) -> Outcome {
        let fail = |problem: String| Err(format!("{step:?} {problem}: {output:?}"));
        if self.is_honest && output.status != 0 {
            return fail("does not succeed in an honest life".to_owned());
        }
        // The verdict of a file names the findings of its collection, and counts the others.
        if step == Step::Check {
            let is_plain = output.stdout.starts_with("verdict\tproven\n");
            return if is_plain && !self.seen.is_empty() {
                fail("has no warning".to_owned())
            } else {
                Ok(())
            };
        }
        if !output.stdout.starts_with("verdict\t") {
            return fail("does not begin with its verdict".to_owned());
        }
        if self.seen.iter().any(|it| it.is_failure) && output.status != 3 {
            return fail("does not fail".to_owned());
        }
        let mut expected_counts = BTreeMap::new();
        self.seen.iter().for_each(|it| *expected_counts.entry(&it.text).or_insert(0) += 1);
        for (text, count) in expected_counts {
            let rows =
                output.stdout.lines().filter(|it| it.starts_with("finding ") && it.contains(text));
            if rows.count() < count {
                return fail(format!("does not name {text:?} {count} times"));
            }
        }
        Ok(())
    }

    fn accept(&mut self) -> Outcome {
        self.audit(Step::Verify)?;
        self.shell.run_ok("blockdb auditor accept");
        self.accepted.append(&mut self.seen);
        self.is_refused = false;
        self.verified = self.content.clone();
        let output = self.run_command(Step::Verify);
        match output.status == 0 && output.stdout.starts_with("verdict\tproven\n") {
            true => Ok(()),
            false => Err(format!("the acceptance has not ended all findings: {output:?}")),
        }
    }

    fn incident(&mut self, text: &str, is_failure: bool) -> Incident {
        Incident { text: text.to_owned(), number: self.number(), is_failure }
    }

    fn number(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.rng.next_below(items.len() as u64) as usize].clone()
    }
}

fn play_lives(test: &'static str, is_honest: bool, count: u64) {
    TestCampaign::begin("findings", test, count).in_package("blockdb-cli").run_rounds(
        |campaign, seed| {
            let numbers: Vec<u64> = campaign
                .selected_step
                .map_or_else(|| (0..campaign.case_count).collect(), |it| vec![it]);
            campaign.for_each_parallel(&numbers, |number| {
                let case_id =
                    CaseId { seed, workload: "life".to_owned(), step: Some(*number), crash: None };
                campaign.run_case(&case_id, || {
                    Life::new(mix_seeds(seed, *number), is_honest).play().map(|()| 1)
                });
            });
        },
    );
}

#[test]
fn each_finding_is_in_every_verdict_until_it_is_accepted() {
    play_lives("each_finding_is_in_every_verdict_until_it_is_accepted", false, 80);
}

#[test]
fn an_honest_life_that_loses_no_record_never_fails() {
    play_lives("an_honest_life_that_loses_no_record_never_fails", true, 40);
}
