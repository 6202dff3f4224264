//! Finds the header of a table again among its rows, where files were joined with `cat`.

use super::rows::Fields;

/// The fields of a header.
pub struct Heading {
    fields: Vec<Vec<u8>>,
    sorted: Vec<Vec<u8>>,
}

/// The result of comparing a row with the header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Likeness {
    None,
    Same,
    /// The row has the same names in another order, so the rows after it have other columns.
    OtherOrder,
}

impl Heading {
    /// `fields` end with the last one that has text. There are none if the table has no header.
    pub fn new(fields: &[String]) -> Self {
        let fields: Vec<Vec<u8>> = fields.iter().map(|field| field.clone().into_bytes()).collect();
        let mut sorted = fields.clone();
        sorted.sort_unstable();
        Heading { fields, sorted }
    }

    pub fn likeness(&self, row: &Fields) -> Likeness {
        let field = |place| row.get(place).unwrap_or_default().trim_ascii();
        // For nearly all rows, the first field decides.
        let first = field(0);
        let is_name = self.fields.iter().any(|name| name.as_slice() == first);
        if !is_name || row.filled() != self.fields.len() {
            return Likeness::None;
        }
        let mut found: Vec<&[u8]> = (0..self.fields.len()).map(field).collect();
        if found == self.fields {
            return Likeness::Same;
        }
        found.sort_unstable();
        if found == self.sorted { Likeness::OtherOrder } else { Likeness::None }
    }
}
