//! The constant fields that an import adds to each document, such as the account of a bank statement. The collection remembers
//! their names, but not their values, which differ from file to file.

use blockdb::{Code, Document, Error, Object, Record, Result, Value};

use crate::import::run::ImportRequest;
use crate::option_names::{ADD_FIELDS_OPTION, KEY_FIELD_OPTION, added_field_option};
use crate::spreadsheet::value_to_text;

/// Returns `invalid_argument` if a name is given twice, or could be mistaken for a path or an attribute.
pub fn check_names(fields: &[(String, String)]) -> Result<()> {
    for (position, (name, _)) in fields.iter().enumerate() {
        if name.is_empty() || name.starts_with('$') || name.contains('.') {
            return Err(Error::invalid(format!(
                "{ADD_FIELDS_OPTION} has the name {name:?}; use a name without a dot that does not begin with $"
            )));
        }
        if fields[..position].iter().any(|(earlier, _)| earlier == name) {
            return Err(Error::invalid(format!("{ADD_FIELDS_OPTION} has the name {name:?} twice")));
        }
    }
    Ok(())
}

/// The document with these fields, except for those with an empty value. A value of the file is never replaced.
pub fn add_to(document: Document, fields: &[(String, String)]) -> Result<Document> {
    if fields.iter().all(|(_, value)| value.is_empty()) {
        return Ok(document);
    }
    let mut object = document.try_to_object()?;
    for (name, value) in fields.iter().filter(|(_, value)| !value.is_empty()) {
        match object.get(name).filter(|it| !it.is_null()).map(value_to_text) {
            Some(own) if own != *value => {
                return Err(Error::invalid(format!(
                    "the document has its own value in {name:?}; give {ADD_FIELDS_OPTION} another name"
                )));
            }
            Some(_) => {}
            None => drop(object.insert(name.as_str(), Value::from(value.as_str()))),
        }
    }
    Document::from_value(&object)
}

/// Returns `duplicate_key` if a record has another value in one of these fields. Its key then names another row too.
pub fn check_record(record: &Record, fields: &[(String, String)]) -> Result<()> {
    for (name, value) in fields.iter().filter(|(_, value)| !value.is_empty()) {
        let stored = record.document.get(name)?.filter(|it| !it.is_null());
        if stored.is_some_and(|it| value_to_text(&it) != *value) {
            return Err(Error::new(
                Code::DuplicateKey,
                format!(
                    "the record with this key has another value in {name:?}; to keep both, import all files into a new collection with {}",
                    KEY_FIELD_OPTION.with_value(format!("{name},FIELD"))
                ),
            ));
        }
    }
    Ok(())
}

impl ImportRequest {
    /// The added fields of this import, and with empty values those of earlier ones. Rows are compared by all of them.
    pub(in crate::import) fn all_added_fields(&self) -> Vec<(String, String)> {
        let omitted = self.omitted_added_fields().map(|name| (name.clone(), String::new()));
        self.options.add_fields.iter().cloned().chain(omitted).collect()
    }

    /// Refuses `documents` that lack a field which earlier imports have added, because their stored rows would not be found.
    pub(in crate::import) fn check_has_added_fields(&self, documents: &[Object]) -> Result<()> {
        let is_missing = |name: &&String| !documents.iter().any(|it| it.contains(name));
        match self.omitted_added_fields().find(is_missing).filter(|_| !documents.is_empty()) {
            Some(name) => Err(Error::invalid(format!(
                "earlier imports have added the field {name:?}; add {} for this input, or if it continues records without this field, add {}",
                added_field_option(name, "VALUE"),
                added_field_option(name, "")
            ))),
            None => Ok(()),
        }
    }

    fn omitted_added_fields(&self) -> impl Iterator<Item = &String> {
        let earlier_names = self.stored_import_profile.profile.added_fields.iter();
        earlier_names.filter(|name| !self.options.add_fields.iter().any(|it| it.0 == **name))
    }
}
