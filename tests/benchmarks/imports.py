# /// script
# requires-python = ">=3.15"
# dependencies = ["duckdb==2.0.1"]
# ///
"""Measures imports of JSON lines, a JSON array and CSV in BlockDB and in DuckDB.

    cargo build --release -p blockdb-cli
    python -m pip install duckdb==2.0.1
    python tests/benchmarks/imports.py                      # compare with DuckDB
    python tests/benchmarks/imports.py --pipe-gigabytes 10  # memory for an array from a pipe
    python tests/benchmarks/imports.py --against OLD --records 200000  # compare two builds

Both programs read the same file into a new database on the same disk, and take turns:

- BlockDB runs `blockdb import --key-field id`. It refuses repeated keys, syncs each batch
  before it is visible, and writes a Merkle tree, so that each record can be proved. It reads a
  CSV file twice, first to find the types. The time is that of the whole process.
- DuckDB inserts the rows into a table with a primary key, so it refuses repeated keys, too. It
  writes to a file and ends with a checkpoint. It stores columns and makes no proofs. The time
  includes opening and closing the database, but not the start of Python. It gets the types of
  the columns, and commits once at the end. Its memory includes that of Python.

Two limits are measured in each round: appending the bytes of the file to another one with a sync
after every 1,000 records, and one SHA-256 of these bytes.

Keys are ascending, so BlockDB needs no lookups to refuse repeated ones. With `--scattered` they
come in no order.

The last row counts the records of one customer. BlockDB reads all documents, because there is no
index. DuckDB reads one column.

`--against` needs no DuckDB. Two builds take turns with the same files, among them statements
without keys. Then each imports a statement of ten times the size once, to show its memory.
"""

import argparse
import csv
import hashlib
import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
CUSTOMERS = 1000
FORMATS = ("lines", "array", "csv")
# Number of documents that are written to the pipe at once.
PIPE_DOCUMENTS = 1000
GIGABYTE = 10**9
# Number of records that BlockDB commits together.
BATCH = 1000

Command = list[str | Path]

# The statements have no parameters, because DuckDB imports pandas for them if it is installed.
DUCKDB = """
import sys, time, duckdb
database, action, text = sys.argv[1:]
text = "'" + text.replace("'", "''") + "'"
types = {"id": "VARCHAR", "customer": "VARCHAR", "amount": "DOUBLE", "items": "BIGINT",
         "paid": "BOOLEAN", "day": "VARCHAR", "note": "VARCHAR"}
start = time.perf_counter()
with duckdb.connect(database, read_only=action == "count") as db:
    db.execute("SET enable_progress_bar = false")
    if action == "count":
        found = db.execute(f"SELECT count(*) FROM c WHERE customer = {text}").fetchone()
    else:
        columns = ", ".join(f"{name} {kind}" for name, kind in types.items())
        db.execute(f"CREATE TABLE c ({columns}, PRIMARY KEY (id))")
        read = {
            "lines": f"read_json({text}, columns = {types}, format = 'newline_delimited')",
            "array": f"read_json({text}, columns = {types}, format = 'array')",
            "csv": f"read_csv({text}, columns = {types}, header = true)",
        }[action]
        found = db.execute(f"INSERT INTO c SELECT * FROM {read}").fetchone()
        db.execute("CHECKPOINT")
print(time.perf_counter() - start, found[0])
"""


@dataclass(frozen=True)
class Run:
    """The result of one process."""

    seconds: float
    memory: int
    """Greatest memory use in bytes."""
    output: str


def run(command: Command, is_quiet: bool = False) -> Run:
    """Runs a command to its end."""
    start = time.perf_counter()
    with tempfile.TemporaryFile("w+") as output:
        errors = subprocess.DEVNULL if is_quiet else None
        process = subprocess.Popen(command, stdout=output, stderr=errors)
        memory = wait(process)
        seconds = time.perf_counter() - start
        output.seek(0)
        return Run(seconds, memory, output.read())


