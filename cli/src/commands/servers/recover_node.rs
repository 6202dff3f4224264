//! `cluster recover` on the folder of a stopped node: one node continues the cluster, and the other remaining ones rejoin it.

use std::collections::BTreeMap;
use std::path::Path;

use blockdb::hosting::node::founding;
use blockdb::hosting::node::members::{KEEP_FOLDER_ADVICE, ReplicaIdentity};
use blockdb::hosting::node::recovering::{self, RaftLogEnd, supersedes};
use blockdb::{Error, Options, Result};
use blockdb_server::node::cluster::{QuorumProbe, StatusResponse, probe_quorum};
use serde_json::{Value, json};

use super::cluster::server_url;
use crate::args::Cli;
use crate::exit::Outcome;
use crate::output::{Output, print_note};

const DATA_LOSS_WARNING: &str = "a recovery loses the writes that only the lost nodes have, even if they were acknowledged. So it can undo \
                      erasures, drops, holds, settings and revocations of tokens: repeat them. --erasures FILE repeats the erasures. All logs \
                      continue under new origins, as after a restore";

/// Shows the last entry of a stopped node, or lets the node continue alone.
pub fn run(confirmed: bool, erasures: Option<&str>, cli: &Cli, output: &mut Output) -> Outcome {
    let dir = cli.folder()?;
    let options = cli.write_options()?;
    let group_0_end = recovering::log_end(dir, &options)?;
    let groups = recovering::group_log_ends(dir, &options)?;
    let unreachable = match probe_peers(cli, dir, &options)? {
        (identity, QuorumProbe::Running(status)) => {
            return Err(has_majority_error(identity, &status, dir).into());
        }
        (_, QuorumProbe::Unreachable(unreachable)) => unreachable,
    };
    if !unreachable.is_empty() {
        let text = format!(
            "{} did not respond, and may run although this machine cannot reach them: recover the cluster only if their machines \
             are lost for good",
            unreachable.join(" and ")
        );
        print_note(output.format(), &text);
    }
    print_note(output.format(), DATA_LOSS_WARNING);
    if !groups.is_empty() {
        print_note(
            output.format(),
            "transactions over several groups can be incomplete afterwards",
        );
    }
    if confirmed {
        let applied = recovering::force_new_cluster(dir, &options, erasures)?;
        if erasures.is_some() {
            let text = format!("records that were erased again in group 0: {}", applied.records);
            print_note(output.format(), &text);
            applied.not_applied.iter().for_each(|sentence| print_note(output.format(), sentence));
        }
    }
    let RaftLogEnd { term, index, node } = group_0_end;
    if output.is_json() {
        let end_json = |(group, end): (&u32, &Option<RaftLogEnd>)| json!({ "group": group, "term": end.map(|it| it.term), "entry": end.map(|it| it.index) });
        let groups: Vec<Value> = groups.iter().map(end_json).collect();
        let summary = json!({ "node": node, "term": term, "entry": index, "groups": groups });
        return Ok(output.object(&summary)?);
    }
    if !confirmed && !groups.is_empty() {
        print_log_ends(group_0_end, &groups, output)?;
    }
    let dir_name = dir.display();
    output.line(&match (confirmed, groups.is_empty()) {
        (true, true) => format!(
            "node {node} continues alone with everything up to term {term}, entry {index}. Start it with `blockdb --db {dir_name} \
             serve`. Delete the folders of all other old nodes, then let these nodes join again. If `cluster recover` lists \
             shards for a folder, keep it, and run `cluster recover --rejoin` on it instead"
        ),
        (true, false) => format!(
            "node {node} continues alone with group 0 up to term {term}, entry {index}. Start it with `blockdb --db {dir_name} serve`. \
             Keep the folders of the other remaining nodes, and run `blockdb --db FOLDER cluster recover --rejoin` on each. When \
             they have joined, `blockdb --db URL cluster recover` continues each shard from its best replica"
        ),
        (false, true) => format!(
            "node {node} has everything up to term {term}, entry {index}. If no other remaining node has a higher term, or a \
             higher entry of the same term, run this again with --yes"
        ),
        (false, false) => format!(
            "If no other remaining node has a higher term in group 0, or a higher entry of the same term, run this again with \
             --yes. Each shard continues later, from the best replica that node {node} or another remaining one has"
        ),
    })?;
    Ok(())
}

