//! `cluster`: creates and administers a cluster.

use std::path::Path;

use blockdb::unstable::node::cluster_bootstrap;
use blockdb::unstable::node::members::MemberAddresses;
use blockdb::{Code, ConnectOptions, Error, Result};
use blockdb_server::config::Config;
use blockdb_server::node::cluster::{
    NodeAdminRequest, PEER_ADDRESS_DEFAULT, RecoverGroupRequest, StatusResponse,
    check_advertised_address, check_peer_address, fetch_leader_status,
    send_node_request_with_options, status_to_json,
};
use clap::{Args, Subcommand};

use super::{groups, invite, recover_group, recover_node};
use crate::args::{Cli, DB_DEFAULT, shell_quote};
use crate::exit::CommandResult;
use crate::output::{Output, print_note};

/// The last column is shown only for a cluster with a learner.
const STATUS_TABLE_HEADINGS: [&str; 6] =
    ["node", "role", "address", "entries behind", "last heard", "seconds behind"];
const REMOVED_NODE_NOTE: &str = "the folder of this node and its invitation still have the keys of the cluster, and a certificate can \
                                 join again until you change the CA";

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb --db http://127.0.0.1:7420 cluster status
  blockdb --db http://127.0.0.1:7420 cluster transfer-leader 2

Each node is a process with its own folder. `blockdb dev` starts a cluster to try these commands. To
grow the server of `init` into a cluster:
  blockdb --db ./shop cluster invite db2.example.com --recovery ./safe")]
pub struct ClusterCommand {
    #[command(subcommand)]
    action: ClusterOp,
}

