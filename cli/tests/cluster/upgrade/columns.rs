//! An earlier build ignores the column files of this one, and its erasures delete them. This one uses those of the earlier build.

use crate::shell::Shell;

#[test]
#[ignore = "`cargo xtask upgrade REVISION` builds the earlier program"]
fn a_folder_with_columns_goes_back_to_an_earlier_build_and_forward_again() {
    let shell = Shell::new();
    let older = format!("'{}'", std::env::var("BLOCKDB_OLDER").unwrap());
    let order = |n: u32| {
        let at = format!("2026-03-{:02}T10:00:00+01:00", 1 + n % 28);
        let price = n % 900;
        format!(
            r#"{{"id":"k{n}","name":"name-{n:05}","at":"{at}","lines":[{{"price":"{price}.50"}}]}}"#
        )
    };
    let lines: Vec<String> = (0..20_000).map(order).collect();
    std::fs::write(shell.path("orders.jsonl"), lines.join("\n")).unwrap();
    shell.ok(&format!("{older} create orders --key-field id"));
    shell.ok("blockdb import orders orders.jsonl --time-field '$time'");
    let with_name = "find . -name '*.col' -exec grep -l name-00123 {} + | wc -l";
    assert_eq!(shell.ok(with_name).trim(), "1");
    // Builds without columns leave these files alone.
    if shell.run(&format!("{older} archive --help")).status != 0 {
        return;
    }
    let sums = "aggregate orders --per day --time at --max at";
    let agree = || {
        assert_eq!(shell.ok(&format!("{older} {sums}")), shell.ok(&format!("blockdb {sums}")));
        shell.ok(&format!("{older} verify && blockdb verify"));
    };
    agree();
    shell.ok(&format!("{older} erase orders k123 --reason 'request 17' --yes"));
    assert_eq!(shell.ok(with_name).trim(), "0");
    shell.ok(&format!("{older} configure orders columns=at"));
    agree();
    let explained = shell.ok(r#"blockdb find orders '{"at":{"$gt":"2026-03-28"}}' --explain"#);
    assert!(explained.contains("column"), "{explained}");
}
