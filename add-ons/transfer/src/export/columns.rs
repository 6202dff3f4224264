//! The columns of a table: attributes of the record, and fields of the documents. The user chooses them, or all documents
//! are read once to find their fields. The memory for this depends only on the number of fields.

use std::collections::HashMap;

use blockdb::unstable::collections::FieldPath;
use blockdb::unstable::supervision;
use blockdb::{Code, Error, Object, Record, Result, Value};

use crate::option_names::FIELDS_OPTION;
use crate::presentation::{EVENT_TIME_COLUMN, RecordPresentation};
use crate::spreadsheet::cell::format_cell;
use crate::spreadsheet::escape_formula;
use crate::spreadsheet::headings::{
    self, ATTRIBUTE_COLUMNS, FieldNamePath, Headings, KEY_COLUMN, REVISION_COLUMN,
};

/// The largest number of columns in Excel and LibreOffice.
const COLUMNS_MAX: usize = 16_384;

/// The fields that documents have.
#[derive(Debug, Default)]
pub struct FieldCollector {
    root: FieldNode,
    presentation: RecordPresentation,
    /// The fields that have a column, in the order of their first occurrence.
    leaf_paths: Vec<FieldNamePath>,
}

/// A field, and the fields of the objects that it has contained.
#[derive(Debug, Default)]
struct FieldNode {
    has_column: bool,
    children: HashMap<String, FieldNode>,
}

impl FieldCollector {
    pub fn new(presentation: RecordPresentation) -> Self {
        FieldCollector {
            presentation: presentation.for_unselected_columns(),
            ..FieldCollector::default()
        }
    }

    /// Adds the new fields of a document.
    pub fn add(&mut self, record: &Record) -> Result<()> {
        let _memory = supervision::charge_decoding(record.document.as_bytes())?;
        let document = record.document.try_to_object()?;
        self.presentation.stop_padding_exceeded_decimals(&document);
        self.root.add(&document, &mut Vec::new(), &mut self.leaf_paths);
        match self.leaf_paths.len() + ATTRIBUTE_COLUMNS.len() > COLUMNS_MAX {
            true => Err(Error::invalid(format!(
                "the documents have more fields than a spreadsheet has columns ({COLUMNS_MAX}); choose \
                 some with {FIELDS_OPTION}"
            ))),
            false => Ok(()),
        }
    }

    /// A column for each field. A table with the attributes has exact headings, because `import` builds objects from
    /// them. A table without them is for other programs, and has plain headings where these are unambiguous.
    pub fn into_columns(mut self, has_attributes: bool) -> ExportColumns {
        self.leaf_paths.sort_by_cached_key(|names| self.presentation.field_position(&names[0]));
        let mut counts = HashMap::new();
        self.root.count_plain_headings("", &mut counts);
        let heading = |names: &FieldNamePath| {
            let plain = headings::plain_heading(names).filter(|_| !has_attributes);
            let plain = plain.filter(|plain| counts.get(plain) == Some(&1));
            plain.unwrap_or_else(|| headings::exact_heading(names))
        };
        let event_time_column =
            self.presentation.has_event_time_column().then_some(EVENT_TIME_COLUMN);
        let attributes = event_time_column
            .into_iter()
            .chain(ATTRIBUTE_COLUMNS)
            .filter(|_| has_attributes)
            .map(str::to_owned);
        ExportColumns::new(attributes.chain(self.leaf_paths.iter().map(heading)).collect(), false)
            .with_presentation(self.presentation)
    }
}

impl FieldNode {
    /// Adds the fields of the object to which `names` lead.
    fn add<'d>(
        &mut self,
        object: &'d Object,
        names: &mut Vec<&'d str>,
        leaf_paths: &mut Vec<FieldNamePath>,
    ) {
        for (name, value) in object.iter() {
            names.push(name);
            match self.children.get_mut(name) {
                Some(node) => node.add_value(value, names, leaf_paths),
                None => self
                    .children
                    .entry(name.to_owned())
                    .or_default()
                    .add_value(value, names, leaf_paths),
            }
            names.pop();
        }
    }

    fn add_value<'d>(
        &mut self,
        value: &'d Value,
        names: &mut Vec<&'d str>,
        leaf_paths: &mut Vec<FieldNamePath>,
    ) {
        if let Some(inner) = as_nonempty_object(value) {
            self.add(inner, names, leaf_paths);
        } else if !std::mem::replace(&mut self.has_column, true) {
            leaf_paths.push(names.iter().map(|name| (*name).to_owned()).collect());
        }
    }

    /// Counts the fields that have each plain spelling.
    fn count_plain_headings(&self, prefix: &str, counts: &mut HashMap<String, usize>) {
        for (name, node) in &self.children {
            node.count_plain_headings(&format!("{prefix}{name}."), counts);
            *counts.entry(format!("{prefix}{name}")).or_default() += 1;
        }
    }
}

