//! A server from `init` in the folder `shop`, whose recovery folder is `safe`.

use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::{ports, wait};

use super::Shell;

/// Settings with which alerts and checkpoints come soon, and a small disk raises no alert.
pub const FAST_SETTINGS: &str = "[alerts]\ndisk_free_bytes_min = 1\n[health]\ninterval_ms = 200\n[publish]\ninterval_ms = 200\n";

/// Moves the recovery folder away. The clients keep their tokens there too, so these outlast the server's folder.
pub const KEEP_KEYS_AND_TOKENS: &str =
    "mv shop/recovery safe && cp -r shop/tokens shop/auditor safe";

/// The folder of a server that `blockdb init` has set up with TLS, tokens, encryption and backups.
pub struct ProtectedServer {
    pub shell: Shell,
    /// The port for clients. The next one is reserved too.
    pub port: u16,
}

impl ProtectedServer {
    /// Runs `init` with these further `options`.
    pub fn run_init(shell: Shell, options: &str) -> ProtectedServer {
        shell.run_ok(&format!("blockdb init shop {options} && {KEEP_KEYS_AND_TOKENS}"));
        ProtectedServer::from_existing(shell)
    }

    /// Gives an existing folder a free port.
    pub fn from_existing(shell: Shell) -> ProtectedServer {
        let protected = ProtectedServer { shell, port: ports::reserve_with_offsets(&[0, 1]) };
        protected.configure_reserved_port("shop");
        protected
    }

    /// Lets the server in `folder` listen on [`ProtectedServer::port`].
    pub fn configure_reserved_port(&self, folder: &str) {
        self.append_settings(
            folder,
            &format!("{FAST_SETTINGS}[server]\nlisten = \"127.0.0.1:{}\"\n", self.port),
        );
    }

    /// Appends to the settings of the server in `folder`.
    pub fn append_settings(&self, folder: &str, settings: &str) {
        self.shell.write("more", settings);
        self.shell.run_ok(&format!("cat more >> {folder}/blockdb.toml"));
    }

    /// Runs `blockdb serve` with these `arguments`.
    pub fn serve(&self, arguments: &str) -> ServerProcess {
        ServerProcess::from_command(self.shell.blockdb_command(&format!("serve {arguments}")))
    }

    /// The command line of a client of the server on `port`. `token` is `app`, `operator`, `auditor` or `admin`.
    pub fn client_command(&self, port: u16, token: &str, arguments: &str) -> String {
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
    pub fn run_ok_as(&self, token: &str, arguments: &str) -> String {
        self.shell.run_ok(&self.client_command(self.port, token, arguments))
    }

    /// Repeats a command line until it succeeds, and returns its output.
    pub fn retry_until_ok(&self, line: &str) -> String {
        wait::until_ok(line, || {
            let output = self.shell.run(line);
            if output.status == 0 { Ok(output.stdout) } else { Err(output) }
        })
    }
}
