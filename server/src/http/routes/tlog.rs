//! Serves the log of a collection in the format of C2SP tlog-tiles, for third-party tools: the last signed checkpoint,
//! and every tile and entry bundle below its size.
//!
//! Data below a signed size never changes. Data beyond it is not served, because a power failure can remove unsigned
//! records, and others can take their place. A path names the collection, or with `NAME~NUMBER` one of the logs that
//! had this name: the first is `events~1`, and the origin of each later one ends in its number. Only files of a named
//! log may be cached for ever.

use axum::http::Method;
use axum::http::header::CACHE_CONTROL;
use blockdb::proof::tile::TILE_WIDTH;
use blockdb::proof::tlog_tiles::{TileContent, TilePath};
use blockdb::{Code, Error, Result};

use crate::app::App;
use crate::http::Compressible;
use crate::http::call::HttpCall;
use crate::http::response::{OCTET_STREAM, TEXT, with_header, with_media_type};
use crate::http::route::{HttpResult, Route, collection_route};
use crate::http::schema::{binary_schema, text_schema};

/// For tiles and bundles if the path names the log.
const CACHE_FOREVER: &str = "max-age=31536000, immutable";
/// For tiles and bundles if the path names only the collection. When it is dropped, another log can get its name.
const CACHE_ONE_MINUTE: &str = "max-age=60";
/// For the checkpoint, because the server can sign a new one every second.
const CACHE_ONE_SECOND: &str = "max-age=1";

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    let with_file_response = |route: Route| {
        route
            .responds_as(200, "The file.", OCTET_STREAM, binary_schema())
            .with_error_codes(&[Code::NotFound])
    };
    vec![
        collection_route!(
            Method::GET,
            "/tlog/checkpoint",
            "getTlogCheckpoint",
            "Returns the last signed checkpoint.",
            get_checkpoint
        )
        .responds_as(200, "A C2SP signed note.", TEXT, text_schema())
        .with_error_codes(&[Code::NotFound]),
        with_file_response(collection_route!(
            Method::GET,
            "/tlog/tile/{level}/{*tile}",
            "getTlogTile",
            "Returns hashes of the tree.",
            get_hash_tile
        )),
        with_file_response(collection_route!(
            Method::GET,
            "/tlog/tile/entries/{*tile}",
            "getTlogEntries",
            "Returns leaves.",
            get_entry_bundle
        )),
    ]
}

async fn get_checkpoint(call: HttpCall) -> HttpResult {
    let log_name = call.path_param("collection");
    let note = call
        .run(move |app| app.db.collection(resolve_log(app, &log_name)?.0).last_checkpoint())
        .await?;
    let not_found = || Error::new(Code::NotFound, "there is no signed checkpoint yet");
    Ok(with_header(
        with_media_type(TEXT, note.ok_or_else(not_found)?),
        CACHE_CONTROL,
        CACHE_ONE_SECOND,
    ))
}

async fn get_hash_tile(call: HttpCall) -> HttpResult {
    let level = call.path_param("level");
    serve_tile(call, &level).await
}

async fn get_entry_bundle(call: HttpCall) -> HttpResult {
    serve_tile(call, "entries").await
}

async fn serve_tile(call: HttpCall, level_or_entries: &str) -> HttpResult {
    let log_name = call.path_param("collection");
    let tile_index_path = call.path_param("tile");
    let tile_path = TilePath::parse(&format!("tile/{level_or_entries}/{tile_index_path}"))?;
    let (bytes, has_generation_in_path) = call
        .run(move |app| {
            let (name, has_generation_in_path) = resolve_log(app, &log_name)?;
            Ok((read_tile(app, name, tile_path)?, has_generation_in_path))
        })
        .await?;
    let cache_control = if has_generation_in_path { CACHE_FOREVER } else { CACHE_ONE_MINUTE };
    let mut response =
        with_header(with_media_type(OCTET_STREAM, bytes), CACHE_CONTROL, cache_control);
    if tile_path.content == TileContent::Entries {
        response.extensions_mut().insert(Compressible);
    }
    Ok(response)
}

/// The collection that a path names, and whether the path names its log too. `not_found` if that log has ended.
fn resolve_log<'a>(app: &App, log_name: &'a str) -> Result<(&'a str, bool)> {
    let Some((name, generation_text)) = log_name.split_once('~') else {
        return Ok((log_name, false));
    };
    app.authorized_engine("export_tlog", name)?;
    let generation = app.unrestricted_engine.collection(name)?.descriptor.log_generation();
    match generation_text.parse() == Ok(generation) {
        true => Ok((name, true)),
        false => Err(Error::new(
            Code::NotFound,
            format!("the log of {name:?} is {name}~{generation} now, not {log_name}"),
        )),
    }
}

/// The bytes of a file, if the last signed checkpoint covers all of it.
fn read_tile(app: &App, name: &str, tile_path: TilePath) -> Result<Vec<u8>> {
    let database = app.authorized_engine("export_tlog", name)?;
    let size = database.prover().last_checkpoint(name)?.map_or(0, |note| note.tree_head.size);
    let signed_entry_count = match tile_path.content {
        TileContent::Hashes { level } => blockdb::proof::tile::tile_level_hashes(size, level),
        TileContent::Entries => size,
    };
    let first = tile_path.index.checked_mul(TILE_WIDTH);
    let end = first.and_then(|first| first.checked_add(tile_path.width.into()));
    let (Some(first), Some(_)) = (first, end.filter(|end| *end <= signed_entry_count)) else {
        let detail = format!("the signed log has {size} leaves, too few for {tile_path}");
        return Err(Error::new(Code::NotFound, detail));
    };
    database.collection(name)?.tile(tile_path.content, first, tile_path.width.into())
}
