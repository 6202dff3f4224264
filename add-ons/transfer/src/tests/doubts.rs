//! Files that mislead a reader: what an import keeps, what it leaves out, and when it asks.

use std::time::Duration;

use serde_json::{Value, json};

use super::Fixture;
use crate::steps::{Ambiguity, ImportSources};
use crate::{ImportOptions, ImportReport, import_files};

impl Fixture {
    fn import_with(&self, text: &str, options: &ImportOptions) -> ImportReport {
        let report = import_files(&self.db, "c", &self.write_file("a.csv", text), options).unwrap();
        let ImportReport { inserted, revised, unchanged, left_out, rejected, .. } = report;
        assert_eq!(report.read, inserted + revised + unchanged + left_out + rejected, "{text}");
        report
    }

    fn import(&self, text: &str) -> ImportReport {
        self.import_with(text, &ImportOptions::default())
    }

    /// The question about a file. Nothing may be stored.
    fn question(&self, text: &str) -> Ambiguity {
        let count = || self.db.collection("c").count().ok();
        let count_before = count();
        let files = self.write_file("a.csv", text);
        let sources =
            ImportSources::find("c", &files, &Default::default(), None, Duration::ZERO).unwrap();
        let questions = sources.ambiguities();
        assert!(sources.open().unwrap().store(&self.db).is_err(), "{text}");
        assert_eq!(count(), count_before, "{text}");
        questions.first().expect(text)
    }

    /// Imports a file with the choice that has these words.
    fn answer(&self, text: &str, words: &str) -> ImportReport {
        let question = self.question(text);
        let mut options = ImportOptions::default();
        question
            .choices
            .iter()
            .find(|it| it.meaning.contains(words))
            .expect(words)
            .apply(&mut options);
        self.import_with(text, &options)
    }

    /// The values of a field, in the order in which they were stored.
    fn values(&self, field: &str) -> Value {
        let mut records: Vec<_> =
            self.db.collection("c").scan(..).iter().unwrap().map(Result::unwrap).collect();
        records.sort_by_key(|it| it.seq);
        let documents =
            records.iter().map(|it| serde_json::from_str::<Value>(&it.document.to_json()).unwrap());
        documents.map(|it| it[field].clone()).collect()
    }
}

fn skipping() -> ImportOptions {
    ImportOptions { on_existing: crate::OnExisting::Skip, ..Default::default() }
}

#[test]
fn headings_and_subtotals_of_a_ledger_and_a_journal_are_left_out() {
    let ledger = ",Date,Type,Name,Debit,Credit\nRent,,,,,\n,2026-01-15,Check,Ada,100.00,\n,2026-01-16,Check,Bob,200.00,\n\
        Total for Rent,,,,$300.00,\n5013 · Fuel,,,,,\n,2026-01-17,Check,Total Energies,75.00,\nTotal 5013 · Fuel,,,,$75.00,\nTOTAL,,,,$375.00,\n";
    let journal = ",Date,Type,Account,Debit,Credit\n,2026-01-15,Check,Bank,,300.00\n,,,Rent,100.00,\n,,,Rent,200.00,\n,,,,300.00,300.00\n\
        ,2026-01-17,Check,Bank,,75.00\n,,,Total Energies,75.00,\n,,,,75.00,75.00\nTOTAL,,,,375.00,375.00\n";
    for (text, counts) in [(ledger, (3, 5)), (journal, (5, 3))] {
        let fixture = Fixture::new();
        let report = fixture.import(text);
        assert_eq!((report.inserted, report.left_out), counts, "{text}");
        let debits = fixture.values("Debit");
        assert_eq!(debits.as_array().unwrap().iter().filter_map(Value::as_f64).sum::<f64>(), 375.0);
    }
}

#[test]
fn a_ledger_whose_headings_were_stored_is_still_compared() {
    let fixture = Fixture::new();
    let ledger = ",Date,Name,Debit\nRent,,,\n,2026-01-15,Ada,100.00\n";
    let options = ImportOptions { on_existing: crate::OnExisting::Skip, ..Default::default() };
    fixture.import_with(ledger, &ImportOptions { as_is: true, ..options });
    let report = fixture.import(&format!("{ledger},2026-01-16,Bob,5.00\n"));
    assert_eq!((report.inserted, report.unchanged, report.left_out), (1, 1, 1));
}

