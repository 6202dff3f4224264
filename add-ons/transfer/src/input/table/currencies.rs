//! Finds out whether the numbers of a column would lose their currencies. One currency for a whole column is notation. Several
//! are not lost if another column names the one of each row.

use std::collections::HashMap;
use std::ops::ControlFlow;

use super::full_scan::for_each_row_chunk;
use super::number;
use super::options::TableOptions;
use super::repeated_header::HeaderMatch;
use super::rows::{RowSplitter, TableSample};
use super::summary_rows::SummaryRows;
use super::survey::TableShape;
use super::type_evidence::ColumnEvidence;

/// Describes the currencies of the column `name`, if it has several in this file and in earlier ones.
pub fn conflict(name: &str, evidence: &ColumnEvidence, options: &TableOptions) -> Option<String> {
    let first = *evidence.currencies.first()?;
    let earlier = options.known.currency(name).or(options
        .remembered
        .currencies
        .get(name)
        .map(String::as_str));
    let mut currencies: Vec<&str> = evidence.currencies.iter().copied().collect();
    currencies.extend(earlier.filter(|it| !evidence.currencies.contains(it)));
    if currencies.iter().any(|it| !number::is_same_currency(it, first)) {
        return Some(format!("several currencies ({})", currencies.join(", ")));
    }
    // A statement names only the currencies that differ from that of its account. A spreadsheet can have a sign in its first row only.
    let is_foreign = match number::is_currency_code(first) {
        true => evidence.with_currency_count <= evidence.without_currency_count,
        false => {
            evidence.has_late_currency
                && evidence.with_currency_count < evidence.without_currency_count
                && !options.remembered.currencies.contains_key(name)
        }
    };
    is_foreign.then(|| format!("amounts with {first} and without a currency"))
}

/// Whether another column names the currency of each amount in the column `amount_column`.
pub fn is_named_in_each_row(
    amount_column: usize,
    sample: TableSample<'_>,
    table: &TableShape<'_>,
    summaries: &SummaryRows,
    options: &TableOptions,
) -> bool {
    let mut agreeing_columns: Vec<usize> = (0..table.names.len()).collect();
    // Several currencies share a sign such as `$`, but none has two different signs.
    let mut signs_by_code = HashMap::new();
    let mut splitter = RowSplitter::new(table.dialect);
    for_each_row_chunk(sample, table.dialect, options, |rows, _| {
        for row in rows {
            if row.quote_error.is_some()
                || splitter.split(row.text).is_err()
                || table.header_matcher.compare(&splitter.fields) != HeaderMatch::None
                || summaries.is_summary_row(row.text, &splitter.fields)
            {
                continue;
            }
            let cells = splitter.fields.texts();
            let sign = cells
                .get(amount_column)
                .and_then(|it| number::strip_accounting_notation(it).currency);
            let Some(sign) = sign else { continue };
            agreeing_columns.retain(|column_index| {
                let Some(code) =
                    cells.get(*column_index).filter(|it| number::may_be_sign_of(sign, it))
                else {
                    return false;
                };
                let earlier_sign =
                    signs_by_code.entry((*column_index, code.clone())).or_insert(sign);
                number::is_same_currency(sign, earlier_sign)
                    || (sign.ends_with('$') && earlier_sign.ends_with('$'))
            });
        }
        if agreeing_columns.is_empty() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });
    !agreeing_columns.is_empty()
}
