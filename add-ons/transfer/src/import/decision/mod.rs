//! What an import decides before it stores anything, and what the collection remembers of it in its
//! *profile*. Options win over the file, and the file wins over the profile. The reader decides about
//! encodings and tables (`input/`).

mod accounts;
mod changed_columns;
mod changed_reading;
mod copied_time;
mod date_order;
mod later_file_times;
mod later_files;
mod lookahead;
mod paginated_json;
mod time;
mod time_advice;

use std::sync::Arc;

use blockdb::unstable::collections::FieldPath;
use blockdb::{CollectionInfo, Error, InsertMany, Result, Value};

pub use self::accounts::KnownAccount;
pub use self::lookahead::FileLookahead;
use self::paginated_json::JsonOutline;
use self::time::{InputSample, TimeSettings};
use super::export_formats::{self, SourceFormat};
use super::identity::common_columns;
use super::inputs::ImportInputs;
use super::parse::{ImportBatch, ImportItem};
use super::run::ImportRequest;
use super::{Conversions, OnExisting, ReadingChanges, keys};
use crate::ImportOptions;
use crate::import_profile::Profile;
use crate::input::{DeclaredTableLayout, RecordsLocation, TableStructure, format_type_option};
use crate::option_names::{
    AS_IS_OPTION, EXPAND_DOTS_OPTION, KEEP_ALL_OPTION, KEY_FIELD_OPTION, ON_EXISTING_OPTION,
    RECORDS_AT_OPTION, ROUND_DECIMALS_OPTION, UNPACK_OPTION,
};

/// Number of fields that a profile describes.
const FIELDS_MAX: usize = 200;

/// Number of kinds of tables that a profile describes.
const TABLES_MAX: usize = 8;

/// Number of documents that show which fields are common.
const SAMPLE_DOCUMENTS: usize = 20;

/// The decisions about an input.
#[derive(Default)]
pub struct ImportDecision {
    /// The changes to the settings of the event time.
    pub time_settings: TimeSettings,
    pub conversions: Conversions,
    /// The field with the dates, and the notation in which the collection has read them so far, or will.
    pub date_field: Option<String>,
    pub date_format: Option<String>,
    has_numeric_dates: Option<bool>,
    /// How the reading of a table differs from that of earlier ones.
    pub reading_changes: ReadingChanges,
    /// Whether the collection has no records yet.
    is_first_import: bool,
    /// Whether keys are hashes of values.
    pub has_hashed_content_keys: bool,
    /// The list with the documents.
    records_path: Option<String>,
    /// Whether this list was recognised as that of a page, instead of being named by the user.
    is_page_list: bool,
    /// The accounts that the collection knows after this import, if they have changed.
    accounts: Option<Vec<KnownAccount>>,
    /// The top-level fields, in the order of the file.
    field_order: Vec<String>,
    /// `None` for JSON and for exports.
    pub table: Option<Box<TableStructure>>,
    /// Whether the input is a file that is not an export.
    defines_profile: bool,
}

