//! The commands of an auditor who follows the manual. The file `auditor.key` has the keys and a checkpoint of
//! each collection.

use crate::shell::{CommandOutput, Shell};

pub const FILTER_OPTION: &str = r#"--filter '{"customer":"ada"}'"#;
const KEY_FILE_OPTION: &str = "--verifier-key auditor.key";
/// Only an audit shows that the result in a completeness proof is complete.
const MONITOR_AUDIT_OPTIONS: &str = "--auditor seen/audits.key --audits seen/audits";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuditKind {
    Verify,
    /// `verify` with a folder that has seen the genuine database.
    VerifyWithState,
    /// A period file with all payments.
    PeriodFile,
    /// A monitor that has only the file.
    NewMonitor,
    /// A monitor with a copy, which has seen the genuine database.
    ExistingMonitor,
    /// A receipt of the payment that the operator wants to hide.
    Receipt,
    /// A completeness proof with all payments of its customer.
    CompletenessProof,
    /// An evidence file with these payments.
    Evidence,
}

impl AuditKind {
    pub const ALL: [AuditKind; 8] = [
        AuditKind::VerifyWithState,
        AuditKind::PeriodFile,
        AuditKind::Verify,
        AuditKind::NewMonitor,
        AuditKind::ExistingMonitor,
        AuditKind::Receipt,
        AuditKind::CompletenessProof,
        AuditKind::Evidence,
    ];
}

pub struct Auditor<'a> {
    pub shell: &'a Shell,
    pub url: &'a str,
    /// The key of the payment that the operator wants to hide.
    pub hidden_payment_key: &'a str,
    /// Whether proofs are made for the checkpoints in the auditor's file. An operator who hands over a proof can leave that out.
    pub proves_from_auditor_checkpoint: bool,
}

impl Auditor<'_> {
    /// Returns the result of the command that decides: the check, or the request that has given nothing to check.
    pub fn run(&self, audit: AuditKind) -> CommandOutput {
        let Auditor { shell, url, hidden_payment_key: key, .. } = self;
        let (since_option, key_file_option) = if self.proves_from_auditor_checkpoint {
            ("--since auditor.key", KEY_FILE_OPTION)
        } else {
            ("", "")
        };
        let monitor = |options: &str| {
            shell.run(&format!("blockdb monitor {url} {KEY_FILE_OPTION} --once {options}"))
        };
        let (proof_command, check_options) = match audit {
            AuditKind::Verify => {
                return shell.run(&format!("blockdb --db {url} verify {KEY_FILE_OPTION}"));
            }
            AuditKind::VerifyWithState => {
                return shell.run(&format!("blockdb --db {url} verify --folder remembers"));
            }
            AuditKind::PeriodFile => {
                let evidence_command = format!(
                    "blockdb --db {url} evidence payments --since 2020-01-01 {key_file_option} -o all.period"
                );
                return shell.run(&format!("{evidence_command} && blockdb check all.period {KEY_FILE_OPTION} --collection payments --since 2020-01-01"));
            }
            AuditKind::NewMonitor => return monitor("--folder new"),
            AuditKind::ExistingMonitor => {
                return monitor("--folder seen --copy copy --sign-as audit.example");
            }
            AuditKind::Receipt => {
                (format!("prove payments {key} {since_option}"), format!("--key {key}"))
            }
            AuditKind::CompletenessProof => (
                format!("prove payments {FILTER_OPTION} {since_option}"),
                format!("{FILTER_OPTION} {MONITOR_AUDIT_OPTIONS}"),
            ),
            AuditKind::Evidence => (
                format!("evidence payments {FILTER_OPTION} {key_file_option}"),
                format!("{FILTER_OPTION} {MONITOR_AUDIT_OPTIONS}"),
            ),
        };
        let request_output = shell.run(&format!("blockdb --db {url} {proof_command} -o {audit:?}"));
        if request_output.status != 0 {
            return request_output;
        }
        if audit != AuditKind::Receipt {
            // Its alarms are judged on their own. The check sees whether it has signed.
            self.run(AuditKind::ExistingMonitor);
        }
        shell.run(&format!(
            "blockdb check {audit:?} {KEY_FILE_OPTION} --collection payments {check_options}"
        ))
    }
}
