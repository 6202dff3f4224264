//! `cluster recover` on a running cluster: recovers shards (groups other than 0) that have lost their majority.

use blockdb::{Code, Error, Timestamp};
use blockdb_server::node::cluster::{RecoverGroupRequest, RecoverGroupResponse, recover_group};
use serde_json::{Value, json};

use super::cluster::cluster_urls;
use super::groups;
use crate::args::Cli;
use crate::exit::CommandResult;
use crate::output::{Output, escape_control_chars, print_note};

/// Names of transactions beyond this number are only in the JSON.
const TRANSACTIONS_SHOWN_MAX: usize = 10;

pub fn run(request: &RecoverGroupRequest, cli: &Cli, output: &mut Output) -> CommandResult {
    let recovery_report = recover_group(&cluster_urls(cli)?, request, &cli.connect_options()?)?;
    if !output.is_json() {
        print_recovery_report(request.group, &recovery_report, output)?;
        output.flush()?;
    }
    if request.confirmed {
        groups::await_recovery(cli, request.group, output.format())?;
        print_erasure_hint(request.erasures.is_some(), output);
    }
    if output.is_json() {
        Ok(output.write_object(&to_json(request, &recovery_report))?)
    } else {
        Ok(output.write_line(&next_step_advice(request, &recovery_report))?)
    }
}

