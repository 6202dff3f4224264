//! The public error type: a stable code and reason for programs, a sentence for people, and, for storage faults, the
//! file and the byte offset. This file has the only tables of codes and reasons. All interfaces and the manual use them.
//!
//! No code decides by the sentence. To pass an error on in other words, use [`Error::with_detail`], [`Error::with_context`] or
//! [`Error::with_code`], which keep everything else.

mod outcome;

use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use self::outcome::WriteOutcome;

/// The result of every fallible call of the engine.
pub type Result<T, E = Error> = std::result::Result<T, E>;

// The columns are: variant, stable word, HTTP status, exit status, whether a retry can succeed, description.
macro_rules! define_codes {
    ($($variant:ident $name:literal $http:literal $exit:literal $retry:literal $doc:literal;)*) => {
        /// The kind of an [`Error`]. The word is the same in every interface.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[non_exhaustive]
        pub enum Code {
            $(#[doc = $doc] $variant,)*
        }

        impl Code {
            /// All codes, in the order of the HTTP status.
            pub const ALL: &'static [Code] = &[$(Code::$variant,)*];

            /// The stable word, for example `duplicate_key`.
            pub fn as_str(self) -> &'static str {
                match self { $(Code::$variant => $name,)* }
            }

            /// The HTTP status (RFC 9110). 0 for codes that a server never sends.
            pub fn http_status(self) -> u16 {
                match self { $(Code::$variant => $http,)* }
            }

            /// The exit status of the `blockdb` command: 1 failed, 2 usage, 3 integrity, 4 missing.
            pub fn exit_status(self) -> u8 {
                match self { $(Code::$variant => $exit,)* }
            }

            /// Whether the cause is temporary. [`Error::retryable`] also considers whether a repetition could write twice.
            pub fn retryable(self) -> bool {
                match self { $(Code::$variant => $retry,)* }
            }
        }
    };
}

define_codes! {
    InvalidArgument "invalid_argument" 400 2 false "An argument is malformed; the detail names it.";
    Unauthenticated "unauthenticated" 401 1 false "The token is missing or invalid.";
    PermissionDenied "permission_denied" 403 1 false "The token lacks a permission, or a bucket refuses the credentials or a request.";
    ReadOnly "read_only" 403 1 false "The database was opened read-only.";
    NotFound "not_found" 404 4 false "There is no such record, block, index or database.";
    CollectionNotFound "collection_not_found" 404 4 false "There is no such collection.";
    DuplicateKey "duplicate_key" 409 1 false "The key exists, or a value of a unique index. Records are never overwritten.";
    CollectionExists "collection_exists" 409 1 false "A collection with this name exists.";
    Retained "retained" 409 1 false "A retention rule or a legal hold forbids the operation.";
    Conflict "conflict" 409 1 true "A concurrent transaction changed data that this one has read.";
    Deadlock "deadlock" 409 1 true "The transaction was ended to resolve a deadlock.";
    LockTimeout "lock_timeout" 409 1 true "The call waited too long for a lock.";
    TransactionExpired "transaction_expired" 409 1 true "The transaction exceeded its timeout.";
    Erased "erased" 410 4 false "The record was erased; its position in the log and all proofs remain.";
    PreconditionFailed "precondition_failed" 412 1 false "The state does not allow the call: for example, the newest revision is not the expected one, or a change needs a confirmation.";
    TooLarge "too_large" 413 1 false "A limit is exceeded; the detail names it.";
    SchemaViolation "schema_violation" 422 1 false "The document violates the collection's schema.";
    RateLimited "rate_limited" 429 1 true "The caller sends too many requests, or reads too slowly; try again later.";
    IntegrityViolation "integrity_violation" 500 3 false "A proof, a signature or a hash is invalid.";
    Corrupt "corrupt" 500 3 false "Stored data is damaged; the error names the file and the offset.";
    StorageFailed "storage_failed" 500 1 false "The disk failed; open the database again to recover all acknowledged writes.";
    Internal "internal" 500 1 false "A defect in BlockDB.";
    Unsupported "unsupported" 501 1 false "The collection or this build does not support the operation.";
    NotLeader "not_leader" 503 1 true "Another node of the cluster leads.";
    Unavailable "unavailable" 503 1 true "The operation is not possible at the moment.";
    Timeout "timeout" 504 1 true "No response in time; the operation may have been carried out.";
    StorageFull "storage_full" 507 1 true "The disk or a tenant is full. Reads continue, and writes resume when there is space.";
    Locked "locked" 0 1 true "Another process has the database open without `shared`; the detail names it.";
    Closed "closed" 0 1 false "The handle was closed.";
    Unverified "unverified" 0 1 false "The result cannot be verified, for example because no verifier key was given.";
}

