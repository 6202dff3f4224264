//! Upgrades a cluster that an earlier build has founded, one node after the other, while a client writes.

mod answers;
mod archive;
mod columns;
mod followers;
mod protections;

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use blockdb::{ConnectOptions, Db, doc};
use blockdb_server::node::cluster::{NodeAdminRequest, send_node_request};
use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::{clusters, ports, process, wait};

use crate::shell::Shell;
use crate::shell::cluster::Elections;
use archive::Archived;

/// Three nodes, of which some may run the earlier build.
struct Mixed {
    shell: Shell,
    /// The path of the earlier program.
    older: String,
    /// Whether this program knows archives. The nodes then share one.
    has_archive: bool,
    /// The addresses of the three nodes for clients, and then those for other nodes.
    ports: Vec<String>,
    nodes: Vec<Option<ServerProcess>>,
}

impl Mixed {
    /// Lets the earlier build found the cluster, with a collection in each of three groups.
    fn found() -> Mixed {
        clusters::run_alone();
        let older = std::env::var("BLOCKDB_OLDER").unwrap();
        let shell = Shell::new();
        let has_archive = shell.run(&format!("'{older}' archive --help")).status == 0;
        let ports: Vec<String> = (0..6).map(|_| ports::reserve_address()).collect();
        let mut mixed =
            Mixed { shell, older, has_archive, ports: ports.clone(), nodes: Vec::new() };
        for at in 0..3 {
            let addresses = format!("--listen {} --peer-listen {}", ports[at], ports[at + 3]);
            let mut command = mixed.serve(Command::new(&mixed.older), at);
            if at == 0 {
                mixed.shell.ok(&format!("'{}' --db node-0 cluster init {addresses}", mixed.older));
            } else {
                command.args(["--join", &ports[3]]).args(addresses.split(' '));
            }
            mixed.nodes.push(Some(ServerProcess::from_command(command)));
        }
        mixed.await_health();
        mixed.older("cluster add-groups 2");
        for (group, name) in ["events", "left", "right"].into_iter().enumerate() {
            mixed.older(&format!("create {name} --group {group}"));
        }
        mixed
    }

    /// Lets `program` serve the folder of a node. Earlier builds without an archive refuse its settings.
    fn serve(&self, program: Command, at: usize) -> Command {
        let mut command = self.shell.prepare(program);
        command.args(["--db", &format!("node-{at}"), "serve"]);
        command.envs([Elections::Long.variable()]);
        if self.has_archive {
            command.env("BLOCKDB_ARCHIVE_PLACE", self.shell.path("archive"));
            command.env("BLOCKDB_ARCHIVE_AFTER", "0s");
        }
        command
    }

    fn url(&self, at: usize) -> String {
        format!("http://{}", self.ports[at])
    }

    fn urls(&self) -> String {
        [0, 1, 2].map(|at| self.url(at)).join(",")
    }

    /// Runs the earlier command on the cluster.
    #[track_caller]
    fn older(&self, arguments: &str) -> String {
        self.shell.ok(&format!("'{}' --db {} {arguments}", self.older, self.urls()))
    }

    /// Whether the earlier build reads all that this one writes. No level was added after `import --time-field`.
    fn has_own_level(&self) -> bool {
        self.shell.ok(&format!("'{}' import --help", self.older)).contains("--time-field")
    }

    /// The problems that the node `at` lists.
    fn problems(&self, at: usize) -> String {
        send_node_request(&self.url(at), NodeAdminRequest::Status).unwrap().problems.join("\n")
    }

    /// Waits until the leader knows three voters and no problem except their versions.
    fn await_health(&self) {
        wait::until_ok("the cluster is healthy", || {
            let all =
                [0, 1, 2].map(|at| send_node_request(&self.url(at), NodeAdminRequest::Status));
            let is_healthy = all.iter().flatten().any(|status| {
                let votes = status.nodes.iter().filter(|node| node.role != "learner").count();
                let is_fine = status.problems.iter().all(|problem| problem.contains("version"));
                status.node == status.leader && votes == 3 && is_fine
            });
            if is_healthy { Ok(()) } else { Err(format!("{all:?}")) }
        });
    }

    /// Starts a node again with this build. It asks for leases, which earlier nodes neither grant nor wait for.
    fn upgrade(&mut self, at: usize) {
        assert!(self.nodes[at].take().unwrap().terminate().success());
        let mut command = self.serve(process::blockdb(), at);
        command.env("BLOCKDB_CLUSTER_READ_LEASES", "true");
        self.nodes[at] = Some(ServerProcess::from_command(command));
        self.await_health();
    }

