"""The type of keys, for type checkers."""

from datetime import date, time
from enum import Enum
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from pathlib import PurePath
from uuid import UUID

type _Address = IPv4Address | IPv6Address | IPv4Network | IPv6Network
type Key = str | UUID | date | time | Enum | _Address | PurePath
"""The key of a record: a text, or a value that documents store as text."""
