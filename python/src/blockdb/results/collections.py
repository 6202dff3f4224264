"""Descriptions of collections, their indexes and blocks."""

from dataclasses import dataclass

from blockdb.results.generated import (
    ArchiveInfo,
    BlockInfo,
    CollectionInfo,
    IndexInfo,
    MapInfo,
    SchemaInfo,
    SettingsInfo,
    Tombstone,
    ViolationInfo,
)

__all__ = [
    "ArchiveInfo",
    "BlockInfo",
    "CollectionInfo",
    "IndexInfo",
    "MapInfo",
    "SchemaInfo",
    "SettingsInfo",
    "TlogExport",
    "Tombstone",
    "ViolationInfo",
]


@dataclass(frozen=True, slots=True, kw_only=True)
class TlogExport:
    """The result of exporting a log."""

    size: int
    tiles: int
    bundles: int
    files_kept: int
    bytes: int
