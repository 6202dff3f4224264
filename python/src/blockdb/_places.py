"""Where a database is."""

from __future__ import annotations

import os
import re
from typing import NamedTuple

_LOOPBACK = re.compile(r"(^|//)(localhost|\[::1\])(?=:|$)")


class Places(NamedTuple):
    """The folder of a handle, or its nodes."""

    names: frozenset[object]
    """Two handles that have one of these in common belong to the same database."""
    is_remote: bool
    """Whether another process may execute the calls."""


def of_folder(path: str | os.PathLike[str], shared: bool) -> Places:
    """The place of a folder. Each database in memory has its own."""
    name = object() if os.fspath(path) == ":memory:" else os.path.realpath(path)
    return Places(frozenset([name]), is_remote=shared)


def of_servers(urls: str) -> Places:
    """The places of the nodes in a list of addresses."""
    addresses = (each.strip().rstrip("/").lower() for each in urls.split(","))
    names = frozenset(_LOOPBACK.sub(r"\g<1>127.0.0.1", each) for each in addresses if each)
    return Places(names, is_remote=True)
