//! Reads the records of several keys: `GET …/records?key=a&key=b`. All pages show the state of the first one. A cursor
//! contains the number of keys that are done, a hash of all keys, and the cursor of this state.

use blockdb::api::pagination::Snapshot;
use blockdb::unstable::collections::{Filter, Sort, query_hash};
use blockdb::unstable::limits::PAGE_RECORDS_MAX;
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
        let key_count = keys.len() as u64;
        let key_count_max = PAGE_RECORDS_MAX as u64;
        return Err(
            Error::too_large("the number of keys in a request", key_count, key_count_max).into()
        );
    }
    if call.accepts(NDJSON) {
        let limit = call.ndjson_line_limit()?;
        return stream::ndjson_response(&call, move |app| {
            let items = read_records(app, name, keys, None)?.take(limit);
            Ok(items.map(|item| item.map(|item| item.text)))
        })
        .await;
    }
    // Also the response with all records has the field `next_cursor`, which is null then.
    let limits = PageLimits { is_paginated: true, ..PageLimits::from_call(&call)? };
    let cursor = call.query_param("cursor");
    limits
        .send_list(&call, "records", move |app| read_records(app, name, keys, cursor.as_deref()))
        .await
}

/// Reads the newest revisions of `keys` in the state of the cursor, after the keys that are done.
fn read_records(
    app: &App,
    name: String,
    keys: Vec<String>,
    cursor: Option<&str>,
) -> Result<impl Iterator<Item = Result<ListItem>> + use<>> {
    let hash = hash_keys(&keys);
    let (done_key_count, snapshot_cursor) =
        cursor.map(|cursor| parse_cursor(cursor, hash)).transpose()?.unzip();
    let engine = app.authorized_engine("get_many", &name)?;
    let key_refs: Vec<&str> = keys.iter().map(String::as_str).collect();
    let snapshot = Snapshot::for_keys(engine, &name, &key_refs, snapshot_cursor)?;
    // The records are read while the response is sent, so only their number is counted.
    snapshot.run_as_one_read_in_stats(|| Ok(()))?;
    let mut snapshot_cursor = snapshot_cursor.map(str::to_owned);
    let remaining = keys.into_iter().enumerate().skip(done_key_count.unwrap_or_default());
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
fn hash_keys(keys: &[String]) -> u64 {
    let keys = serde_json::json!(keys).to_string();
    query_hash(keys.as_bytes(), &Filter::all(), &Sort::default())
}

/// Reads the number of keys that are done, and the cursor of the state.
fn parse_cursor(cursor: &str, hash: u64) -> Result<(usize, &str)> {
    let mut parts = cursor.splitn(3, '.');
    let done_key_count = parts.next().and_then(|done_key_count| done_key_count.parse().ok());
    let keys_hash = parts.next().and_then(|hash| u64::from_str_radix(hash, 16).ok());
    match (done_key_count, keys_hash, parts.next()) {
        (Some(done_key_count), Some(keys_hash), Some(snapshot_cursor)) if keys_hash == hash => {
            Ok((done_key_count, snapshot_cursor))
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
        let hash = hash_keys(&keys(&["a", "b"]));
        let cursor = format!("1.{hash:x}.state");
        assert_eq!(parse_cursor(&cursor, hash).unwrap(), (1, "state"));
        for other in [&["b", "a"][..], &["a"], &["a\",\"b"]] {
            let hash = hash_keys(&keys(other));
            assert!(parse_cursor(&cursor, hash).unwrap_err().detail().contains("other keys"));
        }
        for invalid_cursor in ["", "1", "1.ff", "x.ff.state", "1.x.state"] {
            assert!(
                parse_cursor(invalid_cursor, 255).unwrap_err().detail().contains("invalid"),
                "{invalid_cursor}"
            );
        }
    }
}
