//! Finds the header of a table again among its rows, where files were joined with `cat`.

use super::rows::RowFields;

/// The fields of a header.
pub struct HeaderMatcher {
    fields: Vec<Vec<u8>>,
    sorted_fields: Vec<Vec<u8>>,
}

/// The result of comparing a row with the header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeaderMatch {
    None,
    Same,
    /// The row has the same names in another order, so the rows after it have other columns.
    Reordered,
}

impl HeaderMatcher {
    /// `fields` end with the last one that has text. There are none if the table has no header.
    pub fn new(fields: &[String]) -> Self {
        let fields: Vec<Vec<u8>> = fields.iter().map(|field| field.clone().into_bytes()).collect();
        let mut sorted = fields.clone();
        sorted.sort_unstable();
        HeaderMatcher { fields, sorted_fields: sorted }
    }

    pub fn compare(&self, row: &RowFields) -> HeaderMatch {
        let field = |index| row.get(index).unwrap_or_default().trim_ascii();
        // For nearly all rows, the first field decides.
        let first = field(0);
        let is_name = self.fields.iter().any(|name| name.as_slice() == first);
        if !is_name || row.len_without_trailing_blanks() != self.fields.len() {
            return HeaderMatch::None;
        }
        let mut found: Vec<&[u8]> = (0..self.fields.len()).map(field).collect();
        if found == self.fields {
            return HeaderMatch::Same;
        }
        found.sort_unstable();
        if found == self.sorted_fields { HeaderMatch::Reordered } else { HeaderMatch::None }
    }
}
