"""Reads /metrics with the official Prometheus parsers for both text formats."""

from collections.abc import Callable, Iterable

import pytest
import requests
from prometheus_client import Metric
from prometheus_client.openmetrics.parser import text_string_to_metric_families as openmetrics
from prometheus_client.parser import text_string_to_metric_families as plain

# The header that Prometheus 3 sends.
ACCEPT = (
    "application/openmetrics-text;version=1.0.0;escaping=allow-utf-8;q=0.5,"
    "application/openmetrics-text;version=0.0.1;q=0.4,"
    "text/plain;version=1.0.0;escaping=allow-utf-8;q=0.3,text/plain;version=0.0.4;q=0.2,*/*;q=0.1"
)


@pytest.mark.parametrize(
    ("accept", "parse"),
    [(ACCEPT, openmetrics), ("text/plain;version=0.0.4", plain)],
    ids=["openmetrics", "text"],
)
def test_metrics_count_records_and_requests(
    url: str, collection: str, accept: str, parse: Callable[[str], Iterable[Metric]]
) -> None:
    def read() -> dict[str, float]:
        """Returns the sum of all samples of each name, and the samples of the new collection."""
        answer = requests.get(f"{url}/metrics", headers={"Accept": accept})
        sums: dict[str, float] = {}
        for sample in (sample for metric in parse(answer.text) for sample in metric.samples):
            sums[sample.name] = sums.get(sample.name, 0) + sample.value
            if sample.labels.get("collection") == collection:
                sums[f"own {sample.name}"] = sample.value
        return sums

    # Only the largest collections have metrics of their own, and other tests leave many small ones.
    lines = '{"document": {}}\n' * 1000
    headers = {"Content-Type": "application/x-ndjson"}
    filled = requests.post(f"{url}/v1/collections/{collection}/import", lines, headers=headers)
    filled.raise_for_status()
    before = read()
    for number in range(3):
        document = {"document": {"number": number}}
        made = requests.post(f"{url}/v1/collections/{collection}/records", json=document)
        made.raise_for_status()
    after = read()
    assert after["own blockdb_collection_documents"] == 1003
    # The three requests, and the first request for metrics.
    for name in ["blockdb_requests_total", "blockdb_request_seconds_count"]:
        assert after[name] - before[name] == 4
