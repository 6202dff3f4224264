//! Renders descriptors as TOML files for users. The engine never reads these files; `verify`
//! compares them with the system collection.

use std::collections::BTreeMap;

use crate::collection::{CollectionDescriptor, CollectionId};
use crate::document::Timestamp;
use crate::text::hex;

/// The content of one collection's `metadata.toml`.
pub fn metadata_toml(descriptor: &CollectionDescriptor) -> String {
    let mut text = String::from(
        "# Rendered from the system collection for people; never read as truth, compared by verify.\n",
    );
    push_descriptor(&mut text, descriptor, "");
    text
}

/// The content of `global_metadata/collections.toml`.
pub fn collections_toml<'a>(
    database_id: CollectionId,
    descriptors: impl Iterator<Item = &'a CollectionDescriptor>,
) -> String {
    let mut text = String::from(
        "# Rendered from the system collection for people; never read as truth, compared by verify.\n",
    );
    text.push_str(&format!("database = {}\n", quoted(&database_id.to_string())));
    let sorted: BTreeMap<_, _> = descriptors.map(|d| ((&d.name, d.id), d)).collect();
    for descriptor in sorted.values() {
        text.push_str("\n[[collection]]\n");
        push_descriptor(&mut text, descriptor, "collection.");
    }
    text
}

fn push_descriptor(text: &mut String, descriptor: &CollectionDescriptor, table_prefix: &str) {
    let settings = &descriptor.settings;
    let mut push_line = |key: &str, value: String| text.push_str(&format!("{key} = {value}\n"));
    push_line("id", quoted(&descriptor.id.to_string()));
    push_line("name", quoted(&descriptor.name));
    push_line("status", quoted(descriptor.status.as_str()));
    push_line("created_at", Timestamp::from_micros(descriptor.created_us).to_string());
    if let Some(tombstone) = &descriptor.tombstone {
        let root = hex(&tombstone.root);
        push_line("dropped_at", Timestamp::from_micros(tombstone.dropped_us).to_string());
        push_line("final_size", tombstone.size.to_string());
        push_line("final_root", quoted(&root));
    }
    if let Some(description) = &settings.description {
        push_line("description", quoted(description));
    }
    text.push_str(&format!("[{table_prefix}settings]\n"));
    let mut push_line = |key: &str, value: String| text.push_str(&format!("{key} = {value}\n"));
    push_line("block_records", settings.block_records.to_string());
    push_line("seal_interval_ms", settings.seal_interval_ms.to_string());
    push_line("revisions", settings.revisions.to_string());
    if let Some(field) = &settings.key_field {
        push_line("key_field", quoted(field));
    }
    if let Some(field) = &settings.ended_field {
        push_line("ended_field", quoted(field));
    }
    if let Some(list) = &settings.columns {
        push_line("columns", quoted(list));
    }
    if settings.provable {
        push_line("provable", "true".to_owned());
    }
    push_line("compression", quoted(settings.compression.as_str()));
    push_line("flush_bytes", settings.flush_bytes.to_string());
    push_line("flush_interval_ms", settings.flush_interval_ms.to_string());
}

fn quoted(text: &str) -> String {
    toml::Value::String(text.to_owned()).to_string()
}
