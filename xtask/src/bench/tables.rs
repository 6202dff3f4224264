//! Copies measured figures into the Markdown tables of a page.
//!
//! A table of the page gets the figures of the measured table with the same head. The page chooses the rows by their
//! first cells, so a program can measure more than the page shows.

use anyhow::{Context, ensure};

/// The cells of a Markdown table.
pub struct MarkdownTable {
    pub header: Vec<String>,
    pub rows: Vec<Vec<String>>,
}

impl MarkdownTable {
    /// The tables in the output of a program.
    pub fn parse_all(text: &str) -> Vec<MarkdownTable> {
        let lines: Vec<&str> = text.lines().collect();
        split_blocks(&lines).filter_map(MarkdownTable::parse).collect()
    }

    /// Returns `None` for lines that are not a table.
    fn parse(lines: &[&str]) -> Option<MarkdownTable> {
        let [header, _alignment, rows @ ..] = lines else { return None };
        let rows = rows.iter().map(|row| parse_cells(row)).collect();
        is_row(header).then(|| MarkdownTable { header: parse_cells(header), rows })
    }

    /// The cell in the column with this head, in the row with this first cell.
    pub fn cell(&self, row_label: &str, column_header: &str) -> Option<&str> {
        let index = self.header.iter().position(|header| header == column_header)?;
        self.rows.iter().find(|cells| cells[0] == row_label)?.get(index).map(String::as_str)
    }

    /// The rows that have the first cells of the rows of `page_table`, in that order.
    fn rows_for(&self, page_table: &MarkdownTable) -> anyhow::Result<Vec<String>> {
        let mut lines = Vec::new();
        for group in page_table.rows.chunk_by(|one, next| one[0] == next[0]) {
            let name = &group[0][0];
            let line_count_before = lines.len();
            let rows = self.rows.iter().filter(|row| row[0] == *name);
            lines.extend(rows.map(|row| format!("| {} |", row.join(" | ")).replace("|  |", "| |")));
            ensure!(lines.len() > line_count_before, "no program has measured the row {name:?}");
        }
        Ok(lines)
    }
}

/// Returns `page` with new figures in all of its tables. A table that was not measured is an error.
pub fn update_all_tables(page: &str, measured: &[MarkdownTable]) -> anyhow::Result<String> {
    replace_table_rows(page, |page_table| {
        let table = measured.iter().find(|table| table.header == page_table.header);
        table.map(Some).with_context(|| format!("no program has measured {:?}", page_table.header))
    })
}

/// Returns `page` with new figures in the table that has the head of `measured`.
pub fn update_one_table(page: &str, measured: &MarkdownTable) -> anyhow::Result<String> {
    let is_shown = MarkdownTable::parse_all(page)
        .iter()
        .any(|page_table| page_table.header == measured.header);
    ensure!(is_shown, "no table has the head {:?}", measured.header);
    replace_table_rows(page, |page_table| {
        Ok((page_table.header == measured.header).then_some(measured))
    })
}

/// Replaces the rows of each table for which `measured_for` returns a measured one.
fn replace_table_rows<'a>(
    page: &str,
    measured_for: impl Fn(&MarkdownTable) -> anyhow::Result<Option<&'a MarkdownTable>>,
) -> anyhow::Result<String> {
    let lines: Vec<&str> = page.lines().collect();
    let mut output = Vec::new();
    for block in split_blocks(&lines) {
        let page_table = MarkdownTable::parse(block);
        let measured = page_table.as_ref().map(&measured_for).transpose()?.flatten();
        match page_table.zip(measured) {
            Some((page_table, measured)) => {
                output.push(block[..2].join("\n"));
                output.extend(measured.rows_for(&page_table)?);
            }
            None => output.push(block.join("\n")),
        }
    }
    Ok(output.join("\n") + "\n")
}

/// Divides lines into tables and the text between them.
fn split_blocks<'a>(lines: &'a [&'a str]) -> impl Iterator<Item = &'a [&'a str]> {
    lines.chunk_by(|one, next| is_row(one) == is_row(next))
}

fn is_row(line: &str) -> bool {
    line.starts_with('|')
}

fn parse_cells(row: &str) -> Vec<String> {
    let inner = row.trim_end().trim_start_matches('|').trim_end_matches('|');
    inner.split('|').map(|cell| group_thousands(cell.trim())).collect()
}

/// Separates the thousands of a cell that has only digits.
fn group_thousands(cell: &str) -> String {
    if cell.len() <= 3 || !cell.bytes().all(|byte| byte.is_ascii_digit()) {
        return cell.to_owned();
    }
    let (leading, last) = cell.split_at(cell.len() - 3);
    format!("{},{last}", group_thousands(leading))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "Text\n\n| work | rate |\n|---|---:|\n| b | 1 |\n| a | 2 |\n\nMore\n";

    #[test]
    fn the_page_chooses_the_rows_and_keeps_its_text() {
        let output =
            "loaded\n| work |  rate |\n|--|--|\n|  a | 1234567 |\n| b | 2.5 |\n| c | 9 |\n";
        let expected = PAGE.replace("| 1 |", "| 2.5 |").replace("| 2 |", "| 1,234,567 |");
        assert_eq!(update_all_tables(PAGE, &MarkdownTable::parse_all(output)).unwrap(), expected);
    }

    #[test]
    fn rows_with_the_same_first_cell_are_copied_once() {
        let page = "| work | rate |\n|---|---|\n| a | 1 |\n| a | 2 |\n";
        let output = page.replace('1', "3").replace('2', "4");
        assert_eq!(update_all_tables(page, &MarkdownTable::parse_all(&output)).unwrap(), output);
    }

    #[test]
    fn an_old_figure_is_never_left_among_new_ones() {
        let error = |output: &str| {
            update_all_tables(PAGE, &MarkdownTable::parse_all(output)).unwrap_err().to_string()
        };
        assert_eq!(
            error("| work | rate |\n|-|-|\n| a | 1 |\n"),
            "no program has measured the row \"b\""
        );
        assert_eq!(
            error("| work | time |\n|-|-|\n| a | 1 |\n"),
            "no program has measured [\"work\", \"rate\"]"
        );
    }

    #[test]
    fn other_tables_stay_if_only_one_is_written() {
        let page = format!("{PAGE}\n| for | read |\n|---|---|\n| a | 10000 |\n");
        let measured = &MarkdownTable::parse_all(&PAGE.replace('2', "7"))[0];
        assert_eq!(update_one_table(&page, measured).unwrap(), page.replace('2', "7"));
        assert!(update_one_table("Text\n", measured).is_err());
    }
}
