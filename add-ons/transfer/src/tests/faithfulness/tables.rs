//! The law for tables: statements in several locales, in overlapping parts, with titles, totals and balances around them.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{Dice, play_cases};

const MISLEADING_TEXTS: [&str; 8] = [
    "Final balance",
    "Daily balance",
    "Total",
    "Total Energies",
    "Opening balance",
    "Closing balance",
    "Saldo do dia",
    "Rent",
];

#[derive(Clone, Copy)]
struct Locale {
    separator: u8,
    decimal_mark: char,
    group_mark: &'static str,
    has_cents: bool,
    date_name: &'static str,
    amount_name: &'static str,
    /// `D` and `M` are replaced by the day and the month.
    date_pattern: &'static str,
}

const UNITED_STATES: Locale = Locale {
    separator: b',',
    decimal_mark: '.',
    group_mark: ",",
    has_cents: true,
    date_name: "Date",
    amount_name: "Amount",
    date_pattern: "M/D/2026",
};
const GERMANY: Locale = Locale {
    separator: b';',
    decimal_mark: ',',
    group_mark: ".",
    has_cents: true,
    date_name: "Datum",
    amount_name: "Betrag",
    date_pattern: "D.M.2026",
};
const LOCALES: [Locale; 5] = [
    UNITED_STATES,
    GERMANY,
    Locale { group_mark: "'", decimal_mark: '.', date_pattern: "2026-M-D", ..GERMANY },
    Locale {
        separator: b'\t',
        group_mark: " ",
        amount_name: "Montant",
        date_pattern: "D/M/2026",
        ..GERMANY
    },
    Locale {
        separator: b',',
        has_cents: false,
        date_name: "Fecha",
        amount_name: "Monto",
        date_pattern: "D/M/2026",
        ..GERMANY
    },
];

/// A cell, and what it says.
#[derive(Clone, Debug, Default)]
struct Cell {
    text: String,
    /// The number, if the cell is an amount.
    amount: Option<f64>,
    currency: Option<&'static str>,
}

impl Cell {
    fn text(text: impl Into<String>) -> Cell {
        Cell { text: text.into(), ..Cell::default() }
    }

    fn is_kept_in(&self, stored: &Value) -> bool {
        match (stored, self.amount) {
            (Value::String(text), _) => *text == self.text,
            (Value::Number(number), Some(amount)) => number.as_f64() == Some(amount),
            (Value::Number(number), None) => number.to_string() == self.text,
            _ => self.text.is_empty(),
        }
    }
}

impl Locale {
    fn amount(self, cents: i64) -> Cell {
        let units = if self.has_cents { cents / 100 } else { cents }.abs();
        let mut text = if cents < 0 { "-" } else { "" }.to_owned();
        text += &match units / 1000 {
            0 => units.to_string(),
            thousands => format!("{thousands}{}{:03}", self.group_mark, units % 1000),
        };
        if self.has_cents {
            text += &format!("{}{:02}", self.decimal_mark, cents.abs() % 100);
        }
        let divisor = if self.has_cents { 100.0 } else { 1.0 };
        Cell { text, amount: Some(cents as f64 / divisor), currency: None }
    }

    fn date(self, day: usize) -> Cell {
        Cell::text(self.date_pattern.replace('D', &format!("{day:02}")).replace('M', "03"))
    }
}

/// A cell of the last column, whose `name` decides about its kind.
fn extra_cell(dice: &mut Dice, locale: Locale, name: &str) -> Cell {
    match name {
        "Zip" => Cell::text(dice.pick(&["94105", "10001", "60601", "02134", "INV-7"])),
        "Account" | "Version" => Cell::text(dice.pick(&["4000.10", "4000.25", "1.20", "1.15"])),
        "Role IDs" => Cell::text(dice.pick(&["10,20", "11,25", "7"])),
        "Ports" => Cell::text(dice.pick(&["80,443", "22"])),
        _ => {
            let currency = dice.pick(&["EUR", "EUR", "EUR", "JPY"]);
            let amount = locale.amount(12_000);
            Cell { text: format!("{} {currency}", amount.text), currency: Some(currency), ..amount }
        }
    }
}

