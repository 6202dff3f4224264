//! Which schemas become which public types, and where a type differs from its schema.
//!
//! Mark each field that the servers of the last release do not send as [`ReportRule::AddedAfterRelease`].

use super::model::BindingLanguage::{self, Kotlin, Python, Swift, TypeScript};
use ReportRule::{
    AddedAfterRelease, AppendDoc, ContainsTime, DeclaredOnlyIn, Doc, NameIn, ReadByHandwritten,
    TypeIn,
};

/// The name of a type, the location of its schema, and its exceptions.
///
/// A location begins with a schema of `components` or with an `operationId`. Field names follow, separated by dots.
pub type ReportSpec = (&'static str, &'static str, &'static [ReportRule]);

/// An exception for one type. Fields have their JSON names.
pub enum ReportRule {
    /// Only these languages declare the type. TypeScript writes an undeclared type inline where it is used.
    DeclaredOnlyIn(&'static [BindingLanguage]),
    /// The type has another name in this language.
    NameIn(BindingLanguage, &'static str),
    /// The description of the type. The schema of a nested type has only the description of its field.
    Doc(&'static str),
    /// The type has hand-written members that read this field.
    ReadByHandwritten(&'static str),
    /// The field was added after a release. It gets a default and follows the other fields, in the order of the rules.
    AddedAfterRelease(&'static str),
    /// The field contains a time, although its schema lacks the format `date-time`.
    ContainsTime(&'static str),
    /// Text to append to the description of the field.
    AppendDoc(&'static str, &'static str),
    /// The field has this type in this language.
    TypeIn(&'static str, BindingLanguage, &'static str),
}

/// TypeScript has no name for the type.
const INLINE_IN_TYPESCRIPT: ReportRule = DeclaredOnlyIn(&[Python, Kotlin, Swift]);
/// The other languages return statistics as plain JSON.
const PYTHON_ONLY: ReportRule = DeclaredOnlyIn(&[Python]);

/// The types, in the order of the generated files.
#[rustfmt::skip]
pub const REPORTS: &[ReportSpec] = &[
    // Collections
    ("CollectionInfo", "Collection", &[
        Doc("A collection: identity, settings and size."),
        TypeIn("holds", Swift, "Int64"),
        TypeIn("settings", TypeScript,
            "Required<\n    Omit<Settings, 'personalKeys' | 'endedField' | 'columns' | 'provable' | `time${string}`>\n  > &\n    Settings"),
    ]),
    ("SettingsInfo", "Collection.settings", &[
        INLINE_IN_TYPESCRIPT,
        Doc("The settings of a collection."),
        TypeIn("retain_min_days", Swift, "Int64"),
        TypeIn("retain_max_days", Swift, "Int64"),
    ]),
    ("SchemaInfo", "Collection.schema", &[INLINE_IN_TYPESCRIPT, Doc("A version of a collection's schema.")]),
    ("ArchiveInfo", "Collection.archive", &[Doc("The part of a collection that is in an archive.")]),
    ("MapInfo", "Collection.maps", &[]),
    ("IndexInfo", "Index", &[]),
    // TypeScript and Swift declare this type with their errors.
    ("Violation", "Violation", &[DeclaredOnlyIn(&[Python, Kotlin]), NameIn(Python, "ViolationInfo")]),
    ("BlockInfo", "Block", &[]),
    ("Tombstone", "dropCollection", &[
        NameIn(TypeScript, "Dropped"),
        TypeIn("erased", Swift, "Bool"),
        AppendDoc("erased", "In a cluster, the nodes remove them from their logs in the background."),
    ]),

    // Writes and queries
    ("BulkResult", "BulkResult", &[
        INLINE_IN_TYPESCRIPT,
        Doc("The result of a bulk insert."),
        AppendDoc("errors", "The first 100 rejected items."),
        AppendDoc("causes", "The number of rejected items for each cause."),
    ]),
    ("BulkCause", "BulkResult.causes", &[
        INLINE_IN_TYPESCRIPT,
        Doc("The number of items that a bulk insert rejected for one cause."),
        AppendDoc("cause", "An error code, or `identical` if the key exists with the same document."),
    ]),
    ("BulkError", "BulkResult.errors", &[
        INLINE_IN_TYPESCRIPT,
        Doc("An item rejected by a bulk insert."),
        AppendDoc("index", "Its position among the items, from 0."),
        AppendDoc("reason", "The reason of the error. Null if it has none."),
    ]),
    ("CommitInfo", "Commit", &[
        Doc("The result of a commit."),
        AppendDoc("transaction", "The transaction's id, which is also stored in its records."),
        AppendDoc("timestamp", "The commit time. Null if nothing was written."),
        AppendDoc("records", "The records in the order in which they were written."),
    ]),
    ("WrittenInfo", "Written", &[
        NameIn(TypeScript, "Written"),
        Doc("The position of a record written by a transaction."),
    ]),
    ("Explain", "Explain", &[
        Doc("The plan of a query, and the amount of data it read."),
        AppendDoc("access", "`nothing`, `ledger`, `keys`, `key range` or `index`."),
        TypeIn("access", TypeScript, "'nothing' | 'ledger' | 'keys' | 'key range' | 'index'"),
    ]),

    // Erasure
    ("EraseResult", "eraseRecords", &[Doc("The result of an erasure."), AddedAfterRelease("backup")]),
    ("BackupDelivery", "eraseRecords.backup", &[INLINE_IN_TYPESCRIPT, Doc("What the scheduled backup has of an erasure.")]),
    ("SubjectReport", "eraseSubject", &[
        ReadByHandwritten("collections"),
        ContainsTime("made_at"),
        AddedAfterRelease("backup"),
    ]),
    ("ErasedFrom", "eraseSubject.collections", &[
        INLINE_IN_TYPESCRIPT,
        ContainsTime("retained_until"),
    ]),
    ("ErasureEntry", "eraseSubject.collections.erasures", &[
        INLINE_IN_TYPESCRIPT,
        ContainsTime("time"),
        AppendDoc("seq", "The leaf can be proved."),
    ]),
    ("SubjectExport", "exportSubject", &[]),
    ("SubjectRecord", "exportSubject.records", &[INLINE_IN_TYPESCRIPT, ContainsTime("timestamp")]),
    ("HoldInfo", "listHolds.holds", &[ContainsTime("set_at"), AppendDoc("filter", "Null without a filter.")]),
    ("DueRecords", "getDueRecords", &[ContainsTime("first_at")]),
    ("ExpiryReport", "expire", &[ContainsTime("clock_at")]),

    // Verification and maintenance
    ("VerifyReport", "VerifyReport", &[
        ReadByHandwritten("faults"),
        ReadByHandwritten("not_compared"),
        ReadByHandwritten("assessment"),
        TypeIn("collections", TypeScript, "{ name: string; [figure: string]: unknown }[]"),
    ]),
    ("VerifiedCollection", "VerifyReport.collections", &[INLINE_IN_TYPESCRIPT]),
    ("Removal", "VerifyReport.collections.removals", &[INLINE_IN_TYPESCRIPT, ContainsTime("first_time"), ContainsTime("last_time")]),
    ("Assessment", "VerifyReport.assessment", &[Doc("The verdict of a check.")]),
    ("Requirement", "VerifyReport.assessment.requirements", &[Doc("One thing that a check has looked at.")]),
    ("Fault", "VerifyReport.faults", &[INLINE_IN_TYPESCRIPT]),
    ("NotCompared", "VerifyReport.not_compared", &[INLINE_IN_TYPESCRIPT, Doc("A comparison that the caller has asked for, and that was not made.")]),
    ("Interrupted", "VerifyReport.interrupted", &[INLINE_IN_TYPESCRIPT]),
    ("ErasedBy", "VerifyReport.erased_by", &[INLINE_IN_TYPESCRIPT, Doc("The erasure of a record."), ContainsTime("time")]),
    ("Recovery", "DatabaseStats.recovery", &[
        Doc("The recovery report of opening a database."),
        AppendDoc("warnings", "Python and Node also emit each as a warning of the process."),
    ]),
    ("BackupReport", "BackupReport", &[TypeIn("referred", Swift, "Int64"), TypeIn("left_out", Swift, "Int64")]),
    ("ArchiveReport", "ArchiveReport", &[]),
    ("UnusedObjects", "UnusedObjects", &[]),
    ("EncryptionStatus", "getEncryption", &[]),

    // Statistics
    ("CollectionStats", "CollectionStats", &[PYTHON_ONLY]),
    ("GrowthStats", "CollectionStats.growth", &[PYTHON_ONLY]),
    ("OperationStats", "CollectionStats.operations", &[PYTHON_ONLY]),
    ("IndexStats", "CollectionStats.indexes", &[PYTHON_ONLY]),
    ("DatabaseStats", "DatabaseStats", &[
        PYTHON_ONLY,
    ]),
    ("EffortStats", "DatabaseStats.flushes", &[PYTHON_ONLY, Doc("Background work of the engine.")]),
    ("TransactionStats", "DatabaseStats.transactions", &[PYTHON_ONLY]),
    ("ScheduledBackups", "DatabaseStats.backup", &[
        PYTHON_ONLY,
        Doc("The scheduled backups of a server."),
        AddedAfterRelease("lag_ms"),
        AddedAfterRelease("lag_cause"),
    ]),
];
