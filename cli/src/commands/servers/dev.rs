//! `dev`: runs a cluster on this machine for tests and development.

use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use blockdb::unstable::node::cluster_bootstrap;
use blockdb::unstable::node::members::MemberAddresses;
use blockdb::{Code, Error, Options, Result};
use clap::Args;

use crate::args::Cli;
use crate::exit::CommandResult;
use crate::output::{Output, print_note};

/// Delay before a node that has ended is restarted, so that users can see the cluster without it.
const RESTART_DELAY: Duration = Duration::from_secs(5);
/// Interval at which the nodes and the shutdown flag are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a node may take to end on Windows.
#[cfg(not(unix))]
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);
/// Offset of the ports for other nodes from those for clients.
const PEER_PORT_OFFSET: u16 = 10;
const NODES_MAX: u16 = 9;
/// The last node needs a port for other nodes, too.
const PORT_MAX: u16 = u16::MAX - PEER_PORT_OFFSET - (NODES_MAX - 1);

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb --db ./try dev --nodes 3
  blockdb --db http://127.0.0.1:7420,http://127.0.0.1:7421 create events

Then stop the leader with `kill -9` and its process number: the other nodes continue, and the leader
is restarted. Ctrl-C stops all nodes; the folder keeps the data.")]
pub struct DevCommand {
    /// Number of nodes
    #[arg(long, default_value_t = 3)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=i64::from(NODES_MAX)))]
    nodes: u16,
    /// Port of the first node; the others follow, and each also uses its port plus 10
    #[arg(long, default_value_t = 7420)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=i64::from(PORT_MAX)))]
    port: u16,
    /// Serve all users of this machine; only on Linux can the nodes refuse other users
    #[arg(long)]
    insecure: bool,
}

impl DevCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let dir = cli.folder()?;
        let node_folder = |node: u16| dir.join(format!("node-{node}"));
        let options = cli.write_options()?.create(true);
        // Bootstrap the cluster at the first start.
        if !cluster_bootstrap::is_cluster_folder(&options, &node_folder(1))? {
            let address = |port: u16| format!("127.0.0.1:{port}");
            let member = |node: u16| {
                let port = self.port + node - 1;
                Ok((
                    node_folder(node),
                    MemberAddresses::new(address(port + PEER_PORT_OFFSET), address(port))?,
                ))
            };
            let nodes = (1..=self.nodes).map(member).collect::<Result<Vec<_>>>()?;
            cluster_bootstrap::bootstrap_cluster(&options, &nodes)?;
        }
        let nodes: Vec<u16> =
            (1..=NODES_MAX).filter(|node| is_node_folder(&options, &node_folder(*node))).collect();
        if nodes.len() != usize::from(self.nodes) {
            let dir_name = dir.display();
            let node_count = nodes.len();
            let text = format!(
                "{dir_name} contains a cluster with {node_count} nodes, which are started. For another number of nodes, use a new folder"
            );
            print_note(output.format(), &text);
        }
        // Supervise each node in a thread, and print the output of all until Ctrl-C.
        let shutdown = Arc::new(AtomicBool::new(false));
        let handler_flag = shutdown.clone();
        ctrlc::set_handler(move || handler_flag.store(true, Ordering::Release)).map_err(
            |error| {
                Error::new(
                    Code::Unavailable,
                    format!("cannot install the handler for Ctrl-C: {error}"),
                )
            },
        )?;
        let (line_sender, line_receiver) = mpsc::channel::<String>();
        let supervisor_threads: Vec<_> = nodes
            .into_iter()
            .map(|node| {
                let folder = node_folder(node);
                let line_sender = line_sender.clone();
                let shutdown = shutdown.clone();
                let options = options.clone();
                let is_insecure = self.insecure;
                thread::spawn(move || {
                    supervise(node, &folder, is_insecure, &options, &line_sender, &shutdown)
                })
            })
            .collect();
        drop(line_sender);
        let mut print_result = Ok(());
        for line in line_receiver {
            if print_result.is_ok() {
                print_result = output.write_line(&line).and_then(|()| output.flush());
            }
            // The reader of the output may have ended. No node must outlive this process.
            if print_result.is_err() {
                shutdown.store(true, Ordering::Release);
            }
        }
        for supervisor_thread in supervisor_threads {
            supervisor_thread
                .join()
                .map_err(|_| Error::new(Code::Internal, "a thread panicked"))??;
        }
        Ok(print_result?)
    }
}

