//! Tests what an import decides about bank statements and log files, what the collection remembers,
//! and how the records are shown.
#![allow(clippy::unwrap_used, reason = "a test, its helpers included")]

use serde_json::{Value, json};

use crate::shell::{Shell, parse_json_lines};

const MARCH_STATEMENT: &str = "Account:,Checking 4711\nDate,Text,Amount\n03/20/2026,Coffee,-$4.50\n\
    03/25/2026,Salary,\"$2,400.00\"\n03/26/2026,Books,-$20.00\nTotal,,\"$2,375.50\"\n";

fn stored_documents(shell: &Shell, name: &str) -> Vec<Value> {
    parse_json_lines(&shell.run_ok(&format!("blockdb export {name} --documents")))
}

/// Imports an ambiguous file. The refusal prints one command for each possible reading, and this runs the one
/// at `choice_index`.
fn import_with_choice(shell: &Shell, arguments: &str, choice_index: usize) {
    let output = shell.run(&format!("blockdb import {arguments}"));
    assert!(output.status == 2 && output.stderr.contains("nothing was stored"), "{output:?}");
    shell.run_ok(
        output
            .stderr
            .lines()
            .filter(|line| line.starts_with("    "))
            .nth(choice_index)
            .unwrap()
            .trim(),
    );
}