/// The columns of a table.
#[derive(Debug)]
pub struct ExportColumns {
    headings: Vec<String>,
    /// The column and the name of each attribute.
    attributes: Vec<(usize, &'static str)>,
    fields: Headings,
    /// For each field, its column and whether a document had it.
    field_columns: Vec<(usize, bool)>,
    /// Whether the user has chosen the columns. Only then, a column can contain an object.
    is_user_selected: bool,
    presentation: RecordPresentation,
}

impl ExportColumns {
    fn new(headings: Vec<String>, is_user_selected: bool) -> ExportColumns {
        let mut attributes = Vec::new();
        let mut fields = Vec::new();
        let mut field_columns = Vec::new();
        for (column, heading) in headings.iter().enumerate() {
            match ATTRIBUTE_COLUMNS
                .into_iter()
                .chain([EVENT_TIME_COLUMN])
                .find(|name| *name == heading.as_str())
            {
                Some(name) => attributes.push((column, name)),
                None => {
                    fields.push(heading.clone());
                    field_columns.push((column, false));
                }
            }
        }
        ExportColumns {
            headings,
            attributes,
            fields: Headings::new(fields),
            field_columns,
            is_user_selected,
            presentation: RecordPresentation::default(),
        }
    }

    /// The columns with the event time and the decimals of a collection.
    pub fn with_presentation(self, presentation: RecordPresentation) -> ExportColumns {
        ExportColumns { presentation, ..self }
    }

    /// The columns that the user has chosen.
    pub fn from_user_selection(names: &[String]) -> Result<ExportColumns> {
        // An import of the table would store the converted values.
        // A conversion is a path such as `$number(…)` or `$time(…)`.
        let has_conversion =
            |name: &&String| FieldPath::parse(name).is_ok_and(|it| it.conversion().is_some());
        if let Some(name) = names.iter().find(has_conversion) {
            return Err(Error::invalid(format!(
                "{FIELDS_OPTION} contains {name:?}, but an export has only stored values; name the field alone, or {EVENT_TIME_COLUMN}"
            )));
        }
        let mut seen = std::collections::HashSet::new();
        match names.iter().find(|name| !seen.insert(name.as_str())) {
            Some(name) => Err(Error::invalid(format!("{FIELDS_OPTION} contains {name:?} twice"))),
            None => Ok(ExportColumns::new(names.to_vec(), true)),
        }
    }

    /// The names of the columns.
    pub fn headings(&self) -> &[String] {
        &self.headings
    }

    /// The chosen fields that no document had.
    pub fn missing_fields(&self) -> impl Iterator<Item = &str> {
        let missing = self.field_columns.iter().filter(|(_, is_found)| !is_found);
        let time =
            self.attributes.iter().map(|it| it.1).filter(|name| {
                *name == EVENT_TIME_COLUMN && self.presentation.time_field().is_none()
            });
        missing.map(|(column, _)| self.headings[*column].as_str()).chain(time)
    }

    /// Replaces `cells` by those of a record.
    pub fn fill_row(&mut self, record: &Record, cells: &mut Vec<String>) -> Result<()> {
        cells.clear();
        cells.resize(self.headings.len(), String::new());
        let _memory = supervision::charge_decoding(record.document.as_bytes())?;
        let document = record.document.try_to_object()?;
        for (column, name) in &self.attributes {
            cells[*column] = match *name {
                EVENT_TIME_COLUMN => {
                    self.presentation.format_event_time(&document).unwrap_or_default()
                }
                "$time" => {
                    let time = Value::Timestamp(record.timestamp);
                    self.presentation.in_chosen_zone(&time).unwrap_or_else(|| format_cell(&time))
                }
                name => attribute_cell(name, record),
            };
        }
        // An import of the table could not recognise a converted local time as the stored one.
        let is_editable = self.attributes.iter().any(|(_, name)| *name == REVISION_COLUMN);
        let mut written_count = 0;
        for (field_index, (column, is_found)) in self.field_columns.iter_mut().enumerate() {
            let Some((_, value)) = self.fields.find_field(field_index, &document) else {
                if self.is_user_selected
                    && let Some(array_values) = self.fields.values_in_arrays(field_index, &document)
                {
                    *is_found = true;
                    cells[*column] = format_cell(&array_values);
                }
                continue;
            };
            if self.is_user_selected || as_nonempty_object(value).is_none() {
                *is_found = true;
                cells[*column] = self
                    .presentation
                    .format_amount(&self.headings[*column], value)
                    .or_else(|| match is_editable {
                        true => self.presentation.in_chosen_zone(value),
                        false => {
                            self.presentation.field_in_chosen_zone(&self.headings[*column], value)
                        }
                    })
                    .unwrap_or_else(|| format_cell(value));
                written_count += 1;
            }
        }
        if !self.is_user_selected && written_count != count_leaf_fields(&document) {
            let detail = "records with new fields were written meanwhile; run the export again";
            return Err(Error::new(Code::Conflict, detail));
        }
        Ok(())
    }

