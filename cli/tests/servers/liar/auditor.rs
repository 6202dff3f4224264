//! The commands of an auditor who follows the manual. The file `auditor.key` has the keys and a checkpoint of each collection.

use crate::shell::{Ran, Shell};

pub const FILTER: &str = r#"--filter '{"customer":"ada"}'"#;
const FILE: &str = "--verifier-key auditor.key";
/// Only an audit shows that an answer is complete.
const AUDITED: &str = "--auditor seen/auditor.key --audits seen/audits";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audit {
    Verify,
    /// `verify` with a folder that has seen the genuine database.
    Remembering,
    /// A period file with all payments.
    Period,
    /// A monitor that has only the file.
    NewMonitor,
    /// A monitor with a copy, which has seen the genuine database.
    Monitor,
    /// A receipt of the awkward payment.
    Receipt,
    /// An answer with all payments of its customer.
    Answer,
    /// An evidence file with these payments.
    Evidence,
}

impl Audit {
    pub const ALL: [Audit; 8] = [
        Audit::Remembering,
        Audit::Period,
        Audit::Verify,
        Audit::NewMonitor,
        Audit::Monitor,
        Audit::Receipt,
        Audit::Answer,
        Audit::Evidence,
    ];
}

pub struct Auditor<'a> {
    pub shell: &'a Shell,
    pub url: &'a str,
    /// The key of the awkward payment.
    pub key: &'a str,
    /// Whether proofs are made for the checkpoints in the auditor's file. An operator who hands over a proof can leave that out.
    pub passes_file: bool,
}

impl Auditor<'_> {
    /// Returns the result of the command that decides: the check, or the request that has given nothing to check.
    pub fn run(&self, audit: Audit) -> Ran {
        let Auditor { shell, url, key, .. } = self;
        let (since, file) = if self.passes_file { ("--since auditor.key", FILE) } else { ("", "") };
        let monitor =
            |options: &str| shell.run(&format!("blockdb monitor {url} {FILE} --once {options}"));
        let (request, options) = match audit {
            Audit::Verify => return shell.run(&format!("blockdb --db {url} verify {FILE}")),
            Audit::Remembering => {
                return shell.run(&format!("blockdb --db {url} verify --folder remembers"));
            }
            Audit::Period => {
                let make = format!(
                    "blockdb --db {url} evidence payments --since 2020-01-01 {file} -o all.period"
                );
                return shell.run(&format!("{make} && blockdb check all.period {FILE} --collection payments --since 2020-01-01"));
            }
            Audit::NewMonitor => return monitor("--folder new"),
            Audit::Monitor => return monitor("--folder seen --copy copy --sign-as audit.example"),
            Audit::Receipt => (format!("prove payments {key} {since}"), format!("--key {key}")),
            Audit::Answer => {
                (format!("prove payments {FILTER} {since}"), format!("{FILTER} {AUDITED}"))
            }
            Audit::Evidence => {
                (format!("evidence payments {FILTER} {file}"), format!("{FILTER} {AUDITED}"))
            }
        };
        let requested = shell.run(&format!("blockdb --db {url} {request} -o {audit:?}"));
        if requested.status != 0 {
            return requested;
        }
        if audit != Audit::Receipt {
            // Its alarms are judged on their own. The check sees whether it has signed.
            self.run(Audit::Monitor);
        }
        shell.run(&format!("blockdb check {audit:?} {FILE} --collection payments {options}"))
    }
}
