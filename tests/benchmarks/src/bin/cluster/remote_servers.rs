//! Measures the rates of three running nodes and of one running server. Nothing is calculated from processor time, so the
//! ratio is real if each server has a machine of its own, and this program a larger one.
//!
//! ```console
//! $ cargo run --release --manifest-path tests/benchmarks/Cargo.toml --no-default-features --features server \
//!     --bin cluster -- running URL,URL,URL URL [SECONDS [WORKLOAD…]]
//! ```
//!
//! Name the nodes as `cluster status` does, so that the clients find the leader. Clients use `BLOCKDB_TOKEN` and `BLOCKDB_CA`.
//! The program creates the collection `values` in both databases, and drops it at the end. The nodes' own setting decides
//! whether they use leases, so the workloads "with leases" do not exist here.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use blockdb::Db;

use crate::workload::{WORKLOADS, Workload};
use crate::{
    COLLECTION, ROUNDS, SystemUnderTest, connect_system, median, parse_workload_arguments,
    preload_read_keys, run_round,
};

/// Measures the servers that `arguments` name, and prints a Markdown table.
pub fn run(arguments: &[String]) -> Result<()> {
    let [nodes, server, rest @ ..] = arguments else {
        bail!("addresses are missing; use: cluster running URL,URL,URL URL [SECONDS [WORKLOAD…]]");
    };
    ensure!(nodes.split(',').count() == 3, "expected three URLs with commas, found {nodes:?}");
    ensure!(!server.contains(','), "expected the URL of one server, found {server:?}");
    let available: Vec<Workload> = WORKLOADS.into_iter().filter(|it| !it.has_leases).collect();
    let (round_duration, workloads) = parse_workload_arguments(rest, &available)?;
    with_collection(nodes, |cluster| {
        with_collection(server, |single| compare(round_duration, [cluster, single], &workloads))
    })
}

/// Runs `action` with clients of `urls`, while the database has a new collection. An existing one is refused.
fn with_collection(urls: &str, action: impl FnOnce(&SystemUnderTest) -> Result<()>) -> Result<()> {
    let db = Db::connect(urls).with_context(|| format!("connecting to {urls}"))?;
    let created = db.create_collection(COLLECTION, Default::default());
    created.with_context(|| format!("creating the collection {COLLECTION:?} at {urls}"))?;
    let measure_result = connect_system("BlockDB", Vec::new(), urls).and_then(|system| {
        preload_read_keys(&system)?;
        action(&system)
    });
    let drop_result = db.drop_collection(COLLECTION, true);
    measure_result?;
    drop_result
        .map(drop)
        .with_context(|| format!("dropping the collection {COLLECTION:?} at {urls}"))
}

/// Prints a row for each workload. The cluster and the server take turns.
fn compare(
    round_duration: Duration,
    systems: [&SystemUnderTest; 2],
    workloads: &[Workload],
) -> Result<()> {
    println!("| per second | cluster | one server | cluster / one server, measured |");
    println!("|---|---:|---:|---:|");
    for workload in workloads {
        let mut rates = [Vec::new(), Vec::new()];
        for _ in 0..ROUNDS {
            for (system, rates) in systems.into_iter().zip(&mut rates) {
                rates.push(run_round(round_duration, system, *workload)?.0);
            }
        }
        let [cluster, single] = rates.map(median);
        println!("| {} | {cluster:.0} | {single:.0} | {:.2} |", workload.name(), cluster / single);
    }
    Ok(())
}
