//! The columns of a table: attributes of the record, and fields of the documents by their dotted names. The user chooses
//! them, or all documents are read once to find their fields. The memory for this depends only on the number of fields.

use std::collections::HashMap;

use blockdb::{Code, Error, Object, Record, Result, Value};

use super::cell::cell;

/// The largest number of columns in Excel and LibreOffice.
const COLUMNS_MAX: usize = 16_384;

/// An attribute of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Attribute {
    Key,
    Seq,
    Revision,
    Time,
}

impl Attribute {
    const ALL: [Attribute; 4] =
        [Attribute::Key, Attribute::Seq, Attribute::Revision, Attribute::Time];

    /// The heading of its column. Queries use the same names.
    fn name(self) -> &'static str {
        match self {
            Attribute::Key => "$key",
            Attribute::Seq => "$seq",
            Attribute::Revision => "$revision",
            Attribute::Time => "$time",
        }
    }

    fn cell(self, record: &Record) -> String {
        match self {
            Attribute::Key => cell(&Value::String(record.key.clone())),
            Attribute::Seq => record.seq.to_string(),
            Attribute::Revision => record.revision.to_string(),
            Attribute::Time => record.timestamp.to_string(),
        }
    }
}

/// The columns of a table.
#[derive(Debug, Default)]
pub struct Columns {
    headings: Vec<String>,
    attributes: Vec<(usize, Attribute)>,
    /// The column of each field, by its dotted name.
    fields: HashMap<String, usize>,
    /// Whether the user has chosen the columns. Only then, a column can contain an object.
    is_chosen: bool,
    /// For each column, whether a document had its field.
    is_found: Vec<bool>,
}

impl Columns {
    /// The columns that the user has chosen.
    pub fn chosen(names: &[String]) -> Result<Columns> {
        let mut columns = Columns { is_chosen: true, ..Columns::default() };
        for name in names {
            if columns.headings.contains(name) {
                return Err(Error::invalid(format!("--fields contains {name:?} twice")));
            }
            match Attribute::ALL.into_iter().find(|attribute| attribute.name() == name) {
                Some(attribute) => columns.push_attribute(attribute),
                None => columns.push_field(name)?,
            }
        }
        Ok(columns)
    }

    /// The columns for all attributes. [`Columns::add_fields`] adds those of the documents.
    pub fn of_records() -> Columns {
        let mut columns = Columns::default();
        Attribute::ALL.into_iter().for_each(|attribute| columns.push_attribute(attribute));
        columns
    }

    /// Adds a column for each new field of a document.
    pub fn add_fields(&mut self, record: &Record) -> Result<()> {
        let document = record.document.try_to_object()?;
        visit(&document, &mut String::new(), &mut |name, value| match is_leaf(value)
            && !self.fields.contains_key(name)
        {
            true => self.push_field(name),
            false => Ok(()),
        })
    }

    /// The names of the columns.
    pub fn headings(&self) -> &[String] {
        &self.headings
    }

    /// The chosen fields that no document had.
    pub fn missing(&self) -> impl Iterator<Item = &str> {
        let columns = self.headings.iter().zip(&self.is_found);
        columns.filter(|(_, is_found)| !**is_found).map(|(heading, _)| heading.as_str())
    }

    /// Replaces `cells` by those of a record.
    pub fn fill(&mut self, record: &Record, cells: &mut Vec<String>) -> Result<()> {
        cells.clear();
        cells.resize(self.headings.len(), String::new());
        for (column, attribute) in &self.attributes {
            cells[*column] = attribute.cell(record);
        }
        let document = record.document.try_to_object()?;
        visit(&document, &mut String::new(), &mut |name, value| {
            if !self.is_chosen && !is_leaf(value) {
                return Ok(());
            }
            let Some(column) = self.fields.get(name).copied() else {
                return if self.is_chosen { Ok(()) } else { Err(grown()) };
            };
            self.is_found[column] = true;
            let text = cell(value);
            if !text.is_empty() && !std::mem::replace(&mut cells[column], text).is_empty() {
                return Err(ambiguous(&record.key, name));
            }
            Ok(())
        })
    }

    /// The chosen fields of a record, as a document whose names are those of the columns.
    #[cfg(feature = "parquet")]
    pub fn select(&mut self, record: &Record) -> Result<blockdb::Document> {
        let mut selected = Object::new();
        visit(&record.document.try_to_object()?, &mut String::new(), &mut |name, value| {
            let Some(column) = self.fields.get(name) else { return Ok(()) };
            self.is_found[*column] = true;
            match !value.is_null() && selected.insert(name, value.clone()).is_some() {
                true => Err(ambiguous(&record.key, name)),
                false => Ok(()),
            }
        })?;
        selected.try_into()
    }

