//! The columns of a table: attributes of the record, and fields of the documents. The user chooses them, or all documents
//! are read once to find their fields. The memory for this depends only on the number of fields.

use std::collections::HashMap;

use blockdb::hosting::collections::FieldPath;
use blockdb::{Code, Error, Object, Record, Result, Value};

use crate::advice::FIELDS;
use crate::presentation::{EVENT_TIME, Presentation};
use crate::spreadsheet::cell::cell;
use crate::spreadsheet::headings::{self, ATTRIBUTES, Headings, KEY, Names, REVISION};
use crate::spreadsheet::protect;

/// The largest number of columns in Excel and LibreOffice.
const COLUMNS_MAX: usize = 16_384;

/// The fields that documents have.
#[derive(Debug, Default)]
pub struct Fields {
    root: Node,
    presentation: Presentation,
    /// The fields that have a column, in the order of their first occurrence.
    leaves: Vec<Names>,
}

/// A field, and the fields of the objects that it has contained.
#[derive(Debug, Default)]
struct Node {
    has_column: bool,
    inner: HashMap<String, Node>,
}

impl Fields {
    pub fn new(presentation: Presentation) -> Self {
        Fields { presentation: presentation.for_all_columns(), ..Fields::default() }
    }

    /// Adds the new fields of a document.
    pub fn add(&mut self, record: &Record) -> Result<()> {
        let document = record.document.try_to_object()?;
        self.presentation.fit(&document);
        self.root.add(&document, &mut Vec::new(), &mut self.leaves);
        match self.leaves.len() + ATTRIBUTES.len() > COLUMNS_MAX {
            true => Err(Error::invalid(format!(
                "the documents have more fields than a spreadsheet has columns ({COLUMNS_MAX}); choose \
                 some with {FIELDS}"
            ))),
            false => Ok(()),
        }
    }

    /// A column for each field. A table with the attributes has exact headings, because `import` builds objects from
    /// them. A table without them is for other programs, and has plain headings where these are unambiguous.
    pub fn columns(mut self, has_attributes: bool) -> Columns {
        self.leaves.sort_by_cached_key(|names| self.presentation.place(&names[0]));
        let mut counts = HashMap::new();
        self.root.count("", &mut counts);
        let heading = |names: &Names| {
            let plain = headings::plain(names).filter(|_| !has_attributes);
            let plain = plain.filter(|plain| counts.get(plain) == Some(&1));
            plain.unwrap_or_else(|| headings::exact(names))
        };
        let time = self.presentation.time_field().map(|_| EVENT_TIME);
        let attributes =
            time.into_iter().chain(ATTRIBUTES).filter(|_| has_attributes).map(str::to_owned);
        Columns::new(attributes.chain(self.leaves.iter().map(heading)).collect(), false)
            .shown_as(self.presentation)
    }
}

impl Node {
    /// Adds the fields of the object to which `names` lead.
    fn add<'d>(&mut self, object: &'d Object, names: &mut Vec<&'d str>, leaves: &mut Vec<Names>) {
        for (name, value) in object.iter() {
            names.push(name);
            match self.inner.get_mut(name) {
                Some(node) => node.add_value(value, names, leaves),
                None => {
                    self.inner.entry(name.to_owned()).or_default().add_value(value, names, leaves)
                }
            }
            names.pop();
        }
    }

    fn add_value<'d>(
        &mut self,
        value: &'d Value,
        names: &mut Vec<&'d str>,
        leaves: &mut Vec<Names>,
    ) {
        if let Some(inner) = with_columns(value) {
            self.add(inner, names, leaves);
        } else if !std::mem::replace(&mut self.has_column, true) {
            leaves.push(names.iter().map(|name| (*name).to_owned()).collect());
        }
    }

    /// Counts the fields that have each plain spelling.
    fn count(&self, before: &str, counts: &mut HashMap<String, usize>) {
        for (name, node) in &self.inner {
            node.count(&format!("{before}{name}."), counts);
            *counts.entry(format!("{before}{name}")).or_default() += 1;
        }
    }
}

/// The columns of a table.
#[derive(Debug)]
pub struct Columns {
    headings: Vec<String>,
    /// The column and the name of each attribute.
    attributes: Vec<(usize, &'static str)>,
    fields: Headings,
    /// For each field, its column and whether a document had it.
    places: Vec<(usize, bool)>,
    /// Whether the user has chosen the columns. Only then, a column can contain an object.
    is_chosen: bool,
    presentation: Presentation,
}

impl Columns {
    fn new(headings: Vec<String>, is_chosen: bool) -> Columns {
        let mut attributes = Vec::new();
        let mut fields = Vec::new();
        let mut places = Vec::new();
        for (column, heading) in headings.iter().enumerate() {
            match ATTRIBUTES.into_iter().chain([EVENT_TIME]).find(|name| *name == heading.as_str())
            {
                Some(name) => attributes.push((column, name)),
                None => {
                    fields.push(heading.clone());
                    places.push((column, false));
                }
            }
        }
        Columns {
            headings,
            attributes,
            fields: Headings::new(fields),
            places,
            is_chosen,
            presentation: Presentation::default(),
        }
    }

    /// The columns with the event time and the decimals of a collection.
    pub fn shown_as(self, presentation: Presentation) -> Columns {
        Columns { presentation, ..self }
    }

