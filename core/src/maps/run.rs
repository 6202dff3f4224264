//! The file of one sorted run of a map: its name and its footer. A *map* is a sorted Merkle tree for
//! completeness proofs, and a run has its entries for one range of leaves.

use std::cmp::Ordering;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::pages::{
    self, FOOTER_TAG, PAGE_BYTES_MAX, PageHandle, put_length_prefixed, take_array,
    take_length_prefixed,
};
use crate::disk::header::{FileHeader, FileKind};
use crate::disk::pool::FilePool;
use crate::disk::{FileAccess, VfsFile, varint};
use crate::error::{IoResultExt, Result};
use crate::proof::answer::hashes::{Masks, Secret};
use crate::proof::answer::{MapDefinition, ValueKinds};
use crate::proof::{Hash, Positions};

/// The description of a run. It is known before the entries are written.
#[derive(Clone, Debug)]
pub struct RunFooter {
    /// Its map.
    pub definition: MapDefinition,
    /// The secret key of this map. With it, new runs do not need the first leaf, which may be archived.
    pub map_key: Secret,
    /// Its leaves.
    pub seqs: Range<u64>,
    /// The first record whose erasure changes the run, or has changed it. `u64::MAX` if none does.
    pub first_erasable_seq: u64,
    /// The number of its entries, with the sentinels.
    pub entry_count: u64,
    /// The root of the log up to its last leaf.
    pub log_root: Hash,
}

/// A run in a file.
#[derive(Clone, Debug)]
pub struct MapRun {
    /// Its description.
    pub footer: RunFooter,
    /// The kinds of values in each field.
    pub value_kinds: Vec<ValueKinds>,
    /// The result of [`RunFooter::count_erased`] when the run was built.
    pub erased_count: u64,
    /// The file.
    pub path: PathBuf,
    /// The length of the file.
    pub file_bytes: u64,
    /// The root of the B-tree.
    pub(super) root_page: RootPage,
    pub(super) pool: Arc<FilePool>,
}

/// The highest page of a run.
#[derive(Clone, Debug)]
pub(super) struct RootPage {
    pub handle: PageHandle,
    /// Pages with entries have the height 0.
    pub height: u8,
}

impl RunFooter {
    /// The number of positions of `erased` that can concern the run.
    pub fn count_erased(&self, erased: &Positions) -> u64 {
        erased.restricted_to(self.first_erasable_seq, self.seqs.end).count()
    }

    /// The secrets that hide its running totals. The map of the keys has none.
    pub(super) fn masks(&self) -> Option<Masks> {
        (!self.definition.is_key_map())
            .then(|| Masks::new(&self.map_key, &self.seqs, self.entry_count))
    }
}

pub(super) fn run_file_header(collection_id: [u8; 16]) -> FileHeader {
    FileHeader { kind: FileKind::MapRun, owner_id: collection_id, number: 0 }
}

/// The name of a file. No two files of a folder have the same `serial`, so a reader never meets another file than
/// it expects.
pub(super) fn file_name(seqs: &Range<u64>, erased_count: u64, serial: u64) -> String {
    format!("{:012}_{:012}_{erased_count}_{serial}.run", seqs.start, seqs.end)
}

/// The arguments of [`file_name`].
pub(super) fn parse_file_name(text: &str) -> Option<(Range<u64>, u64, u64)> {
    let mut numbers = text.strip_suffix(".run")?.split('_').map(|part| part.parse::<u64>().ok());
    let seqs = numbers.next()??..numbers.next()??;
    let erased_count = numbers.next()??;
    let serial = numbers.next()??;
    (file_name(&seqs, erased_count, serial) == text).then_some((seqs, erased_count, serial))
}

impl MapRun {
    /// Its leaves.
    pub fn seqs(&self) -> Range<u64> {
        self.footer.seqs.clone()
    }

    /// The root of its tree.
    pub fn root_hash(&self) -> Hash {
        self.root_page.handle.hash
    }

    /// `Less` if it may have entries of `erased` records, and `Greater` if it lacks those of others.
    pub fn compare_erased_count(&self, erased: &Positions) -> Ordering {
        self.erased_count.cmp(&self.footer.count_erased(erased))
    }

