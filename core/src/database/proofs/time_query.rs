//! Completeness proofs of queries for times. A proof has the records that the query finds, or is refused.
//!
//! A query reads the event time with the format and the zone of its collection, but a map does not know these settings.
//! So the bounds are converted as for a query, and spelled as the map sorts its values. Only the records show whether
//! the map reads their times like the query, so they are compared for each proof.
//!
//! A proof always has the filter of its request, because clients of 0.3 refuse any other. So the database refuses a
//! filter that needs another spelling, and the client asks again with the filter in that error.

use super::completeness::CompletenessProofRequest;
use crate::collection::CollectionDescriptor;
use crate::document::{Document, Object, Value};
use crate::error::{Code, Error, Result, Violation};
use crate::proof::answer::{Bound, MapCommitment, MapDefinition, ProvenQuery, ValueKinds};
use crate::query::path::function_argument;
use crate::query::{
    EventTime, FieldPath, Filter, PathValues, Sort, ZONE_OPERATOR, starts_with_year_last_date,
};
use crate::shard::read::find::{ShardQuery, to_encoded_record};
use crate::shard::state::CollectionView;

/// The characters of a field's name in the name of a suggested index.
const SUGGESTED_NAME_CHARS_MAX: usize = 40;
/// The rule of the violation that carries a provable filter. Clients recognise it by this text.
const PROVABLE_FILTER_RULE: &str = "the same times, written as the index sorts them";

/// The request for a proof whose filter selects times.
pub(super) struct TimeQuery<'a> {
    request: &'a CompletenessProofRequest<'a>,
    /// The filter with the meaning that it has in a query.
    query_filter: Filter,
    /// The query with explicit bounds for the event time.
    resolved: ProvenQuery,
    /// The conditions that select no times.
    other_conditions: Object,
    /// The other fields than the event time whose conditions select times.
    plain_time_fields: Vec<FieldPath>,
}

impl<'a> TimeQuery<'a> {
    /// `None` if the filter selects no times.
    pub(super) fn new(
        request: &'a CompletenessProofRequest<'a>,
        descriptor: &CollectionDescriptor,
    ) -> Result<Option<Self>> {
        request.query.check()?;
        let mut filter = request.query.filter.try_to_object()?;
        // The validation of the request names the fault of a malformed filter.
        let Ok(plain_filter) = Filter::parse(&filter) else { return Ok(None) };
        let event_time = descriptor.settings.event_time()?;
        let event_field = event_time.as_ref().map(|it| it.field().as_str());
        let mut time_fields = request.query.time_fields();
        let is_converted = |name: &&str| function_argument("$time", name).is_some();
        let has_time = |name: &&str| filter.get(name).is_some_and(|it| !it.is_null());
        let names = filter.iter().map(|(name, _)| name);
        time_fields.extend(names.filter(is_converted).filter(has_time).map(str::to_owned));
        if plain_filter.clone().with_event_time(event_time.as_ref()) != plain_filter {
            time_fields.extend(event_field.map(str::to_owned));
        }
        if time_fields.is_empty() || filter.contains("$time") || filter.contains("$key") {
            if filter.contains(ZONE_OPERATOR) {
                filter = EventTime::resolve_filter(filter, event_time.as_ref())?;
                if !filter.contains(ZONE_OPERATOR) {
                    return Err(other_spelling_error(&Document::from_value(&filter)?));
                }
            }
            return Ok(None);
        }
        let stored_fields =
            time_fields.iter().map(|it| function_argument("$time", it).unwrap_or(it));
        let plain_time_fields = stored_fields.filter(|field| Some(*field) != event_field);
        let plain_time_fields = plain_time_fields.map(FieldPath::parse).collect::<Result<_>>()?;
        let query_filter = plain_filter.for_collection(event_time.as_ref());
        filter = EventTime::resolve_filter(filter, event_time.as_ref())?;
        time_fields.extend(
            event_field
                .map(str::to_owned)
                .filter(|it| time_fields.contains(&format!("$time({it})"))),
        );
        let resolved = ProvenQuery { filter: Document::from_value(&filter)?, ..request.query };
        for field in &time_fields {
            filter.remove(field);
        }
        let other_conditions = filter;
        Ok(Some(TimeQuery { request, query_filter, resolved, other_conditions, plain_time_fields }))
    }

    /// Refuses a query that no map can prove in any spelling, before a commitment is made for it.
    pub(super) fn validate(&self, view: &CollectionView) -> Result<()> {
        let descriptor = &view.descriptor;
        let Err(error) = self.request.validate(descriptor) else { return Ok(()) };
        let maps = descriptor.map_definitions()?;
        let mut spellings = maps.iter().filter_map(|map| self.request_for(map, &[]));
        if spellings.any(|request| request.validate(descriptor).is_ok()) {
            Ok(())
        } else {
            Err(self.advise(view, error)?)
        }
    }

