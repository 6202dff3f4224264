//! The types in the fields of a filter that its operands cannot match.
//!
//! A statement proves that a field has text or certain numbers, and a page shows the types of its neighbours. The
//! server names all others in a signature line of the checkpoint. This line has no proof, and can only add warnings.

use super::facts::key_id;
use super::{Claim, Content, Kinds, Page, Question, StatedMap};
use crate::document::fields::order::{self, tag};
use crate::error::Result;
use crate::proof::{Note, NoteSignature};

const MARK: &str = "blockdb/types";
/// The first bytes of encoded values. Null is missing, because it asks for an absent value and leaves out all others
/// on purpose.
const TYPES: [(u8, &str); 7] = [
    (tag::FALSE, "boolean"),
    (tag::TRUE, "boolean"),
    (tag::NUMBER, "number"),
    (tag::STRING, "text"),
    (tag::BINARY, "binary"),
    (tag::TIMESTAMP, "timestamp"),
    (tag::OBJECT, "object"),
];

fn type_name(first: u8) -> Option<&'static str> {
    TYPES.iter().find(|it| it.0 == first).map(|it| it.1)
}

impl Question {
    /// For each typed operand in `bound`: the number of its field, the bytes before it, and its type.
    fn operands<'b>(&self, bound: &'b [u8]) -> Vec<(usize, &'b [u8], &'static str)> {
        let mut rest = bound;
        let mut all = Vec::new();
        for at in 0..self.filter.to_object().len() {
            let before = &bound[..bound.len() - rest.len()];
            all.extend(rest.first().copied().and_then(type_name).map(|own| (at, before, own)));
            if order::decode(&mut rest, false).is_none() {
                break;
            }
        }
        all
    }

    /// The line with the other types, if there are any. `has_prefix` says whether a value of `map` begins with some
    /// bytes.
    pub fn types_line(
        &self,
        map: &StatedMap,
        has: &dyn Fn(Vec<u8>) -> Result<bool>,
    ) -> Result<Option<NoteSignature>> {
        if map.definition.is_of_keys() {
            return Ok(None);
        }
        let window = self.window(&map.definition, &map.kinds)?;
        let mut signature = Vec::new();
        for (at, before, own) in self.operands(&window.start.bytes) {
            for (first, name) in TYPES {
                if name != own && has([before, &[first]].concat())? {
                    signature.extend([at as u8, first]);
                }
            }
        }
        let line = NoteSignature { name: MARK.to_owned(), key_id: key_id(MARK), signature };
        Ok(Some(line).filter(|it| !it.signature.is_empty()))
    }
}

impl Claim {
    /// Adds the types that the line in `note` names.
    pub(super) fn note_named_types(&mut self, note: &str) -> Result<()> {
        // A server checks its own later pages without a note.
        if note.contains(MARK) {
            let note = Note::parse(note)?;
            let lines = note.signatures().iter().filter(|line| line.name == MARK);
            for pair in lines.flat_map(|line| line.signature.chunks_exact(2)) {
                let field = self.definition.fields().nth(pair[0].into()).map(str::to_owned);
                self.other_types.extend(field.zip(type_name(pair[1])));
            }
        }
        Ok(())
    }

    /// Adds the types that the statement and the neighbours of `page` prove.
    pub(super) fn note_types(&mut self, map: &StatedMap, page: &Page) {
        let ends = page.runs.iter().flat_map(|run| [run.entries.first(), run.entries.last()]);
        let neighbours = ends.flatten().map(|entry| match &entry.content {
            Content::Whole { value: bytes, .. } | Content::Cut { bytes, .. } => bytes,
        });
        for (at, before, own) in self.question.operands(&page.from.bytes) {
            let Some((field, Kinds(kinds))) = map.definition.fields().zip(&map.kinds).nth(at)
            else {
                break;
            };
            let stated = [(Kinds::TEXT, tag::STRING), (Kinds::TIME_NUMBER, tag::NUMBER)];
            let stated = stated.into_iter().filter(|(bit, _)| kinds & bit != 0).map(|it| it.1);
            let seen =
                neighbours.clone().filter_map(|it| it.strip_prefix(before)?.first().copied());
            let others = stated.chain(seen).filter_map(type_name).filter(|it| *it != own);
            self.other_types.extend(others.map(|other| (field.to_owned(), other)));
        }
    }
}
