//! `cluster recover --group`: continues one group of a running cluster that has lost its majority.

use blockdb::Timestamp;
use blockdb_server::node::cluster::{RecoverGroupRequest, RecoverGroupResponse, recover_group};
use serde_json::{Value, json};

use super::cluster::urls_of;
use super::groups;
use crate::args::Cli;
use crate::exit::Outcome;
use crate::output::{Output, printable};

/// Names of transactions beyond this number are only in the JSON.
const TRANSACTIONS_SHOWN: usize = 10;

pub fn run(request: RecoverGroupRequest, cli: &Cli, output: &mut Output) -> Outcome {
    let loss = recover_group(&urls_of(cli)?, request, &cli.connect_options()?)?;
    if !output.is_json() {
        print_loss(request.group, &loss, output)?;
        output.flush()?;
    }
    if request.confirmed {
        groups::await_recovery(cli, request.group, output.format())?;
    }
    match output.is_json() {
        true => Ok(output.object(&to_json(&request, &loss))?),
        false => Ok(output.line(&next_step(&request, &loss))?),
    }
}

fn print_loss(group: u32, loss: &RecoverGroupResponse, output: &mut Output) -> Outcome {
    let replicas = loss.replicas.iter().map(|it| match it.term.zip(it.entry) {
        Some((term, entry)) => vec![it.node.to_string(), term.to_string(), entry.to_string()],
        None => vec![it.node.to_string(), "no answer".to_owned(), String::new()],
    });
    output.rows(&["node", "term", "entry"], replicas.collect())?;
    if !loss.collections.is_empty() {
        let collections = loss.collections.iter().map(|it| {
            let kept = it.records.map_or("none: it is lost".to_owned(), |count| count.to_string());
            vec![it.name.clone(), kept]
        });
        output.rows(&["collection", "records that are kept, at least"], collections.collect())?;
    }
    output.line(&match loss.node {
        Some(node) => format!(
            "The best replica is that of node {node}. It has the writes until {}. Later ones that only the other nodes have \
             are lost, even if they were acknowledged. Erasures, holds, drops and settings since then are undone: repeat them.",
            Timestamp::from_micros(loss.time_us)
        ),
        None => format!("No running node has a replica of group {group}. All its collections are lost."),
    })?;
    if !loss.transactions.is_empty() {
        let shown = &loss.transactions[..loss.transactions.len().min(TRANSACTIONS_SHOWN)];
        let more = match loss.transactions.len() - shown.len() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        output.line(&format!(
            "These open transactions are ended, and can be incomplete afterwards: {}{more}",
            shown.join(", ")
        ))?;
    }
    if !loss.moves.is_empty() {
        output.line(&printable(&format!("These moves are given up: {}", loss.moves.join(", "))))?;
    }
    Ok(())
}

fn next_step(request: &RecoverGroupRequest, loss: &RecoverGroupResponse) -> String {
    let group = request.group;
    match (request.confirmed, loss.node) {
        (false, Some(_)) => {
            "If the other nodes are lost for good, run this again with --yes.".to_owned()
        }
        (false, None) => {
            "If its nodes are lost for good, run this again with --give-up --yes.".to_owned()
        }
        (true, _) => format!(
            "Group {group} takes writes again, and gets new replicas. Remove each lost node with `blockdb cluster remove NODE`."
        ),
    }
}

fn to_json(request: &RecoverGroupRequest, loss: &RecoverGroupResponse) -> Value {
    let replicas = loss.replicas.iter();
    let replicas =
        replicas.map(|it| json!({ "node": it.node, "term": it.term, "entry": it.entry }));
    let collections = loss.collections.iter();
    let collections = collections.map(|it| json!({ "name": it.name, "records": it.records }));
    json!({
        "group": request.group,
        "recovered": request.confirmed,
        "node": loss.node,
        "until": loss.node.map(|_| Timestamp::from_micros(loss.time_us).to_string()),
        "replicas": Value::from_iter(replicas),
        "collections": Value::from_iter(collections),
        "transactions": loss.transactions,
        "moves": loss.moves,
    })
}
