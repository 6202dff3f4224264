//! A PostgreSQL server in a new folder. It only listens on a socket in this folder.

use std::os::unix::fs::{MetadataExt, chown};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use postgres::{Client, NoTls};

use crate::site::{command, printed};

/// The programs of Debian's package. `BLOCKDB_TEST_POSTGRES` names another folder.
const PROGRAMS: &str = "/usr/lib/postgresql/15/bin";
/// The user `nobody`. PostgreSQL does not run as root.
const NOBODY: u32 = 65534;

pub struct Server {
    folder: tempfile::TempDir,
    is_root: bool,
}

impl Server {
    pub fn start() -> Server {
        let folder = tempfile::tempdir().unwrap();
        let is_root = folder.path().metadata().unwrap().uid() == 0;
        if is_root {
            chown(folder.path(), Some(NOBODY), Some(NOBODY)).unwrap();
        }
        let options = format!("-h '' -k '{}' -F -c jit=off", folder.path().display());
        let server = Server { folder, is_root };
        // This locale orders texts by their bytes, and knows the cases of all letters.
        let settings = ["--no-sync", "--locale=C.UTF-8", "--auth=trust", "--username=oracle"];
        printed(server.program("initdb").args(settings));
        printed(server.program("pg_ctl").args(["start", "--log=log", "-o", &options]));
        server
    }

    fn program(&self, name: &str) -> Command {
        let programs =
            std::env::var_os("BLOCKDB_TEST_POSTGRES").map_or(PROGRAMS.into(), PathBuf::from);
        let mut program = command(programs.join(name), self.folder.path());
        if self.is_root {
            program.uid(NOBODY).gid(NOBODY);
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

impl Drop for Server {
    fn drop(&mut self) {
        // The server may not have started.
        let _ = self.program("pg_ctl").args(["stop", "--mode=immediate"]).output();
    }
}
