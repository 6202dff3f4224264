"""The exceptions of BlockDB: one class per error code, all derived from `Error`.

The codes are the same in every interface of BlockDB. They are defined in the engine.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, ClassVar, NamedTuple

if TYPE_CHECKING:
    from blockdb.results import CommitInfo


class Violation(NamedTuple):
    """A violated rule of a schema, a filter or a document."""

    path: str
    """Dotted path of the field, empty for the document itself."""
    rule: str
    """The name of the rule, as in the schema."""
    found: str
    """The value that was found. If a write violates the rule `unique`, the name of the index."""


class Error(Exception):
    """Base class of all errors of the database.

    >>> try:
    ...     events.insert({"user": "u1"}, key="e-1")
    ... except blockdb.Error as error:
    ...     print(error.code, error.retryable)
    duplicate_key False
    """

    code: ClassVar[str] = "error"
    """The stable error code."""
    retryable: bool = False
    """Whether the same call, or the whole transaction, is safe to repeat and can then succeed.

    Read it from the error. The attribute of a class only says that its code is temporary.
    """
    outcome_unknown: bool = False
    """Whether the write may be stored. The error is then `retryable` only with a `request_id`."""
    inserted: int | None = None
    """After `insert_many`: the number of records that are known to be stored."""
    unknown_items: range | None = None
    """After an interrupted `insert_many`: the positions of the items that may be stored.

    The items before this range are stored or skipped, and those after it are not stored.
    """
    cursor: str | None = None
    """After an error of a feed: the `after` with which a new feed continues."""

    reason: str | None = None
    """The stable cause, where a code has several, such as `unique_value`. Most errors have none."""
    detail: str
    """A message that describes the error and possible solutions."""
    errors: tuple[Violation, ...]
    """The violated rules, if the error concerns a schema, a filter or a document."""

    def __init__(self, detail: str = "", errors: Iterable[tuple[str, str, str]] = ()) -> None:
        super().__init__(detail)
        self.detail = detail
        self.errors = tuple(Violation(*each) for each in errors)

    def __str__(self) -> str:
        return self.detail


class InvalidArgument(Error, ValueError):
    """An argument is invalid; the detail contains its name."""

    code = "invalid_argument"


class Unauthenticated(Error):
    """The call had no valid credentials."""

    code = "unauthenticated"


class PermissionDenied(Error):
    """The user does not have the required permission."""

    code = "permission_denied"


class ReadOnly(Error):
    """The database was opened read-only."""

    code = "read_only"


class NotFound(Error, KeyError):
    """The record, block, index or database does not exist."""

    code = "not_found"


class CollectionNotFound(Error):
    """The collection does not exist."""

    code = "collection_not_found"


class DuplicateKey(Error):
    """The key already exists; records are never overwritten."""

    code = "duplicate_key"


class AlreadyCommitted(DuplicateKey):
    """A write with this `request_id` was committed earlier. This call has written nothing."""

    reason = "already_committed"
    commit: CommitInfo | None = None
    """The first commit of a transaction. `None` if its records were erased since."""


class CollectionExists(Error):
    """A collection with this name already exists."""

    code = "collection_exists"


class Retained(Error):
    """A retention rule or a legal hold forbids the operation."""

    code = "retained"


class Conflict(Error):
    """A concurrent transaction changed data that this one read."""

    code = "conflict"
    retryable = True


class Deadlock(Error):
    """This transaction was rolled back to resolve a deadlock."""

    code = "deadlock"
    retryable = True


class LockTimeout(Error):
    """A lock was not released in time."""

    code = "lock_timeout"
    retryable = True


class TransactionExpired(Error):
    """The transaction exceeded its timeout."""

    code = "transaction_expired"
    retryable = True


class Erased(Error):
    """The record was erased; its position in the log and all proofs remain."""

    code = "erased"


class PreconditionFailed(Error):
    """The newest revision is not the expected one, or a cursor belongs to another log."""

    code = "precondition_failed"


class TooLarge(Error):
    """A limit is exceeded; the detail describes it."""

    code = "too_large"


class SchemaViolation(Error):
    """The document violates the collection's schema; `errors` lists the fields."""

    code = "schema_violation"