    /// Succeeds if a map of `commitment` has exactly the records of the query for the filter as it is written. If it has
    /// them for another spelling, the error has this filter for [`provable_filter`].
    pub(super) fn check_provable(
        &self,
        view: &CollectionView,
        commitment: &MapCommitment,
    ) -> Result<()> {
        let detail = "no provable index of the last statement can prove this range of times";
        let mut refusal = Error::new(Code::PreconditionFailed, detail);
        let mut tried_filters = Vec::new();
        let spellings =
            commitment.maps.iter().filter_map(|map| self.request_for(&map.definition, &map.kinds));
        for request in [self.request.clone()].into_iter().chain(spellings) {
            let query = &request.query;
            if tried_filters.contains(&query.filter) || query.check_time_operands().is_err() {
                continue;
            }
            tried_filters.push(query.filter.clone());
            let maps = commitment.maps.iter().map(|map| (&map.definition, &map.kinds[..]));
            let map = match request.choose_map(maps) {
                Ok(Some(index)) => &commitment.maps[index],
                Ok(None) => continue,
                Err(error) => {
                    refusal = error;
                    continue;
                }
            };
            let is_as_written = query.filter == self.request.query.filter;
            match self.first_difference(view, query, &map.definition, &map.kinds)? {
                None if is_as_written => return Ok(()),
                None => return Err(other_spelling_error(&query.filter)),
                Some(error) => refusal = error,
            }
        }
        Err(self.advise(view, refusal)?)
    }

    /// The request as a map sorts its values. `None` if the map cannot express it.
    fn request_for(
        &self,
        definition: &MapDefinition,
        kinds: &[ValueKinds],
    ) -> Option<CompletenessProofRequest<'a>> {
        let query = self.resolved.spelled_for(definition, kinds)?;
        Some(CompletenessProofRequest { query, ..self.request.clone() })
    }

    /// The error for a record that either the caller's query or the proof of `spelled` has, but not both, or whose time
    /// neither can read.
    fn first_difference(
        &self,
        view: &CollectionView,
        spelled: &ProvenQuery,
        definition: &MapDefinition,
        kinds: &[ValueKinds],
    ) -> Result<Option<Error>> {
        let window = spelled.window(definition, kinds)?;
        let event_time = view.descriptor.settings.event_time()?;
        let filter = Filter::parse(&self.other_conditions)?.for_collection(event_time.as_ref());
        let candidates = ShardQuery { filter, sort: Sort::default(), limit: None, after_seq: None };
        for leaf in view.find(&candidates)? {
            let leaf = leaf?;
            let Some(document) = leaf.record_document() else { continue };
            let record = to_encoded_record(&leaf, &document)?;
            let mut entry = Bound { bytes: Vec::new(), seq: leaf.seq };
            // A record that the map cannot contain, such as one with an array, is in no window.
            let is_proven = definition
                .encode_value(document.borrowed(), record.provenance.actor, &mut entry.bytes)
                .is_ok_and(|()| window.contains(&entry));
            let is_found = self.query_filter.accepts_record(&record)?;
            // The query warns of a date that it cannot read, but the reader of a proof would not see this warning.
            let mut has_unread_date = false;
            for field in self.plain_time_fields.iter().filter(|_| !is_found) {
                let value = PathValues::in_document(document.borrowed(), field)?.into_value();
                has_unread_date |= value.as_str().is_some_and(starts_with_year_last_date);
            }
            if is_proven != is_found || has_unread_date {
                return Ok(Some(misread_error(leaf.seq)));
            }
        }
        Ok(None)
    }

    /// Replaces the text of `refusal` by one that names the index which would prove the query, or says that none would.
    fn advise(&self, view: &CollectionView, refusal: Error) -> Result<Error> {
        let [time_field] = &self.resolved.time_fields()[..] else { return Ok(refusal) };
        let plain_field = function_argument("$time", time_field).unwrap_or(time_field);
        let converted_field = format!("$time({plain_field})");
        let existing_maps = view.descriptor.map_definitions()?;
        let exists = |wanted: &MapDefinition| {
            existing_maps.iter().any(|map| {
                map.fields().eq(wanted.fields())
                    && wanted.sum().is_none_or(|it| map.sum() == Some(it))
            })
        };
        let mut difference = None;
        for (field, kind) in [(&*converted_field, 0), (plain_field, ValueKinds::TEXT)] {
            let mut fields: Vec<&str> = self.other_conditions.iter().map(|it| it.0).collect();
            let mut kinds = vec![ValueKinds::default(); fields.len()];
            fields.push(field);
            kinds.push(ValueKinds(kind));
            let Ok(definition) = MapDefinition::new(&fields, self.request.sum_field) else {
                continue;
            };
            let spelled = self.resolved.spelled_for(&definition, &kinds);
            let Some(spelled) = spelled.filter(|it| it.window(&definition, &kinds).is_ok()) else {
                continue;
            };
            match self.first_difference(view, &spelled, &definition, &kinds)? {
                Some(error) => difference = difference.or(Some(error)),
                None if exists(&definition) && !self.counts_soft_deleted(view) => {
                    return Ok(refusal);
                }
                None => {
                    let advice = self.missing_index_error(view, plain_field, fields);
                    return Ok(advice.with_code(refusal.code()));
                }
            }
        }
        let code = refusal.code();
        Ok(difference.map_or(refusal, |error| error.with_code(code)))
    }

    fn counts_soft_deleted(&self, view: &CollectionView) -> bool {
        let field = view.descriptor.settings.ended_field.as_deref();
        field.is_some_and(|field| self.resolved.counts_soft_deleted(field))
    }

    /// The error with the command that creates a provable index on `fields`.
    fn missing_index_error(
        &self,
        view: &CollectionView,
        time_field: &str,
        fields: Vec<&str>,
    ) -> Error {
        let descriptor = &view.descriptor;
        let soft_delete_field =
            descriptor.settings.ended_field.as_deref().filter(|_| self.counts_soft_deleted(view));
        let fields: Vec<&str> = soft_delete_field.into_iter().chain(fields).collect();
        let quote = |text: &str| format!("'{}'", text.replace('\'', r"'\''"));
        let name = &descriptor.name;
        let sum = self.request.sum_field.map(|sum| format!(" --sum {}", quote(sum)));
        let has_index = descriptor.indexes.iter().any(|it| it.provable && it.fields == fields);
        let mut detail = format!(
            "collection {name:?} has no provable index for the times in {time_field:?}; its operator must first run \
             `blockdb index create {name} {} {} --provable{}`",
            index_name(descriptor, time_field, &fields),
            quote(&fields.join(",")),
            sum.unwrap_or_default()
        );
        if let Some(field) = soft_delete_field {
            let condition = Value::Object(Object::from_iter([(field, Value::Null)]));
            let advice = format!(
                "an index has soft-deleted records too, so add {} to the filter; records in which the field is false need a \
                 proof with that value",
                serde_json::json!(condition)
            );
            detail = if has_index { advice } else { format!("{detail}; {advice}") };
        }
        Error::new(Code::PreconditionFailed, detail)
    }
}