#[test]
fn a_name_that_begins_like_a_subtotal_is_stored() {
    let text = "Date,Text,Amount\n2026-01-15,a,5.00\n,Total Rent,5.00\n,Total Energies,8.00\n2026-01-16,b,5.00\n";
    let fixture = Fixture::new();
    fixture.import(text);
    assert_eq!(fixture.values("Text"), json!(["a", "Total Energies", "b"]));
}

#[test]
fn words_alone_drop_no_dated_row() {
    for text in [
        "Time,User,Report\n2026-01-10,ada,Sales\n2026-01-10,bob,Daily balance\n2026-01-11,ada,Closing balance\n",
        "Date,Text,Amount\n2026-01-05,Deposit,500.00\n2026-01-15,Deposit,300.00\n2026-01-25,Final balance,1500.00\n",
        "Date,Payer,Text,Amount\n2026-01-05,Acme,Deposit,5.00\n2026-01-15,Beta,Deposit,3.00\n2026-01-25,Gamma,Closing balance,9.00\n",
        "No,Date,Shop,Amount\n1,2026-01-05,Aral,5.00\n2,2026-01-15,Shell,3.00\n3,2026-01-25,Total,9.00\n",
    ] {
        assert_eq!(Fixture::new().import(text).inserted, 3, "{text}");
    }
}

#[test]
fn arithmetic_confirms_balances_that_have_other_texts() {
    let text = "Date,Ref,Text,Amount\n2026-01-01,R-001,Saldo inicial,10.00\n2026-01-15,R-002,Tea,-3.00\n2026-01-31,R-003,Saldo final,7.00\n";
    assert_eq!(Fixture::new().import(text).left_out, 2);
    let joined = "Date,Text,Amount\n2026-01-01,Opening balance,10.00\n2026-01-15,Tea,3.00\n2026-01-31,Closing balance,13.00\n\
        2026-02-01,Opening balance,13.00\n2026-02-15,Bus,2.00\n2026-02-28,Closing balance,15.00\n";
    assert_eq!(Fixture::new().import(joined).inserted, 2);
}

#[test]
fn a_repeat_adds_a_row_that_was_left_out() {
    let fixture = Fixture::new();
    let text = "Date,Text,Amount\n2026-01-05,Deposit,$5.00\n2026-01-15,Deposit,$3.00\n2026-01-25,Closing balance,$9.00\n";
    assert_eq!(fixture.import(text).left_out, 1);
    fixture.import_with(text, &ImportOptions { as_is: true, ..Default::default() });
    assert_eq!(fixture.values("Amount"), json!([5.0, 3.0, 9.0]));
}

#[test]
fn a_point_before_three_digits_of_money_is_a_question_and_a_contradiction_is_another() {
    let january = "Fecha,Monto\n15/01/2026,-45.990\n20/01/2026,-990\n";
    let february = "Fecha,Monto\n15/02/2026,-45.990\n20/02/2026,1.250.000\n";
    let right = Fixture::new();
    right.answer(january, "-45990");
    right.import(february);
    assert_eq!(right.values("Monto"), json!([-45990, -990, -45990, 1_250_000]));
    let wrong = Fixture::new();
    wrong.answer(january, "-45.990");
    assert!(wrong.question(february).cause.contains("factor of 1,000"));
    assert!(Fixture::new().question("Fecha,Cargo\n2026-03-01,12.345\n").cause.contains("Cargo"));
    assert_eq!(Fixture::new().import("litres,price\n45.995,1.759\n").inserted, 1);
}

#[test]
fn lists_and_codes_keep_their_digits() {
    let fixture = Fixture::new();
    fixture.import("Role IDs,Ports,AccountCode,Rate\n\"10,20\",\"80,443\",4000.10,1.50\n");
    let values =
        ["Role IDs", "Ports", "AccountCode", "Rate"].map(|it| fixture.values(it)[0].clone());
    assert_eq!(json!(values), json!(["10,20", "80,443", "4000.10", 1.5]));
    for separator in [",", ";", "\t"] {
        let fixture = Fixture::new();
        fixture.answer(&format!("User{separator}Roles\nada{separator}\"10,20\"\n"), "text");
        assert_eq!(fixture.values("Roles"), json!(["10,20"]));
    }
}

#[test]
fn a_later_code_stays_text_and_the_other_cells_keep_their_type() {
    let fixture = Fixture::new();
    fixture.import("Name,Zip\na,94105\n");
    let report = fixture.import("Name,Zip\nb,02134\nc,94105\nd,INV-7\n");
    assert!(report.notes.concat().contains("stored as text"), "{report:?}");
    fixture.import("Name,Zip\ne,+4930124\n");
    assert_eq!(fixture.values("Zip"), json!([94105, "02134", 94105, "INV-7", "+4930124"]));
}