/// Prepares the folder of a stopped node for joining the recovered one.
pub fn rejoin(confirmed: bool, cli: &Cli, output: &mut Output) -> Outcome {
    let dir = cli.folder()?;
    let options = cli.write_options()?;
    let (identity, peers) = probe_peers(cli, dir, &options)?;
    let node = identity.node;
    let dir_name = dir.display();
    let address = match &peers {
        QuorumProbe::Running(status) if is_same_cluster(identity, &status.cluster) => {
            return Err(has_majority_error(identity, status, dir).into());
        }
        QuorumProbe::Running(status) => {
            let leader = status.nodes.iter().find(|it| it.node == status.leader);
            leader.map_or("ADDRESS", |leader| leader.peer_address.as_str())
        }
        QuorumProbe::Unreachable(_) if confirmed => "ADDRESS",
        QuorumProbe::Unreachable(_) => {
            return Err(Error::invalid(format!(
                "no recovered node responds, and node {node} would give up its replica of group 0: start the node on which you \
                 have run `cluster recover --yes`. If it runs at an address that node {node} does not know, add --yes"
            ))
            .into());
        }
    };
    recovering::prepare_to_rejoin(dir, &options)?;
    let text = format!(
        "{dir_name} keeps its replicas of shards, and joins as a new node. Start it with `blockdb --db {dir_name} serve --join \
         {address}`, and with its --listen and --peer-listen"
    );
    print_note(output.format(), &text);
    let text = "the join replaces its group 0. If this is newer than that of the recovered node, it has records and collections that \
                the cluster lacks: to keep them, copy the folder first";
    print_note(output.format(), text);
    Ok(())
}

/// Shows the end of each group's log. Group 0 alone says nothing about the others, because each has a log of its own.
fn print_log_ends(
    group_0_end: RaftLogEnd,
    groups: &BTreeMap<u32, Option<RaftLogEnd>>,
    output: &mut Output,
) -> Outcome {
    let all = std::iter::once((0, Some(group_0_end)))
        .chain(groups.iter().map(|(group, end)| (*group, *end)));
    let row = |(group, end): (u32, Option<RaftLogEnd>)| match end {
        Some(end) => vec![group.to_string(), end.term.to_string(), end.index.to_string()],
        None => vec![group.to_string(), "no replica".to_owned(), String::new()],
    };
    Ok(output.rows(&["group", "term", "entry"], all.map(row).collect())?)
}

/// Whether the cluster id `cluster` of a status is that of the node `identity`. Nodes of earlier versions report the
/// secret id.
fn is_same_cluster(identity: ReplicaIdentity, cluster: &[u8]) -> bool {
    [identity.display_id(), identity.group].iter().any(|identity| cluster == identity)
}

/// Queries the peers of the node in `dir`, to learn whether its cluster, or a recovered successor of it, has a
/// majority.
fn probe_peers(cli: &Cli, dir: &Path, options: &Options) -> Result<(ReplicaIdentity, QuorumProbe)> {
    let (identity, peers) = founding::peer_client_addresses(options, dir)?;
    let urls: Vec<String> = peers.iter().map(|address| server_url(cli, address)).collect();
    // This node may have learned at its last start that a newer cluster continues its own.
    let has_successor = founding::is_superseded(options, dir)?;
    let is_related = |cluster: &[u8]| {
        let cluster_id = <[u8; 16]>::try_from(cluster).unwrap_or_default();
        has_successor
            || is_same_cluster(identity, cluster)
            || supersedes(cluster_id, identity.display_id())
    };
    Ok((identity, probe_quorum(is_related, &urls, &cli.connect_options()?)?))
}

/// The error for a cluster that has a majority. Another one with the same data and keys would accept writes at the same time.
fn has_majority_error(identity: ReplicaIdentity, status: &StatusResponse, dir: &Path) -> Error {
    let node = identity.node;
    let leader = status.leader;
    let dir_name = dir.display();
    let removed_note = format!("node {node} does not belong to it any more");
    let replace_advice = format!(
        "delete the folder {dir_name}. To use the machine again, let it join with `blockdb --db {dir_name} serve --join ADDRESS`"
    );
    let advice = match is_same_cluster(identity, &status.cluster) {
        true if status.nodes.iter().any(|it| it.node == node) => {
            format!("start node {node} with `blockdb --db {dir_name} serve`")
        }
        true => format!("{removed_note}: {replace_advice}"),
        false => format!("{removed_note}. {KEEP_FOLDER_ADVICE}. Otherwise {replace_advice}"),
    };
    Error::invalid(format!(
        "the cluster need not be recovered, because node {leader} leads it and most voters run: {advice}"
    ))
}