/// Whether the folder contains a node. In any other folder, `serve` would create a separate database at the address of
/// the first node. A damaged node reports its error when it starts.
fn is_node_folder(options: &Options, folder: &Path) -> bool {
    cluster_bootstrap::is_cluster_folder(options, folder).unwrap_or(true)
}

/// Runs a node and restarts it when it exits, until `shutdown` is set or its folder is deleted.
fn supervise(
    node: u16,
    folder: &PathBuf,
    is_insecure: bool,
    options: &Options,
    line_sender: &mpsc::Sender<String>,
    shutdown: &AtomicBool,
) -> Result<()> {
    let log = |text: String| drop(line_sender.send(format!("node {node} | {text}")));
    while !shutdown.load(Ordering::Acquire) {
        if !is_node_folder(options, folder) {
            log(format!(
                "the folder of this node was deleted: remove the node with `blockdb cluster remove`, and join again with \
                 `blockdb --db {} serve --join`",
                folder.display()
            ));
            return Ok(());
        }
        let mut child = spawn_node(folder, is_insecure)?;
        log(format!("process {}: `kill -9 {}` ends it", child.id(), child.id()));
        let stdout = child.stdout.take();
        let stderr = child.stderr.take();
        let status = thread::scope(|scope| {
            scope.spawn(|| forward_output(node, stdout, line_sender));
            scope.spawn(|| forward_output(node, stderr, line_sender));
            wait_for_exit(&mut child, shutdown)
        })?;
        if shutdown.load(Ordering::Acquire) {
            break;
        }
        log(format!("ended ({status}); it restarts in {} seconds", RESTART_DELAY.as_secs()));
        let poll_count = RESTART_DELAY.as_millis() / POLL_INTERVAL.as_millis();
        (0..poll_count)
            .filter(|_| !shutdown.load(Ordering::Acquire))
            .for_each(|_| sleep_poll_interval());
    }
    Ok(())
}

fn spawn_node(folder: &PathBuf, is_insecure: bool) -> Result<Child> {
    let to_error = |error| Error::new(Code::Unavailable, format!("cannot start a node: {error}"));
    let program = std::env::current_exe().map_err(to_error)?;
    let mut command = Command::new(program);
    command.arg("--db").arg(folder).arg("serve").args(is_insecure.then_some("--insecure"));
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.spawn().map_err(to_error)
}

/// Waits until a node has exited. Sends SIGTERM when `shutdown` is set. After Ctrl-C in a terminal, the node has
/// already received a signal.
fn wait_for_exit(child: &mut Child, shutdown: &AtomicBool) -> Result<ExitStatus> {
    let to_error = |error| Error::new(Code::Internal, format!("cannot wait for a node: {error}"));
    while !shutdown.load(Ordering::Acquire) {
        if let Some(status) = child.try_wait().map_err(to_error)? {
            return Ok(status);
        }
        sleep_poll_interval();
    }
    stop_node(child);
    child.wait().map_err(to_error)
}

#[allow(clippy::disallowed_methods, reason = "this delay is never replayed")]
fn sleep_poll_interval() {
    thread::sleep(POLL_INTERVAL);
}

/// Sends SIGTERM to a node.
#[cfg(unix)]
fn stop_node(child: &Child) {
    let process = i32::try_from(child.id()).ok().and_then(rustix::process::Pid::from_raw);
    // The process may have ended already.
    let _ = process.map(|pid| rustix::process::kill_process(pid, rustix::process::Signal::TERM));
}

/// The console has sent Ctrl-C to the node, too. A node that does not end is killed. Nothing is lost, because acknowledged
/// writes are durable.
#[cfg(not(unix))]
fn stop_node(child: &mut Child) {
    let poll_count = SHUTDOWN_TIMEOUT.as_millis() / POLL_INTERVAL.as_millis();
    for _ in 0..poll_count {
        if !matches!(child.try_wait(), Ok(None)) {
            return;
        }
        sleep_poll_interval();
    }
    let _ = child.kill();
}

/// Forwards the output of a node until it ends.
fn forward_output(node: u16, pipe: Option<impl Read>, line_sender: &mpsc::Sender<String>) {
    let Some(pipe) = pipe else { return };
    for text in BufReader::new(pipe).lines().map_while(std::result::Result::ok) {
        if line_sender.send(format!("node {node} | {text}")).is_err() {
            return;
        }
    }
}
