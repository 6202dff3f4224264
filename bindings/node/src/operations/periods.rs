//! Makes and checks period files, which have every revision and erasure of a time range, with the proof that
//! none is missing.

use blockdb::{Collection, Result};
use blockdb_evidence::{CheckPeriodOptions, PeriodOptions, check_period, prove_period};

use crate::request::RequestDecoder;
use crate::response::{NativeResponse, ResponseWriter};

pub fn prove(collection: &Collection, mut request: RequestDecoder<'_>) -> Result<NativeResponse> {
    let path = request.read_text()?;
    Ok(ResponseWriter::new()
        .json(&prove_period(collection, path, &read_options(&mut request)?)?)
        .into())
}

pub fn check(mut request: RequestDecoder<'_>) -> Result<NativeResponse> {
    let path = request.read_text()?;
    let options = CheckPeriodOptions {
        period: read_options(&mut request)?,
        collection: read_optional_text(&mut request)?,
        export: read_optional_text(&mut request)?.map(Into::into),
    };
    Ok(ResponseWriter::new().json(&check_period(path, &options)?).into())
}

fn read_options(request: &mut RequestDecoder<'_>) -> Result<PeriodOptions> {
    Ok(PeriodOptions {
        since: read_optional_text(request)?,
        until: read_optional_text(request)?,
        time_zone: read_optional_text(request)?,
        verifier_key: read_optional_text(request)?,
    })
}

fn read_optional_text(request: &mut RequestDecoder<'_>) -> Result<Option<String>> {
    Ok(request.read_optional(RequestDecoder::read_text)?.map(str::to_owned))
}
