//! The types in the fields of a filter that its operands cannot match.
//!
//! The map commitment (the *statement*) proves that a field has text or certain numbers, and a page shows the
//! types of the entries next to its range. The server names all others in a signature line of the checkpoint.
//! This line has no proof, and can only add warnings.

use super::log_facts::signature_line_key_id;
use super::{CommittedMap, CompletenessClaim, EntryContent, Page, ProvenQuery, ValueKinds};
use crate::document::fields::order::{self, tag};
use crate::error::Result;
use crate::proof::{Note, NoteSignature};

const SIGNATURE_LINE_NAME: &str = "blockdb/types";
/// The first bytes of encoded values. Null is missing, because it asks for an absent value and leaves out all others
/// on purpose.
const TYPE_NAMES_BY_TAG: [(u8, &str); 7] = [
    (tag::FALSE, "boolean"),
    (tag::TRUE, "boolean"),
    (tag::NUMBER, "number"),
    (tag::STRING, "text"),
    (tag::BINARY, "binary"),
    (tag::TIMESTAMP, "timestamp"),
    (tag::OBJECT, "object"),
];

fn type_name(type_tag: u8) -> Option<&'static str> {
    TYPE_NAMES_BY_TAG.iter().find(|it| it.0 == type_tag).map(|it| it.1)
}

impl ProvenQuery {
    /// For each typed operand in `bound`: the number of its field, the bytes before it, and its type.
    fn typed_operands<'b>(&self, bound: &'b [u8]) -> Vec<(usize, &'b [u8], &'static str)> {
        let mut rest = bound;
        let mut operands = Vec::new();
        for field_index in 0..self.filter.to_object().len() {
            let prefix = &bound[..bound.len() - rest.len()];
            operands.extend(
                rest.first()
                    .copied()
                    .and_then(type_name)
                    .map(|operand_type| (field_index, prefix, operand_type)),
            );
            if order::decode(&mut rest, false).is_none() {
                break;
            }
        }
        operands
    }

    /// The line with the other types, if there are any. `has_prefix` says whether a value of `map` begins with some
    /// bytes.
    pub fn types_line(
        &self,
        map: &CommittedMap,
        has_prefix: &dyn Fn(Vec<u8>) -> Result<bool>,
    ) -> Result<Option<NoteSignature>> {
        if map.definition.is_key_map() {
            return Ok(None);
        }
        let window = self.window(&map.definition, &map.kinds)?;
        let mut signature = Vec::new();
        for (field_index, prefix, operand_type) in self.typed_operands(&window.start.bytes) {
            for (type_tag, name) in TYPE_NAMES_BY_TAG {
                if name != operand_type && has_prefix([prefix, &[type_tag]].concat())? {
                    signature.extend([field_index as u8, type_tag]);
                }
            }
        }
        let line = NoteSignature {
            name: SIGNATURE_LINE_NAME.to_owned(),
            key_id: signature_line_key_id(SIGNATURE_LINE_NAME),
            signature,
        };
        Ok(Some(line).filter(|it| !it.signature.is_empty()))
    }
}

impl CompletenessClaim {
    /// Adds the types that the line in `note` names.
    pub(super) fn add_claimed_types(&mut self, note: &str) -> Result<()> {
        // A server checks its own later pages without a note.
        if note.contains(SIGNATURE_LINE_NAME) {
            let note = Note::parse(note)?;
            let lines = note.signatures().iter().filter(|line| line.name == SIGNATURE_LINE_NAME);
            for pair in lines.flat_map(|line| line.signature.as_chunks::<2>().0) {
                let field = self.definition.fields().nth(pair[0].into()).map(str::to_owned);
                self.other_types.extend(field.zip(type_name(pair[1])));
            }
        }
        Ok(())
    }

    /// Adds the types that the statement and the neighbours of `page` prove.
    pub(super) fn add_proven_types(&mut self, map: &CommittedMap, page: &Page) {
        let boundary_entries =
            page.runs.iter().flat_map(|run| [run.entries.first(), run.entries.last()]);
        let neighbours = boundary_entries.flatten().map(|entry| match &entry.content {
            EntryContent::Whole { value: bytes, .. } | EntryContent::Cut { bytes, .. } => bytes,
        });
        for (field_index, prefix, operand_type) in self.question.typed_operands(&page.from.bytes) {
            let Some((field, ValueKinds(kinds))) =
                map.definition.fields().zip(&map.kinds).nth(field_index)
            else {
                break;
            };
            let from_statement =
                [(ValueKinds::TEXT, tag::STRING), (ValueKinds::TIME_NUMBER, tag::NUMBER)];
            let from_statement =
                from_statement.into_iter().filter(|(bit, _)| kinds & bit != 0).map(|it| it.1);
            let from_neighbours =
                neighbours.clone().filter_map(|it| it.strip_prefix(prefix)?.first().copied());
            let mismatched_types = from_statement
                .chain(from_neighbours)
                .filter_map(type_name)
                .filter(|it| *it != operand_type);
            self.other_types.extend(mismatched_types.map(|other| (field.to_owned(), other)));
        }
    }
}