/// Writes `payments`, which have these `cents`, between rows that are not records. Returns the text and its number of rows
/// without the header.
fn write_table(
    dice: &mut Dice,
    locale: Locale,
    names: &[&str],
    payments: &[Vec<Cell>],
    cents: &[i64],
) -> (String, u64) {
    let sparse_row = |date: &str, text: &str, cents: i64| {
        let mut row = vec![String::new(); names.len()];
        row[0] = date.to_owned();
        row[2] = text.to_owned();
        row[3] = locale.amount(cents).text;
        row
    };
    let sum: i64 = cents.iter().sum();
    let mut rows: Vec<Vec<String>> =
        payments.iter().map(|row| row.iter().map(|it| it.text.clone()).collect()).collect();
    match dice.below(4) {
        0 => rows.push(sparse_row("Total", "", sum)),
        1 => {
            rows.insert(0, sparse_row(&payments[0][0].text, "Opening balance", 700));
            rows.push(sparse_row(&locale.date(31).text, "Closing balance", 700 + sum));
        }
        2 => rows.insert(2, vec![String::new(); names.len()]),
        _ => {}
    }
    rows.insert(0, names.iter().map(|it| (*it).to_owned()).collect());
    if dice.one_in(2) {
        rows.insert(0, vec!["Statement of the shop".to_owned()]);
    }
    let mut writer = csv::WriterBuilder::new()
        .delimiter(locale.separator)
        .flexible(true)
        .from_writer(Vec::new());
    rows.iter().for_each(|row| writer.write_record(row).unwrap());
    (String::from_utf8(writer.into_inner().unwrap()).unwrap(), rows.len() as u64 - 1)
}

#[test]
fn each_row_is_accounted_for_and_each_cell_can_be_rebuilt() {
    play_cases(|dice, trial| {
        let locale = dice.pick(&LOCALES);
        let extra_name =
            dice.pick(&["Zip", "Account", "Version", "Role IDs", "Ports", "Foreign amount"]);
        let names =
            [locale.date_name, "Customer", "Text", locale.amount_name, "Currency", extra_name];
        let cents: Vec<i64> =
            (0..12).map(|_| (dice.below(60_000) as i64 + 1) * dice.pick(&[10, -10])).collect();
        let mut payment = |(number, cents): (usize, &i64)| {
            vec![
                locale.date(10 + number),
                Cell::text(format!("Customer {number}")),
                Cell::text(dice.pick(&MISLEADING_TEXTS)),
                locale.amount(*cents),
                Cell::text("USD"),
                extra_cell(dice, locale, extra_name),
            ]
        };
        let payments: Vec<Vec<Cell>> = cents.iter().enumerate().map(&mut payment).collect();

        for (part, range) in [0..5, 3..9, 8..12].into_iter().enumerate() {
            let (text, row_count) =
                write_table(dice, locale, &names, &payments[range.clone()], &cents[range.clone()]);
            let Some(report) = trial.import(dice, &format!("{part}.csv"), &text) else {
                return false;
            };
            let stored = trial.documents();
            let story = format!("{report:?}\n{stored:?}\n{}", trial.story);
            assert_eq!(
                (report.read, report.left_out),
                (row_count, row_count - range.len() as u64),
                "{story}"
            );
            assert_eq!(stored.len(), range.end, "{story}");

            let mut dropped_currencies = BTreeSet::new();
            for row in &payments[..range.end] {
                let record = stored.iter().find(|it| it["Customer"] == *row[1].text).expect(&story);
                for (name, cell) in names.iter().zip(row) {
                    assert!(cell.is_kept_in(&record[name]), "{cell:?}\n{story}");
                    dropped_currencies.extend(cell.currency.filter(|_| record[name].is_number()));
                }
            }
            assert!(dropped_currencies.len() <= 1, "{story}");
        }
        true
    });
}