#[derive(Subcommand, Debug)]
enum ClusterOp {
    /// Let new machines join the server of `init`, or its cluster
    Invite(invite::InviteArgs),
    /// Make a database the first node of a new cluster, without copying it
    Init(ClusterInitArgs),
    /// Show the nodes, their progress, and problems
    #[command(after_help = "Example:\n  blockdb --db http://127.0.0.1:7420 cluster status")]
    Status,
    /// Make another node the leader, for example before the leader is stopped
    #[command(after_help = "\
Example:
  blockdb --db http://127.0.0.1:7420 cluster transfer-leader 2")]
    TransferLeader {
        /// Number of the new leader; any node by default
        node: Option<u64>,
    },
    /// Prepare the node at --db for maintenance: it gives up leadership until it restarts
    #[command(after_help = "Example:\n  blockdb --db http://127.0.0.1:7420 cluster drain")]
    Drain,
    /// Remove a node permanently; its number is not reused
    #[command(after_help = "\
Example:
  blockdb --db http://127.0.0.1:7420 cluster remove 3

If the node has replicas of shards, the command waits until they have moved to other nodes.")]
    Remove {
        /// Number of the node
        node: u64,
    },
    /// Remove the node at --db permanently, so that its machine can be reused
    #[command(after_help = "\
Example:
  blockdb --db http://127.0.0.1:7422 cluster leave

Afterwards, stop the node and delete its folder.")]
    Leave,
    #[command(flatten)]
    OfGroups(groups::GroupOp),
    /// Continue after half of the voters or more are permanently lost, in the cluster or in one group
    #[command(after_help = "\
Example:
  blockdb --db ./data cluster recover        # show the last entry of this node
  blockdb --db ./data cluster recover --yes  # continue with this node alone
  blockdb --db http://127.0.0.1:7420 cluster recover --group 2

If the cluster has no leader, stop its nodes, and run the first command on each. Run the second one
on the node with the highest term, or with equal terms on the one with the highest entry. If there
are shards, start this node, and let the other remaining ones --rejoin. Then run the command
with the URL of the cluster, which continues each group from its best replica.

If only a shard has lost its majority, leave the nodes running. The third command shows what
the group would lose. With --yes, it continues from its best replica.

Writes stored only on lost nodes are gone, also erasures and holds. To repeat the erasures, pass the
last output of `blockdb erasures` to each command with --yes. The recovered logs get new origins, as
after a restore.")]
    Recover {
        /// Recover only this group of the running cluster
        #[arg(long, value_name = "N")]
        group: Option<u32>,
        /// Lose the collections of a group without a replica, or the records that the command lists as deleted
        #[arg(long, requires = "group")]
        give_up: bool,
        /// Prepare this folder for joining the recovered node, with its replicas of shards
        #[arg(long, conflicts_with = "group")]
        rejoin: bool,
        /// File from `blockdb erasures`; the records that it lists are erased again
        #[arg(long, value_name = "FILE", conflicts_with = "rejoin")]
        erasures: Option<std::path::PathBuf>,
        /// Continue. The lost nodes must not run any more
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb --db ./data cluster init
  blockdb --db ./data serve

The database is created if it does not exist. Further nodes join with serve --join. For the folder
of `blockdb init`, use `cluster invite` instead.")]
struct ClusterInitArgs {
    /// Address at which clients reach this node
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:7420")]
    listen: String,
    /// Address at which the other nodes reach this node
    #[arg(long, value_name = "ADDR", default_value = PEER_ADDRESS_DEFAULT)]
    peer_listen: String,
}

impl ClusterCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let cluster_request = match &self.action {
            ClusterOp::Init(init) => return init.run(cli, output),
            ClusterOp::Invite(invite) => return invite.run(cli, output),
            ClusterOp::Status => NodeAdminRequest::Status,
            ClusterOp::TransferLeader { node } => NodeAdminRequest::TransferLead(*node),
            ClusterOp::Drain => NodeAdminRequest::Drain,
            ClusterOp::Remove { node } => NodeAdminRequest::RemoveNode(*node),
            ClusterOp::OfGroups(action) => return action.run(cli, output),
            ClusterOp::Leave => return leave_cluster(cli, output),
            ClusterOp::Recover { rejoin: true, yes, .. } => {
                return recover_node::rejoin(*yes, cli, output);
            }
            &ClusterOp::Recover {
                group, give_up: gives_up, yes: confirmed, ref erasures, ..
            } => {
                let erasures =
                    erasures.as_ref().map(|file| crate::input::read_text(file, "file of erasures"));
                let erasures = erasures.transpose()?;
                return match group {
                    Some(group) => {
                        let request = RecoverGroupRequest { group, confirmed, gives_up, erasures };
                        recover_group::run(&request, cli, output)
                    }
                    None if cli.url().is_some() => recover_group::recover_waiting_groups(
                        confirmed,
                        erasures.as_deref(),
                        cli,
                        output,
                    ),
                    None => recover_node::run(confirmed, erasures.as_deref(), cli, output),
                };
            }
        };
        let urls = cluster_urls(cli)?;
        let options = cli.connect_options()?;
        if cluster_request == NodeAdminRequest::Drain && urls.contains(',') {
            let detail = "`cluster drain` needs the URL of one node: `blockdb --db http://NODE cluster drain`";
            return Err(Error::invalid(detail).into());
        }
        let status = match cluster_request {
            NodeAdminRequest::Status => fetch_leader_status(&urls, &options)?,
            NodeAdminRequest::RemoveNode(node) => {
                let status = remove_node(&urls, node, &options, output)?;
                print_note(output.format(), REMOVED_NODE_NOTE);
                status
            }
            change => send_node_request_with_options(&urls, change, &options)?,
        };
        if output.is_json() {
            return Ok(output.write_object(&status_to_json(&status))?);
        }
        let has_learner = status.nodes.iter().any(|node| node.role == "learner");
        let column_count = STATUS_TABLE_HEADINGS.len() - usize::from(!has_learner);
        let rows = status.nodes.iter().map(|node| {
            let seconds = |ms: u64| format!("{:.1}", ms as f64 / 1000.0);
            let cells = [
                node.node.to_string(),
                node.role.clone(),
                node.client_address.clone(),
                node.behind.map(|behind| behind.to_string()).unwrap_or_default(),
                node.silent_ms.map(|ms| format!("{} s ago", seconds(ms))).unwrap_or_default(),
                node.behind_ms.map(seconds).unwrap_or_default(),
            ];
            cells[..column_count].to_vec()
        });
        output.write_rows(&STATUS_TABLE_HEADINGS[..column_count], rows.collect())?;
        for problem in &status.problems {
            output.write_line(&format!("! {problem}"))?;
        }
        Ok(())
    }
}

