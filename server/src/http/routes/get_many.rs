//! Reads the records of several keys: `GET …/records?key=a&key=b`. All pages show the state of the first one. A cursor
//! contains the number of keys that are done, a hash of all keys, and the cursor of this state.

use blockdb::api::pagination::Snapshot;
use blockdb::hosting::collections::{Filter, Sort, query_hash};
use blockdb::hosting::limits::PAGE_RECORDS_MAX;
use blockdb::{Error, Result};

use crate::app::App;
use crate::http::call::HttpCall;
use crate::http::pagination::{ListItem, PageLimits};
use crate::http::response::NDJSON;
use crate::http::route::HttpResult;
use crate::http::stream;

/// Returns the newest revisions of `keys`, in the order of the request. Missing keys are left out.
pub async fn get_many(call: HttpCall, name: String, keys: Vec<String>) -> HttpResult {
    let conflicting_params = ["prefix", "start", "end", "reverse", "as_of", "as_of_seq"];
    call.refuse_params(&conflicting_params, "cannot be combined with a key")?;
    if keys.len() > PAGE_RECORDS_MAX {
        let found = keys.len() as u64;
        let max = PAGE_RECORDS_MAX as u64;
        return Err(Error::too_large("the number of keys in a request", found, max).into());
    }
    if call.accepts(NDJSON) {
        let limit = call.line_limit()?;
        return stream::lines(&call, move |app| {
            let found = find(app, name, keys, None)?.take(limit);
            Ok(found.map(|item| item.map(|item| item.text)))
        })
        .await;
    }
    // Also the response with all records has the field `next_cursor`, which is null then.
    let limits = PageLimits { has_cursor: true, ..PageLimits::from_call(&call)? };
    let cursor = call.query("cursor");
    limits.send(&call, "records", move |app| find(app, name, keys, cursor.as_deref())).await
}

/// Reads the newest revisions of `keys` in the state of the cursor, after the keys that are done.
fn find(
    app: &App,
    name: String,
    keys: Vec<String>,
    cursor: Option<&str>,
) -> Result<impl Iterator<Item = Result<ListItem>> + use<>> {
    let hash = hash_of(&keys);
    let (keys_done, snapshot_cursor) =
        cursor.map(|cursor| read_cursor(cursor, hash)).transpose()?.unzip();
    let engine = app.checked_engine("get_many", &name)?;
    let key_refs: Vec<&str> = keys.iter().map(String::as_str).collect();
    let snapshot = Snapshot::of_keys(engine, &name, &key_refs, snapshot_cursor)?;
    // The records are read while the response is sent, so only their number is counted.
    snapshot.counted(|| Ok(()))?;
    let mut snapshot_cursor = snapshot_cursor.map(str::to_owned);
    let remaining = keys.into_iter().enumerate().skip(keys_done.unwrap_or_default());
    Ok(remaining.filter_map(move |(index, key)| {
        let record = snapshot.get(&key).transpose()?;
        Some(record.and_then(|record| {
            if snapshot_cursor.is_none() {
                snapshot_cursor = Some(snapshot.cursor()?);
            }
            let snapshot_cursor = snapshot_cursor.as_deref().unwrap_or_default();
            Ok(ListItem {
                text: record.to_json(),
                cursor: format!("{}.{hash:x}.{snapshot_cursor}", index + 1),
            })
        }))
    }))
}

/// A hash of the keys and their order.
fn hash_of(keys: &[String]) -> u64 {
    let keys = serde_json::json!(keys).to_string();
    query_hash(keys.as_bytes(), &Filter::all(), &Sort::default())
}

/// Reads the number of keys that are done, and the cursor of the state.
fn read_cursor(cursor: &str, hash: u64) -> Result<(usize, &str)> {
    let mut parts = cursor.splitn(3, '.');
    let keys_done = parts.next().and_then(|keys_done| keys_done.parse().ok());
    let keys_hash = parts.next().and_then(|hash| u64::from_str_radix(hash, 16).ok());
    match (keys_done, keys_hash, parts.next()) {
        (Some(keys_done), Some(keys_hash), Some(snapshot_cursor)) if keys_hash == hash => {
            Ok((keys_done, snapshot_cursor))
        }
        (Some(_), Some(_), Some(_)) => Err(Error::invalid(
            "the cursor belongs to other keys; send the keys of the first page, or no cursor",
        )),
        _ => Err(Error::invalid("invalid cursor; repeat the request without one")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_is_valid_for_its_keys_only() {
        let keys = |keys: &[&str]| keys.iter().map(|key| (*key).to_owned()).collect::<Vec<_>>();
        let hash = hash_of(&keys(&["a", "b"]));
        let cursor = format!("1.{hash:x}.state");
        assert_eq!(read_cursor(&cursor, hash).unwrap(), (1, "state"));
        for other in [&["b", "a"][..], &["a"], &["a\",\"b"]] {
            let hash = hash_of(&keys(other));
            assert!(read_cursor(&cursor, hash).unwrap_err().detail().contains("other keys"));
        }
        for wrong in ["", "1", "1.ff", "x.ff.state", "1.x.state"] {
            assert!(read_cursor(wrong, 255).unwrap_err().detail().contains("invalid"), "{wrong}");
        }
    }
}
