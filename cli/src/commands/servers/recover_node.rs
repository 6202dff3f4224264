//! `cluster recover` on the folder of a stopped node: one node continues the cluster, and the other remaining ones rejoin it.

use std::collections::BTreeMap;
use std::path::Path;

use blockdb::unstable::node::cluster_bootstrap;
use blockdb::unstable::node::members::{KEEP_FOLDER_ADVICE, ReplicaIdentity};
use blockdb::unstable::node::recovery::{self, RaftLogEnd, is_successor_cluster};
use blockdb::{Error, Options, Result, Timestamp};
use blockdb_server::node::cluster::{QuorumProbe, StatusResponse, probe_quorum};
use serde_json::{Value, json};

use super::cluster::server_url;
use crate::args::Cli;
use crate::exit::CommandResult;
use crate::output::{Output, print_note};

const DATA_LOSS_WARNING: &str = "a recovery loses the writes that only the lost nodes have, even if they were acknowledged. So it can undo \
                      erasures, drops, holds, settings and revocations of tokens: repeat them. --erasures FILE repeats the erasures. All logs \
                      continue under new origins, as after a restore";

const BACKUPS_NOTE: &str = "when this node starts, it takes over the destination of the scheduled backups. If that has lost records, the \
                            backups continue in a subfolder, which a restore finds";

/// The time of the newest record in the ledgers of the node in `dir`. Its Raft log can have later ones. `None` if the
/// ledgers cannot be read, which the recovery itself reports.
fn newest_record_time(dir: &Path, options: &Options) -> Option<Timestamp> {
    let db = options.clone().create(false).read_only(true).open(dir).ok()?;
    let time_us = db.database().status().last_time_us;
    (time_us > 0).then(|| Timestamp::from_micros(time_us))
}

