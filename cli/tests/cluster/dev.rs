//! Tests `blockdb dev`, which runs all nodes of a cluster on one machine, with the first example of the documentation.

use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use blockdb_server::node::cluster::{Question, ask};

use crate::shell::{Shell, process};

/// A `blockdb dev` process. An interrupt (Ctrl-C) stops its nodes.
struct Dev {
    child: Child,
    output: Arc<Mutex<String>>,
}

impl Dev {
    fn start(shell: &Shell, nodes: u16, port: u16) -> Dev {
        let mut command = process::blockdb();
        let (nodes, port) = (nodes.to_string(), port.to_string());
        command.args(["--db", "try", "dev", "--nodes", &nodes, "--port", &port]);
        command.current_dir(shell.path("")).stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let output = Arc::<Mutex<String>>::default();
        let target = output.clone();
        std::thread::spawn(move || {
            for line in lines.map_while(Result::ok) {
                *target.lock().unwrap() += &(line + "\n");
            }
        });
        Dev { child, output }
    }

    /// Waits for a leader and returns its node id.
    fn leader(&self, urls: &str) -> u64 {
        let begun = Instant::now();
        loop {
            match ask(urls, Question::Status) {
                Ok(status) if status.leader > 0 => return status.leader,
                _ => std::thread::sleep(Duration::from_millis(50)),
            }
            let waited = begun.elapsed();
            assert!(waited < Duration::from_secs(60), "{}", self.output.lock().unwrap());
        }
    }

    /// The process id of a node, from the output line that tells users how to kill it.
    fn process_of(&self, node: u64) -> String {
        let output = self.output.lock().unwrap().clone();
        let start = format!("node {node} | process ");
        let found = output.lines().rev().find_map(|line| line.strip_prefix(start.as_str()));
        found.unwrap().split(':').next().unwrap().to_owned()
    }

    fn end(mut self) {
        self.interrupt();
        assert!(self.child.wait().unwrap().success());
    }

    fn interrupt(&self) {
        process::interrupt(&self.child);
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        if matches!(self.child.try_wait(), Ok(None)) {
            self.interrupt();
            let _ = self.child.wait();
        }
    }
}

/// Finds a port for `dev --nodes 3`, which also uses five other ports derived from it. All are below the range that the
/// system assigns to clients, so they are still free when a node restarts.
fn free_port_for_dev() -> u16 {
    let is_free = |port: u16| TcpListener::bind(("127.0.0.1", port)).is_ok();
    let offsets = [0_u16, 1, 2, 10, 11, 12];
    let are_free = |port: &u16| offsets.into_iter().all(|offset| is_free(*port + offset));
    let first = 10_000 + (std::process::id() % 10_000) as u16;
    (first..32_000).step_by(20).find(are_free).unwrap()
}

#[test]
fn the_first_example_of_the_documentation_works() {
    let (shell, port) = (Shell::new(), free_port_for_dev());
    let urls = [port, port + 1, port + 2].map(|port| format!("http://127.0.0.1:{port}")).join(",");
    let run = |line: &str| shell.ok(&format!("BLOCKDB_DB={urls} blockdb {line}"));
    let dev = Dev::start(&shell, 3, port);
    let leader = dev.leader(&urls);
    run("create events");
    run(r#"insert events --key e-1 '{"user": "u1"}'"#);
    assert!(run("cluster status").contains("leader"));
    let kill = if cfg!(windows) { "taskkill /f /pid" } else { "kill -9" };
    shell.ok(&format!("{kill} {}", dev.process_of(leader)));
    run(r#"insert events --key e-2 '{"user": "u2"}'"#);
    assert!(run("get events e-1").contains("u1"));
    dev.end();

    // The second run starts the same nodes with their data, and creates no others.
    let dev = Dev::start(&shell, 5, port);
    dev.leader(&urls);
    assert!(!shell.path("try/node-4").exists());
    assert!(run("get events e-2").contains("u2"));
    dev.end();
}

#[cfg(unix)]
#[test]
fn the_nodes_end_when_the_reader_of_the_output_has_ended() {
    let (shell, addresses) = (Shell::new(), crate::shell::cluster::free_ports(12));
    let (_, port) = addresses[0].split_once(':').unwrap();
    let mut command = shell.blockdb(&format!("--db try dev --nodes 2 --port {port}"));
    let mut dev = command.stdout(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(dev.stdout.take().unwrap()).lines().map(Result::unwrap);
    let process =
        |line: String| Some(line.split_once("| process ")?.1.split(':').next()?.to_owned());
    // This closes the pipe. `dev` notices that when it prints the next line, at the latest about the killed node.
    let nodes: Vec<String> = lines.filter_map(process).take(2).collect();
    shell.run(&format!("kill -9 {}", nodes[0]));
    assert!(dev.wait().unwrap().success());
    assert_ne!(shell.run(&format!("kill -0 {}", nodes[1])).status, 0, "the other node still runs");
}