/// Recovers all groups that wait after the recovery of group 0, or shows what they would lose.
pub fn recover_waiting_groups(
    confirmed: bool,
    erasures: Option<&str>,
    cli: &Cli,
    output: &mut Output,
) -> CommandResult {
    let urls = cluster_urls(cli)?;
    let options = cli.connect_options()?;
    let waiting_groups = groups::groups_awaiting_recovery(cli, output.format())?;
    if waiting_groups.is_empty() {
        let detail = "no group waits for its recovery. For one that has lost its majority, add --group N. For the whole cluster, \
                      name the folder of a stopped node";
        return Err(Error::invalid(detail).into());
    }
    // Preview each group. Begin its recovery if this is confirmed, and if it does not need `--give-up`.
    let mut recovering_groups = Vec::new();
    let mut groups_without_replica = Vec::new();
    let mut groups_needing_export = Vec::new();
    for group in waiting_groups {
        let erasures = erasures.map(str::to_owned);
        let mut request =
            RecoverGroupRequest { group, confirmed: false, gives_up: false, erasures };
        let mut recovery_report = recover_group(&urls, &request, &options)?;
        // No node is named if no replica responds.
        if recovery_report.node.is_none() {
            groups_without_replica.push(group.to_string());
        } else if recovery_report.deletes_records {
            groups_needing_export.push(group.to_string());
        } else if confirmed {
            request.confirmed = true;
            recovery_report = recover_group(&urls, &request, &options)?;
            recovering_groups.push(group);
        }
        if output.is_json() {
            output.write_object(&to_json(&request, &recovery_report))?;
        } else {
            output.write_line(&format!("Group {group}:"))?;
            print_recovery_report(group, &recovery_report, output)?;
        }
        output.flush()?;
    }
    if confirmed && !groups_without_replica.is_empty() {
        // The others may need this group to end a move or a transaction, so this does not wait for them.
        let detail = format!(
            "no running node has a replica of group {}: let one rejoin that has, or run `cluster recover --group N --give-up \
             --yes`. The recovery of all other groups has begun",
            groups_without_replica.join(", ")
        );
        return Err(Error::new(Code::PreconditionFailed, detail).into());
    }
    if confirmed && !groups_needing_export.is_empty() {
        let detail = format!(
            "the recovery of group {} would delete records that only one copy of a collection has: export them, and then run \
             `cluster recover --group N --give-up --yes`. The recovery of all other groups has begun",
            groups_needing_export.join(", ")
        );
        return Err(Error::new(Code::PreconditionFailed, detail).into());
    }
    for group in recovering_groups {
        groups::await_recovery(cli, group, output.format())?;
    }
    print_erasure_hint(confirmed && erasures.is_some(), output);
    if !output.is_json() {
        output.write_line(match (confirmed, groups_without_replica.is_empty()) {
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

fn print_erasure_hint(has_repeated_erasures: bool, output: &Output) {
    if has_repeated_erasures {
        let text = "`blockdb erasures --since 1h` lists the repeated erasures. The log of the node with the best replica names \
                    the parts of the file that were not applied";
        print_note(output.format(), text);
    }
}

fn print_recovery_report(
    group: u32,
    recovery_report: &RecoverGroupResponse,
    output: &mut Output,
) -> CommandResult {
    let replicas = recovery_report.replicas.iter().map(|it| match it.term.zip(it.entry) {
        Some((term, entry)) => vec![it.node.to_string(), term.to_string(), entry.to_string()],
        None => vec![it.node.to_string(), "no response".to_owned(), String::new()],
    });
    output.write_rows(&["node", "term", "entry"], replicas.collect())?;
    if !recovery_report.collections.is_empty() {
        let collections = recovery_report.collections.iter().map(|it| {
            let kept_records =
                it.records.map_or("none: it is lost".to_owned(), |count| count.to_string());
            vec![it.name.clone(), kept_records]
        });
        output.write_rows(
            &["collection", "records that are kept, at least"],
            collections.collect(),
        )?;
    }
    output.write_line(&match recovery_report.node {
        Some(node) => format!(
            "The best replica is that of node {node}. It has the writes until {}. Later ones that only the other nodes have \
             are lost, even if they were acknowledged. Erasures, holds, drops and settings since then are undone: repeat them, the \
             erasures with --erasures FILE. \
             Transactions over several groups can be incomplete. The logs of the group get new origins, as after a restore.",
            Timestamp::from_micros(recovery_report.time_us)
        ),
        None => format!("No running node has a replica of group {group}. All its collections are lost."),
    })?;
    // The findings name the collections that change their group, and the copies that are deleted.
    for finding in &recovery_report.findings {
        output.write_line(&escape_control_chars(finding))?;
    }
    if !recovery_report.transactions.is_empty() {
        let shown_transactions = &recovery_report.transactions
            [..recovery_report.transactions.len().min(TRANSACTIONS_SHOWN_MAX)];
        let more_suffix = match recovery_report.transactions.len() - shown_transactions.len() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        output.write_line(&format!(
            "These open transactions are ended, and can be incomplete afterwards: {}{more_suffix}",
            shown_transactions.join(", ")
        ))?;
    }
    // These are the moves of collections between groups.
    if !recovery_report.moves.is_empty() {
        output.write_line(&escape_control_chars(&format!(
            "These moves are given up: {}",
            recovery_report.moves.join(", ")
        )))?;
    }
    Ok(())
}

fn next_step_advice(
    request: &RecoverGroupRequest,
    recovery_report: &RecoverGroupResponse,
) -> String {
    let group = request.group;
    match (request.confirmed, recovery_report.node) {
        (false, Some(_)) if recovery_report.deletes_records => {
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

fn to_json(request: &RecoverGroupRequest, recovery_report: &RecoverGroupResponse) -> Value {
    let replicas = recovery_report.replicas.iter();
    let replicas =
        replicas.map(|it| json!({ "node": it.node, "term": it.term, "entry": it.entry }));
    let collections = recovery_report.collections.iter();
    let collections = collections.map(|it| json!({ "name": it.name, "records": it.records }));
    json!({
        "group": request.group,
        "recovered": request.confirmed,
        "node": recovery_report.node,
        "until": recovery_report.node.map(|_| Timestamp::from_micros(recovery_report.time_us).to_string()),
        "replicas": Value::from_iter(replicas),
        "collections": Value::from_iter(collections),
        "transactions": recovery_report.transactions,
        "moves": recovery_report.moves,
        "findings": recovery_report.findings,
        "deletes_records": recovery_report.deletes_records,
    })
}
