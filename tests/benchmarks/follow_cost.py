# /// script
# requires-python = ">=3.15"
# ///
"""Measures what `blockdb follow` costs the application. It has the needs of `follow.py`.

    cargo build --release -p blockdb-cli
    python tests/benchmarks/follow_cost.py copy
    python tests/benchmarks/follow_cost.py trigger

`copy` follows ten million accounts while `pgbench` runs. A migration locks the table each second,
and each 15th adds a column. The follower is killed in the middle. The run fails if a statement
waits more than 200 ms for the follower, if the follower needs more than 256 MB, or if it begins
the copy again. Waits are sampled every 10 ms.

`trigger` runs `pgbench` alone, with `follow`, and with a trigger that stores each changed row.
"""

import argparse
import itertools
import signal
import sys
import tempfile
import time
from pathlib import Path

from follow import (
    ACTIVE,
    PATIENCE_S,
    TABLES,
    Source,
    peak_mb,
    postgres,
    program,
    run,
    sql,
    started,
    table,
    wait,
)

WAIT_MS_MAX, MEMORY_MB_MAX = 200, 256
WAITS = """
    SELECT extract(epoch FROM clock_timestamp() - waitstart) * 1000 FROM pg_locks
    WHERE NOT granted AND waitstart IS NOT NULL AND pg_blocking_pids(pid)
        && ARRAY(SELECT pid FROM pg_stat_activity WHERE application_name = 'blockdb') \\watch 0.01
"""
AUDIT = """
    CREATE TABLE audit (id bigserial PRIMARY KEY, at timestamptz, name text, op text, new jsonb);
    CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        INSERT INTO audit VALUES (DEFAULT, now(), TG_TABLE_NAME, TG_OP, to_jsonb(NEW));
        RETURN NULL;
    END $$;
"""


def copied(source: Source) -> tuple[int, bool]:
    """The accounts that the journal counts as copied, and whether their copy has ended."""
    ended = source.journal({"event": "snapshot", "collection": "pgbench_accounts"})
    found = ended or source.journal({"$key": "copy.pgbench_accounts"})
    return max((it["rows"] for it in found), default=0), bool(ended)


def copy(source: Source, accounts: int, folder: Path) -> None:
    numbers = itertools.count()

    def migrate() -> tuple[int, bool]:
        number = next(numbers)
        # A column without a default alters no row, so the running copy stays valid.
        change = f"ALTER TABLE pgbench_accounts ADD added_{number} int"
        lock = "BEGIN; LOCK pgbench_accounts, pgbench_tellers; COMMIT"
        sql(source.url, change if number % 15 == 14 else lock)
        time.sleep(1)
        rows, has_ended = copied(source)
        if number % 30 == 0:
            print(f"{rows:,} rows are copied", file=sys.stderr)
        if time.monotonic() - begun > PATIENCE_S:
            raise SystemExit("the copy has not ended within an hour")
        return rows, has_ended

    (folder / "waits.sql").write_text(WAITS)
    output = ("-o", str(folder / "waits"), "-f", str(folder / "waits.sql"))
    load = (program("pgbench"), "-n", "-N", "-R200", "-T86400", source.url)
    begun, memory = time.monotonic(), []
    with (
        started(program("psql"), "-XqAt", *output, source.url) as sampler,
        started(*load) as pgbench,
    ):
        with started(*source.follow) as follower:
            while (before := migrate())[0] < accounts // 2:
                if follower.poll() is not None:
                    raise SystemExit("follow has ended")
            memory.append(peak_mb(follower))
            follower.kill()
        if before[1]:
            raise SystemExit("the copy has ended before the kill; raise --scale")
        with started(*source.follow) as follower:
            while not (after := migrate())[1]:
                # A read of the journal that has failed gives 0.
                if follower.poll() is not None or 0 < after[0] < before[0]:
                    raise SystemExit("follow has ended, or has begun the copy again")
            seconds = time.monotonic() - begun
            if pgbench.poll() is not None or sampler.poll() is not None:
                raise SystemExit("pgbench or the sampling has failed")
            pgbench.terminate()
            memory.append(peak_mb(follower))
            source.reach("blockdb", source.end(), follower)
    longest = max(map(float, (folder / "waits").read_text().split()), default=0.0)
    peak = max(int(text.split()[0]) for text in memory)
    table(
        ["rows", "killed at", "time", "migrations", "longest wait", "peak memory"],
        [
            [
                f"{accounts:,}",
                f"{before[0]:,}",
                f"{seconds:.0f} s",
                str(next(numbers)),
                f"{longest:.0f} ms",
                f"{peak} MB",
            ]
        ],
    )
    print(run(*source.blockdb, "compare", source.url, "--name", "blockdb"))
    if longest > WAIT_MS_MAX or peak > MEMORY_MB_MAX:
        raise SystemExit(f"the limits are {WAIT_MS_MAX} ms and {MEMORY_MB_MAX} MB")


def trigger(source: Source, seconds: int) -> None:
    def measure() -> float:
        sql(source.url, "CHECKPOINT")
        return source.pgbench(seconds) / seconds

    rates = {"alone": measure()}
    with started(*source.follow) as follower:
        source.wait_for_copies(follower)
        rates["`follow`, on the same machine"] = measure()
        source.reach("blockdb", source.end(), follower)
    wait(lambda: sql(source.url, ACTIVE) == "0")
    run(*source.blockdb, "follow", source.url, "--name", "blockdb", "--remove")
    sql(source.url, AUDIT)
    for name in TABLES.split(","):
        events = f"AFTER INSERT OR UPDATE OR DELETE ON {name} FOR EACH ROW"
        sql(source.url, f"CREATE TRIGGER audit {events} EXECUTE FUNCTION audit()")
    rates["audit trigger"] = measure()
    table(
        ["`pgbench`", "transactions/s", "share"],
        [
            [name, f"{rate:,.0f}", f"{rate / rates['alone']:.0%}"]
            for name, rate in rates.items()
        ],
    )


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures the cost of blockdb follow.")
    parser.add_argument("part", choices=["copy", "trigger"])
    parser.add_argument(
        "--scale", type=int, help="of pgbench: 100,000 accounts each (100, or 5)"
    )
    parser.add_argument(
        "--seconds", type=int, default=60, help="of each run of trigger"
    )
    options = parser.parse_args()
    scale = options.scale or (100 if options.part == "copy" else 5)
    # The server must also end if this program is asked to end.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        folder.chmod(0o755)
        with postgres(folder / "source", scale, "dtgvp") as url:
            source = Source(url, folder / "history")
            if options.part == "copy":
                copy(source, scale * 100_000, folder)
            else:
                trigger(source, options.seconds)


if __name__ == "__main__":
    main()