impl ImportRequest {
    /// Adds the options that the collection remembers. For a pipe, it only adds those that identify rows.
    pub(super) fn apply_remembered_options(&mut self, inputs: &mut ImportInputs) {
        let profile = &self.stored_import_profile.profile;
        let options = &mut self.options;
        let mut remembered_options = Vec::new();
        if options.key_field.is_none() {
            options.key_field.clone_from(&profile.key_fields);
            remembered_options.extend(
                profile.key_fields.as_ref().map(|fields| KEY_FIELD_OPTION.with_value(fields)),
            );
            if profile.derives_keys_from_rows
                && options.on_existing == OnExisting::Reject
                && !options.is_on_existing_given
            {
                options.on_existing = OnExisting::Skip;
                remembered_options.push(ON_EXISTING_OPTION.with_value("skip"));
            }
        }
        // The option `records` reads the input as an export of BlockDB.
        if self.can_reread_inputs && !options.as_is && !options.records {
            if options.unpack.is_none() {
                options.unpack.clone_from(&profile.unpack);
                remembered_options
                    .extend(profile.unpack.as_ref().map(|field| UNPACK_OPTION.with_value(field)));
            }
            for (name, option, is_remembered) in [
                (KEEP_ALL_OPTION, &mut options.keep_all, profile.keep_all),
                (ROUND_DECIMALS_OPTION, &mut options.round_decimals, profile.round_decimals),
                (EXPAND_DOTS_OPTION, &mut options.expand_dots, profile.expand_dots),
            ] {
                if is_remembered && !std::mem::replace(option, true) {
                    remembered_options.push(name.to_string());
                }
            }
        }
        let declared = profile
            .read_options
            .declared_types
            .iter()
            .filter(|(name, _)| !options.types.iter().any(|it| it.0 == **name || it.0 == "*"));
        let types: Vec<String> =
            declared.map(|(name, kind)| format_type_option(name, *kind)).collect();
        remembered_options.extend(types);
        if !remembered_options.is_empty() {
            self.messages
                .note(&format!("the collection remembers {}", remembered_options.join(", ")));
        }
        inputs.records_location = match (options.records_location(), &profile.records_at) {
            (RecordsLocation::AutoDetect, Some(path)) => {
                RecordsLocation::ListOrAutoDetect(path.split('.').map(str::to_owned).collect())
            }
            (location, _) => location,
        };
        inputs.table_options.keeps_all = options.keep_all;
        inputs.table_options.remembered = Arc::new(profile.read_options.clone());
    }

    /// Looks at the first file of a collection, and finds the records if it has pages. Returns the names of their fields.
    pub(super) fn locate_records_and_field_names(
        &self,
        inputs: &mut ImportInputs,
        key_field: Option<&str>,
    ) -> Result<Vec<String>> {
        let Some(first) = inputs.sources.first().filter(|_| self.can_reread_inputs) else {
            return Ok(Vec::new());
        };
        let read = |location: &RecordsLocation| {
            JsonOutline::read(&first.path, self.options.encoding, location)
        };
        let mut outline = read(&inputs.records_location);
        if inputs.records_location == RecordsLocation::AutoDetect {
            let is_only_file = inputs.len() == 1;
            if let Some(list_path) =
                outline.find_records_path(key_field, is_only_file, &self.table_options.doubts)?
            {
                inputs.records_location = RecordsLocation::ListOrAutoDetect(
                    list_path.split('.').map(str::to_owned).collect(),
                );
                outline = read(&inputs.records_location);
            } else if let Some(list_path) =
                outline.only_list_path().filter(|_| is_only_file && key_field.is_none())
            {
                self.note_single_document(&list_path);
            }
        }
        Ok(outline.first_object_field_names().take(FIELDS_MAX).map(str::to_owned).collect())
    }

