"""Transactions, which commit all their writes atomically."""

import functools
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Protocol, Unpack, overload

from blockdb import _green, _native
from blockdb._calls import then
from blockdb._lazy import read_ahead
from blockdb._native import Record
from blockdb._types import Key
from blockdb._update import RunningUpdates, Update
from blockdb.errors import Erased, Error, InvalidArgument, NotFound
from blockdb.filters import Filter
from blockdb.groups import Groups, described
from blockdb.models import reader
from blockdb.models.naming import warn_of_aliases
from blockdb.models.writing import refuse_part
from blockdb.records import Query, Records, TransactionFind, TransactionScan, Window, names, order
lazy from blockdb import results

type Item[T] = T | Record[Any] | tuple[Key | None, T | Record[Any]]
"""A document, or a pair of key and document."""

WRITTEN = "items that insert_many had added to the transaction before this error: {}"


class Handle[Kind](Protocol):
    """A collection of `blockdb` or `blockdb.aio`."""

    name: str

    @property
    def _kind(self) -> type[Kind] | None: ...

    @property
    def _database(self) -> _native.Database: ...


def keyed(item: Any) -> tuple[str | None, Any]:
    """Returns the key and the document of an item."""
    if not isinstance(item, tuple):
        return None, item
    if len(item) != 2:
        raise InvalidArgument("an item must be a document, or a pair of key and document")
    return item[0], item[1]


class StatementEnd:
    """Wraps `__exit__`, and gives it `is_first`: whether its statement began outside all others.

    Counting the open statements is not enough. An inner one in an unfinished generator is still
    open when the outermost ends, and the transaction would silently not be committed. Python looks
    up `__exit__` just before it enters a statement, so the state at this moment tells them apart.
    """

    def __init__(self, method: Callable[..., Any]) -> None:
        self._method = method

    def __get__(self, tx: Any, owner: type | None = None) -> Callable[..., Any]:
        if tx is None:
            return self._method
        return functools.partial(self._method, tx, is_first=tx._open_statements == 0)


