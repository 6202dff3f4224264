//! A cluster with several groups sends its backups to a bucket, and a new cluster restores them with their groups.

#![allow(clippy::disallowed_methods, clippy::unwrap_used)] // This test uses real processes and clocks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex};

use blockdb::proof::VerifierKeys;
use blockdb::{Code, CollectionOptions, ConnectOptions, Db, EraseOptions, MasterKey, doc};
use blockdb_server::node::cluster::{GroupAdminRequest, GroupsResponse, send_group_request};
use blockdb_storage::ObjectStorage;
use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::{clusters, ports, wait};

use crate::moto::{Moto, ProxyFault, proxy};
use crate::shell::cluster::Elections;
use crate::shell::{Ran, Shell};
use crate::storage_faults::environment;

const PLACE: &str = "s3://plain/shop";

/// Decides which request to the bucket gets no answer.
#[derive(Default)]
struct Trap {
    wanted: Option<(Wanted, Sender<()>)>,
    /// The number of such requests of each node so far.
    seen: BTreeMap<u64, u32>,
    /// The node and the path of the request.
    caught: Option<(u64, String)>,
}

/// The request that a trap waits for.
#[derive(Clone, Copy)]
struct Wanted {
    nodes: &'static [u64],
    method: &'static str,
    /// A part of its path.
    folder: &'static str,
    /// How many such requests of its node come before it.
    after: u32,
}

impl Trap {
    fn new(wanted: Wanted, notify: Sender<()>) -> Trap {
        Trap { wanted: Some((wanted, notify)), ..Trap::default() }
    }

    /// Returns the fault of a request. Only parts are stored in spite of it.
    fn fault(&mut self, node: u64, method: &str, path: &str) -> Option<ProxyFault> {
        let wanted = self.wanted.as_ref()?.0;
        if !wanted.nodes.contains(&node) || method != wanted.method || !path.contains(wanted.folder)
        {
            return None;
        }
        let seen = self.seen.entry(node).or_default();
        *seen += 1;
        let (_, held) = self.wanted.take_if(|_| *seen > wanted.after)?;
        self.caught = Some((node, path.to_owned()));
        Some(ProxyFault::Held { is_carried_out: path.contains("/parts/"), held })
    }
}

/// The machines of a cluster, and the commands on them. Only node 1 has the settings of the backups.
struct Site<'a> {
    running: BTreeMap<u64, ServerProcess>,
    shell: Shell,
    moto: &'a Moto,
    /// The address at which each node reaches the bucket.
    endpoints: &'a [String],
    master_key: &'a str,
    /// The addresses of the three nodes for clients, and then those for nodes.
    addresses: Vec<String>,
    take_over: String,
}

impl<'a> Site<'a> {
    fn new(moto: &'a Moto, endpoints: &'a [String], master_key: &'a str) -> Self {
        clusters::run_alone();
        let running = BTreeMap::new();
        let shell = Shell::new();
        let addresses = (0..6).map(|_| ports::reserve_address()).collect();
        (1..=3).for_each(|node| std::fs::create_dir(shell.path(&format!("n{node}"))).unwrap());
        Site { running, shell, moto, endpoints, master_key, addresses, take_over: String::new() }
    }

    fn url(&self) -> String {
        format!("http://{}", self.addresses[0])
    }

    fn variables(&self, node: u64) -> Vec<(&'static str, &str)> {
        let storage = environment(&self.moto.options, &self.endpoints[node as usize - 1]);
        storage.into_iter().chain([("BLOCKDB_MASTER_KEY", self.master_key)]).collect()
    }

