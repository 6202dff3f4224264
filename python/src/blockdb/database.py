"""Databases in this process or on a server. Both have the same API once they are open."""

import json
import os
import warnings
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import datetime
from typing import TYPE_CHECKING, Any, Unpack, overload

from blockdb import _folders, _native
from blockdb._answers import read_field
from blockdb._calls import then
from blockdb._native import Record, flag, mapping, text, texts
from blockdb._types import Key
from blockdb._warnings import DeclarationWarning, warn
from blockdb.collection import Collection
from blockdb.feeds import Changes, Watch
from blockdb.filters import Filter
from blockdb.indexes import Indexes, declarations
from blockdb.models.naming import stored_paths
from blockdb.operations import Operation
from blockdb.receipts import _verified
from blockdb.records import names
from blockdb.settings import Settings, stored_settings
from blockdb.transaction import Transaction, transact
from blockdb.transfer import Transfers
lazy from blockdb import results


class BackupWarning(UserWarning):
    """A backup only refers to archived records, so it cannot be restored without the archive."""

    __module__ = "blockdb"


class Database(Transfers):
    """An open database. Close it with `close` or use it in a `with` statement.

    >>> sorted(info.name for info in db.collections())
    ['events']
    >>> db["events"].count()
    2
    """

    def __init__(self, native: _native.Database, place: str) -> None:
        self._native = native
        self._place = place

    def _perform(self, operation: str, /, **arguments: Any) -> str:
        """Executes an operation of the engine on this database. Returns the answer as JSON."""
        return self._native.perform(f"database.{operation}", arguments, None)

    @overload
    def create_collection(
        self,
        name: str,
        model: None = None,
        *,
        schema: Mapping[str, Any] | None = ...,
        indexes: Indexes | None = ...,
        if_not_exists: bool = ...,
        **settings: Unpack[Settings],
    ) -> Collection: ...

    @overload
    def create_collection[D](
        self,
        name: str,
        model: type[D],
        *,
        schema: Mapping[str, Any] | None = ...,
        indexes: Indexes | None = ...,
        if_not_exists: bool = ...,
        **settings: Unpack[Settings],
    ) -> Collection[D]: ...

    def create_collection(
        self,
        name: str,
        model: Any = None,
        *,
        schema: Mapping[str, Any] | None = None,
        indexes: Indexes | None = None,
        if_not_exists: bool = False,
        **settings: Unpack[Settings],
    ) -> Collection[Any]:
        """Creates a collection with its settings, its schema and its indexes.

        With `if_not_exists`, call it at each start. An existing collection must have the settings
        that the call names. It gets a new schema, if `set_schema` accepts it, and the indexes that
        it lacks. A schema that it had earlier leaves the current one in place. A
        `DeclarationWarning` reports each part of the declaration that is not applied.

        `model` is the type of its documents, as in `collection`. The names in the schema, the
        indexes and the settings are checked against its fields. `indexes` has the fields of each
        index, or a dict with `fields` and the options of `create_index`.

        >>> indexes = {"by_user": "user,-at", "by_bill": {"fields": "bill", "unique": True}}
        >>> orders = db.create_collection("orders", key_field="id", indexes=indexes)
        >>> orders.insert({"id": "o-1", "amount_cents": 1200}).key
        'o-1'
        """
        created = self._perform(
            "create_collection",
            name=text("name", name),
            if_not_exists=flag("if_not_exists", if_not_exists),
            settings=stored_settings(model, settings),
            schema=None if schema is None else mapping("schema", schema),
            indexes=declarations(model, indexes),
            model_fields=stored_paths(model),
        )

        def declared(answer: str) -> Collection[Any]:
            for warning in json.loads(answer).get("warnings", ()):
                warn(DeclarationWarning, warning["code"], warning["message"])
            return self.collection(name, model)

        return then(created, declared)

    @overload
    def collection(self, name: str = ..., model: None = None) -> Collection: ...

    @overload
    def collection[D](self, name: str, model: type[D]) -> Collection[D]: ...

    def collection(self, name: str = "default", model: Any = None) -> Collection[Any]:
        """Returns a handle on a collection without I/O; `db["events"]` is the same.

        The first operation raises `CollectionNotFound` if the collection does not exist. Only
        `default` is created by the first write.

        `model` is the type of the documents: a pydantic model, a dataclass or a TypedDict.
        `record.document` is then an object of this type.

        >>> from dataclasses import dataclass
        >>> @dataclass
        ... class Payment:
        ...     user: str
        ...     amount_cents: int
        >>> db.collection("events", Payment).get("e-1").document
        Payment(user='u1', amount_cents=1200)
        """
        return Collection(self._native, name, model)

    def __getitem__(self, name: str) -> Collection:
        return self.collection(name)

    __iter__ = None
    """Not iterable: use `collections`."""

    def collections(self, prefix: str = "") -> list[results.CollectionInfo]:
        """Returns the collections whose names begin with `prefix`, sorted by name."""
        return results.read(list[results.CollectionInfo], self._native.collections(prefix))

    def drop_collection(self, name: str, *, purge: bool = False) -> results.Tombstone:
        """Hides a collection and releases its name; `purge` deletes its data immediately."""
        answer = self._perform(
            "drop_collection", collection=text("name", name), purge=flag("purge", purge)
        )
        return results.read(results.Tombstone, answer)

    def erase_subject(
        self,
        subject: str,
        *,
        reason: str,
        tenant: str | None = None,
        on: str | Sequence[str] = "*",
        all_revisions: bool = False,
        dry_run: bool = False,
    ) -> results.SubjectReport:
        """Erases the records of all collections that are about one person, and returns a report.

        The schemas of the collections mark the fields that identify a person with
        `"x-subject": true`. `reason` stays in the logs for ever, so it must not contain personal
        data. If the call is interrupted, repeat it with the same reason. The call also succeeds if
        nothing matches, so check `outcome`. `dry_run` only counts. The other arguments are those of
        `export_subject`.

        >>> schema = {"properties": {"mail": {"type": "string", "x-subject": True}}}
        >>> users = db.create_collection("users", schema=schema)
        >>> _ = users.insert({"mail": "ada@example.org"})
        >>> report = db.erase_subject("ada@example.org", reason="request 17")
        >>> report.outcome, report.records, report.not_searched
        ('erased', 1, ['events'])
        """
        answer = self._perform(
            "erase_subject",
            subject=text("subject", subject),
            reason=text("reason", reason),
            tenant=None if tenant is None else text("tenant", tenant),
            on=texts("on", names("on", on)),
            all_revisions=flag("all_revisions", all_revisions),
            dry_run=flag("dry_run", dry_run),
        )
        return results.read(results.SubjectReport, answer)

    def export_subject(
        self,
        subject: str,
        *,
        tenant: str | None = None,
        on: str | Sequence[str] = "*",
        all_revisions: bool = False,
        cursor: str | None = None,
    ) -> results.SubjectExport:
        """Returns the records of all collections that are about one person.

        `tenant` and `on` limit the search to a tenant, and to collections or prefixes such as
        `shop.*`. An empty list is refused. `all_revisions` adds the revisions of the same keys that
        do not name the person. If the result has a `cursor`, repeat the call with it to get more
        records.

        >>> schema = {"properties": {"mail": {"type": "string", "x-subject": True}}}
        >>> users = db.create_collection("users", schema=schema)
        >>> _ = users.insert({"mail": "Ada@example.org"})
        >>> [each.document_json for each in db.export_subject("ada@example.org").records]
        ['{"mail":"Ada@example.org"}']
        """
        answer = self._perform(
            "export_subject",
            subject=text("subject", subject),
            tenant=None if tenant is None else text("tenant", tenant),
            on=texts("on", names("on", on)),
            all_revisions=flag("all_revisions", all_revisions),
            cursor=None if cursor is None else text("cursor", cursor),
        )
        return results.read(results.SubjectExport, answer)

    def begin(
        self,
        *,
        read_only: bool = False,
        timeout_ms: int | None = None,
        lock_timeout_ms: int = 30_000,
        request_id: Key | None = None,
        request: object = None,
    ) -> Transaction:
        """Begins a transaction. With `read_only`, it reads from a snapshot without locks.

        The other arguments are those of `transaction`.
        """
        begun = self._native.begin(read_only, timeout_ms, lock_timeout_ms, request_id, request)
        return then(begun, lambda native: Transaction(native, self._native))

    @overload
    def transaction(
        self,
        function: None = None,
        *,
        read_only: bool = ...,
        timeout_ms: int | None = ...,
        lock_timeout_ms: int = ...,
        request_id: Key | None = ...,
        request: object = ...,
    ) -> Transaction: ...

    @overload
    def transaction[T](
        self,
        function: Callable[[Transaction], T],
        *,
        read_only: bool = ...,
        timeout_ms: int | None = ...,
        lock_timeout_ms: int = ...,
        request_id: Key | None = ...,
        request: object = ...,
    ) -> T: ...

    def transaction[T](
        self,
        function: Callable[[Transaction], T] | None = None,
        *,
        read_only: bool = False,
        timeout_ms: int | None = None,
        lock_timeout_ms: int = 30_000,
        request_id: Key | None = None,
        request: object = None,
    ) -> Transaction | T:
        """A transaction for the `with` statement, or one that runs a function.

        If a conflict, a deadlock or a restart of the server aborts the transaction, the function
        runs again, whichever exception it has raised. This continues until `timeout_ms` has passed
        since the first attempt, but at least six times. The function must not have side effects
        outside the transaction. A write through the database or a collection is refused in it.

        `timeout_ms` is the time for each attempt, by default 30,000. If you pass it, it also limits
        the wait for a server. Otherwise the `timeout_ms` of `connect` does.

        `request_id` names the transaction, so that it is safe to repeat. If a transaction with this
        name was committed, `AlreadyCommitted` is raised, with the first `commit`. `request` says
        what the transaction does, as a dict or an object of a model. The same name with another
        `request` raises `InvalidArgument` with the reason `request_id_reused`.

        If the function returns an iterator, it is read before the commit. One with more than 10,000
        items is refused, and so are an unfinished awaitable and a query of `tx`.

        >>> db.transaction(lambda tx: tx["events"].count())
        2
        """

        def begin() -> Transaction:
            return self.begin(
                read_only=read_only,
                timeout_ms=timeout_ms,
                lock_timeout_ms=lock_timeout_ms,
                request_id=request_id,
                request=request,
            )

        return begin() if function is None else transact(begin, function)

    def run(
        self,
        operations: Iterable[Operation | Mapping[str, Any]],
        *,
        read_only: bool = False,
        timeout_ms: int | None = None,
        request_id: Key | None = None,
    ) -> results.RunResult:
        """Runs a list of operations as one transaction. A server receives them in one request.

        `timeout_ms` is as in `transaction`, and limits the whole wait for a server. A repeat with
        the same `request_id` returns the first results of the writes, and reads again.

        >>> done = db.run([
        ...     {"op": "insert", "collection": "events", "key": "e-3", "document": {"user": "u1"}},
        ...     {"op": "get", "collection": "events", "key": "e-1"},
        ... ])
        >>> done.results[0].seq, done.results[1].document["user"]
        (3, 'u1')

        `update` adds to fields of the newest revision, exactly, and sets fields:

        >>> from decimal import Decimal
        >>> accounts = db.create_collection("accounts", revisions=True)
        >>> _ = accounts.insert({"balance": Decimal("12.50")}, key="ada")
        >>> fee = {"add": {"balance": Decimal("-2.40")}, "set": {"last": "fee"}}
        >>> _ = db.run([{"op": "update", "collection": "accounts", "key": "ada", **fee}])
        >>> accounts["ada"].document
        {'last': 'fee', 'balance': '10.10'}
        """
        return then(self._native.run(operations, read_only, timeout_ms, request_id), _ran)

    def changes(
        self,
        prefix: str = "",
        after: datetime | str | None = None,
        until: datetime | str | None = None,
        limit: int | None = None,
        filter: Filter | None = None,
    ) -> Changes:
        """Like `Collection.changes`, for all collections with this name prefix.

        >>> first, second = db.changes()
        >>> [record.key for record in db.changes(after=first.cursor)]
        ['e-2']
        """
        items = self._native.changes(prefix, after, until, limit, filter)
        return Changes(items, f"changes of {prefix}*")

    def watch(
        self,
        prefix: str = "",
        after: datetime | str = "now",
        filter: Filter | None = None,
        *,
        timeout_ms: int | None = None,
    ) -> Watch:
        """Like `Collection.watch`, for all collections with this name prefix."""
        feed = self._native.watch(prefix, after, filter, timeout_ms)
        return then(feed, lambda it: Watch(it, timeout_ms))

    def verify(
        self,
        collection: str | None = None,
        *,
        verifier_key: str | None = None,
        against: str | None = None,
        expect: bytes | None = None,
        from_block: int | None = None,
    ) -> results.VerifyReport:
        """Re-hashes all data and compares it with the stored hashes and signatures. Writes nothing.

        `against` has checkpoints that the logs must continue. `expect` is a receipt or an answer
        that must still be valid. With one of these or a key, also that of this handle, this process
        reads the logs of a server itself. Otherwise a `ProofWarning` says that the report is the
        server's claim.

        >>> db.verify().is_clean
        True
        """
        told = self._native.verify(collection, verifier_key, against, expect, from_block)
        return then(told, _verified)

    def verify_published(
        self,
        address: str | os.PathLike[str],
        *,
        collection: str | None = None,
        verifier_key: str | None = None,
        endpoint: str | None = None,
        evidence: str | os.PathLike[str] | None = None,
    ) -> results.PublishedReport:
        """Checks that the logs contain the checkpoints in a folder, a bucket or a web server.

        Without `verifier_key`, the keys stored in the database are trusted. `endpoint` is the URL
        of an S3-compatible service. Raises `NotFound` if there is no checkpoint of this database,
        and `IntegrityViolation` if one contradicts a log. Both signed notes are then in a file
        whose path begins with `evidence`, by default `published` in the current folder.
        """
        told = self._native.verify_published(address, collection, verifier_key, endpoint, evidence)
        return results.read(results.PublishedReport, told)

    def stats(self) -> results.DatabaseStats:
        """Returns the statistics of the database."""
        return results.read(results.DatabaseStats, self._perform("stats"))

    @property
    def recovery(self) -> results.Recovery | None:
        """The recovery report of opening. `None` for a database on a server; see `stats` there.

        >>> db.recovery.log_bytes_cut
        0
        """
        told = self._native.recovery()
        return None if told is None else results.read(results.Recovery, told)

    def backup(self, path: str | os.PathLike[str]) -> results.BackupReport:
        """Writes a backup to a folder, or updates an existing one. The database remains usable.

        For a database on a server, the folder is on the server's machine. A `BackupWarning` reports
        that the backup only refers to archived records, so that a restore needs the archive.
        """
        return then(self._native.backup(path), _backed_up)

    def archive(
        self,
        *,
        take_over: bool = False,
        folder: str | None = None,
        clean: bool = False,
        confirm: bool = False,
    ) -> results.ArchiveReport:
        """Takes the ownership of the archive, or finds its unused objects.

        After `take_over`, other copies of this database cannot change its objects. With `folder`
        and `clean`, the objects in the folder of a copy that was given up count as unused.
        `clean` finds the unused objects and reads all others. With `confirm`, it deletes the unused
        ones. Read the `notes` of the report first. In a cluster, all nodes must run.
        """
        answer = self._perform(
            "archive",
            take_over=flag("take_over", take_over),
            folder=None if folder is None else text("folder", folder),
            clean=flag("clean", clean),
            confirm=flag("confirm", confirm),
        )
        return results.read(results.ArchiveReport, answer)

    def expire(self, *, confirm: bool = False) -> results.ExpiryReport:
        """Counts the records older than `retain_max_days`, and dropped collections that are due.

        `confirm` states that the clock is right, and erases them now.
        """
        answer = self._perform("expire", confirm=flag("confirm", confirm))
        return results.read(results.ExpiryReport, answer)

    def erasures(self) -> str:
        """Returns the positions of all erased records, as a text for `restore`. It names nobody.

        >>> db.erasures().splitlines()[0]
        'blockdb erasures 1'
        """
        return read_field(str, "text", self._perform("erasures"))

    def encryption(self) -> results.EncryptionStatus:
        """Returns whether the files are encrypted, and how many are not yet.

        >>> db.encryption().is_encrypted
        False
        """
        return results.read(results.EncryptionStatus, self._perform("encryption"))

    def encrypt(self) -> results.EncryptionStatus:
        """Encrypts the files while the database is in use.

        New files are encrypted from now on. The others follow in the background, also after the
        next opening. The database must have been opened with a master key. A server uses its own.
        """
        return results.read(results.EncryptionStatus, self._perform("encrypt"))

    def rotate_master_key(self) -> results.EncryptionStatus:
        """Replaces the master key by the newest one in its file.

        First add the new key to the end of the file: `blockdb key master >> master.key`. The
        earlier one still opens earlier backups.
        """
        return results.read(results.EncryptionStatus, self._perform("rotate_master_key"))

    def verifier_key(self) -> str:
        """Returns the verifier keys for auditors, one per line."""
        return read_field(str, "lines", self._perform("verifier_key"))

    def close(self) -> None:
        """Makes all data durable and closes the database. Further calls have no effect."""
        _folders.closing(self)
        return self._native.close()

    def __enter__(self) -> Database:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"<blockdb database {self._place}>"


def _backed_up(told: tuple[str, str | None]) -> results.BackupReport:
    """Converts the result of `backup`, and emits its warning."""
    report, warning = told
    if warning is not None:
        # The level is that of the caller of `backup`, also in `blockdb.aio`.
        warnings.warn(warning, BackupWarning, stacklevel=4)
    return results.read(results.BackupReport, report)


type _Written = tuple[str, str, int, int]


def _ran(native: tuple[str, str | None, list[_Written | Record | None]]) -> results.RunResult:
    """Converts the result of `run`."""
    transaction, timestamp, found = native
    return results.RunResult(
        transaction=transaction,
        timestamp=None if timestamp is None else results.time(timestamp),
        results=[_written(*each) if isinstance(each, tuple) else each for each in found],
    )


def _written(collection: str, key: str, seq: int, revision: int) -> results.WrittenInfo:
    return results.WrittenInfo(collection=collection, key=key, seq=seq, revision=revision)


if not TYPE_CHECKING:

    def __getattr__(name: str) -> object:
        """Lets programs import these names from here. Their module imports this one."""
        if name not in ("RecoveryWarning", "connect", "open", "repair", "restore"):
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from blockdb import opening

        return getattr(opening, name)
