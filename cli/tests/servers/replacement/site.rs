//! What an operator has: the server `shop` from `init`, its recovery folder `safe`, and the destination of its backups.

use std::collections::BTreeSet;

use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::wait;

use super::bucket::Bucket;
use crate::shell::protected_server::{KEEP_KEYS_AND_TOKENS, ProtectedServer};
use crate::shell::{CommandOutput, Shell, parse_json_lines};

pub const BACK_UP_NOW: &str = "blockdb --db shop backup --now";
pub const ACCESS_KEY: &str = "operator";
pub const SECRET_KEY: &str = "secret-of-tests";

type Variables = Vec<(&'static str, String)>;

/// The keys of the records in the collection `orders`.
pub type Keys = BTreeSet<String>;

pub fn keys<const COUNT: usize>(keys: [&str; COUNT]) -> Keys {
    keys.map(str::to_owned).into()
}

pub struct Site {
    pub protected: ProtectedServer,
    /// The first address of the backups.
    pub address: String,
    pub bucket: Option<Bucket>,
    variables: Variables,
}

impl Site {
    /// A site with backups in the folder `share`.
    pub fn with_folder() -> Site {
        Site::new("share", None, Vec::new())
    }

    /// A site with backups in a bucket. Its credentials cover only `prefix`, which is empty or ends with a slash.
    pub fn with_bucket(prefix: &'static str) -> Site {
        let bucket = Bucket::start(prefix);
        let variables = aws_variables(&bucket.endpoint);
        Site::new(format!("s3://b/{prefix}").trim_end_matches('/'), Some(bucket), variables)
    }

    /// A site with backups in the bucket `address` of the service at `endpoint`, which accepts [`ACCESS_KEY`] and [`SECRET_KEY`].
    pub fn with_service(endpoint: &str, address: &str) -> Site {
        Site::new(address, None, aws_variables(endpoint))
    }

    fn new(address: &str, bucket: Option<Bucket>, variables: Variables) -> Site {
        let shell = Shell::new();
        shell.run_ok(&format!(
            "{}blockdb init shop --backup {address} && {KEEP_KEYS_AND_TOKENS}",
            exports(&variables)
        ));
        let protected = ProtectedServer::from_existing(shell);
        let site = Site { protected, address: address.to_owned(), bucket, variables };
        site.run_ok("blockdb --db shop create orders");
        site
    }

    pub fn run(&self, line: &str) -> CommandOutput {
        self.protected.shell.run(&format!("{}{line}", exports(&self.variables)))
    }

    /// Runs a command line that must succeed. Returns both of its outputs.
    pub fn run_ok(&self, line: &str) -> String {
        let output = self.run(line);
        assert_eq!(output.status, 0, "{line}: {output:?}");
        output.stdout + &output.stderr
    }

    /// Runs a command line that must fail and name `cause`. Returns its error.
    pub fn run_refused(&self, line: &str, cause: &str) -> String {
        let output = self.run(line);
        assert!(output.status != 0 && output.stderr.contains(cause), "{line}: {output:?}");
        output.stderr
    }

    /// Starts the server in `folder`, and waits until it is ready.
    pub fn serve(&self, folder: &str) -> ServerProcess {
        let mut command = self.protected.shell.blockdb_command(&format!("serve {folder}"));
        command.envs(self.variables.iter().cloned());
        let server = ServerProcess::from_command(command);
        wait::until_ok("the server is ready", || {
            let output = self.run(&format!("blockdb --db {folder} health"));
            if output.status == 0 { Ok(()) } else { Err(output) }
        });
        server
    }

    /// Inserts a record into the database in `shop`, and returns its commit time.
    pub fn insert(&self, key: &str) -> String {
        commit_time(&self.run_ok(&format!("blockdb --db shop insert orders --key {key} '{{}}'")))
    }

    /// Starts the server in `shop`, makes a backup, and stops it.
    pub fn serve_and_back_up(&self) {
        let server = self.serve("shop");
        self.run_ok(BACK_UP_NOW);
        assert!(server.terminate().success());
    }

    /// Follows the advice with which the running server refuses a backup for this `cause`, and makes one.
    pub fn take_over(&self, cause: &str) {
        let refusal = self.run_refused(BACK_UP_NOW, cause);
        let advice = refusal.split_once("set backup.take_over = \"").expect(&refusal).1;
        let value = advice.split_once('"').unwrap().0;
        self.protected.append_settings("shop", &format!("[backup]\ntake_over = {value:?}\n"));
        self.run_ok(BACK_UP_NOW);
    }

    /// Copies the backups of the stopped server to another disk or service, and shuts the old one down.
    pub fn move_destination(&mut self) {
        let Some(old) = &self.bucket else {
            self.run_ok("cp -a share new-disk && rm -r share && mv new-disk share");
            return;
        };
        let new = old.start_copy();
        self.run_ok(&format!(
            "sed 's,{},{},' shop/blockdb.toml > edited && cp edited shop/blockdb.toml",
            old.endpoint, new.endpoint
        ));
        self.variables = aws_variables(&new.endpoint);
        self.bucket = Some(new);
    }

    /// The command line of the drill.
    pub fn drill_command(&self) -> String {
        format!("blockdb backup --verify {} --recovery safe", self.address)
    }

    /// The command line of a restore from the first address into `folder`.
    pub fn restore_command(&self, folder: &str, options: &str) -> String {
        format!("blockdb --db {folder} restore {} --recovery safe {options}", self.address)
    }

    /// Moves the stopped server to a new CA in `folder`, with the three steps of the manual.
    pub fn change_authority(&self, folder: &str) {
        self.run_ok(&format!(
            "blockdb certs {folder} && cat {folder}/ca.crt >> shop/certs/ca.crt && \
             blockdb certs shop --renew --authority {folder} && cp {folder}/ca.crt shop/certs/ca.crt"
        ));
    }

    /// The keys that `blockdb` exports. `command` is the beginning of its command line.
    pub fn exported_keys(&self, command: &str) -> Keys {
        let lines = self.protected.shell.run_ok(&format!("{command} export orders"));
        parse_json_lines(&lines).iter().map(|it| it["key"].as_str().unwrap().to_owned()).collect()
    }

    /// The keys that a trial restore from the first address has.
    pub fn restored_keys(&self) -> Keys {
        self.run_ok(&format!("rm -rf trial && {}", self.restore_command("trial", "")));
        self.exported_keys("BLOCKDB_MASTER_KEY=safe/master.key blockdb --db trial")
    }
}

fn aws_variables(endpoint: &str) -> Variables {
    vec![
        ("AWS_ENDPOINT_URL", endpoint.to_owned()),
        ("AWS_ENDPOINT_URL_S3", endpoint.to_owned()),
        ("AWS_ACCESS_KEY_ID", ACCESS_KEY.to_owned()),
        ("AWS_SECRET_ACCESS_KEY", SECRET_KEY.to_owned()),
    ]
}

fn exports(variables: &[(&str, String)]) -> String {
    let commands = variables.iter().map(|(name, value)| format!("export {name}={value}; "));
    commands.collect::<Vec<_>>().concat()
}

/// The commit time in the output of `insert`.
pub fn commit_time(output: &str) -> String {
    output.split('\t').nth(3).expect(output).to_owned()
}
