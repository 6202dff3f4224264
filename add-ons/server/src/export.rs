//! The route that returns the matches of a filter as a file. The file is that of `blockdb export`.

use axum::http::Method;
use axum::http::header::CONTENT_DISPOSITION;
use blockdb::unstable::BoundedList;
use blockdb::unstable::limits::ARGUMENT_VALUES_MAX;
use blockdb::{Code, Error, LogBound, Result};
use blockdb_server::add_ons::{AddOn, AddOnKind};
use blockdb_server::http::call::{HttpCall, parse_json_body};
use blockdb_server::http::formats::ResponseFormat;
use blockdb_server::http::response::{CSV, NDJSON, with_header, with_media_type};
use blockdb_server::http::route::{HttpResult, Route, collection_route};
use blockdb_server::http::routes::file_download;
use blockdb_server::http::routes::period::{RequestedPeriod, body_schema_with_period};
use blockdb_server::http::routes::queries::parse_filter;
use blockdb_server::http::routes::warning_header::HeaderWarnings;
use blockdb_server::http::schema::{
    self, array_of, binary_schema, bool_schema, or_null, schema_ref_or_null, text_schema,
};
use blockdb_transfer::period::COMMIT_TIME_FIELD;
use blockdb_transfer::steps::Export;
use blockdb_transfer::{ExportOptions, FileFormat, PeriodBound};
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

/// The add-on.
#[derive(Debug)]
pub struct ExportRoutes;

impl AddOn for ExportRoutes {
    fn kind(&self) -> AddOnKind {
        AddOnKind::Export
    }

    fn routes(&self) -> Vec<Route> {
        routes()
    }
}

fn routes() -> Vec<Route> {
    vec![
        collection_route!(
            Method::POST,
            "/export",
            "exportRecords",
            "Returns matching records as a file.",
            export
        )
        .json_body(body_schema_with_period(json!({
            "filter?": schema_ref_or_null("Filter"),
            // A column of an imported table can have an empty name.
            "fields?": or_null(array_of(text_schema())),
            "as_of?": or_null(schema::time_schema()),
            "as_of_seq?": schema::nullable_count_schema(),
            "all_revisions?": bool_schema(),
        })))
        .responds_as(200, "All matches, the oldest first.", NDJSON, binary_schema())
        .with_format_variant(ResponseFormat::Csv, "exportTable")
        .with_error_codes(&[Code::PreconditionFailed]),
    ]
}

/// The body of a request that exports records.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ExportRequestBody<'a> {
    #[serde(borrow)]
    filter: Option<&'a RawValue>,
    fields: Option<BoundedList<String, ARGUMENT_VALUES_MAX>>,
    as_of: Option<String>,
    as_of_seq: Option<u64>,
    #[serde(default)]
    all_revisions: bool,
    since: Option<String>,
    until: Option<String>,
    time: Option<String>,
    time_zone: Option<String>,
}

fn parse_options(body: &str, format: FileFormat) -> Result<(ExportOptions, RequestedPeriod)> {
    let ExportRequestBody {
        filter: raw_filter,
        fields,
        as_of,
        as_of_seq,
        all_revisions,
        since,
        until,
        time,
        time_zone,
    } = parse_json_body(body)?;
    let period = RequestedPeriod { since, until, time, time_zone, present: None };
    let filter = parse_filter(raw_filter)?;
    let fields = fields.map_or(Ok(Vec::new()), |it| it.into_items("the number of columns"))?;
    if format != FileFormat::Csv && !fields.is_empty() {
        return Err(Error::invalid(
            "`fields` chooses the columns of a table; send the request to …/export.csv",
        ));
    }
    let position = LogBound::moment(as_of.as_deref(), as_of_seq)?;
    let position = Some(position).filter(|position| *position != LogBound::Open);
    let time_zone = period.time_zone.clone();
    let options = ExportOptions { format, filter, fields, time_zone, ..ExportOptions::default() };
    let options = if all_revisions {
        let until =
            position.map(|position| PeriodBound::parse(&position.to_string())).transpose()?;
        ExportOptions { all_revisions, until, time: Some(COMMIT_TIME_FIELD.to_owned()), ..options }
    } else {
        ExportOptions { newest: position.is_none(), as_of: position, ..options }
    };
    Ok((options, period))
}

async fn export(mut call: HttpCall) -> HttpResult {
    let (format, media_type, extension) = if call.accepts(CSV) && !call.accepts(NDJSON) {
        (FileFormat::Csv, "text/csv; charset=utf-8", "csv")
    } else {
        (FileFormat::Jsonl, NDJSON, "jsonl")
    };
    let body = call.body_text().await?;
    let (options, period) =
        call.run_json_conversion(body.len(), move || parse_options(&body, format)).await?;
    let name = call.path_param("collection");
    call.app = call.app.begin_download("export", &name).await?;
    let (filter, period_warnings) = period.add_to_download_filter(&call, options.filter).await?;
    let options = ExportOptions { filter, ..options };
    // The header is sent only if the collection exists, and such a name needs no escaping.
    let disposition = format!("attachment; filename=\"{name}.{extension}\"");
    let warnings = HeaderWarnings::for_as_of(&call, options.as_of.unwrap_or_default())
        .await?
        .and(period_warnings);
    let file = file_download::stream_body(&call, move |app, out| {
        let mut export = Export::new(&app.db.collection(&name), &options)?;
        export.write(out)?;
        export.finish()?;
        Ok(())
    });
    let response = with_media_type(media_type, file.await?);
    warnings.add_to_response(Ok(with_header(response, CONTENT_DISPOSITION, &disposition)))
}