#[test]
fn a_code_with_a_last_zero_stays_a_number_only_if_stored_ones_may_have_lost_theirs() {
    let exact = Fixture::new();
    exact.import("Name,Account\na,4000.25\n");
    let earlier = Fixture::new();
    let collection = earlier.db.create_collection("c", Default::default()).unwrap();
    collection.insert(blockdb::doc! { "Account": 4000.1 }).unwrap();
    for (fixture, expected) in [(exact, json!("4000.10")), (earlier, json!(4000.1))] {
        assert!(fixture.import("Name,Account\nb,4000.10\n").notes.concat().contains("codes"));
        assert_eq!(fixture.values("Account")[1], expected);
    }
}

#[test]
fn several_currencies_become_numbers_only_if_another_column_agrees() {
    for (rows, expected) in [
        ("USD,120.00 EUR\nUSD,5000 JPY\n", json!(["120.00 EUR", "5000 JPY"])),
        ("USD,$120.00\nUSD,¥5000\n", json!(["$120.00", "¥5000"])),
        ("USD,120.00 EUR\nUSD,50.00\n", json!(["120.00 EUR", "50.00"])),
        ("USD,5.00\nUSD,€7.00\nUSD,9.00\n", json!(["5.00", "€7.00", "9.00"])),
        ("USD,$5.00\nUSD,7.00\nUSD,9.00\n", json!([5.0, 7.0, 9.0])),
        ("EUR,€120.00\nCAD,$50.00\n", json!([120.0, 50.0])),
    ] {
        let fixture = Fixture::new();
        fixture.import(&format!("Currency,Amount\n{rows}"));
        assert_eq!(fixture.values("Amount"), expected, "{rows}");
    }
    let fixture = Fixture::new();
    fixture.import("Currency,Amount\nUSD,120.00 EUR\n");
    assert!(
        fixture.question("Currency,Amount\nUSD,5000 JPY\n").cause.contains("several currencies")
    );
}

