//! What an import decides before it stores anything, and what the collection remembers of it. Options win over the file, and
//! the file wins over the profile. The reader decides about encodings and tables (`input/`).

mod changed_columns;
mod changed_reading;
mod glance;
mod later_times;
mod order;
mod pages;
mod time;

use std::sync::Arc;

use blockdb::hosting::collections::FieldPath;
use blockdb::{CollectionInfo, Error, InsertMany, Result, Value};

pub use self::glance::Glance;
use self::pages::Outline;
use self::time::{Beginning, TimeSettings};
use super::exports::{self, Kind};
use super::identity::common_columns;
use super::inputs::Inputs;
use super::parse::{Batch, Item};
use super::run::Request;
use super::{Conversions, OnExisting, ReadingChanges, keys};
use crate::ImportOptions;
use crate::advice::{
    AS_IS, EXPAND_DOTS, KEEP_ALL, KEY_FIELD, ON_EXISTING, RECORDS_AT, ROUND_DECIMALS, UNPACK,
};
use crate::input::{NamedLayout, Place, Structure, type_option};
use crate::profile::Profile;

/// Number of fields that a profile describes.
const FIELDS_MAX: usize = 200;

/// Number of kinds of tables that a profile describes.
const TABLES_MAX: usize = 8;

/// Number of documents that show which fields are common.
const COMPARED: usize = 20;

/// The decisions about an input.
#[derive(Default)]
pub struct Decision {
    /// The changes to the settings of the event time.
    pub time: TimeSettings,
    pub conversions: Conversions,
    /// The field with the dates, and the notation in which the collection has read them so far, or will.
    pub date_field: Option<String>,
    pub date_format: Option<String>,
    has_numeric_dates: Option<bool>,
    /// How the reading of a table differs from that of earlier ones.
    pub changes: ReadingChanges,
    /// Whether the collection has no records yet.
    is_first: bool,
    /// Whether keys are hashes of values.
    pub has_content_keys: bool,
    /// The list with the documents.
    list: Option<String>,
    /// The top-level fields, in the order of the file.
    order: Vec<String>,
    /// `None` for JSON and for exports.
    pub table: Option<Box<Structure>>,
    /// Whether the input is a file that is not an export.
    sets_example: bool,
}

impl Request {
    /// Adds the options that the collection remembers. For a pipe, it only adds those that identify rows.
    pub(super) fn recall(&mut self, inputs: &mut Inputs) {
        let profile = &self.stored.profile;
        let options = &mut self.options;
        let mut recalled = Vec::new();
        if options.key_field.is_none() {
            options.key_field.clone_from(&profile.key_fields);
            recalled.extend(profile.key_fields.as_ref().map(|fields| KEY_FIELD.with(fields)));
            if profile.compares_rows
                && options.on_existing == OnExisting::Reject
                && !options.is_on_existing_given
            {
                options.on_existing = OnExisting::Skip;
                recalled.push(ON_EXISTING.with("skip"));
            }
        }
        if self.is_on_disk && !options.as_is && !options.records {
            if options.unpack.is_none() {
                options.unpack.clone_from(&profile.unpack);
                recalled.extend(profile.unpack.as_ref().map(|field| UNPACK.with(field)));
            }
            for (name, option, is_remembered) in [
                (KEEP_ALL, &mut options.keep_all, profile.keep_all),
                (ROUND_DECIMALS, &mut options.round_decimals, profile.round_decimals),
                (EXPAND_DOTS, &mut options.expand_dots, profile.expand_dots),
            ] {
                if is_remembered && !std::mem::replace(option, true) {
                    recalled.push(name.to_string());
                }
            }
        }
        let declared = profile
            .reading
            .declared
            .iter()
            .filter(|(name, _)| !options.types.iter().any(|it| it.0 == **name || it.0 == "*"));
        let types: Vec<String> = declared.map(|(name, kind)| type_option(name, *kind)).collect();
        recalled.extend(types);
        if !recalled.is_empty() {
            self.messages.note(&format!("the collection remembers {}", recalled.join(", ")));
        }
        inputs.place = match (options.place(), &profile.records_at) {
            (Place::Detected, Some(path)) => {
                Place::Likely(path.split('.').map(str::to_owned).collect())
            }
            (place, _) => place,
        };
        inputs.tables.keeps_all = options.keep_all;
        inputs.tables.remembered = Arc::new(profile.reading.clone());
    }

    /// Looks at the first file of a collection, and finds the records if it has pages. Returns the names of their fields.
    pub(super) fn find_records(
        &self,
        inputs: &mut Inputs,
        key_field: Option<&str>,
    ) -> Result<Vec<String>> {
        let Some(first) = inputs.sources.first().filter(|_| self.is_on_disk) else {
            return Ok(Vec::new());
        };
        let read = |place: &Place| Outline::read(&first.path, self.options.encoding, place);
        let mut outline = read(&inputs.place);
        if inputs.place == Place::Detected
            && let Some(list) = outline.list(key_field, &self.tables.doubts)?
        {
            inputs.place = Place::Likely(list.split('.').map(str::to_owned).collect());
            outline = read(&inputs.place);
        }
        Ok(outline.names().take(FIELDS_MAX).map(str::to_owned).collect())
    }