/// Shows the last entry of a stopped node, or lets the node continue alone.
pub fn run(
    is_confirmed: bool,
    erasures: Option<&str>,
    cli: &Cli,
    output: &mut Output,
) -> CommandResult {
    let dir = cli.folder()?;
    let options = cli.write_options()?;
    let group_0_end = recovery::log_end(dir, &options)?;
    let shard_log_ends = recovery::group_log_ends(dir, &options)?;
    let unreachable_peers = match probe_peers(cli, dir, &options)? {
        (identity, QuorumProbe::Running(status)) => {
            return Err(still_has_majority_error(identity, &status, dir).into());
        }
        (_, QuorumProbe::Unreachable(unreachable_peers)) => unreachable_peers,
    };
    if !unreachable_peers.is_empty() {
        let text = format!(
            "{} did not respond, and may run although this machine cannot reach them: recover the cluster only if their machines \
             are lost for good",
            unreachable_peers.join(" and ")
        );
        print_note(output.format(), &text);
    }
    print_note(output.format(), DATA_LOSS_WARNING);
    if !shard_log_ends.is_empty() {
        print_note(
            output.format(),
            "transactions over several groups can be incomplete afterwards",
        );
    }
    if let Some(time) = newest_record_time(dir, &options) {
        let text = format!(
            "this node has all writes up to {time}. Later ones may be lost, above all if it was a learner or was behind"
        );
        print_note(output.format(), &text);
    }
    if is_confirmed {
        print_note(output.format(), BACKUPS_NOTE);
        let erasure_report = recovery::force_new_cluster(dir, &options, erasures)?;
        if erasures.is_some() {
            let text =
                format!("records that were erased again in group 0: {}", erasure_report.records);
            print_note(output.format(), &text);
            erasure_report
                .not_applied
                .iter()
                .for_each(|message| print_note(output.format(), message));
        }
    }
    let RaftLogEnd { term, index, node } = group_0_end;
    if output.is_json() {
        let end_json = |(group, end): (&u32, &Option<RaftLogEnd>)| json!({ "group": group, "term": end.map(|it| it.term), "entry": end.map(|it| it.index) });
        let groups: Vec<Value> = shard_log_ends.iter().map(end_json).collect();
        let summary = json!({ "node": node, "term": term, "entry": index, "groups": groups });
        return Ok(output.write_object(&summary)?);
    }
    if !is_confirmed && !shard_log_ends.is_empty() {
        print_log_ends(group_0_end, &shard_log_ends, output)?;
    }
    let dir_name = dir.display();
    if let Some(folder) =
        cli.server_folder.as_ref().filter(|_| is_confirmed && shard_log_ends.is_empty())
    {
        return Ok(output.write_line(&format!(
            "node {node} continues alone with everything up to term {term}, entry {index}. Start it with `blockdb serve {}`. Move the \
             folders of all other old nodes away, then add these nodes again with `blockdb cluster invite`",
            folder.root().display()
        ))?);
    }
    output.write_line(&match (is_confirmed, shard_log_ends.is_empty()) {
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
pub fn rejoin(is_confirmed: bool, cli: &Cli, output: &mut Output) -> CommandResult {
    let dir = cli.folder()?;
    let options = cli.write_options()?;
    let (identity, quorum_probe) = probe_peers(cli, dir, &options)?;
    let node = identity.node_id;
    let dir_name = dir.display();
    let address = match &quorum_probe {
        QuorumProbe::Running(status) if status.cluster[..] == identity.display_id() => {
            return Err(still_has_majority_error(identity, status, dir).into());
        }
        QuorumProbe::Running(status) => {
            let leader = status.nodes.iter().find(|it| it.node == status.leader);
            leader.map_or("ADDRESS", |leader| leader.peer_address.as_str())
        }
        QuorumProbe::Unreachable(_) if is_confirmed => "ADDRESS",
        QuorumProbe::Unreachable(_) => {
            return Err(Error::invalid(format!(
                "no recovered node responds, and node {node} would give up its replica of group 0: start the node on which you \
                 have run `cluster recover --yes`. If it runs at an address that node {node} does not know, add --yes"
            ))
            .into());
        }
    };
    recovery::prepare_to_rejoin(dir, &options)?;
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
    shard_log_ends: &BTreeMap<u32, Option<RaftLogEnd>>,
    output: &mut Output,
) -> CommandResult {
    let log_ends = std::iter::once((0, Some(group_0_end)))
        .chain(shard_log_ends.iter().map(|(group, end)| (*group, *end)));
    let row = |(group, end): (u32, Option<RaftLogEnd>)| match end {
        Some(end) => vec![group.to_string(), end.term.to_string(), end.index.to_string()],
        None => vec![group.to_string(), "no replica".to_owned(), String::new()],
    };
    Ok(output.write_rows(&["group", "term", "entry"], log_ends.map(row).collect())?)
}

/// Queries the peers of the node in `dir`, to learn whether its cluster, or a recovered successor of it, has a
/// majority.
fn probe_peers(cli: &Cli, dir: &Path, options: &Options) -> Result<(ReplicaIdentity, QuorumProbe)> {
    let (identity, peer_addresses) =
        cluster_bootstrap::identity_and_peer_client_addresses(options, dir)?;
    let urls: Vec<String> = peer_addresses.iter().map(|address| server_url(cli, address)).collect();
    // This node may have learned at its last start that a newer cluster continues its own.
    let has_successor = cluster_bootstrap::is_superseded(options, dir)?;
    let is_related = |cluster: &[u8]| {
        let cluster_id = <[u8; 16]>::try_from(cluster).unwrap_or_default();
        has_successor
            || cluster == identity.display_id()
            || is_successor_cluster(cluster_id, identity.display_id())
    };
    Ok((identity, probe_quorum(is_related, &urls, &cli.connect_options()?)?))
}

/// The error for a cluster that has a majority. Another one with the same data and keys would accept writes at the same time.
fn still_has_majority_error(
    identity: ReplicaIdentity,
    status: &StatusResponse,
    dir: &Path,
) -> Error {
    let node = identity.node_id;
    let leader = status.leader;
    let dir_name = dir.display();
    let removed_note = format!("node {node} does not belong to it any more");
    let replace_advice = format!(
        "delete the folder {dir_name}. To use the machine again, let it join with `cluster invite` or `blockdb --db {dir_name} serve --join ADDRESS`"
    );
    let advice = match status.cluster[..] == identity.display_id() {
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
