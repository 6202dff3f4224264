//! Reads the records of several keys: `GET …/records?key=a&key=b`. All pages show the state of the first one. A cursor
//! contains the number of keys that are done, a hash of all keys, and the cursor of this state.

use blockdb::api::parts::Snapshot;
use blockdb::hosting::collections::{Filter, Sort, query_hash};
use blockdb::hosting::limits::PAGE_RECORDS_MAX;
use blockdb::{Error, Result};

use crate::app::App;
use crate::http::answer::NDJSON;
use crate::http::call::Call;
use crate::http::lists::{Item, Part};
use crate::http::route::Answer;
use crate::http::stream;

/// Returns the newest revisions of `keys`, in the order of the request. Missing keys are left out.
pub async fn get_many(call: Call, name: String, keys: Vec<String>) -> Answer {
    let others = ["prefix", "start", "end", "reverse", "as_of", "as_of_seq"];
    call.refuse(&others, "cannot be combined with a key")?;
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
    let part = Part { has_cursor: true, ..Part::of(&call)? };
    let cursor = call.query("cursor");
    part.send(&call, "records", move |app| find(app, name, keys, cursor.as_deref())).await
}

/// Reads the newest revisions of `keys` in the state of the cursor, after the keys that are done.
fn find(
    app: &App,
    name: String,
    keys: Vec<String>,
    cursor: Option<&str>,
) -> Result<impl Iterator<Item = Result<Item>> + use<>> {
    let hash = hash_of(&keys);
    let (done, state) = cursor.map(|cursor| read_cursor(cursor, hash)).transpose()?.unzip();
    let engine = app.reach("get_many", &name)?;
    let wanted: Vec<&str> = keys.iter().map(String::as_str).collect();
    let snapshot = Snapshot::of_keys(engine, &name, &wanted, state)?;
    // The records are read while the response is sent, so only their number is counted.
    snapshot.counted(|| Ok(()))?;
    let mut state = state.map(str::to_owned);
    let left = keys.into_iter().enumerate().skip(done.unwrap_or_default());
    Ok(left.filter_map(move |(place, key)| {
        let record = snapshot.get(&key).transpose()?;
        Some(record.and_then(|record| {
            if state.is_none() {
                state = Some(snapshot.cursor()?);
            }
            let state = state.as_deref().unwrap_or_default();
            Ok(Item { text: record.to_json(), cursor: format!("{}.{hash:x}.{state}", place + 1) })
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
    let done = parts.next().and_then(|done| done.parse().ok());
    let of_keys = parts.next().and_then(|hash| u64::from_str_radix(hash, 16).ok());
    match (done, of_keys, parts.next()) {
        (Some(done), Some(of_keys), Some(state)) if of_keys == hash => Ok((done, state)),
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