    /// Decides about an input that begins with the batch `first`. `names` are those of [`Request::find_records`].
    pub(super) fn decide(
        &self,
        first: &Batch,
        names: Vec<String>,
        glance: Option<&Glance>,
        info: Option<&CollectionInfo>,
    ) -> Result<Decision> {
        // The size of batches must not change a decision.
        let is_cut =
            self.options.batch < InsertMany::default().batch && first.len() >= self.options.batch;
        let longer = glance.filter(|_| is_cut).map(|it| it.beginning(&it.paths[0]));
        let items =
            longer.as_deref().filter(|it| it.len() > first.items.len()).unwrap_or(&first.items);
        if first.has_content_keys && self.options.key_field != self.stored.profile.key_fields {
            self.check_key_fields(items)?;
        }
        let list = glance.and_then(Glance::list);
        if let [only] = items
            && only.key.is_none()
            && list.is_none()
            && !self.options.as_is
            && first.formats == [Kind::Documents.name()]
            && let Some(field) = exports::likely_list(&only.document.to_object())
        {
            if info.is_none()
                && glance.is_some()
                && first.rejected.is_empty()
                && pages::has_events(only.document.to_object().get(&field))
            {
                return Err(pages::doubt(&field, &self.tables.doubts));
            }
            self.messages.note(&format!("the input is a single document with a list of objects in {field:?}; if these are the records, import them with {}", RECORDS_AT.with(&field)));
        }
        let is_export = items.iter().any(|it| it.is_numbered || it.is_exported_row());
        let table = first.table.clone().filter(|_| !is_export);
        let columns: Vec<String> = table
            .iter()
            .flat_map(|it| &it.columns)
            .filter_map(|it| it.name.clone())
            .take(FIELDS_MAX)
            .collect();
        let is_first = info.is_none_or(|it| it.records == 0);
        let profile = &self.stored.profile;
        let derived = profile.conversions.time.as_ref();
        let date_field = derived
            .and_then(|it| it.fields.first().cloned())
            .or(info.and_then(|it| it.settings.time_field.clone()));
        if let Some(table) = table.as_ref().filter(|_| !is_first) {
            self.check_renamed(table, date_field.as_deref())?;
            if first.has_content_keys
                && self.options.key_field.is_none()
                && self.options.on_existing == OnExisting::Skip
            {
                self.check_comparable(&columns)?;
            }
        }
        let documents: Vec<_> = items.iter().map(|it| it.document.to_object()).collect();
        if let Some(field) = self
            .options
            .unpack
            .as_ref()
            .filter(|_| glance.is_some() && self.options.unpack != profile.unpack)
            && !documents.iter().any(|it| it.contains(field))
            && !documents.is_empty()
        {
            return Err(Error::invalid(format!(
                "none of the first documents has the field {field:?}; check {UNPACK}"
            )));
        }
        if let Some(field) =
            self.options.unpack.as_ref().filter(|_| self.options.unpack != profile.unpack)
            && documents.iter().any(|it| it.contains(field))
            && !documents.iter().any(|it| matches!(it.get(field), Some(Value::Object(_))))
        {
            self.messages.note(&format!(
                "none of the first documents has a JSON object in {field:?}; {UNPACK} leaves lists and other values unchanged"
            ));
        }
        let input = Beginning {
            items,
            documents: &documents,
            has_content_keys: first.has_content_keys,
            table: table.as_deref(),
            columns: &columns,
            glance,
        };
        let time = self.decide_time(&input, info)?;
        let new_format =
            time.settings.iter().find(|it| it.0 == "time_format").and_then(|it| it.1.as_str());
        let date_format = match &time.derived {
            Some(new) => derived.unwrap_or(new).format.clone(),
            None => new_format
                .map(str::to_owned)
                .or(info.and_then(|it| it.settings.time_format.clone())),
        };
        let new_field =
            time.settings.iter().find(|it| it.0 == "time_field").and_then(|it| it.1.as_str());
        let source = time.derived.as_ref().and_then(|it| it.fields.first()).map(String::as_str);
        let has_numeric_dates = match source.or(new_field).or(date_field.as_deref()) {
            Some(field) => changed_reading::has_numeric_dates(&input, field)?,
            None => None,
        };
        let changes = self.reading_changes(has_numeric_dates, info.map_or(0, |it| it.size));

        let mut conversions = Conversions { time: time.derived, amounts: Vec::new() };
        // Other databases and a schema have their own types.
        let is_untyped = table.is_none()
            && first.formats == [Kind::Documents.name()]
            && info.is_none_or(|it| it.schema.is_none());
        if is_untyped
            && glance.is_some()
            && !self.options.as_is
            && (is_first || profile.is_original)
        {
            conversions.amounts.clone_from(&profile.conversions.amounts);
            conversions.find_amounts(&documents, first.key_field.as_deref());
        }
        if !conversions.amounts.is_empty() {
            let names =
                Vec::from_iter(conversions.amounts.iter().map(|it| it.names.join("."))).join(", ");
            self.messages.note(&format!(
                "amounts are stored as numbers in {names}; {AS_IS} keeps their texts"
            ));
        }
        // The name of a rare field can be personal data, which no erasure would remove from the profile.
        let objects = &documents[..documents.len().min(COMPARED)];
        let is_common = |name: &String| {
            objects.iter().filter(|it| it.contains(name)).count() > (objects.len() / 2).max(1)
        };
        let order = columns.into_iter().chain(names.into_iter().filter(is_common)).collect();
        let sets_example = glance.is_some() && !is_export && !first.items.is_empty();
        Ok(Decision {
            time: time.settings,
            conversions,
            date_field,
            date_format,
            has_numeric_dates,
            changes,
            is_first,
            has_content_keys: first.has_content_keys,
            list,
            order,
            table,
            sets_example,
        })
    }

