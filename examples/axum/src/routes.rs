//! The HTTP routes.

use std::num::{NonZeroU8, NonZeroU32};

use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{BoxError, Json, Router};
use blockdb::{FeedItem, LogBound, Record, aio, doc};
use futures_util::StreamExt;
use serde::{Deserialize, Serialize};

use crate::error::LedgerError;
use crate::ledger::{self, Account, Transfer};

/// All routes, with the database as their state.
pub fn router(db: aio::Db) -> Router {
    Router::new()
        .route("/accounts", post(open_account))
        .route("/accounts/{name}", get(show_account))
        .route("/transfers", post(make_transfer).get(list_transfers))
        .route("/transfers/{key}/receipt", get(receipt))
        .route("/feed", get(feed))
        .with_state(db)
}

/// A transfer with its key, as clients get it.
#[derive(Serialize)]
struct Booked {
    key: String,
    #[serde(flatten)]
    transfer: Transfer,
}

impl Booked {
    fn from_record(record: Record) -> blockdb::Result<Booked> {
        Ok(Booked { transfer: record.document.deserialize()?, key: record.key })
    }
}

async fn open_account(
    State(db): State<aio::Db>,
    Json(account): Json<Account>,
) -> Result<(StatusCode, Json<Account>), LedgerError> {
    db.collection("accounts").insert(&account).await?;
    Ok((StatusCode::CREATED, Json(account)))
}

async fn show_account(
    State(db): State<aio::Db>,
    Path(name): Path<String>,
) -> Result<Json<Account>, LedgerError> {
    let record = db.collection("accounts").get(&name).await?;
    let record = record.ok_or(LedgerError::UnknownAccount(name))?;
    Ok(Json(record.document.deserialize()?))
}

async fn make_transfer(
    State(db): State<aio::Db>,
    Json(transfer): Json<Transfer>,
) -> Result<(StatusCode, Json<Booked>), LedgerError> {
    let key = db.try_transaction(|tx| ledger::book(tx, &transfer)).await?;
    Ok((StatusCode::CREATED, Json(Booked { key, transfer })))
}

/// The types refuse page 0, and pages of more than 255 transfers.
#[derive(Deserialize)]
struct PageQuery {
    page: Option<NonZeroU32>,
    size: Option<NonZeroU8>,
}

#[derive(Serialize)]
struct TransferPage {
    total: u64,
    transfers: Vec<Booked>,
}

async fn list_transfers(
    State(db): State<aio::Db>,
    Query(query): Query<PageQuery>,
) -> Result<Json<TransferPage>, LedgerError> {
    let page = query.page.map_or(1, |page| u64::from(page.get()));
    let size = query.size.map_or(20, |size| u64::from(size.get()));

    let newest_first = db.collection("transfers").find(doc! {})?.sort("-$seq")?;
    let total = newest_first.count().await?;
    let records = newest_first.skip((page - 1) * size).limit(size).all().await?;

    let transfers = records.into_iter().map(Booked::from_record).collect::<Result<_, _>>()?;
    Ok(Json(TransferPage { total, transfers }))
}

async fn receipt(
    State(db): State<aio::Db>,
    Path(key): Path<String>,
) -> Result<Vec<u8>, LedgerError> {
    Ok(db.collection("transfers").prove(&key).await?)
}

#[derive(Deserialize)]
struct FeedQuery {
    after: Option<String>,
}

async fn feed(
    State(db): State<aio::Db>,
    Query(query): Query<FeedQuery>,
    headers: HeaderMap,
) -> Result<Response, LedgerError> {
    // A browser that connects again sends the id of its last event.
    let last_id = headers.get("last-event-id").map(|id| String::from_utf8_lossy(id.as_bytes()));
    let after = LogBound::parse_watch_start(last_id.as_deref().or(query.after.as_deref()))?;

    let watch = db.collection("transfers").watch(after).await?;
    let events = watch.map(|event| -> Result<Event, BoxError> {
        let event = event?;
        let message = Event::default().id(event.cursor);
        Ok(match event.item {
            FeedItem::Record(record) => message.json_data(Booked::from_record(record)?)?,
            FeedItem::Removal(removal) => message.event("removal").json_data(removal)?,
        })
    });
    Ok(Sse::new(events).keep_alive(KeepAlive::default()).into_response())
}
