//! `restore`: creates a database from a backup, in a folder or in a bucket.

use std::path::{Path, PathBuf};

use blockdb::{Options, RestoreReport, Timestamp};
use blockdb_transfer::files::check_output;
use clap::Args;

use crate::args::Cli;
use crate::exit::Outcome;
use crate::output::{Output, note};

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb --db shop-again restore /mnt/backup/shop
  blockdb --db shop-again restore /mnt/backup/shop --block orders=1200
  blockdb --db shop-again restore s3://backups/shop --at 2026-11-24T05:00:00Z
  blockdb --db first-node restore s3://backups/shop --nodes 5

--db names a new or empty folder. Every block is hashed again and compared with the
hashes recorded in the backup. Existing receipts remain valid. The logs continue under new origins:
a client that has seen the restored database rejects the old one from then on. A backup does not
contain the signing keys. Nothing is signed until you have put them back.

If parts of the backup are lost, the rest is restored. The command then lists what is missing, and fails.")]
pub struct Restore {
    /// Backup folder, or s3://bucket/prefix
    dir: PathBuf,
    /// Restore the newest state in the backup whose last write is not after this time
    #[arg(long, value_name = "TIME", conflicts_with = "blocks")]
    at: Option<String>,
    /// Last block to restore of a collection; can be repeated
    #[arg(long = "block", value_name = "NAME=ID", value_parser = parse_block)]
    blocks: Vec<(String, u64)>,
    /// File from `blockdb erasures`; the records that it lists are erased again
    #[arg(long, value_name = "FILE")]
    erasures: Option<PathBuf>,
    /// Accept a state that lacks lost groups, or what a backup with references has lost in the archive
    #[arg(long)]
    partial: bool,
    /// Restore only group 0 here. A new cluster restores the other groups when it has N nodes
    #[arg(long, value_name = "N", conflicts_with = "blocks")]
    nodes: Option<u32>,
}

fn parse_block(text: &str) -> Result<(String, u64), &'static str> {
    let parts = text.rsplit_once('=').and_then(|(name, id)| Some((name, id.parse().ok()?)));
    let (name, id) = parts.ok_or("use NAME=ID: a collection and the number of a block")?;
    Ok((name.to_owned(), id))
}

impl Restore {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> Outcome {
        let to = cli.folder()?;
        check_output(to)?;
        let at = self.at.as_deref().map(Timestamp::parse).transpose()?;
        let read = |file: &PathBuf| crate::input::read_text(file, "file of erasures");
        let erasures = self.erasures.as_ref().map(read).transpose()?;
        let options = cli.writing()?.apply_erasures(erasures.as_deref());
        let options = options.accept_partial(self.partial).keep_groups(self.nodes);
        let blocks: Vec<(&str, u64)> =
            self.blocks.iter().map(|(name, id)| (name.as_str(), *id)).collect();
        let report = restore(&options, &self.dir, to, &blocks, at)?;
        let (time, place) = (&report.time, self.dir.display());
        note(cli.output, &format!("restored the state of {time} from {place}"));
        if let Some(lacks) = &report.lacks {
            note(cli.output, &format!("this state is partial: it lacks {lacks}"));
        }
        if report.can_have_objects {
            let text = "if the original had an archive, its objects stay there, and erasures here do not reach them. When the original is \
                        given up, give this database the same archive; `blockdb archive --clean` then shows how to delete them";
            note(cli.output, text);
        }
        if let Some(nodes) = self.nodes {
            let text = format!(
                "this is only group 0. Run `blockdb --db {} cluster init`, start this node, and let others join. The other \
                 groups are restored when {nodes} nodes run",
                to.display()
            );
            note(cli.output, &text);
        }
        if let Some(keys) = cli.own_keys() {
            let keys = keys.display();
            note(
                cli.output,
                &format!("nothing is signed until the signing keys are back in {keys}"),
            );
        }
        if let Some(applied) = &report.erasures {
            let records = applied.records;
            note(
                cli.output,
                &match self.nodes {
                    None => format!("records that were erased again: {records}"),
                    Some(_) => format!(
                        "records that were erased again in group 0: {records}. The node that restores another group logs its number"
                    ),
                },
            );
            applied.not_applied.iter().for_each(|sentence| note(cli.output, sentence));
        }
        if report.collections.is_empty() && self.nodes.is_none() {
            note(
                cli.output,
                "the backup has no collections of this time, or they were purged since",
            );
        }
        let headings = ["collection", "records", "blocks", "leaves", "root"];
        Ok(output.list(&report.collections, &headings, |each| {
            let counts = [each.records, each.blocks, each.leaves].map(|count| count.to_string());
            let [records, blocks, leaves] = counts;
            vec![each.name.clone(), records, blocks, leaves, each.root.clone()]
        })?)
    }
}

fn restore(
    options: &Options,
    backup: &Path,
    to: &Path,
    blocks: &[(&str, u64)],
    at: Option<Timestamp>,
) -> blockdb::Result<RestoreReport> {
    #[cfg(feature = "server")]
    {
        let chosen = blockdb_storage::RestoreOptions { blocks, at, ..Default::default() };
        blockdb_storage::restore(options, backup, to, &chosen)
    }

    #[cfg(not(feature = "server"))]
    {
        if backup.to_str().is_some_and(|address| address.contains("://")) {
            let detail = "this build of blockdb restores only from folders";
            return Err(blockdb::Error::new(blockdb::Code::Unsupported, detail));
        }
        options.restore_given(backup, to, blocks, at)
    }
}
