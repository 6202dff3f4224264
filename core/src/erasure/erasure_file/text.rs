//! The text of a file of erasures, as `docs/internals/format/erasures.md` specifies it.

use std::collections::BTreeSet;

use super::lineage::LogLineage;
use super::{BlockErasures, CollectionErasures, ErasureFile};
use crate::collection::{CollectionId, CollectionStatus};
use crate::error::{Error, Result};
use crate::proof::Positions;
use crate::sorting::SizeOptimizedSort;
use crate::text::{hex, unhex};

const FIRST_LINE: &str = "blockdb erasures 1";

impl ErasureFile {
    pub(super) fn into_text(mut self) -> String {
        self.collections.size_optimized_sort_by(|a, b| (&a.name, a.id).cmp(&(&b.name, b.id)));
        let mut lines = vec![FIRST_LINE.to_owned(), format!("database {}", self.database_id)];
        for CollectionErasures { id, name, status, lineage, blocks, postponed } in &self.collections
        {
            let keyword =
                if *status == CollectionStatus::Live { "collection" } else { status.as_str() };
            lines.push(format!("{keyword} {id} {name}"));
            lines.extend(
                lineage
                    .generation_ends
                    .iter()
                    .map(|(generation, end)| format!("log {generation} {end}")),
            );
            lines.extend(
                (lineage.retain_min_days > 0)
                    .then(|| format!("minimum {}", lineage.retain_min_days)),
            );
            lines.extend(lineage.hold_times_us.iter().map(|set_us| format!("hold {set_us}")));
            let blocks = blocks.iter().map(|block| ("block", block));
            let postponed = postponed.iter().map(|block| ("postponed", block));
            for (keyword, BlockErasures { block_number: id, hash, positions }) in
                blocks.chain(postponed)
            {
                let format_run = |(first, last): &(u64, u64)| {
                    if first == last { first.to_string() } else { format!("{first}-{last}") }
                };
                let runs: Vec<String> = positions.runs().iter().map(format_run).collect();
                lines.push(format!("{keyword} {id} {} {}", hex(hash), runs.join(",")));
            }
        }
        lines.push(checksum_line(&lines));
        lines.join("\n") + "\n"
    }

    pub(super) fn parse(text: &str) -> Result<ErasureFile> {
        let invalid_file_error = |problem: String| {
            Error::invalid(format!(
                "the file of erasures {problem}; use the unchanged output of `blockdb erasures`"
            ))
        };
        crate::text::check_not_file_name("the text of the erasures", text.as_bytes())?;
        // Editors and shells add byte-order marks, and empty lines at the end.
        let lines: Vec<&str> = text.trim_start_matches('\u{FEFF}').trim_end().lines().collect();
        if lines.first() != Some(&FIRST_LINE) {
            return Err(invalid_file_error(format!("does not begin with {FIRST_LINE:?}")));
        }
        // A changed digit would erase another record of the same block.
        let verified_lines =
            lines.split_last().filter(|(last, lines)| **last == checksum_line(lines));
        let (_, lines) = verified_lines
            .ok_or_else(|| invalid_file_error("is incomplete or was changed".to_owned()))?;
        let invalid_line_error = |line_index: usize| {
            invalid_file_error(format!("has an invalid line {}", line_index + 1))
        };
        let database = lines.get(1).and_then(|line| line.strip_prefix("database "));
        let database_id =
            database.and_then(CollectionId::parse).ok_or_else(|| invalid_line_error(1))?;
        let mut file = ErasureFile { database_id, collections: Vec::new() };
        let mut ids = BTreeSet::new();
        for (line_index, line) in lines.iter().enumerate().skip(2) {
            file.add_line(line, &mut ids).ok_or_else(|| invalid_line_error(line_index))?;
        }
        Ok(file)
    }

    /// Returns `None` if the line is invalid. `ids` has the collections of earlier lines.
    fn add_line(&mut self, line: &str, ids: &mut BTreeSet<CollectionId>) -> Option<()> {
        let (keyword, rest) = line.split_once(' ')?;
        match keyword {
            "collection" | "dropped" | "purged" => {
                let (id, name) = rest.split_once(' ')?;
                self.collections.push(CollectionErasures {
                    id: CollectionId::parse(id).filter(|id| ids.insert(*id))?,
                    name: name.to_owned(),
                    status: match keyword {
                        "dropped" => CollectionStatus::Dropped,
                        "purged" => CollectionStatus::Purged,
                        _ => CollectionStatus::Live,
                    },
                    lineage: LogLineage::default(),
                    blocks: Vec::new(),
                    postponed: Vec::new(),
                });
            }
            "log" => {
                let (generation, end_seq) = rest.split_once(' ')?;
                let end = (generation.parse().ok()?, end_seq.parse().ok()?);
                self.collections.last_mut()?.lineage.generation_ends.push(end);
            }
            "minimum" => {
                self.collections.last_mut()?.lineage.retain_min_days = rest.parse().ok()?
            }
            "hold" => {
                self.collections.last_mut()?.lineage.hold_times_us.insert(rest.parse().ok()?);
            }
            "block" | "postponed" => {
                let (id, rest) = rest.split_once(' ')?;
                let last = self.collections.last_mut()?;
                let blocks =
                    if keyword == "block" { &mut last.blocks } else { &mut last.postponed };
                let id = id
                    .parse()
                    .ok()
                    .filter(|id| blocks.last().is_none_or(|it| it.block_number < *id))?;
                let (hash, runs) = rest.split_once(' ')?;
                let runs: Option<Vec<(u64, u64)>> = runs.split(',').map(parse_run).collect();
                let positions = Positions::from_runs(runs?);
                blocks.push(BlockErasures {
                    block_number: id,
                    hash: unhex(hash)?.try_into().ok()?,
                    positions,
                });
            }
            _ => return None,
        }
        Some(())
    }
}

fn parse_run(text: &str) -> Option<(u64, u64)> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let (first, last): (u64, u64) = (first.parse().ok()?, last.parse().ok()?);
    (first <= last && last <= i64::MAX as u64).then_some((first, last))
}

/// The line with the checksum of `lines`.
fn checksum_line(lines: &[impl AsRef<str>]) -> String {
    let add_line_crc = |crc: u32, line: &str| {
        crc32c::crc32c_append(crc32c::crc32c_append(crc, line.as_bytes()), b"\n")
    };
    format!("end {:08x}", lines.iter().map(AsRef::as_ref).fold(0, add_line_crc))
}