    /// Lets each node lead group 0, and uses the cluster with the earlier command. `written` counts its records.
    fn use_with_each_leader(&self, written: &mut u64, archived: &mut Option<Archived>) {
        for leader in 1..=3 {
            self.older(&format!("cluster transfer-leader {leader}"));
            *written += 1;
            self.older(&format!("insert events --key e-{written} '{{}}'"));
            for at in 0..3 {
                let options = ConnectOptions::new().reads("linearizable".parse().unwrap());
                let events = options.connect(&self.url(at)).unwrap().collection("events");
                assert_eq!(events.count().unwrap(), *written);
            }
            archived.iter_mut().for_each(|archived| archived.hold_and_erase(self));
        }
        // The collection returns to its group, so that it passes all of them.
        for group in [1, 2, 0] {
            self.older(&format!("cluster move events --to {group}"));
        }
    }

    /// Imports a table with this build, and returns the notes.
    fn import(&self) -> String {
        self.shell.write("rows.csv", "text,amount\na,$1.50\n");
        let ran = self.shell.run(&format!("blockdb --db {} import rows rows.csv", self.url(0)));
        assert_eq!(ran.status, 0, "{ran:?}");
        ran.stderr
    }

    /// Checks that node 1, which runs this build, names what waits for node 3, and refuses only what that node cannot read.
    fn check_waiting(&self) {
        let is_named = || self.problems(0).contains("node 3 runs an earlier version");
        wait::until("the status names the earlier node", is_named);
        self.older("cluster transfer-leader 1");
        assert!(self.import().contains("cannot remember this import"));
        let ran =
            self.shell.run(&format!("blockdb --db {} configure events columns=n", self.urls()));
        match self.has_archive {
            true => assert_eq!(ran.status, 0, "{ran:?}"),
            false => assert!(ran.stderr.contains("node 3 runs an earlier version"), "{ran:?}"),
        }
    }