    fn run(&self, db: &str, arguments: &str) -> Ran {
        let mut command = self.shell.blockdb(&format!("--db {db} {arguments}"));
        let output = command.envs(self.variables(1)).output().unwrap();
        let [stdout, stderr] =
            [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
        Ran { status: output.status.code().unwrap(), stdout, stderr }
    }

    #[track_caller]
    fn ok(&self, db: &str, arguments: &str) -> Ran {
        let ran = self.run(db, arguments);
        assert_eq!(ran.status, 0, "{arguments}: {ran:?}");
        ran
    }

    /// Makes the database in `n1/data` the first node.
    fn found(&mut self) {
        let own = &self.addresses[0];
        let peer = &self.addresses[3];
        self.ok("n1/data", &format!("cluster init --listen {own} --peer-listen {peer}"));
        self.start(1);
    }

    fn start(&mut self, node: u64) {
        let at = node as usize - 1;
        let mut arguments = vec!["--listen", self.addresses[at].as_str()];
        let mut variables = self.variables(node);
        variables.push(Elections::Long.variable());
        if node == 1 {
            variables.push(("BLOCKDB_BACKUP_PLACE", PLACE));
            variables.push(("BLOCKDB_BACKUP_TAKE_OVER", &self.take_over));
        } else if !self.shell.path(&format!("n{node}/data")).exists() {
            arguments.extend([
                "--join",
                &self.addresses[3],
                "--peer-listen",
                &self.addresses[at + 3],
            ]);
        }
        let server = ServerProcess::start_with_env(
            &self.shell.path(&format!("n{node}")),
            &arguments,
            &variables,
        );
        self.running.insert(node, server);
    }

    fn restart(&mut self, node: u64) {
        self.running.remove(&node).unwrap().kill();
        self.start(node);
    }

    /// Waits until the state of the groups is as wanted.
    #[track_caller]
    fn await_groups(&self, is_wanted: impl Fn(&GroupsResponse) -> bool) {
        wait::until_ok("the groups are as wanted", || {
            match send_group_request(
                &self.url(),
                &GroupAdminRequest::Show(None),
                &ConnectOptions::new(),
            ) {
                Ok(status) if is_wanted(&status) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    }

    fn back_up(&self) -> blockdb::BackupReport {
        wait::until_ok("a backup succeeds", || Db::connect(&self.url())?.backup(""))
    }
}

impl Drop for Site<'_> {
    fn drop(&mut self) {
        for (node, server) in self.running.iter().filter(|_| std::thread::panicking()) {
            eprintln!("node {node}:\n{}", server.log());
        }
    }
}

fn is_whole(status: &GroupsResponse) -> bool {
    status.groups.iter().all(|group| group.is_complete) && status.places.is_empty()
}

/// The number of records in the collections `a`, `b` and `c`, which are in the groups 0, 1 and 2 at first.
fn counts(db: &Db) -> [u64; 3] {
    ["a", "b", "c"]
        .map(|name| wait::until_ok("the collection is available", || db.collection(name).count()))
}

fn erase(db: &Db, name: &str, key: &str) {
    let options = EraseOptions { reason: "a request".into(), ..EraseOptions::default() };
    db.collection(name).erase(&[key], &options).unwrap();
}

/// Adds records and makes backups, until one of `nodes` stores an object in `folder`. Kills this node meanwhile, and starts it
/// again. Returns the path of the object.
fn kill_sender(
    site: &mut Site<'_>,
    trap: &Mutex<Trap>,
    nodes: &'static [u64],
    folder: &'static str,
) -> String {
    let url = site.url();
    wait::until_ok("one of the nodes sends such an object", || {
        let db = Db::connect(&url).unwrap();
        for name in ["a", "b", "c"] {
            db.collection(name).insert(doc! {}).unwrap();
        }
        let (notify, notified) = channel();
        *trap.lock().unwrap() =
            Trap::new(Wanted { nodes, method: "PUT", folder, after: 0 }, notify.clone());
        let backup = std::thread::spawn(move || (db.backup(""), notify.send(())).0);
        notified.recv_timeout(wait::TIMEOUT).expect("the backup ends or waits for the bucket");
        let caught = std::mem::take(&mut *trap.lock().unwrap()).caught;
        if let Some((node, _)) = &caught {
            site.restart(*node);
        }
        if let Err(error) = backup.join().unwrap() {
            assert_eq!(error.code(), Code::Unavailable, "{error}");
        }
        caught.map(|(_, path)| path).ok_or("none of these nodes has sent the object")
    })
}

#[test]
#[ignore = "needs moto, which `cargo xtask test --only storage` installs"]
fn leaders_send_a_backup_despite_kills_and_a_new_cluster_restores_its_groups() {
    let moto = Moto::start();
    let master_key = MasterKey::generate();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let trap = Arc::<Mutex<Trap>>::default();
    let endpoints = [1, 2, 3].map(|node: u64| {
        let trap = trap.clone();
        let target = moto.options.endpoint.as_deref().unwrap();
        let address = runtime.block_on(proxy(target, move |request| {
            trap.lock().unwrap().fault(node, request.method().as_str(), request.uri().path())
        }));
        format!("http://{address}")
    });

    let mut old = Site::new(&moto, &endpoints, &master_key);
    old.found();
    (2..=3).for_each(|node| old.start(node));
    old.await_groups(|status| status.groups[0].voters.len() == 3);
    let url = old.url();
    let db = Db::connect(&old.url()).unwrap();
    old.ok(&url, "cluster add-groups 2");
    for (name, group) in [("a", 0), ("b", 1), ("c", 2), ("dropped", 1)] {
        let collection = db.create_collection(name, CollectionOptions::new()).unwrap();
        collection
            .insert_many(["ada", "bob", "eve"].map(|key| (key, doc! { "key": key })))
            .unwrap();
        old.ok(&url, &format!("cluster move {name} --to {group}"));
    }
    old.ok(&url, "index create c by_key key");
    let earlier = db.collection("b").checkpoint().unwrap();
    db.drop_collection("dropped", false).unwrap();
    old.back_up();

    // Only a leader stores pieces from another node than the first.
    let unused = kill_sender(&mut old, &trap, &[2, 3], "/parts/");
    old.back_up();
    let before = counts(&db);
    kill_sender(&mut old, &trap, &[1], "/backups/");
    old.ok("as-one", &format!("restore {PLACE}"));
    old.ok("as-one", "verify");
    let count = old.ok("as-one", "count b").stdout.trim().parse::<u64>().unwrap();
    assert!((before[1]..counts(&db)[1]).contains(&count), "{count} after {before:?}");

    // The next backup deletes what the interrupted ones have left.
    old.await_groups(is_whole);
    old.ok(&url, "cluster move a --to 1");
    erase(&db, "c", "ada");
    old.back_up();
    let place = ObjectStorage::open(PLACE, &moto.options).unwrap();
    let held = runtime.block_on(place.list("")).unwrap();
    let folders: BTreeSet<&str> =
        held.iter().map(|it| it.name.split('/').next().unwrap()).collect();
    assert_eq!(Vec::from_iter(folders), ["backups", "parts"]);
    assert!(!held.iter().any(|it| unused.ends_with(&it.name)), "{unused}");
    // The cluster may still record the end of the move.
    wait::until_ok("a backup has nothing to send", || {
        Some(old.back_up().bytes).filter(|bytes| *bytes > 0).map_or(Ok(()), Err)
    });
    erase(&db, "c", "bob");
    let expected = counts(&db);
    let erasures = db.erasures().unwrap();
    let record = db.collection("b").get("eve").unwrap();

    let mut new = Site::new(&moto, &endpoints, &master_key);
    new.shell.write("erasures.txt", erasures);
    new.ok("n1/data", &format!("restore {PLACE} --nodes 3 --erasures erasures.txt"));
    let folders = std::fs::read_dir(new.shell.path("n1/data/collections")).unwrap();
    assert_eq!(folders.count(), 1, "only the system collection is in group 0");
    let keys = new.shell.path("n1/data/global_metadata/keys");
    std::fs::create_dir_all(&keys).unwrap();
    for (path, _) in old.shell.files("n1/data/global_metadata/keys") {
        std::fs::copy(&path, keys.join(path.file_name().unwrap())).unwrap();
    }
    drop(old);
    new.found();
    new.start(2);
    let is_waiting = |problem: &String| problem.contains("as soon as 3 nodes run");
    new.await_groups(|status| status.problems.iter().filter(|it| is_waiting(it)).count() == 2);
    let url = new.url();
    let is_refused = |error: blockdb::Error| match error.detail().contains("as soon as 3 nodes run")
    {
        true => Ok(()),
        false => Err(error),
    };
    let impatient = wait::until_ok("the first node responds", || {
        ConnectOptions::new().timeout_ms(1000).connect(&url)
    });
    wait::until_ok("the list is refused", || is_refused(impatient.collections("").unwrap_err()));
    wait::until_ok("the count is refused", || {
        is_refused(impatient.collection("b").count().unwrap_err())
    });

    // A node is killed at the first piece of its group, after the catalog and the state.
    let (notify, notified) = channel();
    let first_piece = Wanted { nodes: &[2, 3], method: "GET", folder: "/parts/", after: 2 };
    *trap.lock().unwrap() = Trap::new(first_piece, notify);
    new.start(3);
    notified.recv_timeout(wait::TIMEOUT).expect("the nodes share the groups");
    let (node, _) = trap.lock().unwrap().caught.take().unwrap();
    new.restart(node);
    new.await_groups(|status| is_whole(status) && status.groups[2].voters.len() == 3);
    new.await_groups(|status| {
        status.groups.iter().map(|it| (it.group, it.collections)).eq([(0, 0), (3, 2), (4, 1)])
    });
    let db = Db::connect(&url).unwrap();
    assert_eq!(counts(&db), expected);
    assert_eq!(db.collection("b").get("eve").unwrap(), record);
    for key in ["ada", "bob"] {
        assert_eq!(db.collection("c").get(key).unwrap_err().code(), Code::Erased);
    }
    assert!(new.ok(&url, r#"find c {"key":"eve"} --explain"#).stdout.contains("by_key"));
    assert!(db.collection("c").checkpoint().unwrap().lines().next().unwrap().contains("/c~"));
    let write =
        |name: &str, tx: &blockdb::Transaction| tx.collection(name).insert(doc! {}).map(drop);
    db.transaction(|tx| write("b", tx).and_then(|()| write("c", tx))).unwrap();
    db.drop_collection("dropped", true).unwrap();
    new.ok(&url, "cluster move a --to 4");
    let keys = VerifierKeys::parse(&db.verifier_key().unwrap()).unwrap();
    for name in ["a", "c"] {
        let receipt = db.collection(name).prove("eve").unwrap();
        let replaced = format!("{:?}", blockdb::check(&receipt, &keys).unwrap().replaces);
        assert!(replaced.contains("Restored"), "{replaced}");
    }
    new.ok(&url, "verify");
    new.shell.write("earlier.checkpoint", earlier);
    new.ok(&url, "verify --against earlier.checkpoint");

    // The new cluster continues the backups if a setting names it.
    let refusal = db.backup("").unwrap_err();
    assert!(refusal.detail().contains("backup.take_over"), "{refusal}");
    new.take_over = refusal.detail().split('"').nth(1).unwrap().to_owned();
    new.restart(1);
    new.back_up();
    new.ok("again", &format!("restore {PLACE}"));
    new.ok("again", "verify");
    assert_eq!(new.ok("again", "count c").stdout.trim(), (expected[2] + 1).to_string());
}
