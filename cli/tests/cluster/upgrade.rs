//! Upgrades a cluster that version 0.3 has founded, one node after the other, while a client writes.
//! `BLOCKDB_OLDER` is the path of that *earlier build*.

mod archive;
mod backups;

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use blockdb::{Code, ConnectOptions, Db, doc};
use blockdb_server::node::cluster::{NodeAdminRequest, send_node_request};
use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::{clusters, ports, process, wait};

use crate::shell::cluster::ElectionTimeout;
use crate::shell::{CommandOutput, Shell};
use archive::ArchiveWorkload;

/// Three nodes, of which some may run the earlier build.
struct MixedVersionCluster {
    shell: Shell,
    /// The path of the earlier program.
    old_binary: String,
    /// The addresses of the three nodes for clients, and then those for other nodes.
    addresses: Vec<String>,
    nodes: Vec<Option<ServerProcess>>,
    /// The number of each node. A node that has to repeat its request to join skips a number.
    node_ids: Vec<u64>,
}

impl MixedVersionCluster {
    /// Lets the earlier build found the cluster, with a collection in each of three groups.
    fn bootstrap() -> MixedVersionCluster {
        clusters::lock_exclusive_cluster_run();
        let old_binary = std::env::var("BLOCKDB_OLDER").unwrap();
        let shell = Shell::new();
        let all_addresses: Vec<String> = (0..6).map(|_| ports::reserve_address()).collect();
        let mut cluster = MixedVersionCluster {
            shell,
            old_binary,
            addresses: all_addresses.clone(),
            nodes: Vec::new(),
            node_ids: Vec::new(),
        };
        for node_index in 0..3 {
            let addresses = format!(
                "--listen {} --peer-listen {}",
                all_addresses[node_index],
                all_addresses[node_index + 3]
            );
            let mut command = cluster.serve_command(Command::new(&cluster.old_binary), node_index);
            if node_index == 0 {
                cluster.shell.run_ok(&format!(
                    "'{}' --db node-0 cluster init {addresses}",
                    cluster.old_binary
                ));
            } else {
                command.args(["--join", &all_addresses[3]]).args(addresses.split(' '));
            }
            cluster.nodes.push(Some(ServerProcess::from_command(command)));
        }
        cluster.await_health();
        for node_index in 0..3 {
            let status = send_node_request(&cluster.url(node_index), NodeAdminRequest::Status);
            cluster.node_ids.push(status.unwrap().node);
        }
        cluster.run_old_binary("cluster add-groups 2");
        for (group, name) in ["events", "left", "right"].into_iter().enumerate() {
            cluster.run_old_binary(&format!("create {name} --group {group}"));
        }
        cluster
    }

    /// Lets `program` serve the folder of a node. All nodes share one archive, and one folder for backups.
    fn serve_command(&self, program: Command, node_index: usize) -> Command {
        let mut command = self.shell.with_folder_and_env(program);
        command.args(["--db", &format!("node-{node_index}"), "serve"]);
        command.envs([ElectionTimeout::Long.env_variable()]);
        command.env("BLOCKDB_ARCHIVE_PLACE", self.shell.path("archive"));
        command.env("BLOCKDB_ARCHIVE_AFTER", "0s");
        command.env("BLOCKDB_BACKUP_PLACE", self.shell.path("backup"));
        command
    }

    fn url(&self, node_index: usize) -> String {
        format!("http://{}", self.addresses[node_index])
    }

    fn urls(&self) -> String {
        [0, 1, 2].map(|node_index| self.url(node_index)).join(",")
    }

    /// Runs the earlier command on the cluster.
    #[track_caller]
    fn run_old_binary(&self, arguments: &str) -> String {
        self.shell.run_ok(&format!("'{}' --db {} {arguments}", self.old_binary, self.urls()))
    }

    /// The problems that the node `node_index` lists.
    fn problems(&self, node_index: usize) -> String {
        send_node_request(&self.url(node_index), NodeAdminRequest::Status)
            .unwrap()
            .problems
            .join("\n")
    }