    /// Decides about an input that begins with the batch `first_batch`. `field_names` are those of [`ImportRequest::locate_records_and_field_names`].
    pub(super) fn decide(
        &self,
        first_batch: &ImportBatch,
        field_names: Vec<String>,
        lookahead: Option<&FileLookahead>,
        info: Option<&CollectionInfo>,
    ) -> Result<ImportDecision> {
        // The size of batches must not change a decision.
        let is_batch_truncated = self.options.batch < InsertMany::default().batch
            && first_batch.len() >= self.options.batch;
        let longer_sample =
            lookahead.filter(|_| is_batch_truncated).map(|it| it.first_items(&it.paths[0]));
        let items = longer_sample
            .as_deref()
            .filter(|it| it.len() > first_batch.items.len())
            .unwrap_or(&first_batch.items);
        if first_batch.has_content_keys
            && self.options.key_field != self.stored_import_profile.profile.key_fields
        {
            self.check_key_fields(items)?;
        }
        let records_path = lookahead.and_then(FileLookahead::records_path);
        if let [only] = items
            && only.key.is_none()
            && records_path.is_none()
            && !self.options.as_is
            && first_batch.formats == [SourceFormat::Documents.name()]
            && let Some(field) = export_formats::likely_records_field(&only.document.to_object())
        {
            if info.is_none()
                && lookahead.is_some()
                && first_batch.rejected.is_empty()
                && paginated_json::looks_like_record_list(only.document.to_object().get(&field))
            {
                return Err(paginated_json::list_ambiguity_error(
                    &field,
                    None,
                    &self.table_options.doubts,
                ));
            }
            self.note_single_document(&field);
        }
        let is_export = items.iter().any(|it| it.has_revision_number || it.is_exported_row());
        let table = first_batch.first_table.clone().filter(|_| !is_export);
        let columns: Vec<String> = table
            .iter()
            .flat_map(|it| &it.columns)
            .filter_map(|it| it.name.clone())
            .take(FIELDS_MAX)
            .collect();
        let is_first_import = info.is_none_or(|it| it.records == 0);
        let profile = &self.stored_import_profile.profile;
        let stored_derived_time = profile.conversions.time.as_ref();
        let date_field = stored_derived_time
            .and_then(|it| it.fields.first().cloned())
            .or(info.and_then(|it| it.settings.time_field.clone()));
        if let Some(table) = table.as_ref().filter(|_| !is_first_import) {
            self.check_no_renamed_columns(table, date_field.as_deref())?;
            if first_batch.has_content_keys
                && self.options.key_field.is_none()
                && self.options.on_existing == OnExisting::Skip
            {
                self.check_has_compared_columns(&columns)?;
            }
        }
        let documents: Vec<_> = items.iter().map(|it| it.document.to_object()).collect();
        if let Some(field) = self
            .options
            .unpack
            .as_ref()
            .filter(|_| lookahead.is_some() && self.options.unpack != profile.unpack)
            && !documents.iter().any(|it| it.contains(field))
            && !documents.is_empty()
        {
            return Err(Error::invalid(format!(
                "none of the first documents has the field {field:?}; check {UNPACK_OPTION}"
            )));
        }
        if let Some(field) =
            self.options.unpack.as_ref().filter(|_| self.options.unpack != profile.unpack)
            && documents.iter().any(|it| it.contains(field))
            && !documents.iter().any(|it| matches!(it.get(field), Some(Value::Object(_))))
        {
            self.messages.note(&format!(
                "none of the first documents has a JSON object in {field:?}; {UNPACK_OPTION} leaves lists and other values unchanged"
            ));
        }
        let input = InputSample {
            items,
            documents: &documents,
            has_content_keys: first_batch.has_content_keys,
            table: table.as_deref(),
            columns: &columns,
            lookahead,
        };
        let is_page_list = self.check_pages(lookahead)?;
        let mut renamed_time_field = None;
        if !is_first_import && !is_export {
            self.check_decimal_mark(&input)?;
            if let Some(field) = &date_field {
                let stored_format = info.and_then(|it| it.settings.time_format.as_deref());
                self.check_date_pattern(
                    &input,
                    field,
                    stored_derived_time.map_or(stored_format, |it| it.format.as_deref()),
                )?;
                renamed_time_field = self.check_renamed_time_field(&input, field)?;
            }
        }
        let time = self.decide_time(&input, info)?;
        let new_format =
            time.settings.iter().find(|it| it.0 == "time_format").and_then(|it| it.1.as_str());
        let date_format = match &time.derived {
            Some(new) => stored_derived_time.unwrap_or(new).format.clone(),
            None => new_format
                .map(str::to_owned)
                .or(info.and_then(|it| it.settings.time_format.clone())),
        };
        let new_field =
            time.settings.iter().find(|it| it.0 == "time_field").and_then(|it| it.1.as_str());
        let derived_source_field =
            time.derived.as_ref().and_then(|it| it.fields.first()).map(String::as_str);
        let time_field = derived_source_field.or(new_field).or(date_field.as_deref());
        let format = self.options.time_format.as_deref().or(date_format.as_deref());
        let other_account_files = match lookahead.filter(|_| !is_export) {
            Some(lookahead) => self.check_other_files(lookahead, time_field, format)?,
            None => Vec::new(),
        };
        let accounts = self.check_accounts(&input, &other_account_files)?;
        if !is_export {
            self.check_has_added_fields(&documents)?;
        }
        let has_numeric_dates = match time_field {
            Some(field) => changed_reading::has_numeric_dates(&input, field)?,
            None => None,
        };
        let changes = self.reading_changes(has_numeric_dates, info.map_or(0, |it| it.size));

        let mut conversions = Conversions { time: time.derived, amounts: Vec::new() };
        // Other databases and a schema have their own types.
        let is_untyped = table.is_none()
            && first_batch.formats == [SourceFormat::Documents.name()]
            && info.is_none_or(|it| it.schema.is_none());
        if is_untyped
            && lookahead.is_some()
            && !self.options.as_is
            && (is_first_import || profile.was_collection_empty)
        {
            conversions.amounts.clone_from(&profile.conversions.amounts);
            conversions.find_amounts(&documents, first_batch.key_field.as_deref());
        }
        if !conversions.amounts.is_empty() {
            let names =
                Vec::from_iter(conversions.amounts.iter().map(|it| it.names.join("."))).join(", ");
            self.messages.note(&format!(
                "amounts are stored as numbers in {names}; {AS_IS_OPTION} keeps their texts"
            ));
        }
        for field in &conversions.amounts {
            if let Some(text) = field.first_kept_text(&documents) {
                let name = field.names.join(".");
                self.messages.note(&format!(
                    "\"{text:.40}\" in {name} is not written like earlier amounts, so it stays text"
                ));
            }
        }
        // The name of a rare field can be personal data, which no erasure would remove from the profile.
        let objects = &documents[..documents.len().min(SAMPLE_DOCUMENTS)];
        let is_common = |name: &String| {
            objects.iter().filter(|it| it.contains(name)).count() > (objects.len() / 2).max(1)
        };
        let field_order = columns
            .into_iter()
            .chain(field_names.into_iter().filter(is_common))
            .chain(renamed_time_field)
            .collect();
        let defines_profile = lookahead.is_some() && !is_export && !first_batch.items.is_empty();
        Ok(ImportDecision {
            time_settings: time.settings,
            conversions,
            date_field,
            date_format,
            has_numeric_dates,
            reading_changes: changes,
            is_first_import,
            has_hashed_content_keys: first_batch.has_content_keys,
            records_path,
            is_page_list,
            accounts,
            field_order,
            table,
            defines_profile,
        })
    }

