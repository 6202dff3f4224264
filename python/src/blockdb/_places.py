"""Where a database is. Two handles that have a place in common belong to the same database."""

from __future__ import annotations

import os
import re
from typing import TypeAlias

Places: TypeAlias = frozenset[object]

_LOOPBACK = re.compile(r"(^|//)(localhost|\[::1\])(?=:|$)")


def of_folder(path: str | os.PathLike[str]) -> Places:
    """The place of a folder. Each database in memory has its own."""
    return frozenset([object() if os.fspath(path) == ":memory:" else os.path.realpath(path)])


def of_servers(urls: str) -> Places:
    """The places of the nodes in a list of addresses."""
    addresses = (each.strip().rstrip("/").lower() for each in urls.split(","))
    return frozenset(_LOOPBACK.sub(r"\g<1>127.0.0.1", each) for each in addresses if each)
