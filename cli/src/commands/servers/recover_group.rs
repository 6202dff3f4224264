//! `cluster recover` on a running cluster: recovers shards (groups other than 0) that have lost their majority.

use blockdb::{Code, Error, Timestamp};
use blockdb_server::node::cluster::{RecoverGroupRequest, RecoverGroupResponse, recover_group};
use serde_json::{Value, json};

use super::cluster::cluster_urls;
use super::groups;
use crate::args::Cli;
use crate::exit::Outcome;
use crate::output::{Output, print_note, printable};

/// Names of transactions beyond this number are only in the JSON.
const TRANSACTIONS_SHOWN_MAX: usize = 10;

pub fn run(request: &RecoverGroupRequest, cli: &Cli, output: &mut Output) -> Outcome {
    let loss = recover_group(&cluster_urls(cli)?, request, &cli.connect_options()?)?;
    if !output.is_json() {
        print_loss(request.group, &loss, output)?;
        output.flush()?;
    }
    if request.confirmed {
        groups::await_recovery(cli, request.group, output.format())?;
        print_erasure_hint(request.erasures.is_some(), output);
    }
    match output.is_json() {
        true => Ok(output.object(&to_json(request, &loss))?),
        false => Ok(output.line(&next_step(request, &loss))?),
    }
}

/// Recovers all groups that wait after the recovery of group 0, or shows what they would lose.
pub fn recover_waiting_groups(
    confirmed: bool,
    erasures: Option<&str>,
    cli: &Cli,
    output: &mut Output,
) -> Outcome {
    let urls = cluster_urls(cli)?;
    let options = cli.connect_options()?;
    let waiting = groups::awaiting_recovery(cli, output.format())?;
    if waiting.is_empty() {
        let detail = "no group waits for its recovery. For one that has lost its majority, add --group N. For the whole cluster, \
                      name the folder of a stopped node";
        return Err(Error::invalid(detail).into());
    }
    // Preview each group. Begin its recovery if this is confirmed, and if it does not need `--give-up`.
    let mut recovered = Vec::new();
    let mut without_replica = Vec::new();
    let mut needing_export = Vec::new();
    for group in waiting {
        let erasures = erasures.map(str::to_owned);
        let mut request =
            RecoverGroupRequest { group, confirmed: false, gives_up: false, erasures };
        let mut loss = recover_group(&urls, &request, &options)?;
        if loss.node.is_none() {
            without_replica.push(group.to_string());
        } else if loss.deletes_records {
            needing_export.push(group.to_string());
        } else if confirmed {
            request.confirmed = true;
            loss = recover_group(&urls, &request, &options)?;
            recovered.push(group);
        }
        if output.is_json() {
            output.object(&to_json(&request, &loss))?;
        } else {
            output.line(&format!("Group {group}:"))?;
            print_loss(group, &loss, output)?;
        }
        output.flush()?;
    }
    if confirmed && !without_replica.is_empty() {
        // The others may need this group to end a move or a transaction, so this does not wait for them.
        let detail = format!(
            "no running node has a replica of group {}: let one rejoin that has, or run `cluster recover --group N --give-up \
             --yes`. The recovery of all other groups has begun",
            without_replica.join(", ")
        );
        return Err(Error::new(Code::PreconditionFailed, detail).into());
    }
    if confirmed && !needing_export.is_empty() {
        let detail = format!(
            "the recovery of group {} would delete records that only one copy of a collection has: export them, and then run \
             `cluster recover --group N --give-up --yes`. The recovery of all other groups has begun",
            needing_export.join(", ")
        );
        return Err(Error::new(Code::PreconditionFailed, detail).into());
    }
    for group in recovered {
        groups::await_recovery(cli, group, output.format())?;
    }
    print_erasure_hint(confirmed && erasures.is_some(), output);
    if !output.is_json() {
        output.line(match (confirmed, without_replica.is_empty()) {
            (true, _) => "All groups take writes again, and get new replicas.",
            (false, true) => "If all remaining nodes have rejoined, run this again with --yes.",
            (false, false) => {
                "If all remaining nodes have rejoined, give up each group without a replica with --group N --give-up --yes. Then \
                 run this again with --yes."
            }
        })?;
    }
    Ok(())
}

fn print_erasure_hint(were_repeated: bool, output: &Output) {
    if were_repeated {
        let text = "`blockdb erasures --since 1h` lists the repeated erasures. The log of the node with the best replica names \
                    the parts of the file that were not applied";
        print_note(output.format(), text);
    }
}

fn print_loss(group: u32, loss: &RecoverGroupResponse, output: &mut Output) -> Outcome {
    let replicas = loss.replicas.iter().map(|it| match it.term.zip(it.entry) {
        Some((term, entry)) => vec![it.node.to_string(), term.to_string(), entry.to_string()],
        None => vec![it.node.to_string(), "no response".to_owned(), String::new()],
    });
    output.rows(&["node", "term", "entry"], replicas.collect())?;
    if !loss.collections.is_empty() {
        let collections = loss.collections.iter().map(|it| {
            let kept_records =
                it.records.map_or("none: it is lost".to_owned(), |count| count.to_string());
            vec![it.name.clone(), kept_records]
        });
        output.rows(&["collection", "records that are kept, at least"], collections.collect())?;
    }
    output.line(&match loss.node {
        Some(node) => format!(
            "The best replica is that of node {node}. It has the writes until {}. Later ones that only the other nodes have \
             are lost, even if they were acknowledged. Erasures, holds, drops and settings since then are undone: repeat them, the \
             erasures with --erasures FILE. \
             Transactions over several groups can be incomplete. The logs of the group get new origins, as after a restore.",
            Timestamp::from_micros(loss.time_us)
        ),
        None => format!("No running node has a replica of group {group}. All its collections are lost."),
    })?;
    for finding in &loss.findings {
        output.line(&printable(finding))?;
    }
    if !loss.transactions.is_empty() {
        let shown = &loss.transactions[..loss.transactions.len().min(TRANSACTIONS_SHOWN_MAX)];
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
        (false, Some(_)) if loss.deletes_records => {
            "When you have exported the records that you need, run this again with --give-up --yes."
                .to_owned()
        }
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
        "findings": loss.findings,
        "deletes_records": loss.deletes_records,
    })
}
