//! `cluster recover` on the folder of a stopped node: one node continues the cluster, and the other remaining ones rejoin it.

use std::collections::BTreeMap;
use std::path::Path;

use blockdb::hosting::node::founding;
use blockdb::hosting::node::members::{Identity, KEEP_GROUPS};
use blockdb::hosting::node::recovering::{self, Newest, continues};
use blockdb::{Error, Options, Result};
use blockdb_server::node::cluster::{Others, StatusResponse, running_cluster};
use serde_json::{Value, json};

use super::cluster::url_of;
use crate::args::Cli;
use crate::exit::Outcome;
use crate::output::{Output, note};

const LOSSES: &str = "a recovery loses the writes that only the lost nodes have, even if they were acknowledged. So it can undo \
                      erasures, drops, holds, settings and revocations of tokens: repeat them. --erasures FILE repeats the erasures. All logs \
                      continue under new origins, as after a restore";

/// Shows the last entry of a stopped node, or lets the node continue alone.
pub fn run(yes: bool, erasures: Option<&str>, cli: &Cli, output: &mut Output) -> Outcome {
    let dir = cli.folder()?;
    let options = cli.writing()?;
    let root = recovering::newest(dir, &options)?;
    let groups = recovering::newest_of_groups(dir, &options)?;
    let silent = match ask_others(cli, dir, &options)? {
        (own, Others::Running(status)) => return Err(not_needed(own, &status, dir).into()),
        (_, Others::Silent(silent)) => silent,
    };
    if !silent.is_empty() {
        let text = format!(
            "{} did not respond, and may run although this machine cannot reach them: recover the cluster only if their machines \
             are lost for good",
            silent.join(" and ")
        );
        note(output.format(), &text);
    }
    note(output.format(), LOSSES);
    if !groups.is_empty() {
        note(output.format(), "transactions over several groups can be incomplete afterwards");
    }
    if yes {
        let applied = recovering::continue_alone(dir, &options, erasures)?;
        if erasures.is_some() {
            let text = format!("records that were erased again in group 0: {}", applied.records);
            note(output.format(), &text);
            applied.not_applied.iter().for_each(|sentence| note(output.format(), sentence));
        }
    }
    let Newest { term, entry, node } = root;
    if output.is_json() {
        let end_of = |(group, end): (&u32, &Option<Newest>)| json!({ "group": group, "term": end.map(|it| it.term), "entry": end.map(|it| it.entry) });
        let groups: Vec<Value> = groups.iter().map(end_of).collect();
        let found = json!({ "node": node, "term": term, "entry": entry, "groups": groups });
        return Ok(output.object(&found)?);
    }
    if !yes && !groups.is_empty() {
        print_ends(root, &groups, output)?;
    }
    let shown = dir.display();
    output.line(&match (yes, groups.is_empty()) {
        (true, true) => format!(
            "node {node} continues alone with everything up to term {term}, entry {entry}. Start it with `blockdb --db {shown} \
             serve`. Delete the folders of all other old nodes, then let these nodes join again. If `cluster recover` lists \
             shards for a folder, keep it, and run `cluster recover --rejoin` on it instead"
        ),
        (true, false) => format!(
            "node {node} continues alone with group 0 up to term {term}, entry {entry}. Start it with `blockdb --db {shown} serve`. \
             Keep the folders of the other remaining nodes, and run `blockdb --db FOLDER cluster recover --rejoin` on each. When \
             they have joined, `blockdb --db URL cluster recover` continues each shard from its best replica"
        ),
        (false, true) => format!(
            "node {node} has everything up to term {term}, entry {entry}. If no other remaining node has a higher term, or a \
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
pub fn rejoin(yes: bool, cli: &Cli, output: &mut Output) -> Outcome {
    let dir = cli.folder()?;
    let options = cli.writing()?;
    let (own, others) = ask_others(cli, dir, &options)?;
    let node = own.node;
    let shown = dir.display();
    let address = match &others {
        Others::Running(status) if is_own(own, &status.cluster) => {
            return Err(not_needed(own, status, dir).into());
        }
        Others::Running(status) => {
            let leader = status.nodes.iter().find(|it| it.node == status.leader);
            leader.map_or("ADDRESS", |leader| leader.peer_address.as_str())
        }
        Others::Silent(_) if yes => "ADDRESS",
        Others::Silent(_) => {
            return Err(Error::invalid(format!(
                "no recovered node responds, and node {node} would give up its replica of group 0: start the node on which you \
                 have run `cluster recover --yes`. If it runs at an address that node {node} does not know, add --yes"
            ))
            .into());
        }
    };
    recovering::prepare_to_rejoin(dir, &options)?;
    let text = format!(
        "{shown} keeps its replicas of shards, and joins as a new node. Start it with `blockdb --db {shown} serve --join \
         {address}`, and with its --listen and --peer-listen"
    );
    note(output.format(), &text);
    let text = "the join replaces its group 0. If this is newer than that of the recovered node, it has records and collections that \
                the cluster lacks: to keep them, copy the folder first";
    note(output.format(), text);
    Ok(())
}

/// Shows the end of each group's log. Group 0 alone says nothing about the others, because each has a log of its own.
fn print_ends(
    root: Newest,
    groups: &BTreeMap<u32, Option<Newest>>,
    output: &mut Output,
) -> Outcome {
    let all =
        std::iter::once((0, Some(root))).chain(groups.iter().map(|(group, end)| (*group, *end)));
    let row = |(group, end): (u32, Option<Newest>)| match end {
        Some(end) => vec![group.to_string(), end.term.to_string(), end.entry.to_string()],
        None => vec![group.to_string(), "no replica".to_owned(), String::new()],
    };
    Ok(output.rows(&["group", "term", "entry"], all.map(row).collect())?)
}

/// Whether the cluster id `cluster` of a status is that of the node `identity`. Nodes of earlier versions report the
/// secret id.
fn is_own(own: Identity, cluster: &[u8]) -> bool {
    [own.shown(), own.group].iter().any(|own| cluster == own)
}

/// Queries the peers of the node in `dir`, to learn whether its cluster, or a recovered successor of it, has a
/// majority.
fn ask_others(cli: &Cli, dir: &Path, options: &Options) -> Result<(Identity, Others)> {
    let (own, others) = founding::others(options, dir)?;
    let urls: Vec<String> = others.iter().map(|address| url_of(cli, address)).collect();
    // This node may have learned at its last start that a newer cluster continues its own.
    let is_continued = founding::is_continued(options, dir)?;
    let is_related = |cluster: &[u8]| {
        let found = <[u8; 16]>::try_from(cluster).unwrap_or_default();
        is_continued || is_own(own, cluster) || continues(found, own.shown())
    };
    Ok((own, running_cluster(is_related, &urls, &cli.connect_options()?)?))
}

/// The error for a cluster that has a majority. Another one with the same data and keys would accept writes at the same time.
fn not_needed(own: Identity, status: &StatusResponse, dir: &Path) -> Error {
    let node = own.node;
    let leader = status.leader;
    let shown = dir.display();
    let outside = format!("node {node} does not belong to it any more");
    let replace = format!(
        "delete the folder {shown}. To use the machine again, let it join with `blockdb --db {shown} serve --join ADDRESS`"
    );
    let advice = match is_own(own, &status.cluster) {
        true if status.nodes.iter().any(|it| it.node == node) => {
            format!("start node {node} with `blockdb --db {shown} serve`")
        }
        true => format!("{outside}: {replace}"),
        false => format!("{outside}. {KEEP_GROUPS}. Otherwise {replace}"),
    };
    Error::invalid(format!(
        "the cluster need not be recovered, because node {leader} leads it and most voters run: {advice}"
    ))
}
