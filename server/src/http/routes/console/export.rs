//! The route that returns the matches of a filter as a file. The file is that of `blockdb export`.

use axum::http::Method;
use axum::http::header::CONTENT_DISPOSITION;
use blockdb::{Code, Error, LogBound, Result};
use blockdb_transfer::steps::Export;
use blockdb_transfer::{ExportOptions, FileFormat, When};
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

use crate::http::call::{HttpCall, parse};
use crate::http::formats::ResponseFormat;
use crate::http::response::{CSV, NDJSON, with_header, with_media_type};
use crate::http::route::{HttpResult, Route, on};
use crate::http::routes::attachment;
use crate::http::routes::queries::parse_filter;
use crate::http::routes::warnings::AsOfWarnings;
use crate::http::schema::{self, binary, fields, flag, or_null, reference_or_null, strict_object};

/// The routes of this module.
pub fn routes() -> Vec<Route> {
    let format = json!({ "type": "string", "enum": ["jsonl", "csv"] });
    vec![
        on!(
            Method::POST,
            "/export",
            "exportRecords",
            "Returns matching records as a file.",
            export
        )
        .query("format", format, "JSON lines (the default), or a table for spreadsheets.")
        .json_body(strict_object(json!({
            "filter?": reference_or_null("Filter"),
            "fields?": or_null(fields()),
            "as_of?": or_null(schema::time()),
            "as_of_seq?": schema::optional_count(),
            "all_revisions?": flag(),
        })))
        .responds_as(200, "All matches, the oldest first.", NDJSON, binary())
        .deprecates(&["format"])
        .variant(ResponseFormat::Csv, "exportTable")
        .fails_with(&[Code::PreconditionFailed]),
    ]
}

/// The body of a request that exports records.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Selection<'a> {
    #[serde(borrow)]
    filter: Option<&'a RawValue>,
    fields: Option<Vec<String>>,
    as_of: Option<String>,
    as_of_seq: Option<u64>,
    #[serde(default)]
    all_revisions: bool,
}

fn parse_options(body: &str, format: FileFormat) -> Result<ExportOptions> {
    let Selection { filter: raw, fields, as_of, as_of_seq, all_revisions } = parse(body)?;
    let filter = parse_filter(raw)?;
    let fields = fields.unwrap_or_default();
    if format != FileFormat::Csv && !fields.is_empty() {
        return Err(Error::invalid("`fields` chooses the columns of a table; add ?format=csv"));
    }
    let position = LogBound::moment(as_of.as_deref(), as_of_seq)?;
    let position = Some(position).filter(|position| *position != LogBound::Open);
    let options = ExportOptions { format, filter, fields, ..ExportOptions::default() };
    Ok(match all_revisions {
        true => {
            let until = position.map(|position| When::parse(&position.to_string())).transpose()?;
            ExportOptions { until, ..options }
        }
        false => ExportOptions { newest: position.is_none(), as_of: position, ..options },
    })
}

async fn export(mut call: HttpCall) -> HttpResult {
    let accepted = (call.accepts(CSV) && !call.accepts(NDJSON)).then_some("csv");
    let (format, media, extension) = match call.query("format").as_deref().or(accepted) {
        None | Some("jsonl") => (FileFormat::Jsonl, NDJSON, "jsonl"),
        Some("csv") => (FileFormat::Csv, "text/csv; charset=utf-8", "csv"),
        Some(other) => {
            return Err(
                Error::invalid(format!("unknown format {other:?}; use jsonl or csv")).into()
            );
        }
    };
    let body = call.body_text().await?;
    let options = call.convert(body.len(), move || parse_options(&body, format)).await?;
    let name = call.path("collection");
    // The header is sent only if the collection exists, and such a name needs no escaping.
    let disposition = format!("attachment; filename=\"{name}.{extension}\"");
    let warnings = AsOfWarnings::fetch(&call, options.as_of.unwrap_or_default()).await?;
    let file = attachment::stream_body(&call, move |app, out| {
        let mut export = Export::new(&app.db.collection(&name), &options)?;
        export.write(out)?;
        export.finish()?;
        Ok(())
    });
    let response = with_media_type(media, file.await?);
    warnings.add_to_response(Ok(with_header(response, CONTENT_DISPOSITION, &disposition)))
}
