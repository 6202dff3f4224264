//! Finds the place where the import of a file continues, by comparing its documents with the contents of the state file.

use std::path::Path;

use blockdb::{Code, Error, Result};

use super::contents::{Content, Contents};
use super::neighbours::Neighbours;
use super::position::{HEAD_DOCUMENTS, Position};
use crate::advice::{ON_EXISTING, STATE};
use crate::import::inputs::Inputs;
use crate::import::parse::Parse;
use crate::import::pass::{Pass, Text};

/// A file whose stored documents were left out.
pub struct Resumed {
    pub pass: Pass,
    /// The first text that is not stored. `None` if the file has none.
    pub next: Option<Text>,
    /// The place of its content.
    pub content: usize,
    /// A sentence for the user, if the file is not the one that had its name before.
    pub note: Option<String>,
}

/// How a file is related to the contents.
enum Relation {
    /// It continues a content, or ends within it.
    Known(usize),
    New,
    /// It is not clear which of its documents are stored, for this reason.
    Changed(String),
}

/// Reads the input `file` up to its first document that is not stored. Returns `precondition_failed` if the file has changed,
/// unless keys are compared.
pub fn resume(
    inputs: &mut Inputs,
    file: usize,
    parse: &Parse,
    contents: &mut Contents,
) -> Result<Resumed> {
    let source = inputs.source(file).clone();
    let name = source.name.as_str();
    let shown = source.path.display();
    let mut pass = Pass::new(inputs.open(file)?, parse)?;
    let mut search = contents.search();
    let mut next = None;
    while let Some(text) = pass.read()? {
        if !contents.compare(&mut search, pass.position, text.1.is_err()) {
            next = Some(text);
            break;
        }
        pass.skip(text)?;
    }

    // With keys, a file that repeats an older one can take back the changes of the files between them.
    let is_same =
        |place: &usize| !parse.repeats || contents.is_same_file(*place, name, source.stamp);
    let end = search.agreed;
    let neighbours = Neighbours { inputs, parse, path: Path::new(name) };
    let mut by_chance = None;
    let mut is_copy = |place: &usize| {
        let content = contents.get(*place);
        let shared = content.sent.documents.min(end.documents);
        let is_equal = next.is_none() && content.sent.documents == end.documents;
        let is_chance = !parse.repeats && neighbours.is_chance(content, shared, is_equal);
        if is_chance {
            by_chance = content.paths.last().cloned();
        }
        !is_chance
    };
    let found = search.found().filter(is_same).find(&mut is_copy);
    let is_at_end = found.is_some_and(|place| contents.get(place).sent.documents >= end.documents);
    let longer = contents.longest(pass.head_to(end)).filter(|place| {
        next.is_none()
            && !is_at_end
            && !parse.repeats
            && contents.get(*place).sent.documents > end.documents
    });
    let longer = longer.filter(is_copy);
    let named = contents.named(name).filter(|place| contents.get(*place).sent.documents > 0);
    let is_rotated =
        |own: &Content| own.shared(&pass.head) < HEAD_DOCUMENTS && neighbours.is_rotated(own);
    let is_part =
        longer.map(|place| is_part(neighbours.inputs, parse, name, contents.get(place), end));
    let relation = match (longer.zip(is_part), found, named.map(|place| contents.get(place))) {
        (Some((place, Some(true))), ..) => Relation::Known(place),
        (Some((place, None)), ..) => Relation::Changed(format!(
            "it has {} instead of {} documents",
            end.documents,
            contents.get(place).sent.documents
        )),
        (_, Some(place), _) => Relation::Known(place),
        _ if by_chance.is_none() && pass.documents.has_other_options() => {
            Relation::Changed("its rows have changed with the options for tables".to_owned())
        }
        (_, None, Some(own)) if own.begins_like(&pass.head) && !is_rotated(own) => {
            Relation::Changed(format!("its first {} documents have changed", own.sent.documents))
        }
        _ => Relation::New,
    };
    let (content, note) = match relation {
        Relation::Known(place) => {
            let count = contents.get(place).stored.documents.min(pass.position.documents);
            let note = format!(
                "the first {count} documents of {shown} are stored already, from a file of another name"
            );
            (place, (named != Some(place) && count > 0).then_some(note))
        }
        Relation::Changed(what) if !parse.repeats => return Err(changed(&what)),
        Relation::Changed(_) => {
            let note = format!(
                "{shown} is not as it was when it was imported, so all of it is imported again"
            );
            (contents.add(), Some(note))
        }
        Relation::New => {
            let note = format!(
                "{shown} begins with other documents than before, so it is imported as a new file"
            );
            let note = (named.is_some() && pass.position.documents > 0).then_some(note);
            let alike = by_chance.map(|other| {
                format!("{shown} begins like {other}, but too few documents are equal for a copy, so all of it is stored")
            });
            (contents.add(), alike.or(note))
        }
    };

    // The comparison may have read beyond the stored documents.
    let stored = contents.get(content).stored;
    if pass.position.documents - u64::from(next.is_some()) > stored.documents {
        if !source.path.is_file() {
            return Err(Error::invalid(format!(
                "{STATE} has to read this input twice, so it must be a file"
            )));
        }
        let first = pass.head.first().copied();
        pass = Pass::new(inputs.open(file)?, parse)?;
        pass.skip_to(stored.documents)?;
        let is_same = pass.position.is_at(stored);
        next = pass.read()?;
        if !is_same || pass.head.first().copied() != first {
            let detail = "the file was replaced while it was read; repeat the import";
            return Err(Error::new(Code::PreconditionFailed, detail));
        }
    }
    Ok(Resumed { pass, next, content, note })
}

/// Whether a file that has the head of `content` and ends at `end` is a part of it. After the head, only another file with the
/// whole content can show this. Returns `None` if there is none.
fn is_part(
    inputs: &Inputs,
    parse: &Parse,
    name: &str,
    content: &Content,
    end: Position,
) -> Option<bool> {
    if end.documents <= HEAD_DOCUMENTS as u64 {
        return Some(true);
    }
    let compare = |path: &Path| -> Result<Option<bool>> {
        let mut pass = Pass::new(inputs.open_other(path)?, parse)?;
        pass.skip_to(end.documents)?;
        let is_part = pass.position.is_at(end);
        pass.skip_to(content.sent.documents)?;
        Ok(pass.position.is_at(content.sent).then_some(is_part))
    };
    let others = content.paths.iter().rev().filter(|path| *path != name).map(Path::new);
    // A file that cannot be read shows nothing, and the caller reports this.
    others.filter(|path| path.is_file()).find_map(|path| compare(path).ok().flatten())
}

fn changed(what: &str) -> Error {
    Error::new(
        Code::PreconditionFailed,
        format!(
            "the file is not as it was when it was imported: {what}; put the new documents alone into another file, \
             or, if they have keys, import it again with {advice}",
            advice = ON_EXISTING.with("revise")
        ),
    )
}
