//! The file of one sorted run of a map: its name and its footer.

use std::cmp::Ordering;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::pages::{self, Child, FOOTER, PAGE_BYTES_MAX, put_bytes, take, take_bytes};
use crate::disk::header::{FileHeader, FileKind};
use crate::disk::pool::FilePool;
use crate::disk::{Access, VfsFile, varint};
use crate::error::{Result, Storage};
use crate::proof::answer::hashes::{Masks, Secret};
use crate::proof::answer::{Definition, Kinds};
use crate::proof::{Hash, Positions};

/// The description of a run. It is known before the entries are written.
#[derive(Clone, Debug)]
pub struct Footer {
    /// Its map.
    pub definition: Definition,
    /// The secret key of this map. With it, new runs do not need the first leaf, which may be archived.
    pub key: Secret,
    /// Its leaves.
    pub seqs: Range<u64>,
    /// The first record whose erasure changes the run, or has changed it. `u64::MAX` if none does.
    pub reach: u64,
    /// The number of its entries, with the sentinels.
    pub count: u64,
    /// The root of the log up to its last leaf.
    pub log_root: Hash,
}

/// A run in a file.
#[derive(Clone, Debug)]
pub struct Run {
    /// Its description.
    pub footer: Footer,
    /// The kinds of values in each field.
    pub kinds: Vec<Kinds>,
    /// The result of [`Footer::erased_in`] when the run was built.
    pub erased: u64,
    /// The file.
    pub path: PathBuf,
    /// The length of the file.
    pub bytes: u64,
    /// The root of the B-tree.
    pub(super) top: RootPage,
    pub(super) pool: Arc<FilePool>,
}

/// The highest page of a run.
#[derive(Clone, Debug)]
pub(super) struct RootPage {
    pub handle: Child,
    /// Pages with entries have the height 0.
    pub height: u8,
}

impl Footer {
    /// The number of positions of `erased` that can concern the run.
    pub fn erased_in(&self, erased: &Positions) -> u64 {
        erased.within(self.reach, self.seqs.end).count()
    }

    /// The masks of its totals. The map of the keys has none.
    pub(super) fn masks(&self) -> Option<Masks> {
        (!self.definition.is_of_keys()).then(|| Masks::new(&self.key, &self.seqs, self.count))
    }
}

pub(super) fn header(owner: [u8; 16]) -> FileHeader {
    FileHeader { kind: FileKind::Run, owner, number: 0 }
}

/// The name of a file. No two files of a folder have the same `serial`, so a reader never meets another file than
/// it expects.
pub(super) fn name(seqs: &Range<u64>, erased: u64, serial: u64) -> String {
    format!("{:012}_{:012}_{erased}_{serial}.run", seqs.start, seqs.end)
}

/// The arguments of [`name`].
pub(super) fn parse_name(text: &str) -> Option<(Range<u64>, u64, u64)> {
    let mut numbers = text.strip_suffix(".run")?.split('_').map(|part| part.parse::<u64>().ok());
    let seqs = numbers.next()??..numbers.next()??;
    let erased = numbers.next()??;
    let serial = numbers.next()??;
    (name(&seqs, erased, serial) == text).then_some((seqs, erased, serial))
}

impl Run {
    /// Its leaves.
    pub fn seqs(&self) -> Range<u64> {
        self.footer.seqs.clone()
    }

    /// The root of its tree.
    pub fn tree(&self) -> Hash {
        self.top.handle.hash
    }

    /// `Less` if it may have entries of `erased` records, and `Greater` if it lacks those of others.
    pub fn compare_erased(&self, erased: &Positions) -> Ordering {
        self.erased.cmp(&self.footer.erased_in(erased))
    }

    pub(super) fn file(&self) -> Result<Arc<dyn VfsFile>> {
        self.pool.get(&self.path, Access::Read)
    }

    /// Appends the footer, and its length. `out` begins at `offset` of the file.
    pub(super) fn put_footer(&self, out: &mut Vec<u8>, offset: u64) {
        let Footer { definition, key, seqs, reach, count, log_root } = &self.footer;
        let place = pages::frame(out, offset, FOOTER, |out| {
            let numbers = [
                seqs.start,
                seqs.end,
                *reach,
                *count,
                self.top.height.into(),
                self.kinds.len() as u64,
            ];
            numbers.into_iter().for_each(|number| varint::put(out, number));
            for (field, kinds) in definition.fields().zip(&self.kinds) {
                put_bytes(field.as_bytes(), out);
                out.push(kinds.0);
            }
            put_bytes(definition.sum().unwrap_or_default().as_bytes(), out);
            out.extend(key.iter().chain(log_root));
            pages::put_child(&self.top.handle, out);
        });
        out.extend(((place.end - place.start) as u32).to_le_bytes());
    }

    /// Reads the header and the footer of the file `path`, whose name states `seqs` and `erased`.
    pub(super) fn open(
        pool: &Arc<FilePool>,
        owner: [u8; 16],
        path: &Path,
        (seqs, erased): (Range<u64>, u64),
    ) -> Result<Run> {
        let file = pool.get(path, Access::Read)?;
        header(owner).read(&*file, path)?;
        let bytes = file.size().during("read", path)?;
        let mut length = [0; 4];
        let end = bytes.saturating_sub(4);
        file.read_exact_at(&mut length, end).reading(path, end, "the run has no footer")?;
        let length = u32::from_le_bytes(length) as usize;
        let start = end.checked_sub(length as u64).filter(|_| length <= PAGE_BYTES_MAX);
        let start = start.ok_or_else(|| pages::damaged(path, end))?;
        let mut page = vec![0; length];
        file.read_exact_at(&mut page, start).reading(path, start, "the run has no footer")?;
        let read = match pages::open(&page, start, path)? {
            (FOOTER, mut content) => take_footer(&mut content).filter(|it| it.0.seqs == seqs),
            _ => None,
        };
        let (footer, kinds, top) = read.ok_or_else(|| pages::damaged(path, start))?;
        Ok(Run { footer, kinds, erased, path: path.to_owned(), bytes, top, pool: pool.clone() })
    }
}

fn take_footer(from: &mut &[u8]) -> Option<(Footer, Vec<Kinds>, RootPage)> {
    let mut number = || varint::take(from);
    let seqs = number()?..number()?;
    let reach = number()?;
    let count = number()?;
    let height = number()?;
    let length = number()?;
    let mut fields = Vec::new();
    let mut kinds = Vec::new();
    for _ in 0..length {
        fields.push(std::str::from_utf8(take_bytes(from)?).ok()?);
        kinds.push(Kinds(take::<1>(from)?[0]));
    }
    let sum = Some(std::str::from_utf8(take_bytes(from)?).ok()?).filter(|sum| !sum.is_empty());
    let definition = Definition::new(&fields, sum).ok()?;
    let footer = Footer { definition, key: take(from)?, seqs, reach, count, log_root: take(from)? };
    let is_possible = !footer.seqs.is_empty() && count >= 2 && height < 15;
    let root_page = RootPage { handle: pages::take_child(from)?, height: height as u8 };
    is_possible.then_some((footer, kinds, root_page))
}
