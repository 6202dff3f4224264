//! The headline results: rows of the measured tables, each compared with the fastest competing engine (peer).

use anyhow::Context;

use super::tables::MarkdownTable;

/// The columns of a measured table.
struct ComparedColumns {
    blockdb_column: &'static str,
    /// The head of each peer's column, and the name of the peer.
    peer_columns: &'static [(&'static str, &'static str)],
    /// `/s` for rates, and `s` for times.
    unit: &'static str,
}

const ENGINE_COLUMNS: ComparedColumns = ComparedColumns {
    blockdb_column: "blockdb",
    peer_columns: &[("rocksdb", "RocksDB"), ("fjall", "fjall"), ("sqlite", "SQLite")],
    unit: "/s",
};
const IMPORT_COLUMNS: ComparedColumns = ComparedColumns {
    blockdb_column: "BlockDB, s",
    peer_columns: &[("DuckDB, s", "DuckDB")],
    unit: "s",
};
const CLUSTER_COLUMNS: ComparedColumns =
    ComparedColumns { blockdb_column: "cluster", peer_columns: &[("etcd", "etcd")], unit: "/s" };

/// The text of each headline, and its measured row.
const HEADLINES: [(&str, &str, ComparedColumns); 7] = [
    ("durable inserts, one writer", "write-1", ENGINE_COLUMNS),
    ("durable inserts, eight writers", "write-8", ENGINE_COLUMNS),
    ("bulk load, growing keys", "ingest-time", ENGINE_COLUMNS),
    ("reads by key among a million records", "get-any", ENGINE_COLUMNS),
    ("scan of all records", "scan-all", ENGINE_COLUMNS),
    ("import of a CSV file", "csv", IMPORT_COLUMNS),
    ("durable writes of 64 clients to three nodes", "writes, 64 clients", CLUSTER_COLUMNS),
];

/// Returns the first table of the benchmarks page, and that of README.md, which has only the ratios.
pub fn headline_tables(
    measured: &[MarkdownTable],
) -> anyhow::Result<(MarkdownTable, MarkdownTable)> {
    let rows = HEADLINES
        .iter()
        .map(|(headline, row, columns)| headline_row(measured, headline, row, columns));
    let rows = rows.collect::<anyhow::Result<Vec<_>>>()?;
    let header = ["work", "BlockDB", "peer", "its result", "ratio"].map(str::to_owned).to_vec();
    let ratio_columns = |cells: &Vec<String>| cells.iter().step_by(2).cloned().collect();
    let ratios = MarkdownTable {
        header: ratio_columns(&header),
        rows: rows.iter().map(ratio_columns).collect(),
    };
    Ok((MarkdownTable { header, rows }, ratios))
}

fn headline_row(
    measured: &[MarkdownTable],
    headline: &str,
    row_label: &str,
    ComparedColumns { blockdb_column: blockdb, peer_columns: peers, unit }: &ComparedColumns,
) -> anyhow::Result<Vec<String>> {
    // Returns the figure as it is written, and a number that grows with the speed.
    let measurement = |column: &str| {
        let cell = measured.iter().find_map(|table| table.cell(row_label, column));
        let text = cell.and_then(|cell| cell.split(' ').next());
        let number = text.and_then(|text| text.replace(',', "").parse::<f64>().ok());
        let (text, number) = text
            .zip(number)
            .with_context(|| format!("{row_label:?} has no figure for {column:?}"))?;
        anyhow::Ok((format!("{text} {unit}"), if *unit == "s" { 1.0 / number } else { number }))
    };
    let (blockdb, speed) = measurement(blockdb)?;
    let peers = peers.iter().map(|(column, name)| Ok((*name, measurement(column)?)));
    let peers = peers.collect::<anyhow::Result<Vec<_>>>()?.into_iter();
    let fastest = peers.max_by(|(_, (_, one)), (_, (_, other))| one.total_cmp(other));
    let (name, (result, peer_speed)) = fastest.context("a headline needs a peer")?;
    Ok(vec![
        headline.to_owned(),
        blockdb,
        name.to_owned(),
        result,
        format!("{:.2}", speed / peer_speed),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fastest_peer_counts_and_a_ratio_above_1_is_better() {
        let measured = MarkdownTable::parse_all(
            "| | blockdb | rocksdb | fjall | sqlite |\n|-|\n| a | 3,000 ±2 % | 900 | 2,000 ±9 % | 5 |\n\n\
             | | BlockDB, s | DuckDB, s |\n|-|\n| b | 4.00 | 3.00 |\n",
        );
        let headline_for = |row, columns| headline_row(&measured, "work", row, columns);
        assert_eq!(
            headline_for("a", &ENGINE_COLUMNS).unwrap(),
            ["work", "3,000 /s", "fjall", "2,000 /s", "1.50"]
        );
        assert_eq!(
            headline_for("b", &IMPORT_COLUMNS).unwrap(),
            ["work", "4.00 s", "DuckDB", "3.00 s", "0.75"]
        );
        assert_eq!(
            headline_for("b", &CLUSTER_COLUMNS).unwrap_err().to_string(),
            "\"b\" has no figure for \"cluster\""
        );
    }
}
