//! Measured processes, which end together with the program.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use crate::command::ChildGuard;

const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);

/// A running server.
pub struct ServerProcess {
    child: ChildGuard,
    address: String,
    /// The metric that counts the seconds in which the server synced its log.
    sync_seconds_metric: &'static str,
}

/// The resources that a process has used.
#[derive(Clone, Copy, Default)]
pub struct ResourceUsage {
    /// Processor time in microseconds.
    pub processor_us: f64,
    /// Time of log syncs in microseconds.
    pub log_sync_us: f64,
    /// Syncs of the log. 0 for etcd.
    pub log_sync_count: f64,
    /// Bytes written to the disk.
    pub disk_bytes: f64,
    /// Requests of clients. 0 for etcd.
    pub requests: f64,
}

impl ServerProcess {
    /// Starts a server that listens on `address`.
    pub fn start(
        command: &mut Command,
        address: &str,
        sync_seconds_metric: &'static str,
    ) -> Result<ServerProcess> {
        Ok(ServerProcess {
            child: ChildGuard(command.spawn()?),
            address: address.to_owned(),
            sync_seconds_metric,
        })
    }

    /// Reads `/metrics`. The server may still be starting.
    fn metrics(&self) -> Result<String> {
        let started = Instant::now();
        let mut stream = loop {
            match TcpStream::connect(&self.address) {
                Err(_) if started.elapsed() < STARTUP_TIMEOUT => {
                    std::thread::sleep(Duration::from_millis(100));
                }
                connected => break connected?,
            }
        };
        // In this version, servers send the text in one piece and then close the connection.
        write!(stream, "GET /metrics HTTP/1.0\r\n\r\n")?;
        let mut text = String::new();
        stream.read_to_string(&mut text)?;
        Ok(text)
    }

    /// Waits until this node of BlockDB has a lease for reads.
    pub fn wait_for_lease(&self) -> Result<()> {
        let started = Instant::now();
        while !self.metrics()?.lines().any(|line| line == "blockdb_cluster_lease 1.0") {
            anyhow::ensure!(
                started.elapsed() < STARTUP_TIMEOUT,
                "the node {} gets no lease",
                self.address
            );
            std::thread::sleep(Duration::from_millis(100));
        }
        Ok(())
    }

    /// Reads one of the files in which Linux describes the process.
    fn read_proc_file(&self, name: &str) -> Result<String> {
        Ok(std::fs::read_to_string(format!("/proc/{}/{name}", self.child.0.id()))?)
    }

    /// Returns the size of the memory that the process occupies.
    pub fn resident_bytes(&self) -> Result<f64> {
        let status = self.read_proc_file("status")?;
        let size = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.strip_suffix("kB"));
        Ok(size.context("VmRSS in /proc/PID/status")?.trim().parse::<f64>()? * 1024.0)
    }

    /// Returns the processor time since the start of the process. Unlike [`ServerProcess::resource_usage`], it causes no work in the process.
    pub fn cpu_time_us(&self) -> Result<f64> {
        let stat = self.read_proc_file("stat")?;
        // The program name, in brackets, may contain spaces.
        let fields: Vec<&str> = stat.rsplit(") ").next().unwrap_or_default().split(' ').collect();
        let ticks = |index: usize| fields.get(index).and_then(|ticks| ticks.parse::<f64>().ok());
        let ticks = ticks(11).zip(ticks(12)).context("the times in /proc/PID/stat")?;
        // Linux counts these times in hundredths of a second on all common machines.
        Ok((ticks.0 + ticks.1) * 10_000.0)
    }

    /// Returns the resources used since the start of the process.
    pub fn resource_usage(&self) -> Result<ResourceUsage> {
        let processor_us = self.cpu_time_us()?;
        let io = self.read_proc_file("io")?;
        let written = io.lines().find_map(|line| line.strip_prefix("write_bytes: "));
        let disk_bytes = written.context("write_bytes in /proc/PID/io")?.parse()?;
        let metrics = self.metrics()?;
        // A metric has a line for each group, or for each kind of request.
        let values = |name: &str| {
            let lines = metrics.lines().filter(|line| line.starts_with(name));
            let texts = lines.map(|line| line.rsplit(' ').next().unwrap_or_default());
            texts.map(str::parse::<f64>).collect::<Result<Vec<f64>, _>>()
        };
        let sync_seconds = values(self.sync_seconds_metric.trim_end())?;
        anyhow::ensure!(
            !sync_seconds.is_empty(),
            "the server does not report the time of log syncs"
        );
        let log_sync_us = sync_seconds.iter().sum::<f64>() * 1e6;
        let requests = values("blockdb_requests_total")?.iter().sum::<f64>();
        let syncs = values("blockdb_log_syncs_total")?.iter().sum::<f64>();
        Ok(ResourceUsage { processor_us, log_sync_us, log_sync_count: syncs, disk_bytes, requests })
    }
}
