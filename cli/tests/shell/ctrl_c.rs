//! The process with which `blockdb_test_support::process::interrupt` presses Ctrl-C on Windows.

#[test]
#[ignore = "not a test: `interrupt` runs it"]
fn the_process_that_presses_ctrl_c() {
    let process_id = std::env::var("INTERRUPTED_PROCESS").unwrap().parse().unwrap();
    blockdb_windows::send_ctrl_c(process_id).unwrap();
}
