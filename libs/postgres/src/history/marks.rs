//! Keeps the marks of personal data with a column or a table that has got another name, and with rows that move to another table.

use blockdb::{Db, Document, Result};
use serde_json::{Map, Value};

use super::followed::Followed;
use super::target::describe;

/// Adds to the schema of the collection the marks of its predecessors, and those of the other names of each column. Marks
/// apply to all revisions, so a mark of the new name must also reach the old one.
pub(crate) fn carry(db: &Db, followed: &Followed) -> Result<()> {
    if followed.renames.is_empty() && followed.predecessors.is_empty() {
        return Ok(());
    }
    let schema = |name: &str| -> Result<Map<String, Value>> {
        let source = describe(db, name)?.and_then(|info| info.schema).map(|it| it.source);
        Ok(source.and_then(|it| it.as_object().cloned()).unwrap_or_default())
    };
    let properties = |schema: &Map<String, Value>| {
        schema.get("properties").and_then(Value::as_object).cloned().unwrap_or_default()
    };
    let mut own = schema(&followed.collection)?;
    let mut fields = properties(&own);
    for name in &followed.predecessors {
        for (column, rule) in properties(&schema(name)?) {
            add(&mut fields, &column, rule);
        }
    }
    // Each round passes a mark at least one name further.
    let pairs = || followed.renames.iter().flat_map(|(old, new)| [(old, new), (new, old)]);
    while pairs()
        .any(|(from, to)| fields.get(from).cloned().is_some_and(|it| add(&mut fields, to, it)))
    {
    }
    if fields != properties(&own) {
        own.insert("properties".to_owned(), fields.into());
        let schema = Document::from_json(&Value::from(own).to_string())?;
        db.collection(&followed.collection).set_schema(&schema)?;
    }
    Ok(())
}

/// Gives a field without marks the `rule`, if that has any. Returns whether it has.
fn add(fields: &mut Map<String, Value>, name: &str, rule: Value) -> bool {
    let is_added = is_marked(&rule) && !fields.get(name).is_some_and(is_marked);
    if is_added {
        fields.insert(name.to_owned(), rule);
    }
    is_added
}

pub(crate) fn is_marked(rule: &Value) -> bool {
    let inner = rule["properties"].as_object();
    rule["x-subject"] == true || inner.is_some_and(|fields| fields.values().any(is_marked))
}
