//! Which schemas become which public types, and where a type differs from its schema.
//!
//! Mark each new field of a released type as [`ReportRule::Added`]. Existing constructor calls and the responses of older
//! servers then keep working.

use super::model::BindingLanguage::{self, Kotlin, Python, Swift, TypeScript};
use ReportRule::{Added, Doc, Extended, Name, Note, Only, Time, Type};

/// The name of a type, the location of its schema, and its exceptions.
///
/// A location begins with a schema of `components` or with an `operationId`. Field names follow, separated by dots.
pub type ReportSpec = (&'static str, &'static str, &'static [ReportRule]);

/// An exception for one type. Fields have their JSON names.
pub enum ReportRule {
    /// Only these languages declare the type. TypeScript writes an undeclared type inline where it is used.
    Only(&'static [BindingLanguage]),
    /// The type has another name in this language.
    Name(BindingLanguage, &'static str),
    /// The description of the type. The schema of a nested type has only the description of its field.
    Doc(&'static str),
    /// The type has hand-written members that read this field.
    Extended(&'static str),
    /// The field was added after a release. It gets a default and follows the other fields, in the order of the rules.
    Added(&'static str),
    /// The field contains a time, although its schema lacks the format `date-time`.
    Time(&'static str),
    /// Text to append to the description of the field.
    Note(&'static str, &'static str),
    /// The field has this type in this language.
    Type(&'static str, BindingLanguage, &'static str),
}

/// TypeScript has no name for the type.
const INLINE: ReportRule = Only(&[Python, Kotlin, Swift]);
/// The other languages return statistics as plain JSON.
const STATISTICS: ReportRule = Only(&[Python]);

/// The types, in the order of the generated files.
#[rustfmt::skip]
pub const REPORTS: &[ReportSpec] = &[
    // Collections
    ("CollectionInfo", "Collection", &[
        Doc("A collection: identity, settings and size."),
        Added("last_changed_at"),
        Added("created_by"),
        Added("holds"),
        Added("archive"),
        Added("maps"),
        Type("holds", Swift, "Int64"),
        Type("settings", TypeScript,
            "Required<\n    Omit<Settings, 'personalKeys' | 'endedField' | 'columns' | 'provable' | `time${string}`>\n  > &\n    Settings"),
    ]),
    ("SettingsInfo", "Collection.settings", &[
        INLINE,
        Doc("The settings of a collection."),
        Added("retain_min_days"),
        Added("retain_max_days"),
        Added("personal_keys"),
        Added("provable"),
        Added("time_field"),
        Added("time_format"),
        Added("time_zone"),
        Type("retain_min_days", Swift, "Int64"),
        Type("retain_max_days", Swift, "Int64"),
    ]),
    ("SchemaInfo", "Collection.schema", &[INLINE, Doc("A version of a collection's schema.")]),
    ("ArchiveInfo", "Collection.archive", &[Doc("The part of a collection that is in an archive."), Added("problem")]),
    ("MapInfo", "Collection.maps", &[]),
    ("IndexInfo", "Index", &[Added("provable"), Added("sum")]),
    // TypeScript and Swift declare this type with their errors.
    ("Violation", "Violation", &[Only(&[Python, Kotlin]), Name(Python, "ViolationInfo")]),
    ("BlockInfo", "Block", &[]),
    ("Tombstone", "dropCollection", &[
        Name(TypeScript, "Dropped"),
        Added("erased"),
        Type("erased", Swift, "Bool"),
        Note("erased", "In a cluster, the nodes remove them from their logs in the background."),
    ]),

    // Writes and queries
    ("BulkResult", "BulkResult", &[
        INLINE,
        Doc("The result of a bulk insert."),
        Note("errors", "The first 100 rejected items."),
        Added("causes"),
        Note("causes", "The number of rejected items for each cause."),
    ]),
    ("BulkCause", "BulkResult.causes", &[
        INLINE,
        Doc("The number of items that a bulk insert rejected for one cause."),
        Note("cause", "An error code, or `identical` if the key exists with the same document."),
    ]),
    ("BulkError", "BulkResult.errors", &[
        INLINE,
        Doc("An item rejected by a bulk insert."),
        Note("index", "Its position among the items, from 0."),
        Added("reason"),
        Note("reason", "The reason of the error. Null if it has none."),
    ]),
    ("CommitInfo", "Commit", &[
        Doc("The result of a commit."),
        Note("transaction", "The transaction's id, which is also stored in its records."),
        Note("timestamp", "The commit time. Null if nothing was written."),
        Note("records", "The records in the order in which they were written."),
    ]),
    ("WrittenInfo", "Written", &[
        Name(TypeScript, "Written"),
        Doc("The position of a record written by a transaction."),
    ]),
    ("Explain", "Explain", &[
        Doc("The plan of a query, and the amount of data it read."),
        Note("access", "`nothing`, `ledger`, `keys`, `key range` or `index`."),
        Type("access", TypeScript, "'nothing' | 'ledger' | 'keys' | 'key range' | 'index'"),
    ]),

    // Erasure
    ("EraseResult", "eraseRecords", &[Doc("The result of an erasure.")]),
    ("SubjectReport", "eraseSubject", &[
        Extended("collections"),
        Time("made_at"),
        Added("outcome"),
        Added("is_dry_run"),
        Added("found"),
        Added("earlier_revisions"),
        Added("on"),
        Added("unconfirmed_nodes"),
        Added("damaged_collections"),
    ]),
    ("ErasedFrom", "eraseSubject.collections", &[
        INLINE,
        Added("erasable"),
        Added("retained_until"),
        Added("other_revisions"),
        Added("other_revision_keys"),
        Added("other_case"),
        Added("mentions"),
        Added("lasting_keys"),
        Time("retained_until"),
    ]),
    ("ErasureEntry", "eraseSubject.collections.erasures", &[
        INLINE,
        Time("time"),
        Note("seq", "The leaf can be proved."),
    ]),
    ("SubjectExport", "exportSubject", &[Added("damaged_collections"), Added("mentions")]),
    ("SubjectRecord", "exportSubject.records", &[INLINE, Time("timestamp")]),
    ("HoldInfo", "listHolds.holds", &[Time("set_at"), Added("records"), Note("filter", "Null without a filter.")]),
    ("DueRecords", "getDueRecords", &[Time("first_at")]),
    ("ExpiryReport", "expire", &[Time("clock_at")]),

    // Verification and maintenance
    ("VerifyReport", "VerifyReport", &[
        Extended("faults"),
        Extended("not_compared"),
        Added("erased_by"),
        Added("not_compared"),
        Extended("assessment"),
        Added("assessment"),
        Type("collections", TypeScript, "{ name: string; [figure: string]: unknown }[]"),
    ]),
    ("VerifiedCollection", "VerifyReport.collections", &[INLINE, Added("removals")]),
    ("Removal", "VerifyReport.collections.removals", &[INLINE, Time("first_time"), Time("last_time")]),
    ("Assessment", "VerifyReport.assessment", &[Doc("The verdict of a check.")]),
    ("Requirement", "VerifyReport.assessment.requirements", &[Doc("One thing that a check has looked at.")]),
    ("Fault", "VerifyReport.faults", &[INLINE, Added("reason")]),
    ("NotCompared", "VerifyReport.not_compared", &[INLINE, Doc("A comparison that the caller has asked for, and that was not made.")]),
    ("Interrupted", "VerifyReport.interrupted", &[INLINE]),
    ("ErasedBy", "VerifyReport.erased_by", &[INLINE, Doc("The erasure of a record."), Time("time")]),
    ("Recovery", "DatabaseStats.recovery", &[
        Doc("The recovery report of opening a database."),
        Note("warnings", "Python and Node also emit each as a warning of the process."),
    ]),
    ("BackupReport", "BackupReport", &[Added("referred"), Type("referred", Swift, "Int64"), Added("left_out"), Type("left_out", Swift, "Int64"), Added("may_keep_erased")]),
    ("ArchiveReport", "ArchiveReport", &[]),
    ("UnusedObjects", "UnusedObjects", &[]),
    ("EncryptionStatus", "getEncryption", &[]),

    // Statistics
    ("CollectionStats", "CollectionStats", &[STATISTICS]),
    ("GrowthStats", "CollectionStats.growth", &[STATISTICS]),
    ("OperationStats", "CollectionStats.operations", &[STATISTICS]),
    ("IndexStats", "CollectionStats.indexes", &[STATISTICS]),
    ("DatabaseStats", "DatabaseStats", &[
        STATISTICS,
        Added("slowdowns"),
        Added("times_ahead_ms"),
        Added("recovery"),
        Added("backup"),
        Added("clock_doubt_ms"),
        Added("expired_records"),
        Added("purged_collections"),
        Added("waiting_for_locks"),
    ]),
    ("EffortStats", "DatabaseStats.flushes", &[STATISTICS, Doc("Background work of the engine.")]),
    ("TransactionStats", "DatabaseStats.transactions", &[STATISTICS]),
    ("ScheduledBackups", "DatabaseStats.backup", &[STATISTICS, Doc("The scheduled backups of a server."), Added("place"), Added("warning")]),
];