class Transaction:
    """An open transaction. A `with` statement commits it, or rolls it back after an exception.

    If the transaction was already aborted, because of its timeout or a fatal error, the end of the
    `with` statement raises the reason: `TransactionExpired`, `LockTimeout`, `Deadlock` or
    `Conflict`. Use only `tx` inside the `with` statement. A write through the database or a
    collection is refused there, and so is a read that would wait for the transaction's own locks.

    An inner `with tx` is not a savepoint. It commits nothing, and an exception that leaves it rolls
    the whole transaction back.

    >>> with db.transaction() as tx:
    ...     key = tx["events"].insert({"user": "u3"}, key="e-3")
    ...     tx["events"].get(key).document
    {'user': 'u3'}
    >>> tx.committed.records[0].key, events["e-3"].transaction == tx.id
    ('e-3', True)
    """

    def __init__(self, native: _native.Transaction, database: _native.Database) -> None:
        self._native = native
        self._database = database
        self._updates = RunningUpdates()
        self._open_statements = 0
        self._is_ended_by_caller = False
        self.id = native.id
        """The transaction's id, which is also stored in its records."""
        self._report: str | None = None

    @property
    def committed(self) -> results.CommitInfo | None:
        """The result of the commit; `None` before the commit."""
        return None if self._report is None else results.read(results.CommitInfo, self._report)

    @property
    def state(self) -> str:
        """`active`, `committed` or `rolled_back`."""
        return self._native.state

    @overload
    def collection(self, name: str = ..., model: None = None) -> TransactionCollection: ...

    @overload
    def collection[D](self, name: str, model: type[D]) -> TransactionCollection[D]: ...

    @overload
    def collection[D](self, name: Handle[D]) -> TransactionCollection[D]: ...

    def collection(self, name: Any = "default", model: Any = None) -> TransactionCollection[Any]:
        """Returns a collection within the transaction; `tx["events"]` is the same.

        `model` is the type of its documents, as in `Database.collection`. A handle of a collection
        in place of the name brings its own model: `tx[orders]`.
        """
        if hasattr(name, "_kind"):
            own, its = self._database, name._database
            if its is not own and not own.is_same(its):
                raise InvalidArgument(
                    f"the collection {name.name!r} comes from another database than the "
                    "transaction; take both from the same database, or pass the name"
                )
            name, model = name.name, model or name._kind
        return TransactionCollection(self, name, model)

    @overload
    def __getitem__(self, name: str) -> TransactionCollection: ...

    @overload
    def __getitem__[D](self, name: Handle[D]) -> TransactionCollection[D]: ...

    def __getitem__(self, name: Any) -> TransactionCollection[Any]:
        return self.collection(name)

    def commit(self) -> results.CommitInfo:
        """Commits all writes atomically.

        If the error has `outcome_unknown`, the transaction may be committed. Running it again is
        then safe only under its `request_id`. After any other error, nothing is stored.
        `db.transaction(function)` runs an aborted transaction again automatically.
        """
        return results.read(results.CommitInfo, self._commit())

    def _commit(self) -> str:
        """Returns the report as text, because most callers never read it."""
        self._is_ended_by_caller = True
        return then(self._native.commit(), self._keep_report)

    def _keep_report(self, report: str) -> str:
        self._report = report
        return report

    def _commit_record(self, collection: str, key: Key, model: Any) -> Record[Any]:
        """Commits, and returns the record that was written last under `key`."""
        self._is_ended_by_caller = True
        return self._native.commit_record(collection, key, model)

    def again(self) -> Transaction:
        """Restarts the transaction after an abort. It keeps its age, and so gets priority."""
        return then(self._native.again(), self._following)

    def retry(self, error: Exception) -> Transaction | None:
        """Returns the transaction for another attempt after `error`; `None` if it is final.

        There is one if this transaction was aborted, whichever exception that has caused. Raises
        `AlreadyCommitted` if another transaction with the same `request_id` was committed.
        """
        if isinstance(error, Error) and error.outcome_unknown:
            # A further call could fail too, and its error would hide the unknown outcome.
            rollback: Callable[[], object] = self._native.rollback
            return then(rollback(), lambda _: None)
        following = self._native.next_attempt(error.code if isinstance(error, Error) else None)
        return then(following, lambda native: None if native is None else self._following(native))

    def _following(self, native: _native.Transaction) -> Transaction:
        return Transaction(native, self._database)

    def rollback(self) -> None:
        """Rolls the transaction back. Further calls have no effect."""
        self._is_ended_by_caller = True
        return self._native.rollback()

    def _enter(self) -> bool:
        """Notes a `with` statement. Returns whether it is the outermost."""
        self._open_statements += 1
        return self._open_statements == 1

    def _leave(self, is_first: bool) -> bool:
        """Like `_enter`, at the end. An inner statement in a generator or a task can end last."""
        was_open = self._open_statements > 0
        self._open_statements = 0 if is_first else max(self._open_statements - 1, 0)
        return was_open and self._open_statements == 0

    def __enter__(self) -> Transaction:
        if self._enter():
            _green.enter(self._native)
        return self

    def _end(self, kind: type[BaseException] | None, is_outermost: bool) -> object:
        """Ends the transaction after a `with` statement, which an exception may have left."""
        if not is_outermost:
            # Only the outermost statement commits. After this rollback, its commit fails.
            abort: Callable[[], object] = self._native.rollback
            return abort() if kind is not None and self.state == "active" else None
        if kind is None and self._is_ended_by_caller:
            return None
        # If the transaction was already aborted, its commit raises the reason.
        end: Callable[[], object] = self._commit if kind is None else self.rollback
        return end()

    def __exit__(
        self, kind: type[BaseException] | None, *_: object, is_first: bool = False
    ) -> None:
        if is_outermost := self._leave(is_first):
            _green.leave(self._native)
        self._end(kind, is_outermost)

    if not TYPE_CHECKING:
        __exit__ = StatementEnd(__exit__)

    def __repr__(self) -> str:
        return f"<transaction {self.id}, {self.state}>"


def transact[T](begin: Callable[[], Transaction], function: Callable[[Transaction], T]) -> T:
    """Runs a function in a transaction, and again if the transaction was aborted."""
    tx = begin()
    while True:
        try:
            with tx:
                result = read_ahead(function(tx), tx._native)
            return result
        except Exception as error:
            following = tx.retry(error)
            if following is None:
                raise
            tx = following


