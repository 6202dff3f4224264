//! One set of scenarios for the commands that use the folder of an auditor. The operator cheats with ordinary commands and copies.

use blockdb::Db;
use blockdb_test_support::server::ServerProcess;

use crate::operator::{erase, strip_retention_rules};
use crate::shell::{CommandOutput, Shell};

/// How the auditor does the regular work.
#[derive(Clone, Copy, Debug, PartialEq)]
enum AuditMode {
    VerifyFolder,
    VerifyServer,
    Monitor,
}

struct Scenario {
    shell: Shell,
    mode: AuditMode,
}

/// Runs `scenario` in each mode. The auditor has seen two payments. `older` and the backup `saved` have one.
fn run_in_each_mode(scenario: impl Fn(&Scenario)) {
    let template = Shell::new();
    template.run_ok("blockdb create payments && blockdb configure payments retain_min_days=3650");
    template.run_ok("blockdb create scratch && blockdb insert payments --key p-1 '{}'");
    template.run_ok(
        "blockdb backup saved && cp -R data older && blockdb insert payments --key p-2 '{}'",
    );
    template
        .run_ok("blockdb verifier-key > log.key && blockdb auditor init --verifier-key log.key");
    for mode in [AuditMode::VerifyFolder, AuditMode::VerifyServer, AuditMode::Monitor] {
        let shell = Shell::new();
        for name in ["data", "older", "saved", "log.key", "blockdb-auditor"] {
            super::lies::copy_recursively(&template.path(name), &shell.path(name));
        }
        scenario(&Scenario { shell, mode });
    }
}

impl Scenario {
    fn run_audit(&self, options: &str) -> CommandOutput {
        if self.mode == AuditMode::VerifyFolder {
            return self.shell.run(&format!("blockdb --db data verify {options}"));
        }
        let server = ServerProcess::start(&self.shell.path(""), "127.0.0.1:0");
        let output = self.shell.run(&match self.mode {
            AuditMode::Monitor => format!("blockdb monitor {} --once {options}", server.url),
            _ => format!("blockdb --db {} verify {options}", server.url),
        });
        server.terminate();
        output
    }

    #[track_caller]
    fn assert_audit_with(&self, options: &str, status: i32, expected_text: &str) {
        let output = self.run_audit(options);
        assert!(
            output.status == status && output.stdout.contains(expected_text),
            "{:?}: {output:?}",
            self.mode
        );
    }

    #[track_caller]
    fn assert_audit(&self, status: i32, expected_text: &str) {
        self.assert_audit_with("--folder blockdb-auditor", status, expected_text);
    }

    fn accept_findings(&self) {
        assert!(self.shell.run_ok("blockdb auditor accept").contains("accepted"));
    }
}

const PROVEN_VERDICT: &str = "verdict\tproven\n";

#[test]
fn an_older_copy_fails_and_cannot_be_accepted() {
    run_in_each_mode(|scenario| {
        scenario.assert_audit(0, PROVEN_VERDICT);
        scenario.shell.run_ok("mv data newer && mv older data");
        scenario.assert_audit(3, "an older copy");
        assert!(scenario.shell.run("blockdb auditor accept").stderr.contains("cannot be accepted"));
        if scenario.mode != AuditMode::Monitor {
            scenario.assert_audit_with(
                "--verifier-key log.key",
                0,
                "warning: nothing is remembered",
            );
        }
        scenario.shell.run_ok("mv data older && mv newer data");
        scenario.assert_audit(3, "was an older copy then");
        scenario.accept_findings();
        scenario.assert_audit(0, PROVEN_VERDICT);
    });
}

#[test]
fn a_restore_is_named_and_its_loss_fails_until_it_is_accepted() {
    run_in_each_mode(|scenario| {
        scenario.shell.run_ok("mv data lost && blockdb restore saved");
        scenario.shell.run_ok("cp -R lost/global_metadata/keys data/global_metadata/ && blockdb verifier-key --checkpoints");
        scenario.assert_audit_with("--verifier-key log.key", 0, r#""payments" was restored at"#);
        scenario.assert_audit(3, "it lacks entries that you have verified");
        scenario.accept_findings();
        scenario.assert_audit(0, PROVEN_VERDICT);
    });
}

#[test]
fn a_drop_is_accepted_once_and_the_next_collection_of_its_name_is_verified() {
    run_in_each_mode(|scenario| {
        scenario.shell.run_ok("blockdb drop scratch --yes");
        scenario.assert_audit(1, r#"does not show the collection "scratch""#);
        scenario.accept_findings();
        scenario.assert_audit(0, PROVEN_VERDICT);
        scenario
            .shell
            .run_ok("blockdb create scratch && cp -R data empty && blockdb insert scratch '{}'");
        scenario.assert_audit(0, PROVEN_VERDICT);
        if scenario.mode == AuditMode::Monitor {
            scenario.assert_audit_with(
                "--ignore scratch",
                0,
                "is not verified because of --ignore",
            );
        }
        scenario.shell.run_ok("mv data full && mv empty data");
        scenario.assert_audit(3, "failed: scratch");
    });
}

#[test]
fn an_erasure_that_breaks_a_rule_fails_until_it_is_accepted() {
    run_in_each_mode(|scenario| {
        let db = Db::open(scenario.shell.path("data")).unwrap();
        strip_retention_rules(&db, "payments");
        erase(&db, "payments", "p-2");
        db.close().unwrap();
        scenario.assert_audit_with("--verifier-key log.key", 3, "must be kept for 3650 days");
        scenario.assert_audit(3, "must be kept for 3650 days");
        scenario.accept_findings();
        scenario.assert_audit(0, PROVEN_VERDICT);
    });
}

#[test]
fn an_erasure_in_the_pause_of_a_legal_hold_is_a_warning() {
    run_in_each_mode(|scenario| {
        let hold = "blockdb hold set scratch case-7 --key a";
        scenario.shell.run_ok(&format!(
            "blockdb insert scratch --key a '{{}}' && {hold} && blockdb hold release scratch case-7"
        ));
        scenario.shell.run_ok(&format!("blockdb erase scratch a --reason tidy --yes && {hold}"));
        scenario.assert_audit(0, "warning: scratch: the legal hold");
        scenario.accept_findings();
        scenario.assert_audit(0, PROVEN_VERDICT);
    });
}

#[test]
fn a_new_key_is_named_as_the_operator_knows_it_and_raises_no_alarm() {
    run_in_each_mode(|scenario| {
        scenario
            .shell
            .run_ok("blockdb key rotate --overlap-days 0 && blockdb insert payments '{}'");
        let keys = scenario.shell.run_ok("blockdb verifier-key");
        let new_key_line = keys.lines().next().unwrap();
        scenario.assert_audit(1, new_key_line);
        scenario
            .shell
            .run_ok(&format!("blockdb --db data auditor init --verifier-key '{new_key_line}'"));
        scenario.assert_audit(0, PROVEN_VERDICT);
    });
}

#[test]
fn a_monitor_that_signs_keeps_the_file_of_the_auditor() {
    let scenario = Scenario { shell: Shell::new(), mode: AuditMode::Monitor };
    scenario.shell.run_ok("blockdb create payments && mkdir own && blockdb verifier-key --checkpoints > own/auditor.key");
    let before = scenario.shell.read("own/auditor.key");
    scenario.assert_audit_with(
        "--verifier-key own/auditor.key --folder own --copy copy --sign-as audit.example",
        0,
        PROVEN_VERDICT,
    );
    assert_eq!(scenario.shell.read("own/auditor.key"), before);
    assert!(scenario.shell.read("own/audits.key").starts_with(b"audit.example+"));
}
