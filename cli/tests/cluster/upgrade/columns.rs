//! An earlier build ignores the column files of this one, and its erasures delete them. This one uses those of the earlier build.

use crate::shell::Shell;

#[test]
#[ignore = "`cargo xtask upgrade REVISION` builds the earlier program"]
fn a_folder_with_columns_goes_back_to_an_earlier_build_and_forward_again() {
    let shell = Shell::new();
    let old_binary = format!("'{}'", std::env::var("BLOCKDB_OLDER").unwrap());
    let order = |n: u32| {
        let timestamp = format!("2026-03-{:02}T10:00:00+01:00", 1 + n % 28);
        let price = n % 900;
        // A sentence gets no column. It enlarges the ledger, so that the column of the names fits into its disk limit.
        let remark =
            format!("ask for {:x} at the door", u64::from(n).wrapping_mul(0x9e37_79b9_7f4a_7c15));
        format!(
            r#"{{"id":"k{n}","name":"name-{n:05}","remark":"{remark}","at":"{timestamp}","lines":[{{"price":"{price}.50"}}]}}"#
        )
    };
    let lines: Vec<String> = (0..20_000).map(order).collect();
    std::fs::write(shell.path("orders.jsonl"), lines.join("\n")).unwrap();
    shell.run_ok(&format!("{old_binary} create orders --key-field id"));
    shell.run_ok("blockdb import orders orders.jsonl --time-field '$time'");
    let count_files_with_name = "find . -name '*.col' -exec grep -l name-00123 {} + | wc -l";
    assert_eq!(shell.run_ok(count_files_with_name).trim(), "1");
    // Builds without columns leave these files alone.
    if shell.run(&format!("{old_binary} archive --help")).status != 0 {
        return;
    }
    let aggregate_arguments = "aggregate orders --per day --time at --max at";
    let assert_builds_agree = || {
        assert_eq!(
            shell.run_ok(&format!("{old_binary} {aggregate_arguments}")),
            shell.run_ok(&format!("blockdb {aggregate_arguments}"))
        );
        shell.run_ok(&format!("{old_binary} verify && blockdb verify"));
    };
    assert_builds_agree();
    shell.run_ok(&format!("{old_binary} erase orders k123 --reason 'request 17' --yes"));
    assert_eq!(shell.run_ok(count_files_with_name).trim(), "0");
    shell.run_ok(&format!("{old_binary} configure orders columns=at"));
    assert_builds_agree();
    let plan = shell.run_ok(r#"blockdb find orders '{"at":{"$gt":"2026-03-28"}}' --explain"#);
    assert!(plan.contains("column"), "{plan}");
}
