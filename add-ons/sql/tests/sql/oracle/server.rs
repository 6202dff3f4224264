//! A PostgreSQL server in a new folder. It only listens on a socket in this folder.

use std::os::unix::fs::{MetadataExt, chown};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use postgres::{Client, NoTls};

use crate::fixture::{isolated_command, run_for_stdout};

/// The programs of Debian's package. `BLOCKDB_TEST_POSTGRES` names another folder.
const DEFAULT_BIN_DIR: &str = "/usr/lib/postgresql/15/bin";
/// The user `nobody`. PostgreSQL does not run as root.
const NOBODY_UID: u32 = 65534;

pub struct PostgresServer {
    folder: tempfile::TempDir,
    is_root: bool,
}

impl PostgresServer {
    pub fn start() -> PostgresServer {
        let folder = tempfile::tempdir().unwrap();
        let is_root = folder.path().metadata().unwrap().uid() == 0;
        if is_root {
            chown(folder.path(), Some(NOBODY_UID), Some(NOBODY_UID)).unwrap();
        }
        let options = format!("-h '' -k '{}' -F -c jit=off", folder.path().display());
        let server = PostgresServer { folder, is_root };
        // This locale orders texts by their bytes, and knows the cases of all letters.
        let settings = ["--no-sync", "--locale=C.UTF-8", "--auth=trust", "--username=oracle"];
        run_for_stdout(server.command("initdb").args(settings));
        run_for_stdout(server.command("pg_ctl").args(["start", "--log=log", "-o", &options]));
        server
    }

    fn command(&self, name: &str) -> Command {
        let bin_dir =
            std::env::var_os("BLOCKDB_TEST_POSTGRES").map_or(DEFAULT_BIN_DIR.into(), PathBuf::from);
        let mut program = isolated_command(bin_dir.join(name), self.folder.path());
        if self.is_root {
            program.uid(NOBODY_UID).gid(NOBODY_UID);
        }
        program.arg("--pgdata=data");
        program
    }

    pub fn connect(&self) -> Client {
        let mut config = Client::configure();
        config
            .host_path(self.folder.path())
            .user("oracle")
            .dbname("postgres")
            .connect(NoTls)
            .unwrap()
    }
}

impl Drop for PostgresServer {
    fn drop(&mut self) {
        // The server may not have started.
        let _ = self.command("pg_ctl").args(["stop", "--mode=immediate"]).output();
    }
}
