//! Makes and checks period files.

use blockdb::{Collection, Result};
use blockdb_evidence::{CheckPeriodOptions, PeriodOptions, check_period, prove_period};

use crate::answer::{Answer, Items};
use crate::request::Request;

pub fn prove(collection: &Collection, mut ask: Request<'_>) -> Result<Answer> {
    let path = ask.text()?;
    Ok(Items::new().info(&prove_period(collection, path, &options(&mut ask)?)?).into())
}

pub fn check(mut ask: Request<'_>) -> Result<Answer> {
    let path = ask.text()?;
    let options = CheckPeriodOptions {
        period: options(&mut ask)?,
        collection: text(&mut ask)?,
        export: text(&mut ask)?.map(Into::into),
    };
    Ok(Items::new().info(&check_period(path, &options)?).into())
}

fn options(ask: &mut Request<'_>) -> Result<PeriodOptions> {
    Ok(PeriodOptions {
        since: text(ask)?,
        until: text(ask)?,
        time_zone: text(ask)?,
        verifier_key: text(ask)?,
    })
}

fn text(ask: &mut Request<'_>) -> Result<Option<String>> {
    Ok(ask.optional(Request::text)?.map(str::to_owned))
}
