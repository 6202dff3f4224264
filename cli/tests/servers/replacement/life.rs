//! The steps of an operator, and a model of what a restore must give after each of them.

use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::{ports, wait};

use super::bucket::Bucket;
use super::site::{BACK_UP_NOW, Keys, Site, commit_time};

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Step {
    Write,
    Erase,
    BackUp,
    RotateSigningKey,
    RotateMasterKey,
    ChangeAuthority,
    EditSetting,
    ReplaceRecoveryKey,
    /// A copy of the server's folder runs, and purges the collection.
    RunClone,
    MoveDestination,
    /// The server is killed while it uploads a write.
    KillDuringUpload,
    /// The destination hangs or is away until the alert is raised.
    LoseDestination,
    /// The drill, and a replacement whose traces in the destination are undone.
    Drill,
    /// `restore --replace` in the folder of the server, which has lost only its database.
    Replace(RestoredState),
    /// `restore --replace` on another machine. If its server has run, the original then takes its destination back.
    Abandon {
        state: RestoredState,
        has_run: bool,
    },
    /// `cluster recover`, after the server has become the only node of a cluster.
    RecoverCluster,
    LoseMachine,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum RestoredState {
    Newest,
    /// `--at` with a time before the last record of the backup.
    Earlier,
}

/// The numbers of the changes that have given a server its CA and its `auth.audited_reads`. 0 stands for `init`.
#[derive(Clone, Copy, Default)]
struct Setup {
    authority: u32,
    setting: u32,
}

pub struct Life {
    /// The process that listens on the port of the site. It must end before the folder of the site is removed.
    server: Option<ServerProcess>,
    site: Site,
    is_node: bool,
    /// Makes the names of records, CAs and collections unique.
    last_number: u32,
    keys: Keys,
    setup: Setup,
}

impl Life {
    pub fn begin(site: Site) -> Life {
        site.run_ok(
            "mkdir ca-0 && cp safe/ca.* ca-0 && cp safe/auditor/auditor.key first.key && \
             blockdb --db shop token create clerk --role writer --role eraser > clerk.token",
        );
        let mut life = Life {
            server: Some(site.serve("shop")),
            site,
            is_node: false,
            last_number: 0,
            keys: Keys::new(),
            setup: Setup::default(),
        };
        life.write();
        life.back_up("shop");
        life
    }

    /// Takes the step, and panics if the law is broken.
    pub fn take(&mut self, step: Step) {
        match step {
            Step::Write => drop(self.write()),
            Step::Erase => self.erase(),
            Step::RotateSigningKey => self.rotate_signing_key(),
            Step::RotateMasterKey => self.rotate_master_key(),
            Step::ChangeAuthority => self.change_authority(),
            Step::EditSetting => self.edit_setting(),
            Step::BackUp => self.back_up("shop"),
            Step::ReplaceRecoveryKey => self.replace_recovery_key(),
            Step::RunClone => self.run_clone(),
            Step::MoveDestination => {
                self.stop();
                self.site.move_destination();
                self.start("shop");
            }
            Step::KillDuringUpload => self.kill_during_upload(),
            Step::LoseDestination => self.lose_destination(),
            Step::Drill => self.rehearse(),
            Step::Replace(state) => self.replace_database(state),
            Step::Abandon { state, has_run } => self.abandon_replacement(state, has_run),
            Step::RecoverCluster => self.recover_cluster(),
            Step::LoseMachine => self.lose_machine(),
        }
        self.check_trial();
    }

    fn next_number(&mut self) -> u32 {
        self.last_number += 1;
        self.last_number
    }

    /// The beginning of the command line of a client that trusts only the current CA.
    fn client(&self, token: &str) -> String {
        let (port, authority) = (self.site.protected.port, self.setup.authority);
        format!(
            "blockdb --db https://127.0.0.1:{port} --ca ca-{authority}/ca.crt --token-file {token}.token"
        )
    }

    fn stop(&mut self) {
        assert!(self.server.take().unwrap().terminate().success());
    }

    fn start(&mut self, folder: &str) {
        self.server = Some(self.site.serve(folder));
    }

    /// Inserts a record, and returns its commit time.
    fn write(&mut self) -> String {
        let key = format!("order-{:04}", self.next_number());
        let insert = format!("{} insert orders --key {key} '{{}}'", self.client("clerk"));
        self.keys.insert(key);
        commit_time(&self.site.run_ok(&insert))
    }

    /// Erases the oldest record, which a backup usually has, and inserts another one.
    fn erase(&mut self) {
        let (client, key) = (self.client("clerk"), self.keys.pop_first().unwrap());
        self.site.run_ok(&format!("{client} erase orders {key} --reason request --yes"));
        self.write();
    }

    fn back_up(&mut self, folder: &str) {
        self.site.run_ok(&format!("blockdb --db {folder} backup --now"));
    }

    fn replace_recovery_key(&mut self) {
        self.site.run_ok("cp safe/recovery.key stolen.key && blockdb --db shop key recovery safe");
        self.back_up("shop");
        let with_stolen_key = self.site.drill_command().replace("safe", "stolen.key");
        self.site.run_refused(&with_stolen_key, "another recovery key");
    }

    fn run_clone(&mut self) {
        // The clone of a whole cluster cannot be recognised.
        if self.is_node {
            return;
        }
        self.stop();
        self.site.run_ok("mv shop original && cp -a original shop");
        self.site.run_ok("blockdb --db shop drop orders --purge --yes");
        self.start("shop");
        self.site.run_refused(BACK_UP_NOW, "a clone or a snapshot");
        self.stop();
        self.site.run_ok("rm -r shop && mv original shop");
        self.start("shop");
    }

    fn kill_during_upload(&mut self) {
        self.site.bucket.iter().for_each(|bucket| bucket.hold_uploads("shop/"));
        self.write();
        if let Some(bucket) = &self.site.bucket {
            wait::until("an upload hangs", || bucket.has_held_upload());
        }
        self.server.take().unwrap().kill();
        self.site.bucket.iter().for_each(Bucket::release_uploads);
        self.start("shop");
    }

    fn lose_destination(&mut self) {
        let alert_count = |life: &Life| {
            // A server that has just started may not have read its destination yet.
            let texts = ["the backup lacks the writes", "the destination cannot be read"];
            let log = life.server.as_ref().unwrap().log();
            texts.iter().map(|text| log.matches(text).count()).sum::<usize>()
        };
        let earlier_count = alert_count(self);
        match &self.site.bucket {
            Some(bucket) => bucket.hold_uploads("shop/"),
            // A file in its place keeps the server from creating the folder again.
            None => {
                drop(self.site.run_ok(
                    "mv share away && until [ -f share ]; do rm -rf share; touch share; done",
                ))
            }
        }
        self.write();
        wait::until("the alert is raised", || alert_count(self) > earlier_count);
        match &self.site.bucket {
            Some(bucket) => bucket.release_uploads(),
            None => drop(self.site.run_ok("rm -r share && mv away share")),
        }
    }

    fn rotate_signing_key(&mut self) {
        let rotate = "blockdb --db shop key rotate";
        if self.is_node {
            self.site.run_refused(rotate, "of a cluster cannot be rotated");
            return;
        }
        self.stop();
        self.site.run_ok(rotate);
        self.start("shop");
    }

    fn rotate_master_key(&mut self) {
        let line = "blockdb key master >> shop/master.key && blockdb --db shop key rotate --master";
        self.site.run_ok(line);
        let verify = format!(
            "tail -n 1 shop/master.key > newest.key && BLOCKDB_MASTER_KEY=newest.key blockdb backup --verify {}",
            self.site.address
        );
        wait::until("the backup has the new key", || self.site.run(&verify).status == 0);
    }

    fn change_authority(&mut self) {
        self.stop();
        self.setup.authority = self.next_number();
        self.site.change_authority(&format!("ca-{}", self.setup.authority));
        self.start("shop");
        self.await_in_backup(&format!("cmp ca-{}/ca.crt probe/certs/ca.crt", self.setup.authority));
    }

    /// Waits until a replacement in the folder `probe` passes `check`.
    fn await_in_backup(&self, check: &str) {
        let line = format!(
            "rm -rf probe && {} && {check}",
            self.site.restore_command("probe", "--replace")
        );
        wait::until("the backup has the change", || self.site.run(&line).status == 0);
    }

    fn edit_setting(&mut self) {
        self.setup.setting = self.next_number();
        let settings = format!("[auth]\naudited_reads = [\"payroll-{}\"]\n", self.setup.setting);
        self.site.protected.append_settings("shop", &settings);
        self.await_in_backup(&format!("grep payroll-{} probe/blockdb.toml", self.setup.setting));
    }

    /// A trial from the first address soon has all writes, without a further step. It needs only the recovery key.
    fn check_trial(&self) {
        let restore = self.site.restore_command("trial", "").replace("safe", "safe/recovery.key");
        wait::until_ok("a trial has the records of the database", || {
            let notes = self.site.run_ok(&format!("rm -rf trial && {restore}"));
            let keys = self
                .site
                .exported_keys("BLOCKDB_MASTER_KEY=safe/recovery.master.key blockdb --db trial");
            (keys == self.keys && !notes.contains("warning")).then_some(()).ok_or((notes, keys))
        });
    }

    /// Passes the drill for a restore of `state`. Returns the options of this restore, and the keys that it must give.
    fn prepare_restore(&mut self, state: RestoredState) -> (String, Keys) {
        let mut restore = ("--replace".to_owned(), self.keys.clone());
        if state == RestoredState::Earlier {
            restore = (format!("--replace --at {}", self.write()), self.keys.clone());
            self.write();
            self.back_up("shop");
        }
        self.site.run_ok(&self.site.drill_command());
        restore
    }

    /// Restores into `folder`, and checks that the server there starts, has `keys` and the current setup, signs, and
    /// makes backups.
    fn start_replacement(&mut self, folder: &str, options: &str, keys: Keys) {
        let steps = self.site.run_ok(&self.site.restore_command(folder, options));
        assert!(!steps.contains("lacks the") && !steps.contains("has failed"), "{steps}");
        self.start(folder);
        self.is_node = false;
        assert_eq!(self.site.exported_keys(&self.client("clerk")), keys);
        self.keys = keys;
        if self.setup.setting > 0 {
            let settings = self.site.run_ok(&format!("blockdb serve {folder} --print-config"));
            assert!(
                settings.contains(&format!("\"payroll-{}\"", self.setup.setting)),
                "{settings}"
            );
        }
        self.write();
        let auditor = self.client("safe/auditor/auditor");
        self.site.run_ok(&format!("{auditor} verify --verifier-key first.key"));
        self.back_up(folder);
    }

    /// Runs a replacement on another machine while the original is stopped, and then discards it.
    fn run_second_machine(&mut self, options: &str, keys: Keys) {
        let original = (self.keys.clone(), self.setup, self.is_node);
        self.start_replacement("other", options, keys);
        self.stop();
        self.check_trial();
        self.site.run_ok("rm -r other");
        (self.keys, self.setup, self.is_node) = original;
    }

    fn rehearse(&mut self) {
        let (options, keys) = self.prepare_restore(RestoredState::Newest);
        self.stop();
        let objects = self.site.bucket.as_ref().map(|bucket| bucket.objects().clone());
        self.site.run_ok("mkdir -p share && cp -a share share-before");
        self.run_second_machine(&options, keys);
        self.site.run_ok("rm -r share && mv share-before share");
        if let Some((bucket, objects)) = self.site.bucket.as_ref().zip(objects) {
            *bucket.objects() = objects;
        }
        self.start("shop");
    }

    fn replace_database(&mut self, state: RestoredState) {
        let (options, keys) = self.prepare_restore(state);
        self.server.take().unwrap().kill();
        self.site.run_ok("rm -r shop/data");
        self.start_replacement("shop", &options, keys);
    }

    fn lose_machine(&mut self) {
        let (options, keys) = self.prepare_restore(RestoredState::Newest);
        self.server.take().unwrap().kill();
        self.site.run_ok("rm -r shop");
        self.start_replacement("shop", &options, keys);
    }

    fn abandon_replacement(&mut self, state: RestoredState, has_run: bool) {
        let (options, keys) = self.prepare_restore(state);
        if !has_run {
            // A restore only reads, so the original keeps its destination.
            let restore = self.site.restore_command("other", &options);
            self.site.run_ok(&format!("{restore} && rm -r other"));
            self.write();
            return self.back_up("shop");
        }
        self.stop();
        self.run_second_machine(&options, keys);
        self.start("shop");

        self.write();
        self.site.take_over("has taken over");
    }

    fn recover_cluster(&mut self) {
        self.stop();
        if !self.is_node {
            // An invitation needs the current CA. The invited node never joins.
            self.site.run_ok(&format!("cp ca-{}/ca.* safe", self.setup.authority));
            let port = ports::reserve_with_offsets(&[0, 1]);
            let invite = format!("cluster invite 127.0.0.1:{port} --recovery safe");
            self.site.run_ok(&format!("blockdb --db shop {invite} && rm shop/*.invitation"));
            self.is_node = true;
            self.start("shop");
            self.write();
            self.back_up("shop");
            self.stop();
        }
        self.site.run_ok("blockdb --db shop cluster recover --yes");
        self.start("shop");
        self.erase();
        self.back_up("shop");
    }
}