    /// The columns that the user has chosen.
    pub fn chosen(names: &[String]) -> Result<Columns> {
        // An import of the table would store the converted values.
        let is_reading =
            |name: &&String| FieldPath::parse(name).is_ok_and(|it| it.reading().is_some());
        if let Some(name) = names.iter().find(is_reading) {
            return Err(Error::invalid(format!(
                "{FIELDS} contains {name:?}, but an export has only stored values; name the field alone, or {EVENT_TIME}"
            )));
        }
        let mut seen = std::collections::HashSet::new();
        match names.iter().find(|name| !seen.insert(name.as_str())) {
            Some(name) => Err(Error::invalid(format!("{FIELDS} contains {name:?} twice"))),
            None => Ok(Columns::new(names.to_vec(), true)),
        }
    }

    /// The names of the columns.
    pub fn headings(&self) -> &[String] {
        &self.headings
    }

    /// The chosen fields that no document had.
    pub fn missing(&self) -> impl Iterator<Item = &str> {
        let missing = self.places.iter().filter(|(_, is_found)| !is_found);
        let time = self
            .attributes
            .iter()
            .map(|it| it.1)
            .filter(|name| *name == EVENT_TIME && self.presentation.time_field().is_none());
        missing.map(|(column, _)| self.headings[*column].as_str()).chain(time)
    }

    /// Replaces `cells` by those of a record.
    pub fn fill(&mut self, record: &Record, cells: &mut Vec<String>) -> Result<()> {
        cells.clear();
        cells.resize(self.headings.len(), String::new());
        let document = record.document.try_to_object()?;
        for (column, name) in &self.attributes {
            cells[*column] = match *name {
                EVENT_TIME => self.presentation.event_time(&document).unwrap_or_default(),
                name => attribute(name, record),
            };
        }
        let mut written = 0;
        for (field, (column, is_found)) in self.places.iter_mut().enumerate() {
            let Some((_, value)) = self.fields.locate(field, &document) else {
                if self.is_chosen
                    && let Some(listed) = self.fields.in_arrays(field, &document)
                {
                    *is_found = true;
                    cells[*column] = cell(&listed);
                }
                continue;
            };
            if self.is_chosen || with_columns(value).is_none() {
                *is_found = true;
                cells[*column] = self
                    .presentation
                    .amount(&self.headings[*column], value)
                    .unwrap_or_else(|| cell(value));
                written += 1;
            }
        }
        if !self.is_chosen && written != count_leaves(&document) {
            let detail = "records with new fields were written meanwhile; run the export again";
            return Err(Error::new(Code::Conflict, detail));
        }
        Ok(())
    }

    /// The chosen fields of a record, as a document whose names are those of the columns.
    #[cfg(feature = "parquet")]
    pub fn select(&mut self, record: &Record) -> Result<blockdb::Document> {
        let document = record.document.try_to_object()?;
        let mut selected = Object::new();
        for (field, (column, is_found)) in self.places.iter_mut().enumerate() {
            let value = self.fields.locate(field, &document).map(|(_, value)| value.clone());
            if let Some(value) = value.or_else(|| self.fields.in_arrays(field, &document)) {
                *is_found = true;
                selected.insert(self.headings[*column].as_str(), value);
            }
        }
        selected.try_into()
    }
}

/// The cell in the column `name`, which is one of [`ATTRIBUTES`].
fn attribute(name: &str, record: &Record) -> String {
    let text = |text: Option<&str>| protect(text.unwrap_or_default()).into_owned();
    match name {
        KEY => text(Some(&record.key)),
        "$seq" => record.seq.to_string(),
        REVISION => record.revision.to_string(),
        "$time" => record.timestamp.to_string(),
        "$actor" => text(record.actor.as_deref()),
        _ => text(record.transaction.as_deref()),
    }
}

/// The object, if its fields have a column each. Any other value has a column of its own.
fn with_columns(value: &Value) -> Option<&Object> {
    value.as_object().filter(|object| !object.is_empty())
}

fn count_leaves(object: &Object) -> usize {
    object.iter().map(|(_, value)| with_columns(value).map_or(1, count_leaves)).sum()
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
            transaction: Some("t".to_owned()),
            actor: Some("ada".to_owned()),
            document,
        }
    }

    fn found(documents: &[Document], has_attributes: bool) -> Columns {
        let mut fields = Fields::default();
        documents.iter().for_each(|document| fields.add(&record(document.clone())).unwrap());
        fields.columns(has_attributes)
    }

    fn row(columns: &mut Columns, document: Document) -> Result<Vec<String>> {
        let mut cells = vec!["of the row before".to_owned()];
        columns.fill(&record(document), &mut cells).map(|()| cells)
    }

    #[test]
    fn each_field_of_a_nested_object_has_a_column() {
        let mut columns = found(&[doc! { "a": 1 }, doc! { "a": { "b": 2 }, "c": {} }], true);
        assert_eq!(columns.headings()[ATTRIBUTES.len()..], ["a", "a.b", "c"]);
        let cells = row(&mut columns, doc! { "a": { "b": 2 }, "c": {} }).unwrap();
        let time = "1970-01-01T00:00:00.000000Z";
        assert_eq!(cells, ["k", "7", "2", time, "ada", "t", "", "2", "{}"]);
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
    fn fields_with_the_same_plain_spelling_get_different_headings() {
        let document = doc! { "a.b": 1, "a": { "b": 2 }, "c.d": 3, "$key": 4 };
        let mut columns = found(std::slice::from_ref(&document), false);
        assert_eq!(columns.headings(), ["a.b", r"a\.b", "c.d", r"\$key"]);
        assert_eq!(row(&mut columns, document).unwrap(), ["2", "1", "3", "4"]);
    }
}