    fn note_single_document(&self, list_path: &str) {
        self.messages.note(&format!(
            "the input is a single document with a list of objects in {list_path:?}; if these are the records, import them with {}",
            RECORDS_AT_OPTION.with_value(list_path)
        ));
    }

    /// Refuses a key with a misspelt field, because different rows would get the same key.
    fn check_key_fields(&self, items: &[ImportItem]) -> Result<()> {
        for field in self.options.key_field.iter().flat_map(|it| FieldPath::split_list(it)) {
            if !items.iter().any(|item| matches!(item.document.get(&field), Ok(Some(_)))) {
                let error = Error::invalid(format!(
                    "none of the first documents has the key field {field:?}"
                ));
                return Err(items.iter().take(1).fold(error, |error, it| {
                    error.note(keys::missing_field_advice(&field, &it.document.to_object()))
                }));
            }
        }
        Ok(())
    }
}

impl ImportDecision {
    /// Adds to a profile what later imports need.
    pub fn update_profile(&self, options: &ImportOptions, profile: &mut Profile) {
        if self.has_hashed_content_keys {
            profile.key_fields.clone_from(&options.key_field);
            profile.derives_keys_from_rows |= options.on_existing == OnExisting::Skip;
        }
        for (name, _) in options.add_fields.iter().filter(|(_, value)| !value.is_empty()) {
            if !profile.added_fields.contains(name) {
                profile.added_fields.push(name.clone());
            }
        }
        if self.conversions.time.is_some() {
            profile.conversions.time.clone_from(&self.conversions.time);
        }
        profile.reading_changes.has_nesting_change |= self.reading_changes.has_nesting_change;
        if !self.defines_profile {
            return;
        }
        profile.was_collection_empty |= self.is_first_import;
        if !self.conversions.amounts.is_empty() {
            profile.conversions.amounts.clone_from(&self.conversions.amounts);
        }
        if options.time_format.is_some() && self.time_settings.is_empty() {
            profile.time_format.clone_from(&options.time_format);
        }
        profile.keep_all = options.keep_all;
        profile.round_decimals = options.round_decimals;
        profile.expand_dots = options.expand_dots;
        profile.unpack.clone_from(&options.unpack);
        for name in &self.field_order {
            if profile.field_order.len() < FIELDS_MAX && !profile.field_order.contains(name) {
                profile.field_order.push(name.clone());
            }
        }
        profile.records_at.clone_from(&self.records_path);
        profile.is_page_list = self.is_page_list;
        if let Some(accounts) = &self.accounts {
            profile.accounts.clone_from(accounts);
        }
        let reading = &mut profile.read_options;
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
        changes.log_size_at_last_change =
            changes.log_size_at_last_change.max(self.reading_changes.log_size_at_last_change);
        changes.has_number_change |= self.reading_changes.has_number_change;
        changes.has_encoding_change |= self.reading_changes.has_encoding_change;
        if self.is_first_import {
            profile.compared_columns.clear();
        }
        if profile.compared_columns.len() < TABLES_MAX
            && table.columns.len() <= FIELDS_MAX
            && common_columns(&profile.compared_columns, &self.field_order).is_none()
        {
            profile.compared_columns.push(table.column_names());
        }
        if options.types.iter().any(|(name, _)| name == "*") {
            reading.declared_types.clear();
        }
        reading.declared_types.extend(options.types.iter().cloned());
        let mut proven_decimal =
            table.columns.iter().filter(|it| it.findings.proves_decimal_mark).map(|it| it.decimal);
        let proven_decimal =
            proven_decimal.next().filter(|first| proven_decimal.all(|it| it == *first));
        let ambiguous_column = table.columns.iter().find(|it| it.findings.has_ambiguous_number);
        reading.unproven_decimal = ambiguous_column
            .map(|it| it.decimal)
            .or(reading.unproven_decimal)
            .filter(|_| proven_decimal.is_none());
        reading.decimal = options.decimal.or(proven_decimal).or(reading.decimal);
        for column in table.columns.iter().take(FIELDS_MAX).filter(|it| it.findings.has_values) {
            let Some(name) = column.name.as_ref().filter(|it| profile.field_order.contains(it))
            else {
                continue;
            };
            if !column.is_declared {
                reading.inferred_types.insert(name.clone(), column.kind);
            }
            if column.findings.begins_codes {
                reading.exact_codes.insert(name.clone());
            }
            if column.findings.has_unmarked_amounts {
                reading.unmarked_amounts.insert(name.clone());
            }
            reading
                .currencies
                .extend(column.findings.currency.map(|it| (name.clone(), it.to_owned())));
            if let Some(decimals) = column.findings.fixed_decimal_places {
                let known = profile.decimals_by_column.entry(name.clone()).or_default();
                *known = decimals.max(*known);
            }
        }
        let ImportOptions { format, separator, header, no_quotes, .. } = *options;
        let user_layout = DeclaredTableLayout {
            format,
            separator,
            header_line: header,
            no_quotes,
            columns: options.columns.clone(),
            header_fields: Vec::new(),
        };
        if user_layout != DeclaredTableLayout::default() && table.columns.len() <= FIELDS_MAX {
            reading.layout = Some(DeclaredTableLayout {
                header_fields: table.header_fields.clone().unwrap_or_default(),
                ..user_layout
            });
        }
    }
}
