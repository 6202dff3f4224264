//! Tests the command `blockdb` of a platform: the demonstration, the golden databases (which released formats
//! have written), kills during imports, and databases that the commands of other platforms have written.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};

use super::emulator::Emulator;
use crate::release::target::ReleaseTarget;
use crate::step::TaskStep;
use crate::workspace::path_arg;
use crate::{folders, terminal, tools, workspace};

/// Kills during imports. Each takes some seconds, because an emulated process starts slowly.
const KILL_COUNT: u32 = 8;
/// The records that each command adds to a database of another one.
const RECORDS_PER_IMPORT: usize = 2_000;

/// The command `blockdb` of a platform.
pub struct PlatformCli {
    platform: &'static str,
    program: PathBuf,
    /// Runs the program in its emulator.
    wrapper_script: PathBuf,
}

impl PlatformCli {
    pub fn new(
        target: ReleaseTarget,
        emulator: &Emulator,
        program: PathBuf,
    ) -> anyhow::Result<Self> {
        let script = program.with_extension("sh");
        emulator.write_wrapper(&program, &script)?;
        Ok(PlatformCli { platform: target.name(), program, wrapper_script: script })
    }

    pub fn program(&self) -> &Path {
        &self.program
    }

    /// A step that runs the command on a database, which is a folder or an address.
    pub fn step_on_db<const N: usize>(&self, db: &str, args: [&str; N]) -> TaskStep {
        TaskStep::new(self.platform, ["--db", db])
            .override_program(&self.wrapper_script)
            .args(args.map(str::to_owned))
    }

    /// Runs the demonstration, opens the golden databases, and kills imports.
    pub fn smoke_test(&self, folder: &Path) -> anyhow::Result<()> {
        let platform = self.platform;
        TaskStep::new(&format!("{platform} demo"), ["demo"])
            .override_program(&self.wrapper_script)
            .run()?;
        self.check_golden(&folder.join("golden")).context("the golden databases")?;
        let filter = "binary_id(blockdb-cli::commands) and test(kill::nothing_acknowledged)";
        let options = ["--test", "commands", "--no-capture", "--no-tests", "fail", "-E", filter];
        TaskStep::cargo_workspace(&format!("{platform} kills"), ["nextest", "run"], options)
            .override_program(tools::ensure_tool("cargo-nextest")?)
            .env("BLOCKDB_COMMAND", path_arg(&self.wrapper_script))
            .env("BLOCKDB_KILLS", KILL_COUNT.to_string())
            .run()
    }

    /// Opens a copy of each golden database, compares its records with the expected ones, and verifies it.
    fn check_golden(&self, copies_folder: &Path) -> anyhow::Result<()> {
        let mut count = 0;
        for entry in std::fs::read_dir(workspace::root().join("tests/golden"))? {
            let entry = entry?;
            let db = copies_folder.join(entry.file_name());
            folders::copy(&entry.path().join("db"), &db)?;
            let db = path_arg(&db);
            let expected = std::fs::read_to_string(entry.path().join("expected.jsonl"))?;
            let is_event = |line: &&str| line.starts_with(r#"{"collection":"events","#);
            let expected: Vec<&str> = expected.lines().filter(is_event).collect();
            // Without `--after`, the first line would also contain the settings.
            let found = self.step_on_db(&db, ["export", "events", "--after", "0"]).output()?;
            let found: Vec<&str> = found.lines().collect();
            ensure!(!expected.is_empty() && found == expected, "{db} has other records");
            // Only a command that writes recovers the database and converts older formats.
            self.step_on_db(&db, ["seal", "events"]).output()?;
            self.step_on_db(&db, ["verify"]).output()?;
            count += 1;
        }
        ensure!(count > 0, "tests/golden is empty");
        terminal::print_result_row(true, &format!("{}: {count} golden databases", self.platform));
        Ok(())
    }

    /// Writes a database with each of the SHA-256 `backends`, and verifies it with all of them.
    pub fn cross_check_sha256(&self, backends: &[&str], folder: &Path) -> anyhow::Result<()> {
        const SHA256_ENV_VAR: &str = "BLOCKDB_SHA256";
        for writer in backends {
            let db = path_arg(&folder.join(writer));
            self.import_step(&db, writer)?.env(SHA256_ENV_VAR, *writer).output()?;
            for reader in backends {
                let stats = self
                    .step_on_db(&db, ["--output", "json", "stats"])
                    .env(SHA256_ENV_VAR, *reader)
                    .output()?;
                ensure!(
                    stats.contains(&format!(r#""sha256":"{reader} ("#)),
                    "{reader} is not in use: {stats}"
                );
                self.step_on_db(&db, ["verify"]).env(SHA256_ENV_VAR, *reader).output()?;
            }
        }
        terminal::print_result_row(
            true,
            &format!("{}: SHA-256 by {}", self.platform, backends.join(" and ")),
        );
        Ok(())
    }

    /// A step that imports [`RECORDS_PER_IMPORT`] records, whose keys begin with `prefix`.
    fn import_step(&self, db: &str, prefix: &str) -> anyhow::Result<TaskStep> {
        let file = format!("{db}-{prefix}.jsonl");
        let line = |n| format!("{{\"id\":\"{prefix}-{n}\",\"n\":{n},\"text\":\"größer 1.5\"}}\n");
        std::fs::write(&file, (0..RECORDS_PER_IMPORT).map(line).collect::<String>())?;
        Ok(self.step_on_db(db, ["import", "events", &file, "--key-field", "id"]))
    }
}

/// Each command creates a database with an index. All others verify it, query it, add records, and prove one. The creator
/// checks their receipts.
pub fn exchange_databases(commands: &[PlatformCli], folder: &Path) -> anyhow::Result<()> {
    folders::recreate_empty(folder)?;
    for creator in commands {
        let db = path_arg(&folder.join(creator.platform));
        creator.import_step(&db, creator.platform)?.output()?;
        creator.step_on_db(&db, ["index", "create", "events", "by_n", "n"]).output()?;
        let key = creator.step_on_db(&db, ["verifier-key"]).output()?;
        let others = commands.iter().filter(|other| other.platform != creator.platform);
        for (imports_so_far, other) in (1..).zip(others) {
            other.step_on_db(&db, ["verify"]).output()?;
            let found = other.step_on_db(&db, ["find", "events", r#"{"n":7}"#]).output()?;
            ensure!(
                found.lines().count() == imports_so_far,
                "{} has found {found}",
                other.platform
            );
            other.import_step(&db, other.platform)?.output()?;
            let record = format!("{}-7", creator.platform);
            let receipt = format!("{db}.receipt");
            other.step_on_db(&db, ["prove", "events", &record, "-o", &receipt]).output()?;
            let check = ["check", &receipt, "--verifier-key", key.trim(), "--key", &record];
            creator.step_on_db(&db, check).output()?;
            std::fs::remove_file(receipt)?;
        }
        creator.step_on_db(&db, ["verify"]).output()?;
        let count = creator.step_on_db(&db, ["count", "events"]).output()?;
        ensure!(
            count.trim() == (commands.len() * RECORDS_PER_IMPORT).to_string(),
            "{db} has {count} records"
        );
    }
    Ok(())
}