    /// Waits until the leader knows three voters and no problem except their different versions.
    fn await_health(&self) {
        wait::until_ok("the cluster is healthy", || {
            let statuses = [0, 1, 2].map(|node_index| {
                send_node_request(&self.url(node_index), NodeAdminRequest::Status)
            });
            let is_healthy = statuses.iter().flatten().any(|status| {
                let voter_count = status.nodes.iter().filter(|node| node.role != "learner").count();
                let has_only_version_problems = status.problems.iter().all(|problem| {
                    problem.contains("different versions")
                        || problem.contains("the upgrade is not complete")
                });
                status.node == status.leader && voter_count == 3 && has_only_version_problems
            });
            if is_healthy { Ok(()) } else { Err(format!("{statuses:?}")) }
        });
    }

    /// Starts a node again with this build. It asks for leases, which the earlier nodes are not set up to grant.
    fn upgrade(&mut self, node_index: usize) {
        assert!(self.nodes[node_index].take().unwrap().terminate().success());
        let mut command = self.serve_command(process::blockdb_command(), node_index);
        command.env("BLOCKDB_CLUSTER_READ_LEASES", "true");
        self.nodes[node_index] = Some(ServerProcess::from_command(command));
        self.await_health();
    }

    /// Lets each node lead group 0, and uses the cluster with the earlier command. `written_count` counts its records.
    fn exercise_each_leader(
        &self,
        written_count: &mut u64,
        archive_workload: &mut ArchiveWorkload,
    ) {
        for leader in &self.node_ids {
            self.run_old_binary(&format!("cluster transfer-leader {leader}"));
            *written_count += 1;
            self.run_old_binary(&format!("insert events --key e-{written_count} '{{}}'"));
            for node_index in 0..3 {
                let options = ConnectOptions::new().reads("linearizable".parse().unwrap());
                let events = options.connect(&self.url(node_index)).unwrap().collection("events");
                assert_eq!(events.count().unwrap(), *written_count);
            }
            archive_workload.hold_and_erase(self);
        }
        // The collection returns to its group, so that it passes all of them.
        for group in [1, 2, 0] {
            let command = format!(
                "'{}' --db {} cluster move events --to {group}",
                self.old_binary,
                self.urls()
            );
            // A move first completes the previous one, and does not wait for an election in that one's source.
            let output = wait::until_ok("the groups of the move have leaders", || {
                let output = self.shell.run(&command);
                if output.stderr.contains("does not respond") { Err(output) } else { Ok(output) }
            });
            assert_eq!(output.status, 0, "{output:?}");
        }
    }

    /// Imports a table with this build, and returns the notes.
    fn import(&self) -> String {
        self.shell.write("rows.csv", "text,amount\na,$1.50\n");
        let output = self.shell.run(&format!("blockdb --db {} import rows rows.csv", self.url(0)));
        assert_eq!(output.status, 0, "{output:?}");
        output.stderr
    }

