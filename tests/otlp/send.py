"""Sends logs and spans with the SDK for Python: send.py PROTOCOL COUNT BATCH

It makes COUNT spans with one log record each, and flushes after each BATCH of them. The variables
OTEL_* configure the exporters. It prints `logs N` or `spans N` for each record whose export has
succeeded. The programs for Node and Go do the same.
"""

import sys
from collections.abc import Callable, Sequence
from importlib import import_module
from typing import Any

from opentelemetry.sdk.logs import LoggerProvider
from opentelemetry.sdk.logs.export import BatchLogRecordProcessor
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor


def observed(exporter: Any, line: Callable[[Any], str]) -> Any:
    """Lets `exporter` print a line for each record that the server has acknowledged."""
    export = exporter.export

    def export_and_print(records: Sequence[Any]) -> Any:
        result = export(records)
        if result.name == "SUCCESS":
            sys.stdout.write("".join(f"{line(record)}\n" for record in records))
        return result

    exporter.export = export_and_print
    return exporter


def main(protocol: str, count: int, batch: int) -> None:
    package = f"opentelemetry.exporter.otlp.proto.{'grpc' if protocol == 'grpc' else 'http'}"
    log_exporter = import_module(f"{package}.log_exporter").OTLPLogExporter()
    span_exporter = import_module(f"{package}.trace_exporter").OTLPSpanExporter()
    logs, traces = LoggerProvider(), TracerProvider()
    logs.add_log_record_processor(
        BatchLogRecordProcessor(observed(log_exporter, lambda it: f"logs {it.log_record.body}"))
    )
    traces.add_span_processor(
        BatchSpanProcessor(observed(span_exporter, lambda it: f"spans {it.name}"))
    )
    logger, tracer = logs.get_logger("test"), traces.get_tracer("test")
    for n in range(count):
        with tracer.start_as_current_span(str(n), attributes={"gen_ai.tool.name": "search"}):
            logger.emit(body=str(n))
        if (n + 1) % batch == 0:
            logs.force_flush()
            traces.force_flush()
    logs.shutdown()
    traces.shutdown()


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]), int(sys.argv[3]))
