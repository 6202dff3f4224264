//! Finds the position at which the import of a file continues, by comparing its documents with the *contents*
//! in
//! the state file. A content is the sequence of documents of one file, as far as earlier imports have read
//! it. Its *head* is its first few documents, and its `sent_position` the end of its last batch, which may
//! not have been committed.

use std::path::Path;

use blockdb::{Code, Error, Result};

use super::contents::{ContentIndex, FileContent};
use super::position::{DocumentPosition, IDENTIFYING_DOCUMENT_COUNT};
use super::sibling_files::NeighbourFiles;
use crate::import::input_pass::{InputReader, NumberedText};
use crate::import::inputs::ImportInputs;
use crate::import::parse::ParseOptions;
use crate::option_names::{ON_EXISTING_OPTION, STATE};

/// A file whose stored documents were skipped.
pub struct ResumedInput {
    pub pass: InputReader,
    /// The first text that is not stored. `None` if the file has none.
    pub next_text: Option<NumberedText>,
    /// The index of its content in the `ContentIndex`.
    pub content_index: usize,
    /// A sentence for the user, if the file is not the one that had its name before.
    pub user_note: Option<String>,
}

/// How a file is related to the contents.
enum ContentRelation {
    /// It continues a content, or ends within it.
    Known(usize),
    New,
    /// It is not clear which of its documents are stored, for this reason.
    Changed(String),
}

/// Reads the input `file_index` up to its first document that is not stored. Returns `precondition_failed` if the file has changed,
/// unless keys are compared.
pub fn resume(
    inputs: &mut ImportInputs,
    file_index: usize,
    parse_options: &ParseOptions,
    contents: &mut ContentIndex,
) -> Result<ResumedInput> {
    let source = inputs.source(file_index).clone();
    let canonical_path = source.canonical_path.as_str();
    let display_path = source.path.display();
    let mut pass = InputReader::new(inputs.open(file_index)?, parse_options)?;
    let mut search = contents.begin_search();
    let mut next_text = None;
    while let Some(text) = pass.read()? {
        if !contents.match_next_document(&mut search, pass.position, text.1.is_err()) {
            next_text = Some(text);
            break;
        }
        pass.skip(text)?;
    }

    // With keys, a file that repeats an older one can take back the changes of the files between them.
    let is_same_file = |content_index: &usize| {
        !parse_options.reimports_changed_files
            || contents.is_same_file(*content_index, canonical_path, source.size_and_mtime)
    };
    let matched_position = search.matched_position;
    let neighbours = NeighbourFiles { inputs, parse_options, path: Path::new(canonical_path) };
    let mut coincidental_path = None;
    let mut is_copy = |content_index: &usize| {
        let content = contents.get(*content_index);
        let shared_document_count = content.sent_position.documents.min(matched_position.documents);
        let is_equal =
            next_text.is_none() && content.sent_position.documents == matched_position.documents;
        let is_coincidence = !parse_options.reimports_changed_files
            && neighbours.is_coincidence(content, shared_document_count, is_equal);
        if is_coincidence {
            coincidental_path = content.paths.last().cloned();
        }
        !is_coincidence
    };
    let continued_content_index = search.prefix_matches().filter(is_same_file).find(&mut is_copy);
    let is_at_end = continued_content_index.is_some_and(|content_index| {
        contents.get(content_index).sent_position.documents >= matched_position.documents
    });
    let longer_content = contents
        .longest_with_head(pass.head_hashes_up_to(matched_position))
        .filter(|content_index| {
            next_text.is_none()
                && !is_at_end
                && !parse_options.reimports_changed_files
                && contents.get(*content_index).sent_position.documents > matched_position.documents
        });
    let longer_content = longer_content.filter(is_copy);
    let previous_content = contents
        .find_by_path(canonical_path)
        .filter(|content_index| contents.get(*content_index).sent_position.documents > 0);
    let is_rotated = |previous: &FileContent| {
        previous.common_prefix_len(&pass.head_hashes) < IDENTIFYING_DOCUMENT_COUNT
            && neighbours.is_rotated(previous)
    };
    let is_prefix = longer_content.map(|content_index| {
        is_prefix_of_content(
            neighbours.inputs,
            parse_options,
            canonical_path,
            contents.get(content_index),
            matched_position,
        )
    });
    let relation = match (
        longer_content.zip(is_prefix),
        continued_content_index,
        previous_content.map(|content_index| contents.get(content_index)),
    ) {
        (Some((content_index, Some(true))), ..) => ContentRelation::Known(content_index),
        (Some((content_index, None)), ..) => ContentRelation::Changed(format!(
            "it has {} instead of {} documents",
            matched_position.documents,
            contents.get(content_index).sent_position.documents
        )),
        (_, Some(content_index), _) => ContentRelation::Known(content_index),
        _ if coincidental_path.is_none() && pass.reader.was_read_with_other_options() => {
            ContentRelation::Changed("its rows have changed with the options for tables".to_owned())
        }
        (_, None, Some(previous))
            if previous.begins_like(&pass.head_hashes) && !is_rotated(previous) =>
        {
            ContentRelation::Changed(format!(
                "its first {} documents have changed",
                previous.sent_position.documents
            ))
        }
        _ => ContentRelation::New,
    };
    let (content_index, note) = match relation {
        ContentRelation::Known(content_index) => {
            let count =
                contents.get(content_index).stored_position.documents.min(pass.position.documents);
            let note = format!(
                "the first {count} documents of {display_path} are stored already, from a file of another name"
            );
            (content_index, (previous_content != Some(content_index) && count > 0).then_some(note))
        }
        ContentRelation::Changed(reason) if !parse_options.reimports_changed_files => {
            return Err(file_changed_error(&reason));
        }
        ContentRelation::Changed(_) => {
            let note = format!(
                "{display_path} is not as it was when it was imported, so all of it is imported again"
            );
            (contents.add(), Some(note))
        }
        ContentRelation::New => {
            let note = format!(
                "{display_path} begins with other documents than before, so it is imported as a new file"
            );
            let note = (previous_content.is_some() && pass.position.documents > 0).then_some(note);
            let coincidence_note = coincidental_path.map(|other| {
                format!("{display_path} begins like {other}, but too few documents are equal for a copy, so all of it is stored")
            });
            (contents.add(), coincidence_note.or(note))
        }
    };

    // The comparison may have read beyond the stored documents.
    let stored_position = contents.get(content_index).stored_position;
    if pass.position.documents - u64::from(next_text.is_some()) > stored_position.documents {
        if !source.path.is_file() {
            return Err(Error::invalid(format!(
                "{STATE} has to read this input twice, so it must be a file"
            )));
        }
        let first_document_hash = pass.head_hashes.first().copied();
        pass = InputReader::new(inputs.open(file_index)?, parse_options)?;
        pass.skip_to(stored_position.documents)?;
        let is_same = pass.position.has_same_prefix(stored_position);
        next_text = pass.read()?;
        if !is_same || pass.head_hashes.first().copied() != first_document_hash {
            let detail = "the file was replaced while it was read; repeat the import";
            return Err(Error::new(Code::PreconditionFailed, detail));
        }
    }
    Ok(ResumedInput { pass, next_text, content_index, user_note: note })
}