/// Returns the URLs in `--db`, or that of the node whose folder it names. If no folder is named, returns the default address
/// of a server.
pub(super) fn cluster_urls(cli: &Cli) -> Result<String> {
    if let Some(urls) = cli.url() {
        return Ok(urls.to_owned());
    }
    if cli.lacks_master_key()? && cli.is_node_folder()? {
        return blockdb_command::health::folder_server_url(cli);
    }
    let dir = cli.folder()?;
    let options = cli.options()?;
    let dir_name = dir.display();
    let advice = "use the folder of a node, or its URL, such as `--db http://127.0.0.1:7420`";
    let address = match cluster_bootstrap::is_cluster_folder(&options, dir)? {
        true => cluster_bootstrap::client_address(&options, dir)?,
        false if cli.has_database() => {
            return Err(Error::invalid(format!(
                "{dir_name} belongs to no cluster: create one with `blockdb --db {dir_name} cluster init`, or {advice}"
            )));
        }
        false if cli.db == Path::new(DB_DEFAULT) => Config::default().server.listen,
        false => {
            let detail = format!("there is no database in {dir_name}: {advice}");
            return Err(Error::new(Code::NotFound, detail));
        }
    };
    Ok(server_url(cli, &address))
}

/// Returns the URL of the server at `address`. It uses TLS if an authority was given.
pub(super) fn server_url(cli: &Cli, address: &str) -> String {
    format!("{}://{address}", if cli.has_ca() { "https" } else { "http" })
}

/// Removes a node, after its replicas of shards have moved to other nodes.
fn remove_node(
    urls: &str,
    node: u64,
    options: &ConnectOptions,
    output: &Output,
) -> Result<StatusResponse> {
    let mut backoff = groups::PollBackoff::new(output.format());
    loop {
        match send_node_request_with_options(urls, NodeAdminRequest::RemoveNode(node), options) {
            Err(error) if error.code() == Code::Conflict => backoff.sleep(error.detail()),
            result => return result,
        }
    }
}

/// Removes the node at `--db` from the cluster.
fn leave_cluster(cli: &Cli, output: &mut Output) -> CommandResult {
    // A node must not leave because it happens to have the default address.
    let is_named = cli.url().is_some() || cli.is_node_folder()?;
    let url = &is_named.then(|| cluster_urls(cli)).transpose()?.filter(|url| !url.contains(','));
    let url = url.as_deref().ok_or_else(|| {
        Error::invalid("`cluster leave` needs the folder or the URL of one node in --db")
    })?;
    let options = cli.connect_options()?;
    let node = send_node_request_with_options(url, NodeAdminRequest::Status, &options)?.node;
    remove_node(url, node, &options, output)?;
    let text = format!("node {node} has left the cluster: stop it, and delete its folder");
    print_note(output.format(), &text);
    print_note(output.format(), REMOVED_NODE_NOTE);
    Ok(())
}

impl ClusterInitArgs {
    fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let dir = cli.folder()?;
        cli.check_server_folder_has_database()?;
        let options = cli.write_options()?.create(true);
        if cluster_bootstrap::is_cluster_folder(&options, dir)? {
            let detail = format!("{} already belongs to a cluster", dir.display());
            return Err(Error::invalid(detail).into());
        }
        for address in [&self.listen, &self.peer_listen] {
            // `serve` checks whether the node has certificates.
            check_peer_address(address, true)?;
            check_advertised_address(address)?;
        }
        let member = MemberAddresses::new(&self.peer_listen, &self.listen)?;
        cluster_bootstrap::bootstrap_cluster(&options, &[(dir.to_owned(), member)])?;
        let dir_name = dir.display();
        let peer = &self.peer_listen;
        let next_steps = match &cli.server_folder {
            Some(folder) => format!(
                "`blockdb serve {}`, and add others with `blockdb cluster invite`",
                shell_quote(&folder.root().to_string_lossy())
            ),
            None => format!(
                "`blockdb --db {dir_name} serve`, and others with `blockdb --db FOLDER serve --join {peer}`"
            ),
        };
        print_note(
            output.format(),
            &format!("{dir_name} is node 1 of a new cluster. Start it with {next_steps}"),
        );
        Ok(())
    }
}
