"""Lets pydantic, and with it FastAPI, write a record as the fields of its document."""

import functools
from typing import Any

from pydantic_core import CoreSchema, SchemaSerializer, core_schema

from blockdb._native import Record


def _fields(value: Any) -> Any:
    """Returns the fields of a record. Its model may leave some out, such as a password."""
    return dict(value.items()) if isinstance(value, Record) else value


def schema() -> CoreSchema:
    written = core_schema.plain_serializer_function_ser_schema(_fields)
    mapping = core_schema.dict_schema(core_schema.str_schema())
    return core_schema.no_info_before_validator_function(_fields, mapping, serialization=written)


@functools.cache
def serializer() -> SchemaSerializer:
    return SchemaSerializer(schema())
