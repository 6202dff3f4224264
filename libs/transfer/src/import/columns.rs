//! Types of the fields in stored records. The columns of a table get the same types, so that a value in a later file is
//! equal to the stored one.

use std::collections::BTreeMap;

use blockdb::{Collection, Object, Value};

use crate::input::{Type, Types};

/// Number of records that are read.
const RECORDS_READ: u64 = 100;

/// Returns the type of each field that has one type in all records. A client may be allowed to write, but not to read. Then
/// no type is known.
pub fn stored_types(collection: &Collection) -> Types {
    let mut found = BTreeMap::new();
    let records = collection.scan(..).limit(RECORDS_READ).iter().into_iter().flatten();
    for record in records.map_while(Result::ok) {
        if let Ok(object) = record.document.try_to_object() {
            collect("", &object, &mut found);
        }
    }
    found.into_iter().filter_map(|(name, kind)| Some((name, kind?))).collect()
}

/// Adds the types in `object`. `None` stands for a field with several types.
fn collect(before: &str, object: &Object, found: &mut BTreeMap<String, Option<Type>>) {
    for (name, value) in object.iter() {
        let name = format!("{before}{name}");
        let kind = match value {
            Value::String(_) => Type::Text,
            Value::Int(_) | Value::Float(_) => Type::Number,
            Value::Bool(_) => Type::Bool,
            Value::Timestamp(_) => Type::Timestamp,
            Value::Object(inner) => {
                collect(&format!("{name}."), inner, found);
                continue;
            }
            Value::Null | Value::Binary(_) | Value::Array(_) => continue,
        };
        let known = found.entry(name).or_insert(Some(kind));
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
        let mut found = BTreeMap::new();
        for document in [
            doc! { "zip": "01234", "n": 1, "both": 1, "payer": { "age": 5 }, "none": null },
            doc! { "zip": "12345", "n": 2.5, "both": "x" },
        ] {
            collect("", &document.to_object(), &mut found);
        }
        let found: Vec<_> = found.iter().map(|(name, kind)| (name.as_str(), *kind)).collect();
        let text = Some(Type::Text);
        let number = Some(Type::Number);
        assert_eq!(found, [("both", None), ("n", number), ("payer.age", number), ("zip", text)]);
    }
}