    fn push_attribute(&mut self, attribute: Attribute) {
        self.attributes.push((self.headings.len(), attribute));
        self.headings.push(attribute.name().to_owned());
        self.is_found.push(true);
    }

    fn push_field(&mut self, name: &str) -> Result<()> {
        if self.headings.len() == COLUMNS_MAX {
            return Err(Error::invalid(format!(
                "the documents have more fields than a spreadsheet has columns ({COLUMNS_MAX}); choose \
                 some with --fields"
            )));
        }
        // Of the headings, only those of attributes are missing in `fields`.
        if self.attributes.iter().any(|(_, attribute)| attribute.name() == name) {
            return Err(Error::invalid(format!(
                "a document has the field {name:?}, which is also the column of an attribute; write only \
                 the documents with --documents"
            )));
        }
        self.fields.insert(name.to_owned(), self.headings.len());
        self.headings.push(name.to_owned());
        self.is_found.push(false);
        Ok(())
    }
}

/// Calls `see` with each value of an object and its dotted name. After a nested object follow the values in it.
fn visit(
    object: &Object,
    name: &mut String,
    see: &mut impl FnMut(&str, &Value) -> Result<()>,
) -> Result<()> {
    let outer = name.len();
    for (field, value) in object.iter() {
        name.push_str(field);
        see(name.as_str(), value)?;
        if let Value::Object(inner) = value {
            name.push('.');
            visit(inner, name, see)?;
        }
        name.truncate(outer);
    }
    Ok(())
}

/// Whether a value has a column of its own. The fields of other objects have one each.
fn is_leaf(value: &Value) -> bool {
    !matches!(value, Value::Object(object) if !object.is_empty())
}

/// The error if an empty collection gets records between the search for fields and the export.
fn grown() -> Error {
    Error::new(Code::Conflict, "the first records were written meanwhile; run the export again")
}

/// The error for a document with two values for one column, such as `{"a.b": 1, "a": {"b": 2}}`.
fn ambiguous(key: &str, name: &str) -> Error {
    Error::invalid(format!(
        "the document of key {key:?} has two fields {name:?}, because the name of one contains a dot; a \
         table cannot contain both, but --format jsonl can"
    ))
}

#[cfg(test)]
mod tests {
    use blockdb::{Document, Timestamp, doc};

    use super::*;

    fn record(document: Document) -> Record {
        Record {
            collection: "c".to_owned(),
            key: "k".to_owned(),
            seq: 7,
            revision: 2,
            timestamp: Timestamp::from_micros(0),
            schema: None,
            transaction: None,
            actor: None,
            document,
        }
    }

    fn row(columns: &mut Columns, document: Document) -> Result<Vec<String>> {
        let mut cells = vec!["of the row before".to_owned()];
        columns.fill(&record(document), &mut cells).map(|()| cells)
    }

    #[test]
    fn each_field_of_a_nested_object_has_a_column() {
        let mut columns = Columns::of_records();
        for document in [doc! { "a": 1 }, doc! { "a": { "b": 2 }, "c": {} }] {
            columns.add_fields(&record(document)).unwrap();
        }
        let headings = ["$key", "$seq", "$revision", "$time", "a", "a.b", "c"];
        assert_eq!(columns.headings(), headings);
        let cells = row(&mut columns, doc! { "a": { "b": 2 }, "c": {} }).unwrap();
        assert_eq!(cells, ["k", "7", "2", "1970-01-01T00:00:00.000000Z", "", "2", "{}"]);
        assert_eq!(row(&mut columns, doc! { "d": 1 }).unwrap_err().code(), Code::Conflict);
    }

    #[test]
    fn a_chosen_column_can_contain_an_object() {
        let names = ["a.b", "$key", "a", "x"].map(str::to_owned);
        let mut columns = Columns::chosen(&names).unwrap();
        let cells = row(&mut columns, doc! { "a": { "b": 2 }, "c": 3 }).unwrap();
        assert_eq!(cells, ["2", "k", "{\"b\":2}", ""]);
        assert_eq!(columns.missing().collect::<Vec<_>>(), ["x"]);
        assert!(Columns::chosen(&["a", "a"].map(str::to_owned)).is_err());
    }

    #[test]
    fn a_table_never_drops_one_of_two_values_with_the_same_name() {
        let mut columns = Columns::default();
        let both = doc! { "a.b": 1, "a": { "b": 2 } };
        columns.add_fields(&record(both.clone())).unwrap();
        let error = row(&mut columns, both).unwrap_err();
        assert!(error.detail().contains("\"a.b\""), "{error}");
        let error = Columns::of_records().add_fields(&record(doc! { "$key": 1 })).unwrap_err();
        assert!(error.detail().contains("--documents"), "{error}");
    }
}