impl Code {
    /// The code with the word `word`.
    pub fn parse(word: &str) -> Option<Code> {
        Code::ALL.iter().copied().find(|code| code.as_str() == word)
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Serialize for Code {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for Code {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Code, D::Error> {
        let word = String::deserialize(deserializer)?;
        let unknown_code_error =
            || serde::de::Error::custom(format!("no error code is called {word:?}"));
        Code::parse(&word).ok_or_else(unknown_code_error)
    }
}

macro_rules! define_reasons {
    ($($variant:ident $name:literal $code:ident $doc:literal;)*) => {
        /// The cause of an [`Error`], where its [`Code`] has several that a program treats differently. The word is the
        /// same in every interface. Later releases can add reasons, also to errors that have none.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[non_exhaustive]
        pub enum Reason {
            $(#[doc = $doc] $variant,)*
        }

        impl Reason {
            /// All reasons, in the order of their codes.
            pub const ALL: &'static [Reason] = &[$(Reason::$variant,)*];

            /// The stable word, for example `unique_value`.
            pub fn as_str(self) -> &'static str {
                match self { $(Reason::$variant => $name,)* }
            }

            /// The code of all errors with this reason.
            pub fn code(self) -> Code {
                match self { $(Reason::$variant => Code::$code,)* }
            }
        }
    };
}

define_reasons! {
    RequestIdReused "request_id_reused" InvalidArgument "Another request had the same id or `Idempotency-Key`.";
    BodyIncomplete "body_incomplete" InvalidArgument "The body of the request did not arrive completely.";
    TicketNeeded "ticket_needed" Unauthenticated "`blockdb ui` accepts only the newest address that it has printed.";
    KeyExists "key_exists" DuplicateKey "The key exists with a different document.";
    IdenticalDocument "identical_document" DuplicateKey "The key exists with the same document.";
    KeyErased "key_erased" DuplicateKey "The key belongs to an erased record.";
    UniqueValue "unique_value" DuplicateKey "Another key has the same values in a unique index.";
    AlreadyCommitted "already_committed" DuplicateKey "A transaction with this request id was committed before. This one has written nothing.";
    DeclarationDiffers "declaration_differs" CollectionExists "The collection lacks the declared schema or a declared index, and the call may not change it.";
    TransactionLost "transaction_lost" TransactionExpired "The server does not know the transaction, for example after a restart. Nothing was committed.";
    TimeAhead "time_ahead" PreconditionFailed "A group refuses a time that is ahead of its leader's clock.";
    SourceProblems "source_problems" PreconditionFailed "The database to be followed has several problems; `errors` lists them.";
    OtherHistory "other_history" IntegrityViolation "After a restore or a drop, a log with another origin does not continue the known one.";
    OtherQuestion "other_question" IntegrityViolation "The completeness proof is valid, but for another query.";
    UnknownSigner "unknown_signer" IntegrityViolation "The verifier keys are of this database, but none has signed the checkpoint.";
    InvalidCheckpoint "invalid_checkpoint" IntegrityViolation "The checkpoint of a completeness proof is invalid, or is of another log.";
    InvalidSignature "invalid_signature" IntegrityViolation "The verifier keys do not accept a stored checkpoint.";
    StubDamaged "stub_damaged" Corrupt "The file that refers to an archived segment is damaged.";
    OtherGroup "other_group" NotLeader "Another group of the cluster may have the collection.";
    ArchiveUnavailable "archive_unavailable" Unavailable "The archive does not respond; other nodes would fail too.";
    MapsBuilding "maps_building" Unavailable "The maps for a completeness proof are being built; the next call continues.";
    TenantFull "tenant_full" StorageFull "The collection belongs to a tenant that has reached its limit of records or bytes. The disk is not full.";
    FolderShared "folder_shared" Locked "The process that has the folder open shares it, or is still starting.";
    FolderNotShared "folder_not_shared" Locked "The process that has the folder open does not share it.";
    NotCompared "not_compared" Unverified "`verify` could not compare the log with the caller's checkpoint, receipt or completeness proof.";
}

impl Reason {
    /// The reason with the word `word`.
    pub fn parse(word: &str) -> Option<Reason> {
        Reason::ALL.iter().copied().find(|reason| reason.as_str() == word)
    }

    /// Deserializes the reason in a report. An unknown word, which a newer server can send, becomes `None`.
    #[doc(hidden)]
    pub fn deserialize_if_known<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Reason>, D::Error> {
        Ok(Option::<String>::deserialize(deserializer)?.as_deref().and_then(Reason::parse))
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Serialize for Reason {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

/// How far a bulk insert has come before an error ended it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BulkStop {
    /// The index of the item that was refused, from 0. `None` if the error is not about one item.
    pub item: Option<u64>,
    /// The number of items that were inserted.
    pub inserted: u64,
}

impl fmt::Display for BulkStop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(item) = self.item {
            write!(f, "it is item {item}, ")?;
        }
        write!(f, "{} items were inserted before", self.inserted)
    }
}

/// One violated rule of a schema, a filter or a document.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Violation {
    /// Dotted path of the field, empty for the document itself.
    pub path: String,
    /// The rule: a keyword of the schema, or the expected value in a filter.
    pub rule: String,
    /// The value that was found. If a write violates the rule `unique`, this is the name of the index.
    pub found: String,
}

#[derive(Debug)]
struct ErrorInner {
    code: Code,
    /// If it is set, it is a reason that belongs to `code`.
    reason: Option<Reason>,
    detail: String,
    /// The texts that [`Error::note`] has added to `detail`.
    remarks: Vec<String>,
    bulk_stop: Option<BulkStop>,
    outcome: WriteOutcome,
    unknown_items: Option<Range<u64>>,
    violations: Vec<Violation>,
    /// The file of a storage fault, and the byte offset if it is known.
    location: Option<(PathBuf, Option<u64>)>,
    source: Option<std::io::Error>,
}

/// A failure: its [`Code`], a sentence for people, and the position on disk if there is one.
#[derive(Debug)]
pub struct Error(Box<ErrorInner>);

impl Error {
    /// An error of `code` with a sentence of detail.
    pub fn new(code: Code, detail: impl Into<String>) -> Self {
        Error(Box::new(ErrorInner {
            code,
            reason: None,
            detail: detail.into(),
            remarks: Vec::new(),
            bulk_stop: None,
            outcome: WriteOutcome::NotStored,
            unknown_items: None,
            violations: Vec::new(),
            location: None,
            source: None,
        }))
    }

    /// An error with `reason` and its code.
    pub fn because(reason: Reason, detail: impl Into<String>) -> Self {
        Error::new(reason.code(), detail).with_reason(reason)
    }

    /// `invalid_argument` with a sentence that names the argument.
    pub fn invalid(detail: impl Into<String>) -> Self {
        Error::new(Code::InvalidArgument, detail)
    }

    /// `corrupt`: the bytes at `offset` of `path` differ from those that were written.
    pub fn corrupt(path: &Path, offset: u64, detail: impl Into<String>) -> Self {
        let mut error = Error::new(Code::Corrupt, detail);
        error.0.location = Some((path.to_owned(), Some(offset)));
        error
    }

    /// An operating-system failure of `operation` on `path`; out of space becomes `storage_full`. If `source` contains an
    /// error of BlockDB, as about a damaged encrypted file, the result is this error.
    pub fn storage(operation: &str, path: &Path, source: std::io::Error) -> Self {
        let wrapped = source.get_ref().and_then(|source| source.downcast_ref::<Error>());
        if let Some(wrapped) = wrapped {
            return wrapped.duplicate();
        }
        let is_full = matches!(
            source.kind(),
            std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded
        );
        let code = if is_full { Code::StorageFull } else { Code::StorageFailed };
        let mut error = Error::new(code, format!("{operation} failed: {source}"));
        error.0.location = Some((path.to_owned(), None));
        error.0.source = Some(source);
        error
    }

    /// `too_large`, with the limit, its maximum and the value found.
    pub fn too_large(limit: &str, found: u64, max: u64) -> Self {
        Error::new(Code::TooLarge, format!("{limit} is limited to {max}, found {found}"))
    }

    /// Clones the error for another caller. Only the original keeps the cause in the operating system.
    pub fn duplicate(&self) -> Self {
        self.with_detail(self.detail())
    }

    /// Clones the error with another detail. Only the original keeps the cause in the operating system.
    pub fn with_detail(&self, detail: impl Into<String>) -> Self {
        let ErrorInner {
            code,
            reason,
            detail: _,
            remarks,
            bulk_stop,
            outcome,
            unknown_items,
            violations,
            location,
            source: _,
        } = &*self.0;
        Error(Box::new(ErrorInner {
            code: *code,
            reason: *reason,
            detail: detail.into(),
            remarks: remarks.clone(),
            bulk_stop: *bulk_stop,
            outcome: *outcome,
            unknown_items: unknown_items.clone(),
            violations: violations.clone(),
            location: location.clone(),
            source: None,
        }))
    }

    /// The same error, whose sentence begins with `context` and a colon.
    pub fn with_context(&self, context: impl fmt::Display) -> Self {
        self.with_detail(format!("{context}: {}", self.detail()))
    }

    /// Changes the code. A reason of another code is removed.
    pub fn with_code(mut self, code: Code) -> Self {
        self.0.code = code;
        let reason = self.0.reason;
        self.with_reason(reason)
    }

    /// Sets the reason. One that belongs to another code counts as `None`.
    pub fn with_reason(mut self, reason: impl Into<Option<Reason>>) -> Self {
        self.0.reason = reason.into().filter(|reason| reason.code() == self.0.code);
        self
    }

    /// Adds how far the bulk insert has come that this error ends, also as a remark.
    pub fn with_bulk_stop_and_remark(self, stop: BulkStop) -> Self {
        self.note(stop).with_bulk_stop(Some(stop))
    }

    /// [`Error::with_bulk_stop_and_remark`] for an error of a server, whose detail already has the remark.
    #[doc(hidden)]
    pub fn with_bulk_stop(mut self, stop: Option<BulkStop>) -> Self {
        self.0.bulk_stop = stop;
        self
    }

    /// Undoes [`Error::with_bulk_stop_and_remark`] and removes [`Error::unknown_items`], for a caller that counts the items of several
    /// inserts. An unknown outcome stays.
    pub fn without_bulk_stop(mut self) -> Self {
        if let Some(stop) = self.0.bulk_stop.take() {
            self.remove_remark(&stop.to_string());
        }
        self.without_unknown_items()
    }

    /// Undoes [`Error::note`], also that of a server.
    fn remove_remark(&mut self, remark: &str) {
        if let Some((before, after)) = self.0.detail.rsplit_once(&format!("; {remark}")) {
            self.0.detail = format!("{before}{after}");
        }
        self.0.remarks.retain(|existing| existing != remark);
    }

    /// Adds the rule violations that explain the error.
    pub fn with_errors(mut self, violations: Vec<Violation>) -> Self {
        self.0.violations = violations;
        self
    }

    /// Adds a remark to the detail. Code, position and rules stay the same.
    pub fn note(mut self, remark: impl fmt::Display) -> Self {
        let remark = remark.to_string();
        self.0.detail.extend(["; ", &remark]);
        self.0.remarks.push(remark);
        self
    }

    /// The texts that [`Error::note`] has added in this process.
    #[doc(hidden)]
    pub fn remarks(&self) -> &[String] {
        &self.0.remarks
    }

    /// Whether the detail already shows `value`, so that a caller need not print it twice. Not for other decisions.
    #[doc(hidden)]
    pub fn detail_contains(&self, value: &str) -> bool {
        self.0.detail.contains(value)
    }

    /// Keeps only the code, the remarks, the outcome and the progress of a bulk insert. The reason would reveal what the detail did.
    #[doc(hidden)]
    pub fn with_redacted_detail(&self, detail: &str) -> Self {
        let mut reduced = Error::new(self.code(), detail).with_bulk_stop(self.bulk_stop());
        reduced.0.outcome = self.0.outcome;
        reduced.0.unknown_items = self.unknown_items();
        self.remarks().iter().fold(reduced, Error::note)
    }

    /// The stable code.
    pub fn code(&self) -> Code {
        self.0.code
    }

    /// The stable reason. Most errors have none.
    pub fn reason(&self) -> Option<Reason> {
        self.0.reason
    }

    /// The sentence for people, without the code. Later releases can reword it.
    pub fn detail(&self) -> &str {
        &self.0.detail
    }

    /// The sentence for people, with the file and the offset of a storage fault.
    pub fn detail_with_place(&self) -> String {
        let detail = self.detail();
        match self.file_and_offset() {
            Some((path, Some(offset))) => format!("{detail} ({} at byte {offset})", path.display()),
            Some((path, None)) => format!("{detail} ({})", path.display()),
            None => detail.to_owned(),
        }
    }

    /// How far the bulk insert has come that this error has ended.
    pub fn bulk_stop(&self) -> Option<BulkStop> {
        self.0.bulk_stop
    }

    /// The violated rules, if the error is about a schema, a filter, a document or a unique index.
    pub fn errors(&self) -> &[Violation] {
        &self.0.violations
    }

    /// Whether the cause is a file that does not exist.
    #[doc(hidden)]
    pub fn is_not_found(&self) -> bool {
        let source = self.0.source.as_ref();
        source.is_some_and(|source| source.kind() == std::io::ErrorKind::NotFound)
    }

    /// File and byte offset of a storage fault.
    pub fn file_and_offset(&self) -> Option<(&Path, Option<u64>)> {
        self.0.location.as_ref().map(|(path, offset)| (path.as_path(), *offset))
    }
}

/// Returns `too_large` if `actual` is more than `max`.
#[inline]
#[doc(hidden)]
pub fn check_limit<N: TryInto<u64> + PartialOrd>(
    limit_name: &str,
    actual: N,
    max: N,
) -> Result<()> {
    if actual <= max {
        return Ok(());
    }
    let [actual, max] = [actual, max].map(|number| number.try_into().unwrap_or(u64::MAX));
    Err(Error::too_large(limit_name, actual, max))
}

/// Adds the file to the error of an operating-system call.
#[doc(hidden)]
pub trait IoResultExt<T> {
    /// Converts the error as [`Error::storage`] does.
    fn during(self, operation: &str, path: &Path) -> Result<T>;

    /// The same for a read of a certain number of bytes at `offset`. Calls the file corrupt if it ends earlier.
    fn reading(self, path: &Path, offset: u64, eof_detail: &str) -> Result<T>;
}

#[doc(hidden)]
pub use IoResultExt as Storage;

impl<T> IoResultExt<T> for std::io::Result<T> {
    fn during(self, operation: &str, path: &Path) -> Result<T> {
        self.map_err(|error| Error::storage(operation, path, error))
    }

    fn reading(self, path: &Path, offset: u64, eof_detail: &str) -> Result<T> {
        match self {
            Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => {
                Err(Error::corrupt(path, offset, eof_detail))
            }
            result => result.during("read", path),
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code(), self.detail_with_place())
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.0.source.as_ref().map(|source| source as _)
    }
}
