//! A database on one machine: embedded, or behind a server in this process with a client on the loopback address.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::LazyLock;

use blockdb::{ConnectOptions, Db};
use blockdb_server::{Config, Server};
use tokio::runtime::{Builder, Runtime};

use super::{DB_FOLDER, Deployment, Machine, MachineChange, RunningDatabase, StopMode};
use crate::check_result::{CheckResult, ensure};

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    Builder::new_multi_thread().worker_threads(2).enable_all().build().expect("threads can start")
});

pub struct SingleNode {
    machine: Machine,
    deployment: Deployment,
    engine: Db,
    /// The server and its client.
    server_and_client: Option<(Server, Db)>,
}

impl SingleNode {
    pub fn start(mut machine: Machine, deployment: Deployment) -> CheckResult<SingleNode> {
        let engine = machine.options().open(DB_FOLDER)?;
        let mut node = SingleNode { machine, deployment, engine, server_and_client: None };
        if deployment == Deployment::Server {
            let server = serve(&node.engine, Config::default())?;
            let client = ConnectOptions::new().connect(&format!("http://{}", server.address()))?;
            node.server_and_client = Some((server, client));
        }
        Ok(node)
    }

    /// Starts a server with `config`, and ends it again. Returns its health.
    pub fn serve_and_fetch(
        machine: &mut Machine,
        config: Config,
        path: &str,
        stop_mode: StopMode,
    ) -> CheckResult<String> {
        let server = serve(&machine.options().open(DB_FOLDER)?, config)?;
        let response = fetch(&server, path);
        let was_killed = machine.crash_unless_closing(stop_mode);
        let close_result = RUNTIME.block_on(server.stop());
        if !was_killed {
            close_result?;
        }
        response
    }

    fn close(&mut self) -> blockdb::Result<()> {
        let Some((server, client)) = self.server_and_client.take() else {
            return self.engine.close();
        };
        let close_result = client.close();
        drop(client);
        RUNTIME.block_on(server.stop()).and(close_result)
    }
}

impl Drop for SingleNode {
    fn drop(&mut self) {
        // Nothing reads this disk again, so the process is killed, which is faster. Closing fails then.
        self.machine.disk.crash_at_op(self.machine.disk.op_count());
        let _ = self.close();
    }
}

impl RunningDatabase for SingleNode {
    fn db(&self) -> Db {
        self.server_and_client.as_ref().map_or(&self.engine, |(_, client)| client).clone()
    }

    fn leader_db(&self) -> Db {
        self.engine.clone()
    }

    fn url(&self) -> Option<String> {
        self.server_and_client.as_ref().map(|(server, _)| format!("http://{}", server.address()))
    }

    fn machines(&self) -> Vec<Machine> {
        vec![self.machine.clone()]
    }

    fn leader_index(&self) -> usize {
        0
    }

    fn restart(&mut self, _: usize, stop_mode: StopMode, change: MachineChange<'_>) -> CheckResult {
        let was_killed = self.machine.crash_unless_closing(stop_mode);
        let close_result = self.close();
        if !was_killed {
            close_result?;
        }
        change(&mut self.machine)?;
        // The end of this value makes its disk unusable.
        *self = SingleNode::start(self.machine.with_disk_snapshot(), self.deployment)?;
        Ok(())
    }

    fn run_expiry_and_jobs(&mut self) -> CheckResult {
        self.engine.database().shard.run_expiry()?;
        self.run_jobs()
    }

    fn run_jobs(&mut self) -> CheckResult {
        Ok(self.engine.run_background()?)
    }

    fn check_alarms(&mut self) -> CheckResult {
        let Some((server, _)) = &self.server_and_client else { return Ok(()) };
        let response = fetch(server, "/health/ready")?;
        ensure!(
            response.contains("\"alerts\""),
            "the server does not report its alerts: {response}"
        );
        ensure!(!response.contains("integrity_failure"), "a false alarm of the server: {response}");
        Ok(())
    }
}

fn serve(engine: &Db, mut config: Config) -> blockdb::Result<Server> {
    config.server.listen = "127.0.0.1:0".to_owned();
    config.server.shutdown_ms = 50;
    RUNTIME.block_on(Server::start(engine.clone(), config))
}

fn fetch(server: &Server, path: &str) -> CheckResult<String> {
    let mut stream = TcpStream::connect(server.address())?;
    write!(stream, "GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}
