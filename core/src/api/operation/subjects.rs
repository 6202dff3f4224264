//! The records about one person: exporting and erasing them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Operation, OperationContext, OperationResponse, OperationSpec, database_operation_spec,
};
use crate::access::{
    AccessGuard, CollectionPattern, Permission, deserialize_list, permitted_patterns,
};
use crate::database::Database;
use crate::erasure::subjects::{SubjectExport, SubjectId, SubjectQuery, SubjectReport};
use crate::error::{Code, Result};

/// Erases everything about one person.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EraseSubject {
    /// The value that identifies the person in the fields marked with `x-subject`. An e-mail address matches in any letter
    /// case.
    pub subject: String,
    /// Why the records are erased. It stays in the log for ever, so it must not contain personal data. Repeat an
    /// interrupted call with the same reason: the report then contains all erasures.
    pub reason: String,
    /// Search only the collections of this tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// Search only these collections: names, or prefixes such as `shop.*`. The default is all in which the caller may erase.
    /// An empty list is refused.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "deserialize_list"
    )]
    #[schemars(with = "Vec<String>")]
    pub on: Option<Vec<String>>,
    /// Erase all revisions of a key if one of them names the person.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all_revisions: bool,
    /// Only count the records, and change nothing. The reason can be empty then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

impl EraseSubject {
    /// The same operation, whose `on` contains the tenant and the rights of the caller.
    pub(crate) fn restrict_to_caller(
        &self,
        database: &Database,
        guard: Option<&AccessGuard>,
    ) -> Result<Self> {
        let requirement = (Self::FACTS.name, Permission::Erase);
        let patterns = permitted_patterns(
            database,
            guard,
            requirement,
            self.tenant.as_deref(),
            self.on.as_deref(),
        )?;
        Ok(EraseSubject { tenant: None, on: pattern_strings(patterns), ..self.clone() })
    }
}

impl OperationResponse for SubjectReport {
    fn hide(&mut self, guard: &AccessGuard, _: Option<&str>) {
        for collection_report in &mut self.collections {
            if !guard.may_see_documents(&collection_report.collection) {
                collection_report.other_revision_keys.clear();
            }
        }
    }
}

impl Operation for EraseSubject {
    type Answer = SubjectReport;

    const FACTS: OperationSpec = database_operation_spec(
        "erase_subject",
        "Erases the records of all collections that are about one person, and returns a report.",
    )
    .needs_in_any_collection(Permission::Erase)
    .writes_idempotently()
    .http("POST /erase-subject")
    .error_codes(&[Code::NotFound])
    .cli_command("erase");

    fn collection(&self) -> Option<&str> {
        None
    }

    // The audit log names this as the object of the operation.
    fn object(&self) -> Option<&str> {
        self.tenant.as_deref()
    }

    fn facts(&self) -> OperationSpec {
        OperationSpec { writes: !self.dry_run, ..Self::FACTS }
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<SubjectReport> {
        let patterns =
            self.restrict_to_caller(context.database, context.guard)?.on.unwrap_or_default();
        let query = subject_query(&self.subject, &patterns, self.all_revisions)?;
        let eraser = context.database.eraser();
        if self.dry_run {
            return eraser.preview_subject_erasure(&query, &self.reason);
        }
        let report = eraser.erase_subject(&query, &self.reason, context.actor)?;
        let backup = (report.records() > 0).then(|| context.database.backups().wait_for_delivery());
        Ok(SubjectReport { backup: backup.flatten(), ..report })
    }
}

/// Returns the records about one person.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ExportSubject {
    /// The value that identifies the person in the fields marked with `x-subject`. An e-mail address matches in any letter
    /// case.
    pub subject: String,
    /// Search only the collections of this tenant.
    #[serde(default)]
    pub tenant: Option<String>,
    /// Search only these collections: names, or prefixes such as `shop.*`. The default is all that the caller may read.
    /// An empty list is refused.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "deserialize_list"
    )]
    #[schemars(with = "Vec<String>")]
    pub on: Option<Vec<String>>,
    /// Return all revisions of a key if one of them names the person.
    #[serde(default)]
    pub all_revisions: bool,
    /// The cursor of the previous page.
    #[serde(default)]
    pub cursor: Option<String>,
}

impl ExportSubject {
    /// The same operation, whose `on` contains the tenant and the rights of the caller. Records the read in the audit log
    /// if reads of these collections are audited.
    pub(crate) fn restrict_to_caller(
        &self,
        database: &Database,
        guard: Option<&AccessGuard>,
    ) -> Result<Self> {
        let requirement = (Self::FACTS.name, Permission::Read);
        let patterns = permitted_patterns(
            database,
            guard,
            requirement,
            self.tenant.as_deref(),
            self.on.as_deref(),
        )?;
        if let Some(guard) = guard {
            for pattern in &patterns {
                let text = pattern.to_string();
                guard.check_prefix_read(Self::FACTS.name, pattern.prefix().unwrap_or(&text))?;
            }
        }
        Ok(ExportSubject { tenant: None, on: pattern_strings(patterns), ..self.clone() })
    }
}

impl OperationResponse for SubjectExport {}

impl Operation for ExportSubject {
    type Answer = SubjectExport;

    const FACTS: OperationSpec = database_operation_spec(
        "export_subject",
        "Returns the records of all collections that are about one person.",
    )
    .needs_in_any_collection(Permission::Read)
    // Not `GET`, because servers and proxies log the query of a request.
    .http("POST /export-subject")
    .error_codes(&[Code::NotFound])
    .cli_command("export");

    fn collection(&self) -> Option<&str> {
        None
    }

    fn run(&self, context: &OperationContext<'_>) -> Result<SubjectExport> {
        let patterns =
            self.restrict_to_caller(context.database, context.guard)?.on.unwrap_or_default();
        let query = subject_query(&self.subject, &patterns, self.all_revisions)?;
        context.database.eraser().export_subject(&query, self.cursor.as_deref())
    }
}

/// The argument `on` for these patterns. It is left out for all collections.
fn pattern_strings(patterns: Vec<CollectionPattern>) -> Option<Vec<String>> {
    let has_all = patterns.iter().any(CollectionPattern::matches_all_collections);
    (!has_all).then(|| patterns.into_iter().map(String::from).collect())
}

fn subject_query<'a>(
    subject: &'a str,
    patterns: &'a [String],
    all_revisions: bool,
) -> Result<SubjectQuery<'a>> {
    Ok(SubjectQuery { subject: SubjectId::new(subject)?, collections: patterns, all_revisions })
}
