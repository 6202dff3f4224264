//! A small ledger with axum and BlockDB: accounts, transfers, pages, a feed and receipts.

mod error;
mod ledger;
mod routes;

use std::env;
use std::error::Error;

use blockdb::aio;
use tokio::net::TcpListener;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let database = env::var("LEDGER_DATABASE").unwrap_or_else(|_| "./data".to_owned());
    let port: u16 = env::var("PORT").map_or(Ok(8000), |port| port.parse())?;

    let db = if database.contains("://") {
        aio::Db::connect(&database).await?
    } else {
        aio::Db::open(&database).await?
    };
    ledger::declare(&db).await?;

    let listener = TcpListener::bind(("127.0.0.1", port)).await?;
    eprintln!("the ledger is ready at http://{}", listener.local_addr()?);
    tokio::select! {
        served = axum::serve(listener, routes::router(db.clone())).into_future() => served?,
        interrupted = tokio::signal::ctrl_c() => interrupted?,
    }
    Ok(db.close().await?)
}