class RateLimited(Error):
    """The caller sends too much or reads too slowly; try again later."""

    code = "rate_limited"
    retryable = True


class IntegrityViolation(Error):
    """A proof, signature or hash chain is invalid."""

    code = "integrity_violation"


class Corrupt(Error):
    """Stored data is damaged; the detail contains file and offset."""

    code = "corrupt"


class StorageFailed(Error):
    """The disk failed. Reopen the database to recover all acknowledged writes."""

    code = "storage_failed"


class Internal(Error):
    """A bug in the engine."""

    code = "internal"


class Unsupported(Error):
    """The collection or this build does not support the operation."""

    code = "unsupported"


class NotLeader(Error):
    """Another node is the leader."""

    code = "not_leader"
    retryable = True


class Unavailable(Error):
    """The operation is not possible at the moment."""

    code = "unavailable"
    retryable = True


class Timeout(Error, TimeoutError):
    """No response in time. `outcome_unknown` says whether a write may be stored."""

    code = "timeout"
    retryable = True


class StorageFull(Error):
    """The disk is full. Reads still work, and writes continue when there is space again."""

    code = "storage_full"
    retryable = True


class Locked(Error):
    """Another process has the database open."""

    code = "locked"
    retryable = True


class Closed(Error):
    """The handle was closed, or only the parent of this forked process can use it."""

    code = "closed"


class Unverified(Error):
    """No verifier key is configured, so the result cannot be verified."""

    code = "unverified"


class _WrongArgument(InvalidArgument):
    """An argument that the native code could not convert."""

    _is_named = False

    def add_note(self, note: str) -> None:
        """Adds the argument's name to the detail. PyO3 passes the name only in a note."""
        name = note.removeprefix("while processing '").removesuffix("'")
        if self._is_named or name == note:
            super().add_note(note)
            return
        self._is_named = True
        self.detail = f"{name} {self.detail}"
        self.args = (self.detail,)

    def __reduce__(self) -> tuple[Any, ...]:
        """The subclasses have the name of `InvalidArgument`, so pickle would not find them."""
        return InvalidArgument, self.args, vars(self)


class _WrongType(_WrongArgument, TypeError):
    """Also a `TypeError`, like the errors of Python functions."""


class _OutOfRange(_WrongArgument, OverflowError):
    """Also an `OverflowError`, like the errors of Python functions for such numbers."""


for _class in (Error, Violation, AlreadyCommitted, *Error.__subclasses__()):
    # Tracebacks then show the public names.
    _class.__module__ = "blockdb"
for _class in (_WrongType, _OutOfRange):
    _class.__module__, _class.__qualname__ = "blockdb", InvalidArgument.__qualname__
    _class.__name__ = InvalidArgument.__name__

_CLASSES: dict[str, type[Error]] = {each.code: each for each in Error.__subclasses__()}


def from_code(
    code: str, detail: str, errors: Iterable[tuple[str, str, str]], reason: str | None = None
) -> Error:
    """Creates the exception for an error of the engine."""
    kind = AlreadyCommitted if reason == AlreadyCommitted.reason else _CLASSES[code]
    error = kind(detail, errors)
    error.reason = reason
    return error


def end_bulk_insert(error: BaseException, inserted: int, end: int) -> None:
    """Notes the progress of `insert_many` in an error that its iterable has raised."""
    if isinstance(error, Error):
        error.inserted, error.unknown_items = inserted, range(end, end)
        error.retryable = error.retryable and inserted == 0


def wrong_argument(name: str | None, what: str, is_beyond: bool) -> Error:
    """Creates the exception for an argument. Without a name, `add_note` adds it later."""
    error = (_OutOfRange if is_beyond else _WrongType)(what)
    if name is not None:
        error.add_note(f"while processing '{name}'")
    return error