class TransactionCollection[D = dict[str, Any]]:
    """A collection within a transaction, including the transaction's uncommitted writes.

    Uncommitted records have `seq` 0 and no meaningful `timestamp`.
    """

    def __init__(self, tx: Transaction, name: str, model: type[D] | None) -> None:
        self._native, self._updates = tx._native, tx._updates
        self._kind, self._model = model, reader(model)
        self.name = name

    @overload
    def insert(
        self: TransactionCollection[dict[str, Any]],
        document: Mapping[str, Any],
        key: Key | None = ...,
    ) -> str: ...

    @overload
    def insert(self, document: D | Record[Any], key: Key | None = ...) -> str: ...

    def insert(self, document: Any, key: Key | None = None) -> str:
        """Inserts a document under a new key. Returns the key."""
        return self._native.insert(self.name, document, key, self._model)

    @overload
    def put(
        self: TransactionCollection[dict[str, Any]],
        key: Key,
        document: Mapping[str, Any],
        expect: int | None = ...,
    ) -> str: ...

    @overload
    def put(self, key: Key, document: D | Record[Any], expect: int | None = ...) -> str: ...

    def put(self, key: Key, document: Any, expect: int | None = None) -> str:
        """Appends the next revision; `expect` also counts uncommitted writes of the transaction."""
        refuse_part(document)
        return self._native.put(self.name, key, document, expect, self._model)

    @overload
    def insert_many(
        self: TransactionCollection[dict[str, Any]], items: Iterable[Item[Mapping[str, Any]]]
    ) -> list[str]: ...

    @overload
    def insert_many(self, items: Iterable[Item[D]]) -> list[str]: ...

    def insert_many(self, items: Iterable[Any]) -> list[str]:
        """Inserts documents, or pairs of key and document. Returns the keys.

        If an item fails, the earlier ones stay in the transaction, as after single inserts. A note
        on the exception has their number.
        """
        keys: list[str] = []
        try:
            for key, document in map(keyed, items):
                keys.append(self.insert(document, key))
        except BaseException as error:
            error.add_note(WRITTEN.format(len(keys)))
            raise
        return keys

    def update(self, key: Key, function: Callable[[D], D | None], default: D | None = None) -> str:
        """Changes a record, like `Collection.update`. Returns the key."""
        with self._updates.only(self.name, key):
            update = Update(self.get(key, for_update=True), default, key, self.name, self._model)
            return update.write(self._native, update.call(function))

    def get_or_insert(self, key: Key, document: D | Record[Any]) -> Record[D]:
        """Returns the newest revision of a key. If there is none, inserts the document."""
        found = self.get(key, for_update=True)
        return self[self.insert(document, key)] if found is None else found

    def get(self, key: Key, *, for_update: bool = False) -> Record[D] | None:
        """Returns the newest revision or `None`; `tx["events"]["e-1"]` raises `NotFound`.

        Use `for_update` if the transaction will change the record. It locks the key for writing, so
        that concurrent transactions take turns. Otherwise most of them run again.
        """
        return self._native.get(self.name, key, for_update, self._model)

    def __getitem__(self, key: Key) -> Record[D]:
        record = self.get(key)
        if record is None:
            raise NotFound(f"there is no key {key!r} in {self.name!r}")
        return record

    def __contains__(self, key: Key) -> bool:
        try:
            return self.get(key) is not None
        except Erased:
            return False

    __iter__ = None
    """Not iterable: use `scan`."""

    def scan(
        self,
        *,
        prefix: str | None = None,
        start: str | None = None,
        end: str | None = None,
        limit: int | None = None,
        reverse: bool = False,
    ) -> Records[D]:
        """Returns records sorted by key, like `Collection.scan`."""
        answer = self._native.scan(self.name, prefix, start, end, limit, reverse, self._model)
        return TransactionScan(answer, f"scan of {self.name}")

    @overload
    def find(
        self,
        filter: Filter | None = ...,
        *,
        sort: str | Sequence[str] = ...,
        skip: int = ...,
        limit: int | None = ...,
    ) -> Query[D]: ...

    @overload
    def find(
        self,
        filter: Filter | None = ...,
        *,
        sort: str | Sequence[str] = ...,
        fields: str | Sequence[str],
        skip: int = ...,
        limit: int | None = ...,
    ) -> Query[dict[str, Any]]: ...

    def find(
        self,
        filter: Filter | None = None,
        *,
        sort: str | Sequence[str] = (),
        fields: str | Sequence[str] = (),
        skip: int = 0,
        limit: int | None = None,
    ) -> Query[Any]:
        """Returns the records that match a filter, like `Collection.find`."""
        warn_of_aliases(self._kind, filter)
        keys = order(self._kind, sort)
        chosen = names("fields", fields)

        def find(part: Window) -> _native.ResultSet:
            return self._native.find(
                self.name, filter, keys, chosen, part.skip, part.limit, self._model
            )

        return TransactionFind(find, Window(skip, limit), f"find in {self.name}: {filter or {}}")

    def find_one(self, filter: Filter, *, sort: str | Sequence[str] = ()) -> Record[D] | None:
        """Returns the first record that matches a filter, like `Collection.find_one`."""
        return self.find(filter, sort=sort).first()

    def count(self, filter: Filter | None = None) -> int:
        """Returns the number of records that match a filter."""
        warn_of_aliases(self._kind, filter)
        return self._native.count(self.name, filter)

    def aggregate(
        self, filter: Filter | None = None, **groups: Unpack[Groups]
    ) -> list[dict[str, Any]]:
        """Groups the records that match a filter, like `Collection.aggregate`."""
        warn_of_aliases(self._kind, filter)
        return self._native.aggregate(self.name, described(filter, groups))
