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
use crate::http::response::{OCTETS, TEXT, with_header, with_media_type};
use crate::http::route::{HttpResult, Route, on};
use crate::http::schema::{binary, text};

/// For tiles and bundles if the path names the log.
const CACHE_FOREVER: &str = "max-age=31536000, immutable";
/// For tiles and bundles if the path names only the collection. When it is dropped, another log can get its name.
const CACHE_ONE_MINUTE: &str = "max-age=60";
/// For the checkpoint, because the server can sign a new one every second.
const CACHE_ONE_SECOND: &str = "max-age=1";

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    let with_file_response = |route: Route| {
        route.responds_as(200, "The file.", OCTETS, binary()).fails_with(&[Code::NotFound])
    };
    vec![
        on!(
            Method::GET,
            "/tlog/checkpoint",
            "getTlogCheckpoint",
            "Returns the last signed checkpoint.",
            checkpoint
        )
        .responds_as(200, "A C2SP signed note.", TEXT, text())
        .fails_with(&[Code::NotFound]),
        with_file_response(on!(
            Method::GET,
            "/tlog/tile/{level}/{*tile}",
            "getTlogTile",
            "Returns hashes of the tree.",
            tile
        )),
        with_file_response(on!(
            Method::GET,
            "/tlog/tile/entries/{*tile}",
            "getTlogEntries",
            "Returns leaves.",
            entries
        )),
    ]
}

async fn checkpoint(call: HttpCall) -> HttpResult {
    let path = call.path("collection");
    let note = call
        .run(move |app| app.db.collection(resolve_log(app, &path)?.0).last_checkpoint())
        .await?;
    let not_found = || Error::new(Code::NotFound, "there is no signed checkpoint yet");
    Ok(with_header(
        with_media_type(TEXT, note.ok_or_else(not_found)?),
        CACHE_CONTROL,
        CACHE_ONE_SECOND,
    ))
}

async fn tile(call: HttpCall) -> HttpResult {
    let level = call.path("level");
    file(call, &level).await
}

async fn entries(call: HttpCall) -> HttpResult {
    file(call, "entries").await
}

async fn file(call: HttpCall, folder: &str) -> HttpResult {
    let path = call.path("collection");
    let number = call.path("tile");
    let file = TilePath::parse(&format!("tile/{folder}/{number}"))?;
    let (bytes, names_generation) = call
        .run(move |app| {
            let (name, names_generation) = resolve_log(app, &path)?;
            Ok((read_tile(app, name, file)?, names_generation))
        })
        .await?;
    let cache_control = if names_generation { CACHE_FOREVER } else { CACHE_ONE_MINUTE };
    let mut response = with_header(with_media_type(OCTETS, bytes), CACHE_CONTROL, cache_control);
    if file.content == TileContent::Entries {
        response.extensions_mut().insert(Compressible);
    }
    Ok(response)
}

/// The collection that a path names, and whether the path names its log too. `not_found` if that log has ended.
fn resolve_log<'a>(app: &App, path: &'a str) -> Result<(&'a str, bool)> {
    let Some((name, number)) = path.split_once('~') else { return Ok((path, false)) };
    app.checked_engine("export_tlog", name)?;
    let generation = app.engine.collection(name)?.descriptor.log_generation();
    match number.parse() == Ok(generation) {
        true => Ok((name, true)),
        false => Err(Error::new(
            Code::NotFound,
            format!("the log of {name:?} is {name}~{generation} now, not {path}"),
        )),
    }
}

/// The bytes of a file, if the last signed checkpoint covers all of it.
fn read_tile(app: &App, name: &str, file: TilePath) -> Result<Vec<u8>> {
    let database = app.checked_engine("export_tlog", name)?;
    let size = database.prover().last_checkpoint(name)?.map_or(0, |note| note.tree_head.size);
    let covered = match file.content {
        TileContent::Hashes { level } => blockdb::proof::tile::tile_level_hashes(size, level),
        TileContent::Entries => size,
    };
    let first = file.index.checked_mul(TILE_WIDTH);
    let end = first.and_then(|first| first.checked_add(file.width.into()));
    let (Some(first), Some(_)) = (first, end.filter(|end| *end <= covered)) else {
        let detail = format!("the signed log has {size} leaves, too few for {file}");
        return Err(Error::new(Code::NotFound, detail));
    };
    database.collection(name)?.tile(file.content, first, file.width.into())
}
