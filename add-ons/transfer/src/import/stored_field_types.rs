//! Types of the fields in stored records. The columns of a table get the same types, so that a value in a later file is
//! equal to the stored one.

use std::collections::BTreeMap;

use blockdb::{Collection, Object, Value};

use crate::input::{ColumnType, TypesByField};

/// Number of records that are read.
const SAMPLE_RECORDS: u64 = 100;

/// Returns the type of each field that has one type in all records. A client may be allowed to write, but not to read. Then
/// no type is known.
pub fn stored_types(collection: &Collection) -> TypesByField {
    let mut types_by_field = BTreeMap::new();
    let records = collection.scan(..).limit(SAMPLE_RECORDS).iter().into_iter().flatten();
    for record in records.map_while(Result::ok) {
        if let Ok(object) = record.document.try_to_object() {
            collect_field_types("", &object, &mut types_by_field);
        }
    }
    types_by_field.into_iter().filter_map(|(name, kind)| Some((name, kind?))).collect()
}

/// Adds the types in `object`. `None` stands for a field with several types.
fn collect_field_types(
    prefix: &str,
    object: &Object,
    types_by_field: &mut BTreeMap<String, Option<ColumnType>>,
) {
    for (name, value) in object.iter() {
        let name = format!("{prefix}{name}");
        let kind = match value {
            Value::String(_) => ColumnType::Text,
            Value::Int(_) | Value::Float(_) => ColumnType::Number,
            Value::Bool(_) => ColumnType::Bool,
            Value::Timestamp(_) => ColumnType::Timestamp,
            Value::Object(inner) => {
                collect_field_types(&format!("{name}."), inner, types_by_field);
                continue;
            }
            Value::Null | Value::Binary(_) | Value::Array(_) => continue,
        };
        let known = types_by_field.entry(name).or_insert(Some(kind));
        if *known != Some(kind) {
            *known = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use blockdb::doc;

    use super::*;

    #[test]
    fn a_field_has_a_type_if_all_records_agree() {
        let mut types_by_field = BTreeMap::new();
        for document in [
            doc! { "zip": "01234", "n": 1, "both": 1, "payer": { "age": 5 }, "none": null },
            doc! { "zip": "12345", "n": 2.5, "both": "x" },
        ] {
            collect_field_types("", &document.to_object(), &mut types_by_field);
        }
        let types_by_field: Vec<_> =
            types_by_field.iter().map(|(name, kind)| (name.as_str(), *kind)).collect();
        let text = Some(ColumnType::Text);
        let number = Some(ColumnType::Number);
        assert_eq!(
            types_by_field,
            [("both", None), ("n", number), ("payer.age", number), ("zip", text)]
        );
    }
}
