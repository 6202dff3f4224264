//! Refuses to prove a period of a field whose values the query cannot read as times. The query warns that it leaves such
//! records out, but the reader of a proof would not see this warning.

use blockdb::{Code, Collection, Error, Object, QueryWarnings, Result, Timestamp, Value, Warning};

use crate::file_builder::Selection;

const RANGE_OPERATORS: [&str; 4] = ["$gt", "$gte", "$lt", "$lte"];
const DAY_BYTES: usize = "2026-03-01".len();

/// Fails with `precondition_failed` if `selection` asks for a period of a field, and its query warns of values in that
/// field. Other errors are those of the query.
pub fn require_readable_times(collection: &Collection, selection: &Selection) -> Result<()> {
    let fields = period_fields(&selection.filter);
    if fields.is_empty() {
        return Ok(());
    }
    let warnings = QueryWarnings::default();
    let all_matches = Selection { sort: Vec::new(), limit: None, ..selection.clone() };
    all_matches.find(collection)?.with_warnings(&warnings).count()?;
    // Without a count, the warning only says that older records were not examined, as for a field that many lack.
    let is_of_period = |it: &Warning| {
        it.code == Warning::UNFIT_VALUES
            && it.count > 0
            && fields.contains(&stored_field(&it.field))
    };
    let Some(warning) = warnings.take().into_iter().find(is_of_period) else { return Ok(()) };
    let detail = format!(
        "a proof of this period would leave out the records whose times cannot be read ({}); if all values are written \
         like 2026-03-01, ask for its days as text in the filter",
        warning.message
    );
    Err(Error::new(Code::PreconditionFailed, detail))
}

/// The fields that `filter` compares with times. Metadata such as `$time` is not a field.
fn period_fields(filter: &Object) -> Vec<&str> {
    let periods = filter.iter().filter(|(name, it)| name.starts_with("$time(") || is_period(it));
    periods.map(|(name, _)| stored_field(name)).filter(|it| !it.starts_with('$')).collect()
}

/// `at` for `$time(at)`, and any other name as it is.
fn stored_field(name: &str) -> &str {
    name.strip_prefix("$time(").and_then(|it| it.strip_suffix(')')).unwrap_or(name)
}

fn is_period(condition: &Value) -> bool {
    let mut operations = condition.as_object().into_iter().flat_map(Object::iter);
    operations.any(|(operator, operand)| RANGE_OPERATORS.contains(&operator) && is_time(operand))
}

/// Whether `operand` is a timestamp, or a text that begins with a day such as `2026-03-01`.
fn is_time(operand: &Value) -> bool {
    let day = operand.as_str().and_then(|text| text.get(..DAY_BYTES));
    operand.as_timestamp().is_some()
        || day.is_some_and(|it| Timestamp::parse(&format!("{it}T00:00:00Z")).is_ok())
}