    /// Checks that leaders of both builds protect the same records.
    fn check_holds_agree(&self, name: &str) {
        self.run_old_binary(&format!("create {name} --group 0"));
        self.run_old_binary(&format!(
            r#"insert {name} --key mail '{{"to": "ann.lee@example.org"}}'"#
        ));
        self.run_old_binary(&format!(r#"insert {name} --key number '{{"order": 4711}}'"#));
        self.run_old_binary(&format!(r#"insert {name} --key amount '{{"n": "1,200.00"}}'"#));
        self.run_old_binary(&format!(r#"insert {name} --key flag '{{"ok": "True"}}'"#));
        let filter = r#"{"$or": [{"$words": "lee@example.org"}, {"$words": "4711"}, {"n": {"$gt": 9}}, {"ok": true}]}"#;
        self.run_old_binary(&format!("hold set {name} case --filter '{filter}'"));
        let mut hold_lists = [2, 0].into_iter().map(|node_index| {
            let leader = self.node_ids[node_index];
            self.run_old_binary(&format!("cluster transfer-leader {leader}"));
            let leader_url = self.url(node_index);
            self.shell.run_ok(&format!(
                "'{}' --db {leader_url} --output json hold list {name}",
                self.old_binary
            ))
        });
        assert_eq!(hold_lists.next(), hold_lists.next());
    }

    /// Lets node 0 lead, and gives the records of `name` a default. Nodes of 0.3 cannot read such a schema.
    fn add_default(&self, name: &str) -> CommandOutput {
        self.run_old_binary(&format!("cluster transfer-leader {}", self.node_ids[0]));
        self.shell.write("fee.json", r#"{"properties": {"fee": {"default": 5}}}"#);
        self.shell.run(&format!("blockdb --db {} schema set {name} fee.json", self.url(0)))
    }

    /// Lets `program` make an insert into group 1 and a list over two groups. Their request ids begin with `name`. Returns the
    /// output, which a repetition must have too.
    fn write_with_names(&self, program: &str, name: &str) -> [String; 2] {
        let insert = |collection: &str| {
            format!(r#"{{"op": "insert", "collection": "{collection}", "document": {{}}}}"#)
        };
        self.shell.write("named.json", format!("[{}, {}]", insert("paid"), insert("booked")));
        [("insert paid '{}'", "insert"), ("txn named.json", "list")].map(|(command, call)| {
            let options = format!("--db {} --output json", self.urls());
            self.shell.run_ok(&format!("{program} {options} {command} --request-id {name}-{call}"))
        })
    }

    fn await_end_of_upgrade(&self) {
        wait::until("no node lists a problem", || {
            (0..3).all(|node_index| self.problems(node_index).is_empty())
        });
    }
}

impl Drop for MixedVersionCluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.nodes.iter().flatten().for_each(|node| eprintln!("{}", node.log()));
        }
    }
}

/// Writes pairs of records to two groups until `should_stop`. Returns the keys of the acknowledged transactions.
fn write_pairs(urls: &str, should_stop: &AtomicBool) -> Vec<String> {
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
    let keys =
        (0..).take_while(|_| !should_stop.load(Ordering::Relaxed)).map(|n| format!("pair-{n}"));
    keys.filter(|key| write(key).is_ok()).collect()
}

#[test]
#[ignore = "`cargo xtask upgrade 1ef28edb0` builds the earlier program"]
fn nodes_of_an_earlier_build_and_of_this_one_run_in_one_cluster() {
    static SHOULD_STOP: AtomicBool = AtomicBool::new(false);
    let mut cluster = MixedVersionCluster::bootstrap();
    let mut written_count = 0;
    let mut archive_workload = ArchiveWorkload::populate(&cluster);
    let urls = cluster.urls();
    let writer = std::thread::spawn(move || write_pairs(&urls, &SHOULD_STOP));
    for node_index in 0..3 {
        cluster.upgrade(node_index);
        cluster.exercise_each_leader(&mut written_count, &mut archive_workload);
        // An earlier node restarts while others run this build.
        if node_index < 2 {
            cluster.nodes[2].take().unwrap().kill();
            cluster.nodes[2] = Some(ServerProcess::from_command(
                cluster.serve_command(Command::new(&cluster.old_binary), 2),
            ));
            cluster.await_health();
            cluster.check_holds_agree(&format!("held-{node_index}"));
            let refusal = cluster.add_default("held-0");
            assert!(refusal.status != 0 && refusal.stderr.contains("all nodes"), "{refusal:?}");
            archive_workload.add_segment();
        }
    }
    cluster.await_end_of_upgrade();
    wait::until("imports are remembered", || cluster.import().contains("was imported before"));
    wait::until("a default is accepted", || cluster.add_default("held-0").status == 0);
    assert_eq!(cluster.run_old_binary(r#"count held-0 '{"fee": 5}'"#).trim(), "4");
    SHOULD_STOP.store(true, Ordering::Relaxed);
    let acknowledged_keys = writer.join().unwrap();
    let db = Db::connect(&cluster.urls()).unwrap();
    assert_eq!(db.collection("held-0").holds().unwrap()[0].records, Some(4));
    let [left, right] = ["left", "right"].map(|name| {
        let records = db.collection(name).scan(..).all().unwrap();
        records.into_iter().map(|record| record.key).collect::<Vec<_>>()
    });
    assert_eq!(left, right);
    assert!(acknowledged_keys.len() > 50 && acknowledged_keys.iter().all(|key| left.contains(key)));
    archive_workload.check_at_end(&cluster);
    let report = db.verify(&Default::default(), &|_, _| {}).unwrap();
    assert!(report.is_clean(), "{:?}", report.faults);
    println!("{} transactions were acknowledged during the upgrade", acknowledged_keys.len());
}

#[test]
#[ignore = "`cargo xtask upgrade 1ef28edb0` builds the earlier program"]
fn request_ids_of_the_earlier_build_count_and_names_last_once_all_nodes_are_upgraded() {
    let mut cluster = MixedVersionCluster::bootstrap();
    cluster.run_old_binary("create paid --group 1");
    cluster.run_old_binary("create booked --group 2");
    let old_program = format!("'{}'", cluster.old_binary);
    let db = Db::connect(&cluster.urls()).unwrap();
    let has_names = || match db.collection("_requests").count() {
        Err(error) if error.code() == Code::CollectionNotFound => false,
        count => count.unwrap() > 0,
    };
    let mut outputs = vec![("before".to_owned(), cluster.write_with_names(&old_program, "before"))];
    for node_index in 0..2 {
        cluster.upgrade(node_index);
        cluster.run_old_binary(&format!("cluster transfer-leader {}", cluster.node_ids[0]));
        let name = format!("during-{node_index}");
        outputs.push((name.clone(), cluster.write_with_names("blockdb", &name)));
        assert!(!has_names());
    }
    cluster.upgrade(2);
    cluster.await_end_of_upgrade();
    wait::until("names are records", || {
        let name = format!("after-{}", outputs.len());
        outputs.push((name.clone(), cluster.write_with_names(&old_program, &name)));
        has_names()
    });
    for (name, first_output) in &outputs {
        for program in ["blockdb", old_program.as_str()] {
            assert_eq!(&cluster.write_with_names(program, name), first_output, "{name}");
        }
    }
    let counts = ["paid", "booked"].map(|name| db.collection(name).count().unwrap() as usize);
    assert_eq!(counts, [2 * outputs.len(), outputs.len()]);
}

#[test]
#[ignore = "`cargo xtask upgrade 1ef28edb0` builds the earlier program"]
fn request_ids_of_the_earlier_build_outlast_a_restore_of_the_upgraded_folder() {
    let shell = Shell::new();
    let old_program = format!("'{}' --db shop", std::env::var("BLOCKDB_OLDER").unwrap());
    shell.run_ok(&format!("{old_program} create paid --revisions"));
    shell.write("named.json", r#"[{"op": "insert", "collection": "paid", "document": {"n": 3}}]"#);
    let write_with_names = |program: &str| {
        let commands = [r#"insert paid '{"n": 1}'"#, r#"put paid a '{"n": 2}'"#, "txn named.json"];
        let outputs = commands.iter().enumerate().map(|(number, command)| {
            shell.run_ok(&format!("{program} --output json {command} --request-id call-{number}"))
        });
        outputs.collect::<Vec<_>>()
    };
    let first_outputs = write_with_names(&old_program);
    shell.run_ok("blockdb --db shop insert paid '{}'");
    shell.run_ok("blockdb --db shop backup copy");
    shell.run_ok("blockdb --db restored restore copy");
    assert_eq!(write_with_names("blockdb --db restored"), first_outputs);
    assert_eq!(shell.run_ok("blockdb --db restored count paid").trim(), "4");
}

#[test]
#[ignore = "`cargo xtask upgrade 1ef28edb0` builds the earlier program"]
fn an_earlier_node_joins_an_upgraded_leader_and_copies_an_archived_collection() {
    let mut cluster = MixedVersionCluster::bootstrap();
    ArchiveWorkload::populate(&cluster);
    cluster.run_old_binary("index create letters words '$words(text)'");
    cluster.upgrade(0);
    cluster.run_old_binary("cluster transfer-leader 1");
    // After another start, the manifest has the tables of the index.
    cluster.upgrade(0);
    cluster.run_old_binary("cluster transfer-leader 1");
    let client_address = ports::reserve_address();
    let peer_address = ports::reserve_address();
    let mut join = cluster.serve_command(Command::new(&cluster.old_binary), 3);
    join.args([
        "--join",
        &cluster.addresses[3],
        "--listen",
        &client_address,
        "--peer-listen",
        &peer_address,
    ]);
    let joined_server = ServerProcess::from_command(join);
    let local_read_options = ConnectOptions::new().reads("local".parse().unwrap());
    let letters = local_read_options.connect(&joined_server.url).unwrap().collection("letters");
    wait::until("the earlier node finds the word", || {
        letters.find(doc! { "text": { "$words": "7" } }).unwrap().count().is_ok_and(|it| it == 1)
    });
}