/// Whether a file that has the head of `content` and ends at `end` is a part of it. After the head, only another file with the
/// whole content can show this. Returns `None` if there is none.
fn is_prefix_of_content(
    inputs: &ImportInputs,
    parse_options: &ParseOptions,
    canonical_path: &str,
    content: &FileContent,
    end: DocumentPosition,
) -> Option<bool> {
    if end.documents <= IDENTIFYING_DOCUMENT_COUNT as u64 {
        return Some(true);
    }
    let compare = |path: &Path| -> Result<Option<bool>> {
        let mut pass = InputReader::new(inputs.open_for_comparison(path)?, parse_options)?;
        pass.skip_to(end.documents)?;
        let is_part = pass.position.has_same_prefix(end);
        pass.skip_to(content.sent_position.documents)?;
        Ok(pass.position.has_same_prefix(content.sent_position).then_some(is_part))
    };
    let others = content.paths.iter().rev().filter(|path| *path != canonical_path).map(Path::new);
    // A file that cannot be read shows nothing, and the caller reports this.
    others.filter(|path| path.is_file()).find_map(|path| compare(path).ok().flatten())
}

fn file_changed_error(reason: &str) -> Error {
    Error::new(
        Code::PreconditionFailed,
        format!(
            "the file is not as it was when it was imported: {reason}; put the new documents alone into another file, \
             or, if they have keys, import it again with {advice}",
            advice = ON_EXISTING_OPTION.with_value("revise")
        ),
    )
}