    /// The chosen fields of a record, as a document whose names are those of the columns.
    #[cfg(feature = "parquet")]
    pub fn select(&mut self, record: &Record) -> Result<blockdb::Document> {
        let _memory = supervision::charge_decoding(record.document.as_bytes())?;
        let document = record.document.try_to_object()?;
        let mut selected = Object::new();
        for (field_index, (column, is_found)) in self.field_columns.iter_mut().enumerate() {
            let value =
                self.fields.find_field(field_index, &document).map(|(_, value)| value.clone());
            if let Some(value) =
                value.or_else(|| self.fields.values_in_arrays(field_index, &document))
            {
                *is_found = true;
                selected.insert(self.headings[*column].as_str(), value);
            }
        }
        selected.try_into()
    }
}

/// The cell in the column `name`, which is one of [`ATTRIBUTE_COLUMNS`] and no time.
fn attribute_cell(name: &str, record: &Record) -> String {
    let text = |text: Option<&str>| escape_formula(text.unwrap_or_default()).into_owned();
    match name {
        KEY_COLUMN => text(Some(&record.key)),
        "$seq" => record.seq.to_string(),
        REVISION_COLUMN => record.revision.to_string(),
        "$actor" => text(record.actor.as_deref()),
        _ => text(record.transaction.as_deref()),
    }
}

/// The object, if its fields have a column each. Any other value has a column of its own.
fn as_nonempty_object(value: &Value) -> Option<&Object> {
    value.as_object().filter(|object| !object.is_empty())
}

fn count_leaf_fields(object: &Object) -> usize {
    object.iter().map(|(_, value)| as_nonempty_object(value).map_or(1, count_leaf_fields)).sum()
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

    fn discover_columns(documents: &[Document], has_attributes: bool) -> ExportColumns {
        let mut fields = FieldCollector::default();
        documents.iter().for_each(|document| fields.add(&record(document.clone())).unwrap());
        fields.into_columns(has_attributes)
    }

    fn row(columns: &mut ExportColumns, document: Document) -> Result<Vec<String>> {
        let mut cells = vec!["of the row before".to_owned()];
        columns.fill_row(&record(document), &mut cells).map(|()| cells)
    }

    #[test]
    fn each_field_of_a_nested_object_has_a_column() {
        let mut columns =
            discover_columns(&[doc! { "a": 1 }, doc! { "a": { "b": 2 }, "c": {} }], true);
        assert_eq!(columns.headings()[ATTRIBUTE_COLUMNS.len()..], ["a", "a.b", "c"]);
        let cells = row(&mut columns, doc! { "a": { "b": 2 }, "c": {} }).unwrap();
        let time = "1970-01-01T00:00:00.000000Z";
        assert_eq!(cells, ["k", "7", "2", time, "ada", "t", "", "2", "{}"]);
        assert_eq!(row(&mut columns, doc! { "d": 1 }).unwrap_err().code(), Code::Conflict);
    }

    #[test]
    fn a_chosen_column_can_contain_an_object() {
        let names = ["a.b", "$key", "a", "x"].map(str::to_owned);
        let mut columns = ExportColumns::from_user_selection(&names).unwrap();
        let cells = row(&mut columns, doc! { "a": { "b": 2 }, "c": 3 }).unwrap();
        assert_eq!(cells, ["2", "k", "{\"b\":2}", ""]);
        assert_eq!(columns.missing_fields().collect::<Vec<_>>(), ["x"]);
        assert!(ExportColumns::from_user_selection(&["a", "a"].map(str::to_owned)).is_err());
    }

    #[test]
    fn fields_with_the_same_plain_spelling_get_different_headings() {
        let document = doc! { "a.b": 1, "a": { "b": 2 }, "c.d": 3, "$key": 4 };
        let mut columns = discover_columns(std::slice::from_ref(&document), false);
        assert_eq!(columns.headings(), ["a.b", r"a\.b", "c.d", r"\$key"]);
        assert_eq!(row(&mut columns, document).unwrap(), ["2", "1", "3", "4"]);
    }
}