    pub(super) fn file(&self) -> Result<Arc<dyn VfsFile>> {
        self.pool.get(&self.path, FileAccess::Read)
    }

    /// Appends the footer, and its length. `out` begins at `offset` of the file.
    pub(super) fn encode_footer(&self, out: &mut Vec<u8>, offset: u64) {
        let RunFooter { definition, map_key, seqs, first_erasable_seq, entry_count, log_root } =
            &self.footer;
        let file_range = pages::encode_page(out, offset, FOOTER_TAG, |out| {
            let numbers = [
                seqs.start,
                seqs.end,
                *first_erasable_seq,
                *entry_count,
                self.root_page.height.into(),
                self.value_kinds.len() as u64,
            ];
            numbers.into_iter().for_each(|number| varint::encode(out, number));
            for (field, kinds) in definition.fields().zip(&self.value_kinds) {
                put_length_prefixed(field.as_bytes(), out);
                out.push(kinds.0);
            }
            put_length_prefixed(definition.sum().unwrap_or_default().as_bytes(), out);
            out.extend(map_key.iter().chain(log_root));
            pages::encode_child(&self.root_page.handle, out);
        });
        out.extend(((file_range.end - file_range.start) as u32).to_le_bytes());
    }

    /// Reads the header and the footer of the file `path`, whose name states `seqs` and `erased_count`.
    pub(super) fn open(
        pool: &Arc<FilePool>,
        collection_id: [u8; 16],
        path: &Path,
        seqs: Range<u64>,
        erased_count: u64,
    ) -> Result<MapRun> {
        let file = pool.get(path, FileAccess::Read)?;
        run_file_header(collection_id).read_and_check(&*file, path)?;
        let file_bytes = file.size().during("read", path)?;
        let mut length = [0; 4];
        let end = file_bytes.saturating_sub(4);
        file.read_exact_at(&mut length, end).reading(path, end, "the run has no footer")?;
        let length = u32::from_le_bytes(length) as usize;
        let start = end.checked_sub(length as u64).filter(|_| length <= PAGE_BYTES_MAX);
        let start = start.ok_or_else(|| pages::corrupt_page_error(path, end))?;
        let mut page = vec![0; length];
        file.read_exact_at(&mut page, start).reading(path, start, "the run has no footer")?;
        let parsed = match pages::verify_page(&page, start, path)? {
            (FOOTER_TAG, mut content) => decode_footer(&mut content).filter(|it| it.0.seqs == seqs),
            _ => None,
        };
        let (footer, value_types, root_page) =
            parsed.ok_or_else(|| pages::corrupt_page_error(path, start))?;
        Ok(MapRun {
            footer,
            value_kinds: value_types,
            erased_count,
            path: path.to_owned(),
            file_bytes,
            root_page,
            pool: pool.clone(),
        })
    }
}

fn decode_footer(input: &mut &[u8]) -> Option<(RunFooter, Vec<ValueKinds>, RootPage)> {
    let mut number = || varint::decode_from(input);
    let seqs = number()?..number()?;
    let first_erasable_seq = number()?;
    let entry_count = number()?;
    let height = number()?;
    let field_count = number()?;
    let mut fields = Vec::new();
    let mut kinds = Vec::new();
    for _ in 0..field_count {
        fields.push(std::str::from_utf8(take_length_prefixed(input)?).ok()?);
        kinds.push(ValueKinds(take_array::<1>(input)?[0]));
    }
    let sum_field = Some(std::str::from_utf8(take_length_prefixed(input)?).ok()?)
        .filter(|sum_field| !sum_field.is_empty());
    let definition = MapDefinition::new(&fields, sum_field).ok()?;
    let footer = RunFooter {
        definition,
        map_key: take_array(input)?,
        seqs,
        first_erasable_seq,
        entry_count,
        log_root: take_array(input)?,
    };
    let is_valid = !footer.seqs.is_empty() && entry_count >= 2 && height < 15;
    let root_page = RootPage { handle: pages::decode_child(input)?, height: height as u8 };
    is_valid.then_some((footer, kinds, root_page))
}
