//! A server from `init` in the folder `shop`, whose recovery folder is `safe`.

use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::{ports, wait};

use super::Shell;

/// Settings with which alerts and checkpoints come soon, and a small disk raises no alert.
pub const QUICK: &str = "[alerts]\ndisk_free_bytes_min = 1\n[health]\ninterval_ms = 200\n[publish]\ninterval_ms = 200\n";

pub struct Guarded {
    pub shell: Shell,
    /// The port for clients. The next one is reserved too.
    pub port: u16,
}

impl Guarded {
    /// Runs `init` with these further `options`.
    pub fn init(shell: Shell, options: &str) -> Guarded {
        shell.ok(&format!("blockdb init shop {options} && mv shop/recovery safe"));
        Guarded::of(shell)
    }

    /// Gives an existing folder a free port.
    pub fn of(shell: Shell) -> Guarded {
        let guarded = Guarded { shell, port: ports::reserve_with_offsets(&[0, 1]) };
        guarded.use_own_port("shop");
        guarded
    }

    /// Lets the server in `folder` listen on [`Guarded::port`].
    pub fn use_own_port(&self, folder: &str) {
        self.append(folder, &format!("{QUICK}[server]\nlisten = \"127.0.0.1:{}\"\n", self.port));
    }

    /// Appends to the settings of the server in `folder`.
    pub fn append(&self, folder: &str, settings: &str) {
        self.shell.write("more", settings);
        self.shell.ok(&format!("cat more >> {folder}/blockdb.toml"));
    }

    /// Runs `blockdb serve` with these `arguments`.
    pub fn serve(&self, arguments: &str) -> ServerProcess {
        ServerProcess::from_command(self.shell.blockdb(&format!("serve {arguments}")))
    }

    /// The command line of a client of the server on `port`. `token` is `app`, `operator`, `auditor` or `admin`.
    pub fn client(&self, port: u16, token: &str, arguments: &str) -> String {
        let folder = match token {
            "admin" => "safe",
            "auditor" => "safe/auditor",
            _ => "safe/tokens",
        };
        format!(
            "blockdb --db https://127.0.0.1:{port} --ca safe/ca.crt --token-file {folder}/{token}.token {arguments}"
        )
    }

    /// Runs a command of a client, which must succeed.
    pub fn ok(&self, token: &str, arguments: &str) -> String {
        self.shell.ok(&self.client(self.port, token, arguments))
    }

    /// Repeats a command line until it succeeds, and returns its output.
    pub fn until_ok(&self, line: &str) -> String {
        wait::until_ok(line, || {
            let ran = self.shell.run(line);
            if ran.status == 0 { Ok(ran.stdout) } else { Err(ran) }
        })
    }
}
