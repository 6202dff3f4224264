//! Tests that `verify --against` does not accept an older copy which is served and has grown past the checkpoint.

use blockdb::{CollectionOptions, Db, VerifyReport, doc};
use blockdb_test_support::server::ServerProcess;

use crate::shell::Shell;

#[test]
fn records_that_are_in_no_block_do_not_hide_a_rollback() {
    let shell = Shell::new();
    let db = Db::open(shell.path("data")).unwrap();
    db.create_collection("o", CollectionOptions::new().set("seal_interval_ms", 0)).unwrap();
    db.close().unwrap();
    shell.run_ok("cp -R data newer");
    for _ in 0..3 {
        shell.run_ok("blockdb --db newer insert o '{}'");
    }
    shell.run_ok("blockdb --db newer checkpoint o > o.checkpoint");

    let server = ServerProcess::start_with(&shell.path(""), &[]);
    Db::connect(&server.url).unwrap().collection("o").insert_many(vec![doc! {}; 50]).unwrap();
    let folder_output = shell.run("blockdb --db data verify --against o.checkpoint");
    assert!(
        folder_output.status != 0 && folder_output.stdout.contains("NOT COMPARED"),
        "{folder_output:?}"
    );
    let json_output = shell.run("blockdb --db data --output json verify --against o.checkpoint");
    assert!(json_output.stderr.contains(r#""reason":"not_compared""#), "{json_output:?}");

    // Programs get the same verdict.
    let report: VerifyReport = serde_json::from_str(&json_output.stdout).unwrap();
    assert!(report.faults.is_empty() && !report.is_clean(), "{report:?}");
    assert_eq!(report.not_compared.unwrap().collection, "o");

    let server_output =
        shell.run(&format!("blockdb --db {} verify --against o.checkpoint", server.url));
    assert!(
        server_output.status == 3 && server_output.stderr.contains("another history"),
        "{server_output:?}"
    );
}

#[test]
fn a_path_that_imitates_a_skipped_comparison_does_not_change_the_verdict() {
    let shell = Shell::new();
    shell.run_ok("blockdb --db 'a given of b' create o");
    shell.run_ok("touch 'a given of b/global_metadata/keys/foreign'");
    let stdout = shell.run_ok("blockdb --db 'a given of b' verify").replace('\\', "/");
    assert!(stdout.contains(" given of b/") && stdout.contains("clean: "), "{stdout}");
}