/// The name of the ordinary index on `fields`, or else an unused one.
fn index_name(descriptor: &CollectionDescriptor, time_field: &str, fields: &[&str]) -> String {
    let mut ordinary = descriptor.indexes.iter().filter(|it| !it.unique && !it.sparse);
    if let Some(index) = ordinary.find(|it| it.fields == fields && it.sum_field.is_none()) {
        return index.name.clone();
    }
    let letters = time_field.chars().take(SUGGESTED_NAME_CHARS_MAX);
    let letters = letters.map(|it| if it.is_ascii_alphanumeric() { it } else { '_' });
    let mut name = format!("by_{}", letters.collect::<String>());
    while descriptor.index(&name).is_some() {
        name += "_2";
    }
    name
}

fn other_spelling_error(filter: &Document) -> Error {
    let json = filter.to_json();
    let detail = format!("the index sorts these times in another notation; use the filter {json}");
    let violation =
        Violation { path: "filter".to_owned(), rule: PROVABLE_FILTER_RULE.to_owned(), found: json };
    Error::new(Code::PreconditionFailed, detail).with_errors(vec![violation])
}

/// The filter with which a refused request for a proof has to be repeated, if `error` names one.
pub fn provable_filter(error: &Error) -> Result<Option<Document>> {
    let violation = error.errors().iter().find(|it| it.rule == PROVABLE_FILTER_RULE);
    violation.map(|it| Document::from_json(&it.found)).transpose()
}

fn misread_error(seq: u64) -> Error {
    let detail = format!(
        "no index reads the time of the record with seq {seq} as the query does, so a proof would have other records; a \
         period can be proven if all times of the field have an offset, or if all are written like 2026-03-01 or \
         2026-03-01 09:30 and the period has whole days in the collection's time zone"
    );
    Error::new(Code::PreconditionFailed, detail)
}