def wait(process: subprocess.Popen[bytes]) -> int:
    """Waits for the end of a process, and returns its greatest memory use in bytes."""
    _, status, usage = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    if process.returncode != 0:
        sys.exit(f"{process.args!r} ended with status {process.returncode}")
    # The unit is a byte on macOS, and a kilobyte elsewhere.
    return usage.ru_maxrss * (1 if sys.platform == "darwin" else 1024)


def rows(count: int, scattered: bool = False) -> Iterator[dict[str, object]]:
    """Returns the records, which are the same in every run."""
    for number in range(count):
        mixed = number * 2654435761 % 2**32
        yield {
            "id": f"p-{mixed if scattered else number:010}",
            "customer": f"c-{mixed % CUSTOMERS}",
            "amount": mixed % 100_000 / 4,
            "items": mixed % 7 + 1,
            "paid": mixed % 3 > 0,
            "day": f"2026-{mixed % 12 + 1:02}-{mixed % 28 + 1:02}T09:30:00Z",
            "note": f"order {mixed:x} of {mixed * 31 % 2**32:x}, {mixed * 17 % 2**32:x}",
        }


def write_files(folder: Path, count: int, scattered: bool) -> dict[str, Path]:
    """Writes the records in each format."""
    paths = {name: folder / f"records.{name}" for name in FORMATS}
    with (
        paths["lines"].open("w") as lines,
        paths["array"].open("w") as array,
        paths["csv"].open("w", newline="") as table,
    ):
        writer = csv.writer(table)
        for number, row in enumerate(rows(count, scattered)):
            if number == 0:
                writer.writerow(row)
            text = json.dumps(row)
            lines.write(text + "\n")
            array.write(("[" if number == 0 else ",\n") + text)
            writer.writerow({**row, "paid": json.dumps(row["paid"])}.values())
        array.write("]\n")
    # Otherwise the first import would share the disk with the writes of these files.
    os.sync()
    return paths


def compare(
    blockdb: Path, folder: Path, count: int, rounds: int, scattered: bool
) -> None:
    """Imports each file in both programs, and prints medians and ratios."""
    paths = write_files(folder, count, scattered)
    order = "scattered" if scattered else "ascending"
    print(f"{count:,} records with {order} keys, medians of {rounds} rounds")
    print(
        "\n| work | BlockDB, s | DuckDB, s | ratio | BlockDB, MB | DuckDB, MB "
        "| bare write and sync, s | bare hashing, s |"
    )
    print("|---|---:|---:|---:|---:|---:|---:|---:|")
    for name in FORMATS:
        runs, limits = [], []
        for _ in range(rounds):
            runs.append(import_both(blockdb, folder, name, paths[name], count))
            limits.append(measure_limits(folder, paths[name], count))
        show(name, runs, limits)
    customer = "c-7"
    expected = sum(row["customer"] == customer for row in rows(count))
    show(
        "count",
        [count_both(blockdb, folder, customer, expected) for _ in range(rounds)],
        [],
    )


