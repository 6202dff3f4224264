//! `restore`: creates a database from a backup, in a folder or in a bucket.

mod download;

use std::path::{Path, PathBuf};

use blockdb::{Code, Error, RestoreReport, Timestamp};
#[cfg(feature = "server")]
use blockdb_server::jobs::backups::folder_of;
use clap::Args;

use crate::args::Cli;
use crate::exit::Outcome;
use crate::output::{Output, note};
use download::Download;

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb --db shop-again restore /mnt/backup/shop
  blockdb --db shop-again restore /mnt/backup/shop --block orders=1200
  blockdb --db shop-again restore s3://backups/shop --at 2026-11-24T05:00:00Z

--db names a new or empty folder. Every block is hashed again and compared with the
hashes recorded in the backup. Existing receipts remain valid. The logs continue under new origins:
a client that has seen the restored database rejects the old one from then on. A backup does not
contain the signing keys. Nothing is signed until you have put them back.")]
pub struct Restore {
    /// Backup folder, or s3://bucket/prefix
    dir: PathBuf,
    /// Restore the last state that was backed up at or before this time
    #[arg(long, value_name = "TIME", conflicts_with = "blocks")]
    at: Option<String>,
    /// Last block to restore of a collection; can be repeated
    #[arg(long = "block", value_name = "NAME=ID", value_parser = parse_block)]
    blocks: Vec<(String, u64)>,
    /// File from `blockdb erasures`; the records that it lists are erased again
    #[arg(long, value_name = "FILE")]
    erasures: Option<PathBuf>,
}

fn parse_block(text: &str) -> Result<(String, u64), &'static str> {
    let parts = text.rsplit_once('=').and_then(|(name, id)| Some((name, id.parse().ok()?)));
    let (name, id) = parts.ok_or("use NAME=ID: a collection and the number of a block")?;
    Ok((name.to_owned(), id))
}

impl Restore {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> Outcome {
        let to = cli.folder()?;
        let at = self.at.as_deref().map(Timestamp::parse).transpose()?;
        let address = self.dir.to_str().filter(|address| address.contains("://"));
        let folder = address.and_then(folder_of);
        let report = match address.filter(|_| folder.is_none()) {
            None => self.restore(cli, folder.as_deref().unwrap_or(&self.dir), to, at)?,
            Some(address) => {
                let download = Download::begin(to)?;
                let from = download.backup();
                let restored =
                    fetch(address, &from).and_then(|()| self.restore(cli, &from, to, at));
                let restored = restored.map_err(|error| naming(address, &from, error));
                match (restored, download.remove()) {
                    (Err(error), Err(left)) => Err(error.note(left.detail())),
                    (restored, removed) => removed.and(restored),
                }?
            }
        };
        if let Some(keys) = cli.own_keys() {
            let keys = keys.display();
            note(
                cli.output,
                &format!("nothing is signed until the signing keys are back in {keys}"),
            );
        }
        if let Some(applied) = &report.erasures {
            note(cli.output, &format!("records that were erased again: {}", applied.records));
            applied.not_applied.iter().for_each(|sentence| note(cli.output, sentence));
        }
        if report.collections.is_empty() {
            note(cli.output, "the backup has no collections of this time");
        }
        let headings = ["collection", "records", "blocks", "leaves", "root"];
        Ok(output.list(&report.collections, &headings, |each| {
            let counts = [each.records, each.blocks, each.leaves].map(|count| count.to_string());
            let [records, blocks, leaves] = counts;
            vec![each.name.clone(), records, blocks, leaves, each.root.clone()]
        })?)
    }

    fn restore(
        &self,
        cli: &Cli,
        from: &Path,
        to: &Path,
        at: Option<Timestamp>,
    ) -> blockdb::Result<RestoreReport> {
        let read = |file: &PathBuf| crate::input::read_text(file, "file of erasures");
        let erasures = self.erasures.as_ref().map(read).transpose()?;
        let options = cli.writing()?.apply_erasures(erasures.as_deref());
        let times = options.backup_times(from)?;
        let blocks: Vec<(&str, u64)> =
            self.blocks.iter().map(|(name, id)| (name.as_str(), *id)).collect();
        let report = match at {
            Some(time) => options.restore_at(from, to, time)?,
            None => options.restore(from, to, &blocks)?,
        };
        let is_chosen = |time: &Timestamp| at.is_none_or(|at| time.micros() <= at.micros());
        if let Some(time) = times.into_iter().rfind(is_chosen) {
            let place = self.dir.display();
            note(cli.output, &format!("restored the state of {time} from {place}"));
        }
        Ok(report)
    }
}

/// Replaces the temporary folder `from` in an error by the address from which it was fetched.
fn naming(address: &str, from: &Path, error: Error) -> Error {
    let (folder, address) = (from.display().to_string(), address.trim_end_matches('/'));
    let place = error.place().filter(|(path, _)| path.starts_with(from));
    match (error.code(), place) {
        (Code::Corrupt, Some((path, offset))) => {
            let path = path.display().to_string().replace(&folder, address);
            let detail = error.detail().replace(&folder, address);
            Error::corrupt(Path::new(&path), offset.unwrap_or(0), detail)
        }
        (Code::NotFound | Code::InvalidArgument | Code::Unsupported, _)
            if error.detail().contains(&folder) =>
        {
            Error::new(error.code(), error.detail().replace(&folder, address))
        }
        // A failure of the local disk concerns the folder.
        _ => error,
    }
}

#[cfg(not(feature = "server"))]
fn folder_of(_: &str) -> Option<PathBuf> {
    None
}

#[cfg(feature = "server")]
fn fetch(address: &str, folder: &Path) -> blockdb::Result<()> {
    blockdb_server::jobs::backups::fetch(address, folder)
}

#[cfg(not(feature = "server"))]
fn fetch(_: &str, _: &Path) -> blockdb::Result<()> {
    Err(Error::new(Code::Unsupported, "this build of blockdb restores only from folders"))
}
