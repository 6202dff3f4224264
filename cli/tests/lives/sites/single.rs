//! A database on one machine: embedded, or behind a server in this process with a client on the loopback address.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::LazyLock;

use blockdb::{ConnectOptions, Db};
use blockdb_server::{Config, Server};
use tokio::runtime::{Builder, Runtime};

use super::{Change, Ending, FOLDER, Machine, Site, Way};
use crate::outcome::{Outcome, require};

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    Builder::new_multi_thread().worker_threads(2).enable_all().build().expect("threads can start")
});

pub struct Single {
    machine: Machine,
    way: Way,
    engine: Db,
    /// The server and its client.
    served: Option<(Server, Db)>,
}

impl Single {
    pub fn start(mut machine: Machine, way: Way) -> Outcome<Single> {
        let engine = machine.options().open(FOLDER)?;
        let mut single = Single { machine, way, engine, served: None };
        if way == Way::Server {
            let server = serve(&single.engine, Config::default())?;
            let client = ConnectOptions::new().connect(&format!("http://{}", server.address()))?;
            single.served = Some((server, client));
        }
        Ok(single)
    }

    /// Starts a server with `config`, and ends it again. Returns its health.
    pub fn serve_once(machine: &mut Machine, config: Config, ending: Ending) -> Outcome<String> {
        let server = serve(&machine.options().open(FOLDER)?, config)?;
        let health = health_of(&server);
        let is_cut = machine.cut(ending);
        let closed = RUNTIME.block_on(server.stop());
        if !is_cut {
            closed?;
        }
        health
    }

    fn close(&mut self) -> blockdb::Result<()> {
        let Some((server, client)) = self.served.take() else { return self.engine.close() };
        let closed = client.close();
        drop(client);
        RUNTIME.block_on(server.stop()).and(closed)
    }
}

impl Drop for Single {
    fn drop(&mut self) {
        // Nothing reads this disk again, so the process is killed, which is faster. Closing fails then.
        self.machine.disk.crash_at(self.machine.disk.ops());
        let _ = self.close();
    }
}

impl Site for Single {
    fn db(&self) -> Db {
        self.served.as_ref().map_or(&self.engine, |(_, client)| client).clone()
    }

    fn engine(&self) -> Db {
        self.engine.clone()
    }

    fn url(&self) -> Option<String> {
        self.served.as_ref().map(|(server, _)| format!("http://{}", server.address()))
    }

    fn machines(&self) -> Vec<Machine> {
        vec![self.machine.clone()]
    }

    fn leading(&self) -> usize {
        0
    }

    fn restart(&mut self, _: usize, ending: Ending, change: Change<'_>) -> Outcome {
        let is_cut = self.machine.cut(ending);
        let closed = self.close();
        if !is_cut {
            closed?;
        }
        change(&mut self.machine)?;
        // The end of this value makes its disk unusable.
        *self = Single::start(self.machine.snapshot(), self.way)?;
        Ok(())
    }

    fn work(&mut self) -> Outcome {
        self.engine.database().shard.run_expiry()?;
        self.run_jobs()
    }

    fn run_jobs(&mut self) -> Outcome {
        Ok(self.engine.run_background()?)
    }

    fn check_alarms(&mut self) -> Outcome {
        let Some((server, _)) = &self.served else { return Ok(()) };
        let answer = health_of(server)?;
        require!(answer.contains("\"alerts\""), "the server does not report its alerts: {answer}");
        require!(!answer.contains("integrity_failure"), "a false alarm of the server: {answer}");
        Ok(())
    }
}

fn serve(engine: &Db, mut config: Config) -> blockdb::Result<Server> {
    config.server.listen = "127.0.0.1:0".to_owned();
    config.server.shutdown_ms = 50;
    RUNTIME.block_on(Server::start(engine.clone(), config))
}

fn health_of(server: &Server) -> Outcome<String> {
    let mut stream = TcpStream::connect(server.address())?;
    stream
        .write_all(b"GET /health/ready HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}