#[test]
fn credits_of_a_card_can_be_negative() {
    let charges = "Text,Amount\nShop,45.00\n";
    let credits = "Text,Amount\nPayment,\"1,100.00 CR\"\n";
    let fixture = Fixture::new();
    fixture.import(charges);
    fixture.answer(credits, "CR is negative");
    fixture.import("Text,Amount\nFuel,20.00\nRefund,5.00 CR\n");
    assert_eq!(fixture.values("Amount"), json!([45.0, -1100.0, 20.0, -5.0]));
    assert!(Fixture::new().question(credits).cause.contains("CR"));

    let fixture = Fixture::new();
    fixture.import(r#"{"amount":"45.00"}{"amount":"100.00 CR"}"#);
    assert_eq!(fixture.values("amount"), json!(["45.00", "100.00 CR"]));
}

#[test]
fn the_answer_about_an_order_keeps_its_fields_and_a_page_needs_none() {
    let order =
        r#"{"order_id":"R-1","total":150.5,"payments":[{"created_at":"2026-03-04T10:05:00Z"}]}"#;
    let fixture = Fixture::new();
    fixture.answer(order, "one record");
    fixture.import(order);
    assert_eq!(fixture.values("order_id"), json!(["R-1", "R-1"]));
    let page = r#"{"success":true,"errors":[],"result":[{"id":"1"},{"id":"2"}],"result_info":{"per_page":100}}"#;
    assert_eq!(Fixture::new().import(page).inserted, 2);
    assert_eq!(Fixture::new().import(&page.replace("per_page", "page")).inserted, 2);
    for doubtful in [
        r#"{"meta":{"account":4711,"per_page":9},"data":[{"a":1},{"a":2}]}"#,
        r#"{"metadata":{"patient":"Ann"},"results":[{"a":1},{"a":2}]}"#,
        r#"{"name":"Team A","count":2,"members":[{"a":1},{"a":2}]}"#,
    ] {
        assert!(Fixture::new().question(doubtful).choices[0].meaning.contains("without"));
    }
}

#[test]
fn a_renamed_time_in_json_is_asked_about_once() {
    let fixture = Fixture::new();
    fixture.import(r#"{"eventTime":"2026-01-05T10:00:00Z"}"#);
    let later = r#"{"timestamp":"2026-02-05T10:00:00Z"}"#;
    fixture.answer(later, "without an event time");
    assert!(fixture.import(later).notes.concat().contains("no event time"));
}

#[test]
fn day_and_month_are_checked_in_each_file() {
    let table = |dates: &str| {
        String::from_iter(
            ["Date,Amount\n".to_owned()]
                .into_iter()
                .chain(dates.split(' ').map(|it| format!("{it}/2026,1.50\n"))),
        )
    };
    for dates in ["01/01 02/01 03/01 04/01", "01/01 02/01 04/01 07/01"] {
        assert!(Fixture::new().question(&table(dates)).cause.contains("two ways"));
    }
    let january = table("15/01 16/01");
    let fixture = Fixture::new();
    fixture.import(&january);
    fixture.answer(&table("02/01 02/03 02/09"), "%m/%d/%Y");
    assert_eq!(fixture.values("Date")[4], "09/02/2026");

    let fixture = Fixture::new();
    let files =
        [fixture.write_file("a.csv", &january), fixture.write_file("b.csv", &table("02/03 02/25"))]
            .concat();
    let error = import_files(&fixture.db, "c", &files, &Default::default()).unwrap_err();
    assert!(error.detail().contains("import it separately"), "{error}");
    assert!(fixture.db.collections("").unwrap().is_empty());
}

#[test]
fn another_account_is_a_question_but_another_period_is_not() {
    let statement = |account: &str, day: u8| {
        format!(
            "Account:,{account}\nAccount balance:,{day}.00\nUntil:,2026-01-{day}\nDate,Text,Amount\n2026-01-10,Fee,-5.00\n"
        )
    };
    let fixture = Fixture::new();
    fixture.import_with(&statement("Checking 111", 15), &skipping());
    fixture.import(&statement("Checking 111", 31));
    fixture.answer(&statement("Main 111", 31), "same account");
    fixture.import(&statement("Main 111", 31));
    fixture.answer(&statement("Savings 222", 31), "in each record");
    assert_eq!(fixture.values("Account"), json!([null, "Savings 222"]));
}

#[test]
fn an_account_is_found_in_titles_and_small_tables() {
    for preamble in [
        "Statement for account 1234N from 2026-01-DD",
        "Card ending in 123N,DD March 2026",
        "Account name,Account number\nMain,1234N",
    ] {
        let statement = |digit: &str, day: &str| {
            format!(
                "{}\nDate,Text,Amount\n2026-01-10,Fee,-5.00\n",
                preamble.replace("DD", day).replace('N', digit)
            )
        };
        let fixture = Fixture::new();
        fixture.import_with(&statement("1", "15"), &skipping());
        fixture.import(&statement("1", "31"));
        assert!(fixture.question(&statement("2", "31")).cause.contains("account"));
    }
}

#[test]
fn the_constant_field_of_another_account_is_a_question() {
    let statement =
        |account: &str| format!("Account:,{account}\nDate,Text,Amount\n2026-01-10,Fee,-5.00\n");
    let options =
        ImportOptions { add_fields: vec![("Account".into(), "Savings".into())], ..skipping() };
    let fixture = Fixture::new();
    fixture.import_with(&statement("Savings 222"), &options);
    let files = fixture.write_file("b.csv", &statement("Other 333"));
    let error = import_files(&fixture.db, "c", &files, &options).unwrap_err();
    assert!(error.detail().contains("the same as for another account"), "{error}");
}

#[test]
fn a_duration_is_not_a_time_of_day() {
    for name in ["Hours", "Call length"] {
        let fixture = Fixture::new();
        fixture.import(&format!("Date,{name},Text\n2026-01-15,7:30,a\n"));
        assert_eq!(fixture.values("_event_time"), json!([null]), "{name}");
    }
}

#[test]
fn a_changing_title_is_not_an_account() {
    for titles in [
        ["Account statement 20260301-20260331", "Account statement 20260401-20260430"],
        ["Card statement 202603", "Card statement 202604"],
        ["Account summary,Balance 15000", "Account summary,Balance 16250"],
        ["Gift card report,Run 100231", "Gift card report,Run 100232"],
        ["IBAN:,DE89 3704 0044 0532 0130 00", "IBAN:,DE89370400440532013000"],
        ["IBAN DE89 3704 0044 0532 0130 00", "IBAN DE89370400440532013000"],
    ] {
        let fixture = Fixture::new();
        for title in titles {
            let text = format!("{title}\nDate,Text,Amount\n2026-01-10,Fee,-5.00\n");
            fixture.import_with(&text, &skipping());
        }
        assert_eq!(fixture.values("Text"), json!(["Fee"]), "{titles:?}");
    }
}

#[test]
fn another_account_is_accepted_if_no_row_can_be_lost() {
    let statement =
        |account: &str| format!("Account:,{account}\nDate,Text,Amount\n2026-01-10,Fee,-5.00\n");
    let fixture = Fixture::new();
    fixture.import(&statement("1111"));
    let report = fixture.import(&statement("2222"));
    assert!(report.inserted == 1 && report.notes.concat().contains("several accounts"));
    let files = fixture.write_file("b.csv", &statement("2222"));
    assert!(import_files(&fixture.db, "c", &files, &skipping()).is_err());

    let fixture = Fixture::new();
    for account in ["1111", "2222"] {
        let text = format!("Account:,{account}\nDate,Account,Amount\n2026-01-10,{account},-5.00\n");
        assert_eq!(fixture.import_with(&text, &skipping()).inserted, 1);
    }
}

#[test]
fn files_of_two_accounts_are_only_refused_if_they_share_a_row() {
    let fixture = Fixture::new();
    let import = |second_text: &str| {
        let files = [("1111", "Fee"), ("2222", second_text)].map(|(account, text)| {
            let text = format!("Account:,{account}\nDate,Text,Amount\n2026-01-10,{text},-5.00\n");
            fixture.write_file(&format!("{account}.csv"), &text)
        });
        import_files(&fixture.db, "c", &files.concat(), &skipping())
    };
    assert_eq!(import("Tea").unwrap().inserted, 2);
    assert_eq!(import("Tea").unwrap().unchanged, 2);
    assert!(import("Fee").unwrap_err().detail().contains("stored only once"));
}

#[test]
fn the_status_and_the_time_of_a_response_are_not_the_data_of_a_record() {
    let items = r#"[{"id":1,"created_at":"2026-03-01T10:00:00Z"},{"id":2,"created_at":"2026-03-02T10:00:00Z"}]"#;
    let response = |fields: &str| format!(r#"{{{fields},"data":{items}}}"#);
    for fields in [
        r#""status":"success","message":"OK","code":200"#,
        r#""totalPages":3,"number":1,"last":false,"sort":{"sorted":false}"#,
        r#""generated_at":"2026-03-03T00:00:00Z","count":2"#,
        r#""meta":{"api_version":"2","generated":"2026-03-03T00:00:00Z","took_ms":4}"#,
    ] {
        let fixture = Fixture::new();
        assert_eq!(fixture.import(&response(fields)).inserted, 2, "{fields}");
        assert_eq!(fixture.import(&response(fields).replace(items, "[]")).inserted, 0, "{fields}");
    }
    for fields in [r#""status":"success","total":200"#, r#""totalPages":3,"number":4711"#] {
        assert!(Fixture::new().question(&response(fields)).cause.contains("list of objects"));
    }

    let keyed = ImportOptions { key_field: Some("id".into()), ..skipping() };
    let fixture = Fixture::new();
    let report = fixture.import_with(&response(r#""region":"north""#), &keyed);
    assert!(report.inserted == 2 && report.notes.concat().contains(r#"without "region""#));
    assert_eq!(fixture.import_with(&response(r#""region":"south""#), &keyed).unchanged, 2);
    let fixture = Fixture::new();
    fixture.import_with(&format!(r#"{{"id":7,"name":"R-7","payments":{items}}}"#), &keyed);
    assert_eq!(fixture.values("name"), json!(["R-7"]));
}

#[test]
fn gaps_do_not_contradict_dates_with_points_or_a_confirmed_order() {
    let table = |day: &str| {
        format!("Date,Amount\n{day}/04/2026,1.50\n{day}/05/2026,1.50\n{day}/07/2026,1.50\n")
    };
    let fixture = Fixture::new();
    fixture.import(&table("15").replace('/', "."));
    assert_eq!(fixture.import(&table("03").replace('/', ".")).inserted, 3);
    let fixture = Fixture::new();
    fixture.import(&table("15"));
    fixture.answer(&table("03"), "as before");
    assert!(fixture.import(&table("04")).notes.concat().contains("could also be"));
}

#[test]
fn row_numbers_that_are_compared_get_a_note() {
    let text = "#,Date,Text,Amount\n3,2026-01-12,a,5.00\n2,2026-01-11,b,6.00\n";
    let report = Fixture::new().import_with(text, &skipping());
    assert!(report.notes.concat().contains("does not count 1, 2, 3"), "{report:?}");
}