    /// Checks that leaders of both builds protect the same records, although they match words and types differently.
    fn check_holds_agree(&self, name: &str) {
        if !self.has_archive {
            return;
        }
        self.older(&format!("create {name} --group 0"));
        self.older(&format!(r#"insert {name} --key mail '{{"to": "ann.lee@example.org"}}'"#));
        self.older(&format!(r#"insert {name} --key number '{{"order": 4711}}'"#));
        self.older(&format!(r#"insert {name} --key amount '{{"n": "1,200.00"}}'"#));
        self.older(&format!(r#"insert {name} --key flag '{{"ok": "True"}}'"#));
        let filter = r#"{"$or": [{"$words": "lee@example.org"}, {"$words": "4711"}, {"n": {"$gt": 9}}, {"ok": true}]}"#;
        self.older(&format!("hold set {name} case --filter '{filter}'"));
        let mut lists = [3, 1].into_iter().map(|leader| {
            self.older(&format!("cluster transfer-leader {leader}"));
            let db = self.url(leader - 1);
            self.shell.ok(&format!("'{}' --db {db} --output json hold list {name}", self.older))
        });
        assert_eq!(lists.next(), lists.next());
    }

    /// Checks that the earlier program can neither join the upgraded cluster, nor return as node 3.
    fn check_refusals(&mut self) {
        let own = ports::reserve_address();
        let peer = ports::reserve_address();
        let addresses = format!("--listen {own} --peer-listen {peer}");
        let join =
            format!("'{}' --db node-3 serve --join {} {addresses}", self.older, self.ports[3]);
        let ran = self.shell.run(&join);
        assert!(ran.status != 0 && ran.stderr.contains("runs an earlier version"), "{ran:?}");
        // Builds without archives cannot open the folder any more.
        if self.has_archive {
            assert!(self.nodes[2].take().unwrap().terminate().success());
            let mut earlier = self.serve(Command::new(&self.older), 2);
            // Builds with `init` read the level of their cluster, and end by themselves.
            let knows_levels = self.shell.run(&format!("'{}' init --help", self.older)).status == 0;
            let mut returned = None;
            if knows_levels {
                let ended = earlier.output().unwrap();
                let is_explained = String::from_utf8_lossy(&ended.stderr).contains("was upgraded");
                assert!(!ended.status.success() && is_explained, "{ended:?}");
            } else {
                returned = Some(ServerProcess::spawn(earlier));
                let is_refused = || self.problems(0).contains("node 3 is refused");
                wait::until("the status names the refused node", is_refused);
            }
            self.shell.ok(&format!("blockdb --db {} insert left --key late '{{}}'", self.url(0)));
            if let Some(returned) = returned {
                returned.kill();
            }
            self.nodes[2] = Some(ServerProcess::from_command(self.serve(process::blockdb(), 2)));
            self.await_end_of_upgrade();
        }
    }

    fn await_end_of_upgrade(&self) {
        wait::until("no node lists a problem", || (0..3).all(|at| self.problems(at).is_empty()));
    }
}

impl Drop for Mixed {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.nodes.iter().flatten().for_each(|node| eprintln!("{}", node.log()));
        }
    }
}

/// Writes pairs of records to two groups until `is_over`. Returns the keys of the acknowledged transactions.
fn write_pairs(urls: &str, is_over: &AtomicBool) -> Vec<String> {
    let db = Db::connect(urls).unwrap();
    let write = |key: &String| {
        // The pause sets the rate of the workload.
        wait::let_time_pass(Duration::from_millis(20));
        let tx = db.begin(Default::default())?;
        for name in ["left", "right"] {
            tx.collection(name).insert((key.clone(), doc! {}))?;
        }
        tx.commit()
    };
    let keys = (0..).take_while(|_| !is_over.load(Ordering::Relaxed)).map(|n| format!("pair-{n}"));
    keys.filter(|key| write(key).is_ok()).collect()
}

#[test]
#[ignore = "`cargo xtask upgrade REVISION` builds the earlier program"]
fn nodes_of_an_earlier_build_and_of_this_one_run_in_one_cluster() {
    static IS_OVER: AtomicBool = AtomicBool::new(false);
    let mut mixed = Mixed::found();
    let mut written = 0;
    let mut archived = mixed.has_archive.then(|| Archived::fill(&mixed));
    let urls = mixed.urls();
    let writer = std::thread::spawn(move || write_pairs(&urls, &IS_OVER));
    for at in 0..3 {
        mixed.upgrade(at);
        mixed.use_with_each_leader(&mut written, &mut archived);
        // An earlier node restarts while others run this build.
        if at < 2 {
            mixed.nodes[2].take().unwrap().kill();
            mixed.nodes[2] =
                Some(ServerProcess::from_command(mixed.serve(Command::new(&mixed.older), 2)));
            mixed.await_health();
            if !mixed.has_own_level() {
                mixed.check_waiting();
            }
            mixed.check_holds_agree(&format!("held-{at}"));
            archived.iter_mut().for_each(Archived::add_segment);
        }
    }
    mixed.await_end_of_upgrade();
    wait::until("imports are remembered", || mixed.import().contains("was imported before"));
    IS_OVER.store(true, Ordering::Relaxed);
    let acknowledged = writer.join().unwrap();
    let db = Db::connect(&mixed.urls()).unwrap();
    // The hold keeps the record that only the earlier build matches, and gains the three others.
    wait::until("the hold protects all its records", || {
        !mixed.has_archive || db.collection("held-0").holds().unwrap()[0].records == Some(4)
    });
    let [left, right] = ["left", "right"].map(|name| {
        let records = db.collection(name).scan(..).all().unwrap();
        records.into_iter().map(|record| record.key).collect::<Vec<_>>()
    });
    assert_eq!(left, right);
    assert!(acknowledged.len() > 50 && acknowledged.iter().all(|key| left.contains(key)));
    archived.iter_mut().for_each(|archived| archived.check_at_end(&mixed));
    let report = db.verify(&Default::default(), &|_, _| {}).unwrap();
    assert!(report.is_clean(), "{:?}", report.faults);
    println!("{} transactions were acknowledged during the upgrade", acknowledged.len());
    if !mixed.has_own_level() {
        mixed.check_refusals();
    }
}

#[test]
#[ignore = "`cargo xtask upgrade REVISION` builds the earlier program"]
fn an_earlier_node_copies_an_archived_collection_whose_word_index_was_rebuilt() {
    let mut mixed = Mixed::found();
    if !mixed.has_archive {
        return;
    }
    Archived::fill(&mixed);
    mixed.older("index create letters words '$words(text)'");
    mixed.upgrade(0);
    mixed.older("cluster transfer-leader 1");
    // After another start, the manifest has the tables of the index.
    mixed.upgrade(0);
    mixed.older("cluster transfer-leader 1");
    let own = ports::reserve_address();
    let peer = ports::reserve_address();
    let mut join = mixed.serve(Command::new(&mixed.older), 3);
    join.args(["--join", &mixed.ports[3], "--listen", &own, "--peer-listen", &peer]);
    let joined = ServerProcess::from_command(join);
    let local = ConnectOptions::new().reads("local".parse().unwrap());
    let letters = local.connect(&joined.url).unwrap().collection("letters");
    wait::until("the earlier node finds the word", || {
        letters.find(doc! { "text": { "$words": "7" } }).unwrap().count().is_ok_and(|it| it == 1)
    });
}