    /// Refuses a key with a misspelt field, because different rows would get the same key.
    fn check_key_fields(&self, items: &[Item]) -> Result<()> {
        for field in self.options.key_field.iter().flat_map(|it| FieldPath::split_list(it)) {
            if !items.iter().any(|item| matches!(item.document.get(&field), Ok(Some(_)))) {
                let error = Error::invalid(format!(
                    "none of the first documents has the key field {field:?}"
                ));
                return Err(items.iter().take(1).fold(error, |error, it| {
                    error.note(keys::advice(&field, &it.document.to_object()))
                }));
            }
        }
        Ok(())
    }
}

impl Decision {
    /// Adds to a profile what later imports need.
    pub fn enter(&self, options: &ImportOptions, profile: &mut Profile) {
        if self.has_content_keys {
            profile.key_fields.clone_from(&options.key_field);
            profile.compares_rows |= options.on_existing == OnExisting::Skip;
        }
        if self.conversions.time.is_some() {
            profile.conversions.time.clone_from(&self.conversions.time);
        }
        profile.reading_changes.nesting |= self.changes.nesting;
        if !self.sets_example {
            return;
        }
        profile.is_original |= self.is_first;
        if !self.conversions.amounts.is_empty() {
            profile.conversions.amounts.clone_from(&self.conversions.amounts);
        }
        if options.time_format.is_some() && self.time.is_empty() {
            profile.time_format.clone_from(&options.time_format);
        }
        profile.keep_all = options.keep_all;
        profile.round_decimals = options.round_decimals;
        profile.expand_dots = options.expand_dots;
        profile.unpack.clone_from(&options.unpack);
        for name in &self.order {
            if profile.order.len() < FIELDS_MAX && !profile.order.contains(name) {
                profile.order.push(name.clone());
            }
        }
        profile.records_at.clone_from(&self.list);
        let reading = &mut profile.reading;
        if let Some(encoding) =
            options.encoding.map(|it| it.name()).filter(|it| !it.starts_with("utf-16"))
        {
            reading.encoding = Some(encoding);
        }
        let Some(table) = &self.table else {
            // From now on, no number of invalid bytes stops the import of a log.
            reading.encoding.get_or_insert_with(|| "utf-8".to_owned());
            return;
        };
        profile.has_numeric_dates = self.has_numeric_dates.or(profile.has_numeric_dates);
        let changes = &mut profile.reading_changes;
        changes.before_seq = changes.before_seq.max(self.changes.before_seq);
        changes.numbers |= self.changes.numbers;
        changes.letters |= self.changes.letters;
        if self.is_first {
            profile.compared.clear();
        }
        if profile.compared.len() < TABLES_MAX
            && table.columns.len() <= FIELDS_MAX
            && common_columns(&profile.compared, &self.order).is_none()
        {
            profile.compared.push(table.names());
        }
        if options.types.iter().any(|(name, _)| name == "*") {
            reading.declared.clear();
        }
        reading.declared.extend(options.types.iter().cloned());
        let mut proven =
            table.columns.iter().filter(|it| it.findings.proves_decimal).map(|it| it.decimal);
        let proven = proven.next().filter(|first| proven.all(|it| it == *first));
        reading.decimal = options.decimal.or(proven).or(reading.decimal);
        for column in table.columns.iter().take(FIELDS_MAX).filter(|it| it.findings.has_values) {
            let Some(name) = column.name.as_ref().filter(|it| profile.order.contains(it)) else {
                continue;
            };
            if !column.is_declared {
                reading.inferred.insert(name.clone(), column.kind);
            }
            reading
                .currencies
                .extend(column.findings.currency.map(|it| (name.clone(), it.to_owned())));
            if let Some(decimals) = column.findings.decimals {
                let known = profile.decimals.entry(name.clone()).or_default();
                *known = decimals.max(*known);
            }
        }
        let ImportOptions { format, separator, header, no_quotes, .. } = *options;
        let named = NamedLayout {
            format,
            separator,
            header,
            no_quotes,
            columns: options.columns.clone(),
            heading: Vec::new(),
        };
        if named != NamedLayout::default() && table.columns.len() <= FIELDS_MAX {
            reading.layout =
                Some(NamedLayout { heading: table.heading.clone().unwrap_or_default(), ..named });
        }
    }
}
