//! Tests `blockdb dev`, which runs all nodes of a cluster on one machine, with the first example of the documentation.

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex};

use blockdb_server::node::cluster::{NodeAdminRequest, send_node_request};
use blockdb_test_support::{clusters, ports, process, wait};

use crate::shell::Shell;

/// A `blockdb dev` process. An interrupt (Ctrl-C) stops its nodes.
struct DevProcess {
    child: Child,
    output: Arc<Mutex<String>>,
}

impl DevProcess {
    fn start(shell: &Shell, node_count: u16, port: u16) -> DevProcess {
        clusters::lock_exclusive_cluster_run();
        let mut command = process::blockdb_command();
        let nodes = node_count.to_string();
        let port = port.to_string();
        command.args(["--db", "try", "dev", "--nodes", &nodes, "--port", &port]);
        command.current_dir(shell.path("")).stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let output = Arc::<Mutex<String>>::default();
        let output_buffer = output.clone();
        std::thread::spawn(move || {
            for line in lines.map_while(Result::ok) {
                *output_buffer.lock().unwrap() += &(line + "\n");
            }
        });
        DevProcess { child, output }
    }

    /// Waits for a leader and returns its node id.
    fn leader(&self, urls: &str) -> u64 {
        wait::until_ok("a node leads", || match send_node_request(urls, NodeAdminRequest::Status) {
            Ok(status) if status.leader > 0 => Ok(status.leader),
            _ => Err(self.output.lock().unwrap().clone()),
        })
    }

    /// The process id of a node, from the output line that tells users how to kill it.
    fn pid_of_node(&self, node: u64) -> String {
        let prefix = format!("node {node} | process ");
        wait::until_some("the output names the process", || {
            let output = self.output.lock().unwrap();
            let rest = output.lines().rev().find_map(|line| line.strip_prefix(prefix.as_str()))?;
            Some(rest.split(':').next()?.to_owned())
        })
    }

    fn stop(mut self) {
        self.interrupt();
        assert!(self.child.wait().unwrap().success());
    }

    fn interrupt(&self) {
        process::interrupt(&self.child);
    }
}

impl Drop for DevProcess {
    fn drop(&mut self) {
        if matches!(self.child.try_wait(), Ok(None)) {
            self.interrupt();
            let _ = self.child.wait();
        }
    }
}

/// Reserves a port for `dev` with up to three nodes, and the five other ports that it derives from this one.
fn reserve_port_for_dev() -> u16 {
    ports::reserve_with_offsets(&[0, 1, 2, 10, 11, 12])
}

/// The example includes a failover, so the nodes have the short elections of the default settings.
#[test]
fn the_first_example_of_the_documentation_works() {
    let shell = Shell::new();
    let port = reserve_port_for_dev();
    let urls = [port, port + 1, port + 2].map(|port| format!("http://127.0.0.1:{port}")).join(",");
    let run = |line: &str| shell.run_ok(&format!("BLOCKDB_DB={urls} blockdb {line}"));
    let dev = DevProcess::start(&shell, 3, port);
    let leader = dev.leader(&urls);
    run("create events");
    run(r#"insert events --key e-1 '{"user": "u1"}'"#);
    assert!(run("cluster status").contains("leader"));
    let kill = if cfg!(windows) { "taskkill /f /pid" } else { "kill -9" };
    shell.run_ok(&format!("{kill} {}", dev.pid_of_node(leader)));
    run(r#"insert events --key e-2 '{"user": "u2"}'"#);
    assert!(run("get events e-1").contains("u1"));
    dev.stop();

    // The second run starts the same nodes with their data, and creates no others.
    let dev = DevProcess::start(&shell, 5, port);
    dev.leader(&urls);
    assert!(!shell.path("try/node-4").exists());
    assert!(run("get events e-2").contains("u2"));
    dev.stop();
}

#[cfg(unix)]
#[test]
fn the_nodes_end_when_the_reader_of_the_output_has_ended() {
    clusters::lock_exclusive_cluster_run();
    let shell = Shell::new();
    let port = reserve_port_for_dev();
    let mut command = shell.blockdb_command(&format!("--db try dev --nodes 2 --port {port}"));
    let mut dev = command.stdout(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(dev.stdout.take().unwrap()).lines().map(Result::unwrap);
    let parse_pid =
        |line: String| Some(line.split_once("| process ")?.1.split(':').next()?.to_owned());
    // This closes the pipe. `dev` notices that when it prints the next line, at the latest about the killed node.
    let pids: Vec<String> = lines.filter_map(parse_pid).take(2).collect();
    shell.run(&format!("kill -9 {}", pids[0]));
    assert!(dev.wait().unwrap().success());
    assert_ne!(shell.run(&format!("kill -0 {}", pids[1])).status, 0, "the other node still runs");
}
