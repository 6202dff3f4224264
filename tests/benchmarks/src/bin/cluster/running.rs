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
use crate::{COLLECTION, Peer, ROUNDS, chosen, connected, fill, median, round};

/// Measures the servers that `arguments` name, and prints a Markdown table.
pub fn run(arguments: &[String]) -> Result<()> {
    let [nodes, server, rest @ ..] = arguments else {
        bail!("addresses are missing; use: cluster running URL,URL,URL URL [SECONDS [WORKLOAD…]]");
    };
    ensure!(nodes.split(',').count() == 3, "expected three URLs with commas, found {nodes:?}");
    ensure!(!server.contains(','), "expected the URL of one server, found {server:?}");
    let offered: Vec<Workload> = WORKLOADS.into_iter().filter(|it| !it.has_leases).collect();
    let (length, workloads) = chosen(rest, &offered)?;
    with_collection(nodes, |cluster| {
        with_collection(server, |single| compare(length, [cluster, single], &workloads))
    })
}

/// Runs `act` with clients of `urls`, while the database has a new collection. An existing one is refused.
fn with_collection(urls: &str, act: impl FnOnce(&Peer) -> Result<()>) -> Result<()> {
    let db = Db::connect(urls).with_context(|| format!("connecting to {urls}"))?;
    let created = db.create_collection(COLLECTION, Default::default());
    created.with_context(|| format!("creating the collection {COLLECTION:?} at {urls}"))?;
    let measured = connected("BlockDB", Vec::new(), urls).and_then(|peer| {
        fill(&peer)?;
        act(&peer)
    });
    let dropped = db.drop_collection(COLLECTION, true);
    measured?;
    dropped.map(drop).with_context(|| format!("dropping the collection {COLLECTION:?} at {urls}"))
}

/// Prints a row for each workload. The cluster and the server take turns.
fn compare(length: Duration, peers: [&Peer; 2], workloads: &[Workload]) -> Result<()> {
    println!("| per second | cluster | one server | cluster / one server, measured |");
    println!("|---|---:|---:|---:|");
    for workload in workloads {
        let mut rates = [Vec::new(), Vec::new()];
        for _ in 0..ROUNDS {
            for (peer, rates) in peers.into_iter().zip(&mut rates) {
                rates.push(round(length, peer, *workload)?.0);
            }
        }
        let [cluster, single] = rates.map(median);
        println!("| {} | {cluster:.0} | {single:.0} | {:.2} |", workload.name(), cluster / single);
    }
    Ok(())
}