#[test]
fn statements_of_many_banks_need_no_option() {
    let shell = Shell::with_server();
    let files: [(&[u8], &str); 6] = [
        (MARCH_STATEMENT.as_bytes(), "Amount"),
        (b"Konto:;=\"CH46\"\nVon:;01.03.2026\nBis:;31.03.2026\n\nTag;Text;Betrag\n14.03.2026;a;2'375.50\n\nDisclaimer:\nOhne Gewaehr\n", "Betrag"),
        (b"Tag;Empf\xE4nger;Betrag\r\n14.03.26;M\xFCller;2.400,00 \x80\r\n15.03.26;b;24,50-\r\n", "Betrag"),
        (b"14 Mar 2026,a,\"2,400.00\"\t,x\n15 Mar 2026,b,(24.50),y\n", "column_3"),
        (b"Date,Sum,,Sum\n20260314,x,\"2375,50\",y\n", "column_3"),
        (br#"{"kind":"List","items":[{"ts":1773463664,"n":2000}]}{"kind":"List","items":[{"ts":1773463665,"n":375.5}]}"#, "n"),
    ];
    for (number, (bytes, field)) in files.into_iter().enumerate() {
        shell.write("file.csv", bytes);
        shell.run_ok(&format!("blockdb import c{number} file.csv"));
        // The last argument of `run_json` is the expected exit status.
        let groups = shell.run_json(&format!("aggregate c{number} --per month --sum {field}"), 0);
        let found: Vec<_> = groups.iter().map(|it| json!([it["time"], it["sum"][field]])).collect();
        assert_eq!(found, [json!(["2026-03", 2375.5])], "file {number}");
    }
}

#[test]
fn the_summary_accounts_for_the_rows_that_are_left_out() {
    let shell = Shell::new();
    shell.write("march.csv", MARCH_STATEMENT);
    let summary = shell.run_ok("blockdb import a march.csv");
    assert!(summary.starts_with("inserted 3, rejected 0, left out 2 of 5 rows, in "), "{summary}");
    let report = &shell.run_json("import b march.csv", 0)[0];
    assert_eq!(json!([report["read"], report["left_out"]]), json!([5, 2]));
    assert_eq!(shell.run_json("import b march.csv --dry-run", 0)[0]["left_out"], 2);
}

#[test]
fn the_first_amount_with_a_separator_is_read_in_a_later_month() {
    let shell = Shell::with_server();
    shell.write(
        "january.csv",
        "Date,Text,Amount\n2026-01-05,Coffee,-4.50\n2026-01-06,Books,-20.00\n",
    );
    shell.write(
        "february.csv",
        "Date,Text,Amount\n2026-02-03,Tea,-3.00\n2026-02-25,Salary,\"2,400.00\"\n",
    );
    shell.run_ok("blockdb import bank january.csv && blockdb import bank february.csv");
    let totals = shell.run_json("aggregate bank --sum Amount", 0);
    assert_eq!(json!([totals[0]["count"], totals[0]["sum"]["Amount"]]), json!([4, 2372.5]));
}

#[test]
fn the_printed_command_decides_and_the_next_file_needs_no_option() {
    let shell = Shell::with_server();
    let files: [(&[u8], Value); 5] = [
        (b"a,b\n\"1,200\",x\n", json!(1200)),
        (b"a,b\n03/04/2026,x\n", json!("03/04/2026")),
        (b"a,b\nPe\xF1a,x\nNi\xF1o,y\n", json!("Peña")),
        (b"a,b\n1.50,x\n2.50 CR,y\n", json!(1.5)),
        (
            br#"{"shop":1,"the list":[{"a":1,"at":"2026-03-04"},{"a":2,"at":"2026-03-05"}]}"#,
            json!(1),
        ),
    ];
    for (number, (bytes, expected)) in files.into_iter().enumerate() {
        let name = format!("c{number}");
        shell.write("my file.csv", bytes);
        import_with_choice(&shell, &format!("{name} 'my file.csv'"), 0);
        let first_import_documents = stored_documents(&shell, &name);
        assert_eq!(first_import_documents[0]["a"], expected);
        shell.run_ok(&format!("blockdb import {name} 'my file.csv'"));
        assert_eq!(
            stored_documents(&shell, &name),
            [first_import_documents.clone(), first_import_documents].concat()
        );
    }
}

#[test]
fn remembered_names_apply_to_files_without_a_header() {
    let shell = Shell::new();
    shell.write("a.csv", "2026-03-04,x,1.50\n");
    shell.write("b.csv", "day,text,sum\n2026-03-04,x,1.50\n");
    shell.run_ok("blockdb import c a.csv --columns day,text,sum && blockdb import c a.csv b.csv");
    assert_eq!(
        stored_documents(&shell, "c"),
        vec![json!({ "day": "2026-03-04", "text": "x", "sum": 1.5 }); 3]
    );
}

#[test]
fn another_notation_of_dates_changes_no_stored_time() {
    let shell = Shell::new();
    shell.write("march.csv", MARCH_STATEMENT);
    shell.write("april.csv", "Date,Text,Amount\n03/04/2026,a,1.00\n25/04/2026,b,2.00\n");
    shell.run_ok("blockdb import c march.csv");
    import_with_choice(&shell, "c april.csv", 0);
    assert_eq!(
        shell.run_ok("blockdb aggregate c --per month"),
        "time,count\n2026-03,3\n2026-04,2\n"
    );
    shell.write("may.csv", "Date,Text,Amount\n03/05/2026,a,1.00\n");
    import_with_choice(&shell, "c may.csv", 0);
    assert_eq!(shell.run_ok("blockdb count c --query Date:2026-05"), "1\n");
}

#[test]
fn a_collection_with_records_keeps_its_types_and_its_time() {
    let shell = Shell::new();
    shell.write("march.csv", MARCH_STATEMENT);
    shell.run_ok(r#"blockdb create c && blockdb insert c '{"Amount":"$1.00"}' && blockdb import c march.csv"#);
    assert_eq!(stored_documents(&shell, "c")[1]["Amount"], "-$4.50");
    assert_eq!(shell.run_ok("blockdb count c --since 1d"), "4\n");
    shell.run_ok("blockdb configure c time_field=Date");
    assert!(shell.run_ok("blockdb find c --format csv").starts_with("\u{FEFF}$key,"));
}

#[test]
fn a_stray_byte_neither_loses_its_line_nor_changes_another() {
    let shell = Shell::new();
    shell.write("json", b"{\"a\":\"M\xFCller\",\"n\":1}\n{\"a\":\"Zo\xC3\xAB\",\"n\":2}\n");
    shell.write("table", b"a,n\nM\xFCller,1\nZo\xC3\xAB,2\n");
    for name in ["json", "table"] {
        shell.run_ok(&format!("blockdb import {name} {name}"));
        assert_eq!(
            stored_documents(&shell, name),
            [json!({ "a": r"M\xFCller", "n": 1 }), json!({ "a": "Zoë", "n": 2 })]
        );
    }
}

#[test]
fn amounts_are_found_and_exported_as_they_were_written() {
    let shell = Shell::with_server();
    shell.write("march.csv", MARCH_STATEMENT);
    shell.run_ok("blockdb import c march.csv --on-existing skip");
    for query in ["4.50", "4,50", "$2,400.00", "20.00", "Amount>1,000.00", "Text:coffee"] {
        assert_eq!(shell.run_ok(&format!("blockdb count c --query '{query}'")), "1\n", "{query}");
    }
    assert_eq!(shell.run_json("search c Text:coffee", 0).len(), 1);
    assert_eq!(shell.run_json("aggregate c --query=-salary", 0)[0]["count"], 2);
    let table = shell.run_ok("blockdb find c --query salary --format csv");
    assert!(
        table.contains(",Date,Text,Amount\n2026-03-25,") && table.ends_with(",Salary,2400.00\n"),
        "{table}"
    );
    assert!(
        shell
            .run_ok(r#"blockdb export c one.csv --filter '{"Text":"Books"}'"#)
            .starts_with("exported 1 record to")
    );
    shell.run_ok("blockdb import copy one.csv");
    assert_eq!(
        stored_documents(&shell, "copy"),
        [json!({ "Date": "03/26/2026", "Text": "Books", "Amount": -20.0 })]
    );
}

#[test]
fn queries_read_a_point_as_the_files_do_and_a_renamed_amount_is_a_question() {
    let shell = Shell::new();
    shell.write("a.csv", "Text;Betrag\na;1.200\nb;120,50\n");
    shell.run_ok("blockdb import c a.csv");
    for query in ["1.200", "Betrag>1.000"] {
        assert_eq!(shell.run_ok(&format!("blockdb count c --query '{query}'")), "1\n", "{query}");
    }
    shell.write("b.csv", "Text;Umsatz\na;1,50\n");
    import_with_choice(&shell, "c b.csv", 0);
    shell.write("c.csv", "Text;Umsatz\nc;0,25\n");
    shell.run_ok("blockdb import c c.csv");
    assert_eq!(shell.run_json("aggregate c --sum Betrag", 0)[0]["sum"]["Betrag"], 1322.25);
}

#[test]
fn only_the_payments_of_a_statement_become_records() {
    let shell = Shell::with_server();
    let files = [
        "User,Date,Amount,Beginning Balance,Ending Balance\nada,,,$1.00,\n,2026-03-14,+ $5.00,,\n,2026-03-15,- $1.50,,\n,,,,$4.50\n",
        "Date,Text,Amount,Note,Code\n4049XXXX\n2026-03-14,a,5.00\n2026-03-15,b,-1.50,x\n",
        "Date;Amount;Text\n14 mars 2026;5,00 C;a;more\n15 mars 2026;1,50 D;b;more;most\n",
        "Date,Text,Amount\n2026-03-14,a,Rs. 5.00\n,goes on\n2026-03-15,\"Inn \"Sun\"\",-1.50\n",
        "Date,Text,Amount\n2026-03-14,a,5.00\n2026-03-15,b,-1.50\n\nFund,Units,Value\nx,1,2.00\ny,3,4.00\n",
        "Date,Text,Amount\n03/14/2026 as of 03/12/2026,a,5.00\n3/15/2026 9:30,b,-1.50\n",
        "Date,Text,Amount\n2026-03-01,Opening balance,1.00\n2026-03-14,a,5.00\n2026-03-15,b,-1.50\n2026-03-31,Closing balance,4.50\n",
        "Date,Text,Amount\n2026-03-14,a,\"5.00\" \n2026-03-15,b,-1.50\n\n\"Date downloaded\" 04/06/2026, 6:29 PM\n",
        "Date,Text,Amount\n2026-03-14,a,5.00\n2026-03-15,b,-1.50\n,Total card bookings,3.50\n",
        "Start date,End date,Balance\n2026-03-01,2026-03-31,1.00\nDate,Text,Amount\n2026-03-14,a,5.00\n2026-03-15,b,-1.50\n",
        "Date,Text,Amount,Balance\n2026-02-28,Money brought forward,,1.00\n2026-03-14,Balance transfer,5.00,6.00\n2026-03-15,b,-1.50,4.50\n2026-04-01,Saldo do przeniesienia,,4.50\n",
        "No,Date,Text,Amount,Running Bal.\n1,2026-02-28,Beginning balance as of 02/28/2026,0.00,1.00\n2,2026-03-14,a,3.50,4.50\n3,2026-03-15,Balance inquiry,,4.50\n",
        "Date,Text,Amount,Balance\n2026-03-01,Opening balance,5.00,5.00\n2026-03-15,b,-1.50,3.50\n",
        "Date;Text;Amount\n2026-03-01;Saldo anterior;1,00\n2026-03-14;a;5,00\n2026-03-14;SALDO DO DIA;6,00\n2026-03-15;b;-1,50\n2026-03-15;SALDO DO DIA;4,50\n",
        "# Columns: date,text,sum\nDate,Text,Amount\n2026-03-14,a,5.00(Cr)\n2026-03-15,b,1.50 Dr.\n",
        "Date,Text,Amount\n2026-03-14,a,€5.00\n2026-03-15,b,-1.50 EUR\n",
        "Date,Text,Amount\n2026/3/14 下午3:04:05,a,$5.00 CAD\n2026/3/15 上午9:00:00,b,-$1.50 CAD\n",
        "Date acquired,Date sold,Amount\n2020-01-14,2026-03-14,5.00\n2021-01-14,2026-03-14,-1.50\n",
        "Fecha,Text,Amount\n04/03/2026,a,5.00\n05/03/2026,b,-1.50\n",
        "Kind,Fund,Date,Amount\nSummary,x,,3.50\nSell,x,2026-03-14,5.00\nSell,x,2026-03-15,-1.50\nUpdated:,2026-04-01,,\n",
        "Date,Text,Code,Amount\n2026-03-14,a,x,5.00\n2026-03-15,b,y,-1.50\n,,,\n1,Rates can change,,\n",
        "Account,,Date,Amount\nx,10,2026-03-01,1.00\nx,20,2026-03-14,5.00\nx,20,2026-03-15,-1.50\nx,82,2026-03-31,3.50\nx,86,2026-03-31,4.50\n",
        "Date,Text,Amount\n2026-03-14,a,â‚¬5.00\n2026-03-15,b,-€1.50\n",
        r#"{"page":7,"data":{"transactions":[{"date":"2026-03-14","Amount":"$1,005.00"},{"date":"2026-03-15","Amount":"-$1,001.50"}]}}"#,
    ];
    for (number, text) in files.into_iter().enumerate() {
        shell.write("file.csv", text);
        shell.run_ok(&format!("blockdb import c{number} file.csv"));
        let found = shell.run_ok(&format!("blockdb aggregate c{number} --per month --sum Amount"));
        assert_eq!(found, "time,count,sum.Amount\n2026-03,2,3.5\n", "{text}");
    }
    let texts: Vec<Value> =
        stored_documents(&shell, "c3").iter().map(|it| it["Text"].clone()).collect();
    assert_eq!(texts, ["a goes on", "Inn \"Sun\""]);
}

#[test]
fn one_option_converts_all_columns_with_several_currencies() {
    let shell = Shell::new();
    shell.write("a.csv", "Price,Value,Fees\n$1.50,$3.00,$0.10\n6.00 PLN,12.00 PLN,0.40 PLN\n");
    shell.run_ok("blockdb import c a.csv --type '*=float'");
    assert_eq!(
        stored_documents(&shell, "c")[1],
        json!({ "Price": 6.0, "Value": 12.0, "Fees": 0.4 })
    );
}

#[test]
fn a_balance_above_the_table_or_the_language_shows_that_a_point_separates_thousands() {
    let shell = Shell::new();
    shell.write("a.csv", "Stand:;3.600,00 €\n\nDate;Text;Amount\n14.03.2026;a;1.000\n");
    shell.write("b.csv", "Text;Betrag\na;1.000\n");
    shell.run_ok("blockdb import a a.csv && blockdb import b b.csv");
    assert_eq!(stored_documents(&shell, "a")[0]["Amount"], 1000);
    assert_eq!(stored_documents(&shell, "b")[0]["Betrag"], 1000);
}

#[test]
fn different_payments_only_show_that_the_year_is_first() {
    let shell = Shell::new();
    for (number, notation) in ["0N/03/2026", "03/0N/2026", "26-03-1N"].into_iter().enumerate() {
        let table = |texts: [&str; 3]| {
            let rows = ["1", "2", "3"]
                .into_iter()
                .zip(texts)
                .map(|(day, text)| format!("{},{text},1.50\n", notation.replace('N', day)));
            format!("Date,Text,Amount\n{}", String::from_iter(rows))
        };
        shell.write("a.csv", table(["Rent January", "Rent February", "Rent March"]));
        import_with_choice(&shell, &format!("regular{number} a.csv"), 0);
        shell.write("a.csv", table(["Tea", "Bus", "Rent"]));
        let option = ["--time-format %d/%m/%Y", "--time-format %m/%d/%Y", ""][number];
        shell.run_ok(&format!("blockdb import c{number} a.csv {option}"));
        assert_eq!(
            shell.run_ok(&format!("blockdb aggregate c{number} --per month")),
            "time,count\n2026-03,3\n"
        );
    }
}

#[test]
fn a_note_has_the_command_that_chooses_the_other_date() {
    let shell = Shell::new();
    shell.write("a.csv", "Date,Post date,Amount\n03/31/2026,04/13/2026,1.50\n");
    let notes = shell.run("blockdb import c a.csv").stderr;
    shell.run_ok(notes.split_once("instead: ").unwrap().1.lines().next().unwrap());
    assert_eq!(shell.run_ok("blockdb aggregate c --per month"), "time,count\n2026-04,1\n");
}

#[test]
fn a_log_has_the_time_of_its_logger_and_keeps_floats_with_another_last_digit() {
    let shell = Shell::new();
    shell.write("log", r#"{"@t":"2026-03-14T09:00:00Z","OrderDate":"2025-01-01","ms":204.45250000000002,"id":"\"12345678901234567.89"}"#);
    assert_eq!(shell.run_json("import c log", 0)[0]["rounded"], 1);
    assert_eq!(shell.run_ok("blockdb aggregate c --per month"), "time,count\n2026-03,1\n");
    shell.write("money", "{\"n\":999999999999999.01}\n{\"n\":0.1234567890123456789}\n{\"n\":1}\n");
    assert_eq!(shell.run_json("import d money", 1)[0]["rejected"], 2);
}

#[test]
fn the_numbers_that_pandas_writes_instead_of_names_are_a_header() {
    let shell = Shell::new();
    shell.write("a.csv", "0,1,2\nTea,2026-03-14,1.50\n");
    shell.run_ok("blockdb import c a.csv");
    assert_eq!(stored_documents(&shell, "c"), [json!({ "0": "Tea", "1": "2026-03-14", "2": 1.5 })]);
}

#[test]
fn one_of_several_tables_is_chosen_and_found_again() {
    let shell = Shell::new();
    let tables = "Date,Text,Amount\n2026-03-14,a,5.00\n\nDate,Fund,Units\n2026-03-15,x,2\n";
    shell.write("a.csv", tables);
    shell.write("b.csv", format!("April\n{tables}"));
    import_with_choice(&shell, "c a.csv", 0);
    shell.run_ok("blockdb import c b.csv");
    assert_eq!(
        stored_documents(&shell, "c"),
        vec![json!({ "Date": "2026-03-14", "Text": "a", "Amount": 5.0 }); 2]
    );
}

#[test]
fn a_day_and_its_time_of_day_are_joined_in_all_rows_and_revisions() {
    let shell = Shell::new();
    let header = "id,Date,Time,TimeZone,Text\n";
    // The rows after the first megabyte are encoded after the decision.
    let rows = (0..4000).map(|id| format!("{id},01/31/2026,11:30 PM,PST,{}\n", "x".repeat(300)));
    shell.write("a.csv", header.to_owned() + &String::from_iter(rows));
    shell.write("b.csv", format!("{header}0,02/03/2026,09:00,PST,x\n"));
    shell.run_ok("blockdb import c a.csv --key-field id");
    assert_eq!(
        shell.run_ok(r#"blockdb count c '{"_event_time":"2026-02-01T07:30:00Z"}'"#),
        "4000\n"
    );
    shell.run_ok(
        "blockdb configure c revisions=true && blockdb import c b.csv --on-existing revise",
    );
    assert_eq!(
        shell.run_ok("blockdb aggregate c --per month"),
        "time,count\n2026-01,3999\n2026-02,1\n"
    );
}

#[test]
fn a_new_column_neither_doubles_an_overlap_nor_merges_equal_payments() {
    let shell = Shell::new();
    shell.write("march.csv", MARCH_STATEMENT);
    shell.write("b.csv", "Date,Text,Amount,Kind\n03/26/2026,Books,-$20.00,x\n04/25/2026,Bus,-$3.00,y\n04/25/2026,Bus,-$3.00,y\n");
    shell.run_ok("blockdb import c march.csv && blockdb import c b.csv --on-existing skip");
    shell.write("iso.csv", "Date,Text,Amount\n2026-03-26,Books,-$20.00\n");
    import_with_choice(&shell, "c iso.csv", 0);
    assert_eq!(
        shell.run_ok("blockdb aggregate c --per month"),
        "time,count\n2026-03,3\n2026-04,2\n"
    );
}

#[test]
fn a_wrong_answer_about_day_and_month_is_corrected_without_a_second_record() {
    let shell = Shell::new();
    shell.write("a.csv", "Date,Amount\n03/04/2026,1.50\n");
    import_with_choice(&shell, "c a.csv", 0);
    let refusal = shell.run("blockdb import c a.csv --time-format %m/%d/%Y");
    shell.run_ok(
        refusal.stderr.split_once("instead: ").unwrap().1.split([';', '\n']).next().unwrap(),
    );
    assert_eq!(shell.run_ok("blockdb aggregate c --per month"), "time,count\n2026-03,1\n");
}

#[test]
fn an_advised_operand_works_in_a_typed_query_and_an_empty_text_is_missing() {
    let shell = Shell::new();
    shell.write("log", r#"{"took":"12.50"}{"took":""}"#);
    shell.run_ok("blockdb import c log");
    assert_eq!(shell.run_ok(r#"blockdb count c --query 'took={"$decimal":"12.5"}'"#), "1\n");
    assert!(shell.run_ok("blockdb aggregate c --avg took").contains("\n2,12.5"));
}

#[test]
fn renumbered_rows_an_empty_month_and_a_new_format_keep_the_sum_right() {
    let shell = Shell::new();
    let header = "Account,Giro\nUntil,2026-03-31\n#,Date,Text,Amount (EUR)\n";
    shell.write("a.csv", format!("{header}1,2026-03-14,a,1.50\n"));
    shell.write("b.csv", format!("{header}1,2026-03-15,b,2.00\n2,2026-03-14,a,1.50\n"));
    shell.write("c.csv", header);
    shell.run_ok("blockdb import c a.csv && blockdb import c b.csv --on-existing skip && blockdb import c c.csv");
    shell.write("d.csv", "Booking date,Payee,Amount\n2026-03-20,c,4.00\n");
    import_with_choice(&shell, "c d.csv --on-existing reject", 0);
    let sums = shell.run_ok("blockdb aggregate c --per month --sum 'Amount (EUR)'");
    assert!(sums.ends_with("(EUR)\n2026-03,3,7.5\n"), "{sums}");
    assert_eq!(shell.run_ok("blockdb count c --query 'Amount (EUR)>3'"), "1\n");
}

#[cfg(target_os = "linux")]
#[test]
fn a_terminal_asks_and_then_shows_the_fields_in_the_order_of_the_file() {
    let shell = Shell::new();
    let terminal_text = |command: &str, typed_input| {
        let (status, screen) = crate::import_preview::run_on_terminal(&shell, command, typed_input);
        assert_eq!(status, 0, "{screen}");
        screen.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    shell.write("a.csv", "Purpose,Sum,Date\nRent,-1400.00,03/04/2026 09:30\n");
    terminal_text("blockdb import c a.csv --time-zone Europe/Berlin", "2");
    let found = terminal_text("stty cols 60; blockdb find c", "");
    assert!(
        found.starts_with("Date Purpose Sum 2026-03-04 09:30:00+01:00 Rent -1400.00"),
        "{found}"
    );
    assert!(terminal_text("blockdb aggregate c --sum Sum", "").ends_with("-1400.00"));
    assert!(
        terminal_text("blockdb describe c", "")
            .ends_with("Purpose text 1 Sum number 1 Date text (event time) 1")
    );
}
