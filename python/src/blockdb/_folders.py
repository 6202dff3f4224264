"""Keeps the handlers of `blockdb.logging` in step with the databases that the program opens.

All handles of a folder in one process need the same options. So a handler takes those of the
program, and opens its folder again when they change.
"""

import contextlib
import os
import weakref
from collections.abc import Iterator
from typing import NamedTuple, Protocol


class Folder(NamedTuple):
    """A folder with the options that its handles must share."""

    path: str
    durability: str = "sync"
    memory_mb: int = 256
    master_key: str | None = None


class Handler(Protocol):
    def _follow(self, folder: Folder) -> None: ...
    def _before_close(self, database: object) -> None: ...


handlers: weakref.WeakSet[Handler] = weakref.WeakSet()
opened: weakref.WeakKeyDictionary[object, Folder] = weakref.WeakKeyDictionary()
"""The databases that the program has open for writing."""


def key_of(master_key: str | None) -> str | None:
    """A master key whose file is still found after a change of the working directory."""
    is_file = isinstance(master_key, str) and os.path.isfile(master_key)
    return os.path.abspath(str(master_key)) if is_file else master_key


def current(path: str) -> Folder:
    """The options with which the program has `path` open, or else the defaults."""
    return next((each for each in list(opened.values()) if each.path == path), Folder(path))


@contextlib.contextmanager
def opening(
    path: object, read_only: bool, durability: str, memory_mb: int, master_key: str | None
) -> Iterator[Folder | None]:
    """Surrounds the opening of a database. The caller adds the result to `opened`."""
    # The native part refuses wrong arguments, with their names.
    is_valid = isinstance(durability, str) and isinstance(memory_mb, int) and memory_mb >= 0
    if read_only or not is_valid or not isinstance(path, (str, os.PathLike)) or "\0" in str(path):
        yield None
        return
    folder = Folder(os.path.realpath(path), durability, memory_mb, key_of(master_key))
    _announce(folder)
    try:
        yield folder
    except BaseException:
        _announce(current(folder.path))
        raise


def closing(database: object) -> None:
    """Lets the handlers store their lines before `database` is closed."""
    for handler in list(handlers):
        handler._before_close(database)
    opened.pop(database, None)


def _announce(folder: Folder) -> None:
    for handler in list(handlers):
        handler._follow(folder)