def measure_limits(folder: Path, path: Path, count: int) -> tuple[float, float]:
    """Returns the seconds for writing and syncing the bytes of a file, and for hashing them."""
    size = max(1, path.stat().st_size * BATCH // count)
    writing, hashing, digest = 0.0, 0.0, hashlib.sha256()
    sync = getattr(os, "fdatasync", os.fsync)
    # A child process inherits the peak memory of this one, so the file is read in pieces.
    with (
        path.open("rb") as source,
        tempfile.TemporaryFile(dir=folder, buffering=0) as target,
    ):
        while piece := source.read(size):
            start = time.perf_counter()
            target.write(piece)
            sync(target.fileno())
            written = time.perf_counter()
            digest.update(piece)
            writing += written - start
            hashing += time.perf_counter() - written
    return writing, hashing


def import_both(
    blockdb: Path, folder: Path, name: str, path: Path, count: int
) -> tuple[Run, Run]:
    """Imports a file into new databases."""
    shutil.rmtree(folder / "blockdb", ignore_errors=True)
    (folder / "duckdb").unlink(missing_ok=True)
    database: Command = ["--db", folder / "blockdb"]
    own = run(
        [
            blockdb,
            *database,
            "import",
            "c",
            path,
            "--key-field",
            "id",
            "--format",
            "csv" if name == "csv" else "json",
        ]
    )
    check("BlockDB", int(run([blockdb, *database, "count", "c"]).output), count)
    return own, duckdb(folder, name, str(path), count)


def count_both(
    blockdb: Path, folder: Path, customer: str, expected: int
) -> tuple[Run, Run]:
    """Counts the records of a customer in the databases of the last import."""
    query = json.dumps({"customer": customer})
    own = run([blockdb, "--db", folder / "blockdb", "count", "c", query])
    check("BlockDB", int(own.output), expected)
    return own, duckdb(folder, "count", customer, expected)


def duckdb(folder: Path, action: str, text: str, expected: int) -> Run:
    """Runs an action in DuckDB, which measures its time itself."""
    peer = run([sys.executable, "-c", DUCKDB, folder / "duckdb", action, text])
    seconds, found = peer.output.split()
    check("DuckDB", int(found), expected)
    return Run(float(seconds), peer.memory, peer.output)


def check(program: str, found: int, expected: int) -> None:
    """Ends the benchmark if a program has found another number of records."""
    if found != expected:
        sys.exit(f"{program} has {found} records instead of {expected}")


def show(
    name: str, runs: list[tuple[Run, Run]], limits: list[tuple[float, float]]
) -> None:
    """Prints the medians of both programs. A ratio above 1 means that BlockDB is faster."""
    seconds = [
        statistics.median(pair[side].seconds for pair in runs) for side in (0, 1)
    ]
    memory = [max(pair[side].memory for pair in runs) / 10**6 for side in (0, 1)]
    bare = [
        f"{statistics.median(pair[kind] for pair in limits):.2f}" if limits else ""
        for kind in (0, 1)
    ]
    print(
        f"| {name} | {seconds[0]:.2f} | {seconds[1]:.2f} | {seconds[1] / seconds[0]:.2f} "
        f"| {memory[0]:.0f} | {memory[1]:.0f} | {bare[0]} | {bare[1]} |",
        flush=True,
    )


def write_statement(path: Path, count: int, has_clock: bool = False) -> Path:
    """Writes payments as a bank does: without keys, with local dates and formatted amounts."""
    with path.open("w") as file:
        file.write(f"Date,{'Time,' if has_clock else ''}Text,Reference,Amount\n")
        for number in range(count):
            mixed = number * 2654435761 % 2**32
            clock = (
                f"{mixed % 24:02}:{mixed % 59:02}:{mixed % 53:02}," if has_clock else ""
            )
            file.write(
                f"03/{1 + number * 28 // count:02}/2026,{clock}Shop number {mixed % CUSTOMERS},"
                f'R{mixed:010},"${mixed % 300_000 / 100:,.2f}"\n'
            )
    return path


def import_new(blockdb: Path, folder: Path, arguments: Command, count: int) -> Run:
    """Imports into a new database, without showing the notes."""
    shutil.rmtree(folder / "blockdb", ignore_errors=True)
    program: Command = [blockdb, "--db", folder / "blockdb", "--output", "json"]
    result = run([*program, "import", "c", *arguments], is_quiet=True)
    check(str(blockdb), json.loads(result.output)["inserted"], count)
    return result


def compare_builds(old: Path, new: Path, folder: Path, count: int, rounds: int) -> None:
    """Prints time and memory of two builds. A ratio above 1 means that the new one is slower."""
    paths = write_files(folder, count, False)
    inputs: dict[str, Command] = {
        "JSON lines with keys": [paths["lines"], "--key-field", "id"],
        "JSON lines": [paths["lines"]],
        "CSV with keys": [paths["csv"], "--key-field", "id"],
        "statement": [write_statement(folder / "days.csv", count)],
        "statement with times": [
            write_statement(folder / "times.csv", count, has_clock=True)
        ],
    }
    print(f"{count:,} records, medians of {rounds} rounds\n")
    print(
        "| input | old, s | new, s | ratio | old, MB | new, MB |\n|---|--:|--:|--:|--:|--:|"
    )
    for name, arguments in inputs.items():
        runs: list[list[Run]] = [[], []]
        for number in range(rounds):
            for side in (1, 0) if number % 2 else (0, 1):
                runs[side].append(
                    import_new((old, new)[side], folder, arguments, count)
                )
        before, after = (statistics.median(it.seconds for it in own) for own in runs)
        memory = " | ".join(
            f"{max(it.memory for it in own) / 10**6:.0f}" for own in runs
        )
        print(
            f"| {name} | {before:.2f} | {after:.2f} | {after / before:.2f} | {memory} |"
        )
    large = write_statement(folder / "days.csv", 10 * count)
    first, second = (import_new(it, folder, [large], 10 * count) for it in (old, new))
    print(
        f"| statement, ten times the size | {first.seconds:.2f} | {second.seconds:.2f} "
        f"| {second.seconds / first.seconds:.2f} "
        f"| {first.memory / 10**6:.0f} | {second.memory / 10**6:.0f} |"
    )


def watch_memory(blockdb: Path, folder: Path, gigabytes: float) -> None:
    """Imports an array of this length from a pipe, while it is generated."""
    texts = [
        json.dumps({**row, "id": "ID", "text": f"{row['note']} " * 20})
        for row in rows(PIPE_DOCUMENTS)
    ]
    template = ",\n".join(texts).replace("%", "%%").replace('"ID"', '"p-%012d"')
    command: Command = [
        blockdb,
        "--db",
        folder / "blockdb",
        "import",
        "c",
        "-",
        "--key-field",
        "id",
    ]
    start = time.perf_counter()
    process = subprocess.Popen(command, stdin=subprocess.PIPE)
    assert process.stdin is not None
    written, shown, count = 0, 0, 0
    try:
        while written < gigabytes * GIGABYTE:
            piece = template % tuple(range(count, count + PIPE_DOCUMENTS))
            written += process.stdin.write(
                (",\n" if count else "[").encode() + piece.encode()
            )
            count += PIPE_DOCUMENTS
            if written // GIGABYTE > shown:
                shown = written // GIGABYTE
                speed = written / 10**6 / (time.perf_counter() - start)
                print(f"{shown} GB written, {speed:.0f} MB/s", flush=True)
        process.stdin.write(b"]")
        process.stdin.close()
    except BrokenPipeError:
        wait(process)
        sys.exit("the import ended before its input")
    memory = wait(process)
    seconds = time.perf_counter() - start
    check(
        "BlockDB",
        int(run([blockdb, "--db", folder / "blockdb", "count", "c"]).output),
        count,
    )
    print(
        f"{count:,} records, {written / GIGABYTE:.2f} GB in {seconds:.1f} s; "
        f"greatest memory use {memory / 10**6:.0f} MB"
    )


def main() -> None:
    """Runs the chosen measurement in a temporary folder."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--blockdb", type=Path, default=ROOT / "target/release/blockdb")
    parser.add_argument(
        "--against", type=Path, help="compare with this build, not with DuckDB"
    )
    parser.add_argument("--records", type=int, default=1_000_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--scattered", action="store_true", help="use keys in no order")
    parser.add_argument(
        "--folder", type=Path, help="where to create the temporary folder"
    )
    parser.add_argument(
        "--pipe-gigabytes", type=float, help="import an array of this length"
    )
    arguments = parser.parse_args()
    blockdb = arguments.blockdb.resolve()
    with tempfile.TemporaryDirectory(dir=arguments.folder) as name:
        folder = Path(name)
        if arguments.against is not None:
            old = arguments.against.resolve()
            compare_builds(old, blockdb, folder, arguments.records, arguments.rounds)
        elif arguments.pipe_gigabytes is None:
            compare(
                blockdb,
                folder,
                arguments.records,
                arguments.rounds,
                arguments.scattered,
            )
        else:
            watch_memory(blockdb, folder, arguments.pipe_gigabytes)


if __name__ == "__main__":
    main()
