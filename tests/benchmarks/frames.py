# /// script
# requires-python = ">=3.15"
# dependencies = ["duckdb==2.0.1", "pandas==3.1.2", "polars==2.2.0", "pyarrow==27.0.0"]
# ///
"""Measures reading a collection into pandas, Polars and DuckDB.

    cargo xtask package python
    python -m pip install --no-index --find-links target/dist/python blockdb
    python -m pip install duckdb==2.0.1 pandas==3.1.2 polars==2.2.0 pyarrow==27.0.0
    python tests/benchmarks/frames.py

The records are the same in all rows of the result:

- "Arrow" reads them as record batches that the native part of the package builds.
- "objects" creates a dict per record in Python, and passes the list of them to the library.
- "Parquet" reads a file of `to_parquet` with DuckDB. It stores columns, and needs no documents.

Each measurement runs in a process of its own, which opens the database first. The time does not
include the start of Python, imports and opening. The memory is the greatest use of the process.
"""

import argparse
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import blockdb

CUSTOMERS = 1000
SUM = "SELECT customer, sum(items) AS items FROM {} GROUP BY customer"


def rows(count: int) -> Iterator[tuple[str, dict[str, object]]]:
    """Returns the records, which are the same in every run."""
    for number in range(count):
        mixed = number * 2654435761 % 2**32
        document = {
            "customer": f"c-{mixed % CUSTOMERS}",
            "amount": mixed % 100_000 / 4 + 0.125,
            "items": mixed % 7 + 1,
            "paid": mixed % 3 > 0,
            "note": f"order {mixed:x} of {mixed * 31 % 2**32:x}",
        }
        yield f"p-{number:09}", document


def dicts(records: blockdb.Records) -> list[dict[str, Any]]:
    """Creates a Python object per value."""
    return [{"$key": record.key, "$seq": record.seq, **record.document} for record in records]


def pandas_arrow(records: blockdb.Records, _: str) -> int:
    return len(records.to_pandas())


def pandas_objects(records: blockdb.Records, _: str) -> int:
    import pandas

    return len(pandas.DataFrame(dicts(records)))


def polars_arrow(records: blockdb.Records, _: str) -> int:
    import polars

    return len(polars.DataFrame(records))


def polars_objects(records: blockdb.Records, _: str) -> int:
    import polars

    return len(polars.DataFrame(dicts(records)))


def duckdb_arrow(records: blockdb.Records, _: str) -> int:
    import duckdb

    return len(duckdb.sql(SUM.format("records")).fetchall())


def duckdb_parquet(_: blockdb.Records, file: str) -> int:
    import duckdb

    return len(duckdb.sql(SUM.format(f"'{file}'")).fetchall())


def pandas_parquet(_: blockdb.Records, file: str) -> int:
    import duckdb

    return len(duckdb.sql(f"SELECT * FROM '{file}'").df())


def polars_parquet(_: blockdb.Records, file: str) -> int:
    import duckdb

    return len(duckdb.sql(f"SELECT * FROM '{file}'").pl())


MEASUREMENTS: dict[str, Callable[[blockdb.Records, str], int]] = {
    "pandas, Arrow": pandas_arrow,
    "pandas, objects": pandas_objects,
    "pandas, Parquet": pandas_parquet,
    "Polars, Arrow": polars_arrow,
    "Polars, objects": polars_objects,
    "Polars, Parquet": polars_parquet,
    "DuckDB sums, Arrow": duckdb_arrow,
    "DuckDB sums, Parquet": duckdb_parquet,
}


def measure(name: str, folder: Path) -> None:
    """Runs one measurement. Prints the seconds and the number of rows."""
    import duckdb
    import pandas
    import polars
    import pyarrow

    # Imported before the measurement, so that it does not include the imports.
    assert duckdb and pandas and polars and pyarrow
    with blockdb.open(folder / "db") as db:
        records = db["orders"].scan()
        start = time.perf_counter()
        found = MEASUREMENTS[name](records, str(folder / "orders.parquet"))
        print(time.perf_counter() - start, found)


def run(name: str, folder: Path, expected: int) -> tuple[float, float]:
    """Measures in a new process. Returns the seconds and the memory in megabytes."""
    command = [sys.executable, __file__, "--measure", name, "--folder", str(folder)]
    process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
    assert process.stdout is not None
    output = process.stdout.read()
    _, status, usage = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    if process.returncode != 0:
        sys.exit(f"{name!r} ended with status {process.returncode}")
    seconds, found = output.split()
    if int(found) != expected:
        sys.exit(f"{name!r} has {found} rows instead of {expected}")
    # The unit is a byte on macOS, and a kilobyte elsewhere.
    return float(seconds), usage.ru_maxrss / (10**6 if sys.platform == "darwin" else 1000)


def create(folder: Path, count: int) -> None:
    """Creates the database and the Parquet file."""
    with blockdb.open(folder / "db") as db:
        orders = db.create_collection("orders")
        orders.insert_many(rows(count))
        orders.scan().to_parquet(folder / "orders.parquet")


def compare(folder: Path, count: int, rounds: int) -> None:
    """Creates the data, runs all measurements in turns, and prints medians."""
    # On Linux, the greatest memory of this process would also count for each one that it starts.
    arguments = ["--create", "--records", str(count), "--folder", str(folder)]
    subprocess.run([sys.executable, __file__, *arguments], check=True)
    customers = len({document["customer"] for _, document in rows(count)})
    runs: dict[str, list[tuple[float, float]]] = {name: [] for name in MEASUREMENTS}
    for _ in range(rounds):
        for name, results in runs.items():
            expected = customers if name.startswith("DuckDB") else count
            results.append(run(name, folder, expected))
    print(f"{count:,} records, medians of {rounds} rounds\n{'':24}{'s':>8}{'MB':>8}")
    for name, results in runs.items():
        seconds, memory = (statistics.median(values) for values in zip(*results, strict=True))
        print(f"{name:24}{seconds:8.2f}{memory:8.0f}")


def main() -> None:
    """Runs the comparison in a temporary folder."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--records", type=int, default=1_000_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--folder", type=Path, help="where to create the temporary folder")
    parser.add_argument("--measure", choices=MEASUREMENTS, help=argparse.SUPPRESS)
    parser.add_argument("--create", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.create:
        create(arguments.folder, arguments.records)
        return
    if arguments.measure is not None:
        measure(arguments.measure, arguments.folder)
        return
    with tempfile.TemporaryDirectory(dir=arguments.folder) as name:
        compare(Path(name), arguments.records, arguments.rounds)


if __name__ == "__main__":
    main()
