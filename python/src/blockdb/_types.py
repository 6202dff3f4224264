"""The types of documents and keys, for type checkers. By default, documents are dicts."""

from __future__ import annotations

from datetime import date, time
from enum import Enum
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from pathlib import PurePath
from typing import TYPE_CHECKING, Any, TypeAlias
from uuid import UUID

if TYPE_CHECKING:
    from typing_extensions import TypeVar

    D = TypeVar("D", default=dict[str, Any])
else:
    from typing import TypeVar

    # Defaults of type variables need Python 3.13.
    D = TypeVar("D")

_Address: TypeAlias = IPv4Address | IPv6Address | IPv4Network | IPv6Network
Key: TypeAlias = str | UUID | date | time | Enum | _Address | PurePath
"""The key of a record: a text, or a value that documents store as text."""

__all__ = ["D", "Key"]
