//! One set of scenarios for the commands that use the folder of an auditor. The operator cheats with ordinary commands and copies.

use blockdb::Db;
use blockdb_test_support::server::ServerProcess;

use crate::operator::{erase, forget_rules};
use crate::shell::{Ran, Shell};

/// How the auditor does the regular work.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Way {
    VerifyFolder,
    VerifyServer,
    Monitor,
}

struct Scene {
    shell: Shell,
    way: Way,
}

/// Plays `scenario` in each way. The auditor has seen two payments. `older` and the backup `saved` have one.
fn in_each_way(scenario: impl Fn(&Scene)) {
    let first = Shell::new();
    first.ok("blockdb create payments && blockdb configure payments retain_min_days=3650");
    first.ok("blockdb create scratch && blockdb insert payments --key p-1 '{}'");
    first.ok("blockdb backup saved && cp -R data older && blockdb insert payments --key p-2 '{}'");
    first.ok("blockdb verifier-key > log.key && blockdb auditor init --verifier-key log.key");
    for way in [Way::VerifyFolder, Way::VerifyServer, Way::Monitor] {
        let shell = Shell::new();
        for name in ["data", "older", "saved", "log.key", "blockdb-auditor"] {
            super::lies::copy(&first.path(name), &shell.path(name));
        }
        scenario(&Scene { shell, way });
    }
}

impl Scene {
    fn run(&self, options: &str) -> Ran {
        if self.way == Way::VerifyFolder {
            return self.shell.run(&format!("blockdb --db data verify {options}"));
        }
        let server = ServerProcess::start(&self.shell.path(""), "127.0.0.1:0");
        let ran = self.shell.run(&match self.way {
            Way::Monitor => format!("blockdb monitor {} --once {options}", server.url),
            _ => format!("blockdb --db {} verify {options}", server.url),
        });
        server.terminate();
        ran
    }

    #[track_caller]
    fn expect_with(&self, options: &str, status: i32, words: &str) {
        let ran = self.run(options);
        assert!(ran.status == status && ran.stdout.contains(words), "{:?}: {ran:?}", self.way);
    }

    #[track_caller]
    fn expect(&self, status: i32, words: &str) {
        self.expect_with("--folder blockdb-auditor", status, words);
    }

    fn accept(&self) {
        assert!(self.shell.ok("blockdb auditor accept").contains("accepted"));
    }
}

const PLAIN: &str = "verdict\tproven\n";

#[test]
fn an_older_copy_fails_and_cannot_be_accepted() {
    in_each_way(|scene| {
        scene.expect(0, PLAIN);
        scene.shell.ok("mv data newer && mv older data");
        scene.expect(3, "an older copy");
        assert!(scene.shell.run("blockdb auditor accept").stderr.contains("cannot be accepted"));
        if scene.way != Way::Monitor {
            scene.expect_with("--verifier-key log.key", 0, "warning: nothing is remembered");
        }
        scene.shell.ok("mv data older && mv newer data");
        scene.expect(3, "was an older copy then");
        scene.accept();
        scene.expect(0, PLAIN);
    });
}

#[test]
fn a_restore_is_named_and_its_loss_fails_until_it_is_accepted() {
    in_each_way(|scene| {
        scene.shell.ok("mv data lost && blockdb restore saved");
        scene.shell.ok("cp -R lost/global_metadata/keys data/global_metadata/ && blockdb verifier-key --checkpoints");
        scene.expect_with("--verifier-key log.key", 0, r#""payments" was restored at"#);
        scene.expect(3, "it lacks entries that you have verified");
        scene.accept();
        scene.expect(0, PLAIN);
    });
}

#[test]
fn a_drop_is_accepted_once_and_the_next_collection_of_its_name_is_verified() {
    in_each_way(|scene| {
        scene.shell.ok("blockdb drop scratch --yes");
        scene.expect(1, r#"does not show the collection "scratch""#);
        scene.accept();
        scene.expect(0, PLAIN);
        scene.shell.ok("blockdb create scratch && cp -R data empty && blockdb insert scratch '{}'");
        scene.expect(0, PLAIN);
        if scene.way == Way::Monitor {
            scene.expect_with("--ignore scratch", 0, "is not verified because of --ignore");
        }
        scene.shell.ok("mv data full && mv empty data");
        scene.expect(3, "failed: scratch");
    });
}

#[test]
fn an_erasure_that_breaks_a_rule_fails_until_it_is_accepted() {
    in_each_way(|scene| {
        let db = Db::open(scene.shell.path("data")).unwrap();
        forget_rules(&db, "payments");
        erase(&db, "payments", "p-2");
        db.close().unwrap();
        scene.expect_with("--verifier-key log.key", 3, "must be kept for 3650 days");
        scene.expect(3, "must be kept for 3650 days");
        scene.accept();
        scene.expect(0, PLAIN);
    });
}

#[test]
fn an_erasure_in_the_pause_of_a_legal_hold_is_a_warning() {
    in_each_way(|scene| {
        let hold = "blockdb hold set scratch case-7 --key a";
        scene.shell.ok(&format!(
            "blockdb insert scratch --key a '{{}}' && {hold} && blockdb hold release scratch case-7"
        ));
        scene.shell.ok(&format!("blockdb erase scratch a --reason tidy --yes && {hold}"));
        scene.expect(0, "warning: scratch: the legal hold");
        scene.accept();
        scene.expect(0, PLAIN);
    });
}

#[test]
fn a_new_key_is_named_as_the_operator_knows_it_and_raises_no_alarm() {
    in_each_way(|scene| {
        scene.shell.ok("blockdb key rotate --overlap-days 0 && blockdb insert payments '{}'");
        let keys = scene.shell.ok("blockdb verifier-key");
        let line = keys.lines().next().unwrap();
        scene.expect(1, line);
        scene.shell.ok(&format!("blockdb --db data auditor init --verifier-key '{line}'"));
        scene.expect(0, PLAIN);
    });
}

#[test]
fn a_monitor_that_signs_keeps_the_file_of_the_auditor() {
    let scene = Scene { shell: Shell::new(), way: Way::Monitor };
    scene.shell.ok("blockdb create payments && mkdir own && blockdb verifier-key --checkpoints > own/auditor.key");
    let before = scene.shell.read("own/auditor.key");
    scene.expect_with(
        "--verifier-key own/auditor.key --folder own --copy copy --sign-as audit.example",
        0,
        PLAIN,
    );
    assert_eq!(scene.shell.read("own/auditor.key"), before);
    assert!(scene.shell.read("own/audits.key").starts_with(b"audit.example+"));
}
