#!/usr/bin/env python3
"""Ferrolite beside PostgreSQL on an application's work: reads, pauses, transactions, inserts and imports.

    postgres.py --server target/release/ferrolite [--postgres BIN_DIR] [--only ROWS] [--json FILE]

Needs rustc, curl, PostgreSQL 14 or newer, `pip install "psycopg[binary]" Django` for the group python, and root for the rows beyond memory.
Data goes to $TMPDIR. docs/benchmarks.md has the method, and publish.py writes the figures of several runs into docs/performance.md.
The TPC-C rows follow the public specification, but are no audited run.
"""
import argparse
import concurrent.futures
import contextlib
import fnmatch
import functools
import importlib.util
import json
import os
import shlex
import signal
import subprocess
import sys
import tempfile
import time

import pgserver
import rig
from rig import Failed
from versus import report
from versus.cases import SUMS, Case, cases
from versus.data import DUMP_ROWS, EMPTY, ORDER_ROWS, Data, write_dump, write_orders
from versus.servers import Contender, Ferrolite, Postgres

WARM_UP_S = 0.4
# The warm-up also outlasts a transaction of so many statements.
WARM_UP_PAUSES = 100
# Python's drivers prepare their statements, and the interpreter its code, as they go.
WARM_UP_PYTHON_S = 2
HERE = os.path.dirname(os.path.abspath(__file__))
IDLE_CORES = 0.15
BEGAN = time.monotonic()


def progress(text: str) -> None:
    print(f"{time.monotonic() - BEGAN:4.0f} s  {text}", file=sys.stderr, flush=True)


def generator_command(options: argparse.Namespace, contender: Contender, case: Case) -> list[str]:
    is_postgres = isinstance(contender, Postgres)
    warm_up_s = max(WARM_UP_S * min(case.stretch, 2), WARM_UP_PAUSES * case.pause_ms / 1e3, WARM_UP_PYTHON_S * case.is_python)
    arguments = {"protocol": "postgres" if is_postgres else "hrana" if case.begin or case.is_hrana else "http", "port": contender.port,
                 "workload": case.workload, "clients": case.clients, "pause_us": round(case.pause_ms * 1e3), "beside": ",".join(case.beside),
                 "interval_us": round(case.interval_ms * 1e3), "begin": case.begin and ("BEGIN" if is_postgres else case.begin),
                 "large_rows": case.data.large_rows, "warm_us": round(warm_up_s * 1e6), "quiet_us": round(case.quiet_s * 1e6),
                 "measure_us": round(options.seconds * case.stretch * 1e6)}
    program = [sys.executable, os.path.join(HERE, "apps", "main.py")] if case.is_python else [options.generator]
    return [*program, *(f"{name}={value}" for name, value in arguments.items() if value)]


def import_turn(contender: Contender, case: Case) -> report.Figures:
    is_dump = case.data is EMPTY
    rows = DUMP_ROWS if is_dump else ORDER_ROWS
    with tempfile.NamedTemporaryFile(suffix=".sql" if is_dump else ".csv") as file:
        if is_dump:
            write_dump(file.name, case.workload)
        else:
            write_orders(file.name)
        # PostgreSQL's client runs as another user.
        os.chmod(file.name, 0o644)
        os.fsync(file.fileno())
        written_before, cpu_before, start = contender.written_bytes(), contender.cpu_seconds(), time.monotonic()
        if is_dump:
            contender.import_dump(file.name)
        else:
            contender.import_file(case.workload, file.name)
        seconds, cpu, written = time.monotonic() - start, contender.cpu_seconds() - cpu_before, contender.written_bytes() - written_before
    if (stored := contender.number(f"SELECT count(*) FROM {case.workload}")) != rows:
        raise Failed(f"{contender.name}: {stored} of {rows} rows were imported")
    if is_dump and (indexes := contender.indexes()) != 2:
        raise Failed(f"{contender.name}: {indexes} of the dump's two indexes were created")
    return {"rate": rows / seconds, "cpu_us": cpu / rows * 1e6, "memory_mb": contender.pss_bytes() / 1e6, "written_mb": is_dump * written / 1e6}


def turn(options: argparse.Namespace, contender: Contender, case: Case) -> report.Figures:
    """Runs a case, and checks that each member has what was acknowledged."""
    workloads = [case.workload, *(load.split(":")[0] for load in case.beside)]
    total = next((SUMS[name] for name in workloads if name in SUMS), None)
    contender.lead()
    before = contender.number(total) if total else 0
    # Linux may share out CPU time by session. PostgreSQL has its own, so the generator must not be in Ferrolite's.
    with subprocess.Popen(generator_command(options, contender, case), stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True) as generator:
        assert generator.stdout
        try:
            # Its first two lines mark the start and the end.
            (_, start, cpu_before), (_, end, cpu_after) = ((generator.stdout.readline(), time.monotonic(), contender.cpu_seconds()) for _ in range(2))
            line, memory = generator.stdout.readline(), contender.pss_bytes()
        finally:
            os.killpg(generator.pid, signal.SIGKILL)
    if not line:
        raise Failed(f"{contender.name}: {case.name} has failed")
    main, *beside = json.loads(line)
    if total:
        if (grown := contender.number(total) - before) != (added := sum(each["added"] for each in (main, *beside))):
            raise Failed(f"{contender.name}: {total} has grown by {grown}, but {added} was acknowledged")
        if case.nodes > 1:
            contender.wait_for(total, before + added, "acknowledged writes")
    if any(group.kills() for group in contender.groups):
        raise Failed(f"{contender.name} ran out of memory: raise --memory")
    seconds, completed = options.seconds * case.stretch, max(main["completed"], 1)
    # What a server does in the quiet times counts too.
    cpu = (cpu_after - cpu_before) * (1 if case.quiet_s else seconds / (end - start))
    return {"rate": main["completed"] / seconds, "p99_ms": main["p99_ms"], "cpu_us": cpu / completed * 1e6, "memory_mb": memory / 1e6,
            "retries": main["retries"] / completed, "writes_beside": sum(each["added"] and each["completed"] for each in beside) / seconds,
            "longest_ms": main["longest_ms"], "longest_beside_ms": beside[0]["longest_ms"] if beside else 0}


def settle(contenders: list[Contender]) -> None:
    """Waits until no server has work left that would slow another."""
    def is_idle() -> bool:
        before = sum(contender.cpu_seconds() for contender in contenders)
        time.sleep(0.1)
        return sum(contender.cpu_seconds() for contender in contenders) - before <= IDLE_CORES * 0.1

    rig.wait("the servers are idle without a load", is_idle, 120)
    rig.output("sync", "--file-system", tempfile.gettempdir())


def delayed(stack: contextlib.ExitStack, generator: str, round_trip_ms: int, port: int) -> int:
    """Returns a port that leads to `port`, with a delay in both directions."""
    listen = rig.free_port()
    command = [generator, f"listen={listen}", f"port={port}", f"delay_us={round_trip_ms * 500}"]
    relay = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
    stack.callback(relay.kill)
    if not relay.stdout or not relay.stdout.readline():
        raise Failed("the relay did not start")
    return listen


def check(contender: Contender, data: Data) -> None:
    for name, sql in data.conditions.items():
        if rows := contender.number(sql):
            raise Failed(f"{contender.name}: {rows} rows break {name}")
    if data.lost_updates and (lost := contender.number(data.lost_updates)):
        if not isinstance(contender, Postgres):
            raise Failed(f"{contender.name} has lost {lost} updates")
        progress(f"{contender.name} has lost {lost} updates")


def measure(options: argparse.Namespace, contenders: list[Contender], chosen: list[Case], rows: list[report.Row]) -> None:
    """Runs the cases of one data set on new clusters."""
    data, members, round_trip_ms = chosen[0].data, chosen[0].nodes, chosen[0].round_trip_ms
    with contextlib.ExitStack() as stack, concurrent.futures.ThreadPoolExecutor() as pool:
        for contender in contenders:
            contender.cache_mib = data.cache_mib or options.cache
            contender.groups = [rig.MemoryGroup(stack, data.memory_mib << 20) for _ in range(members) if data.memory_mib]
        route = functools.partial(delayed, stack, options.generator, round_trip_ms) if round_trip_ms else None
        progress(f"{data.name}, {members} node(s)")
        list(pool.map(lambda contender: contender.start(stack, contender.prepare(options.data, data), members, route), contenders))
        for contender in contenders:
            for member, group in enumerate(contender.groups):
                contender.restart(member, group)
        if options.hold:
            for contender in contenders:
                print(f"{contender.name}, process {contender.parents()[0]}:", flush=True)
                print(*(shlex.join(generator_command(options, contender, case)) + " </dev/null" for case in chosen), sep="\n", flush=True)
            signal.pause()
        # Cases with the same load share a turn: those that show another figure, or differ only for Ferrolite.
        results: dict[tuple[str, ...], report.Figures] = {}
        for case in chosen:
            figures = {}
            for contender in contenders[::-1] if options.reverse else contenders:
                if (key := tuple(generator_command(options, contender, case))) not in results:
                    if case is chosen[0]:
                        for sql in data.warm_up:
                            contender.number(sql)
                    settle(contenders)
                    results[key] = import_turn(contender, case) if case.group == "imports" else turn(options, contender, case)
                figures[contender.name] = results[key]
            rows.append({"name": case.name, "group": case.group, "title": case.title, "figure": case.figure, "figures": figures})
            progress(f"{case.name}: " + "; ".join(f"{name} {report.summary(each)}" for name, each in figures.items()))
        list(pool.map(lambda contender: check(contender, data), contenders))


def arguments() -> argparse.Namespace:
    parser = rig.arguments(__doc__)
    pgserver.add_argument(parser)
    parser.add_argument("--baseline", type=rig.program, metavar="BIN", help="another build of Ferrolite to compare with")
    parser.add_argument("--no-postgres", action="store_true", help="leave PostgreSQL out")
    parser.add_argument("--reverse", action="store_true", help="measure Ferrolite last in each row, instead of first")
    parser.add_argument("--only", default=",".join(report.PUBLISHED), metavar="ROWS",
                        help="groups (default: %(default)s; also: more), rows or patterns of rows: " + " ".join(case.name for case in cases(0, 0, 0)))
    parser.add_argument("--nodes", type=rig.some_of(["1", "3"]), default=["1", "3"], metavar="1,3", help="only the rows with so many")
    parser.add_argument("--seconds", type=float, default=3, help="for a row; some take a multiple of it")
    parser.add_argument("--json", metavar="FILE", help="write the figures there too")
    parser.add_argument("--data", type=os.path.abspath, metavar="DIR", help="keep the loaded data there, and use it again")
    parser.add_argument("--hold", action="store_true", help="start the servers, print the generator's commands, and wait for Ctrl-C")
    parser.add_argument("--generator", type=rig.program, metavar="BIN", help="a build of load/main.rs (default: build it)")
    parser.add_argument("--pause", type=float, default=2, metavar="MS", help="before each statement of a transaction")
    parser.add_argument("--cache", type=rig.positive, default=2048, metavar="MIB", help="Ferrolite's -memory-budget and PostgreSQL's shared_buffers")
    parser.add_argument("--memory", type=rig.positive, default=128, metavar="MIB", help="for each server of the rows beyond memory, with its page cache")
    parser.add_argument("--times", type=rig.positive, default=5, help="how much larger than that their data is")
    parser.add_argument("--flags", type=shlex.split, default=[], help="for Ferrolite, as --flags='-busy-poll 0'")
    parser.add_argument("--settings", type=shlex.split, default=[], help="for PostgreSQL, as --settings='work_mem=8MB'")
    return parser.parse_args()


def main() -> None:
    options = arguments()
    every, chosen = cases(options.memory, options.times, options.pause), set()
    for pattern in options.only.split(","):
        if not (names := {case.name for case in every if pattern == case.group or fnmatch.fnmatch(case.name, pattern)}):
            raise Failed(f"no row matches {pattern!r}: see --help")
        chosen |= names
    by_data: dict[tuple[str, int, int, int], list[Case]] = {}
    for case in every:
        if case.name in chosen and str(case.nodes) in options.nodes:
            by_data.setdefault((case.data.name, case.data.cache_mib, case.nodes, case.round_trip_ms), []).append(case)
            if case.data.memory_mib:
                rig.need_root("for the rows beyond memory; choose others with --only")
    if any(case.is_python for some in by_data.values() for case in some) and not all(map(importlib.util.find_spec, ("psycopg", "django"))):
        raise Failed('the group python needs: pip install "psycopg[binary]" Django')
    rig.need_disk()
    contenders: list[Contender] = [Ferrolite(name, program, options.cache, options.flags)
                                   for name, program in {"Ferrolite": options.server, "baseline": options.baseline}.items() if program]
    run: report.Run = {"postgres": "", "cores": len(os.sched_getaffinity(0)), "rows": []}
    if not options.no_postgres:
        run["postgres"] = pgserver.version(options.postgres)
        contenders.append(Postgres("PostgreSQL", options.postgres, options.cache, options.settings))
    with tempfile.TemporaryDirectory() as folder:
        options.data = options.data or folder
        os.makedirs(options.data, exist_ok=True)
        # PostgreSQL runs as another user.
        os.chmod(folder, 0o711)
        if not options.generator and not all(case.is_python for some in by_data.values() for case in some):
            rig.need("rustc", "rustc")
            options.generator = os.path.join(folder, "load")
            rig.output("rustc", "--edition=2024", "-O", "-o", options.generator, os.path.join(HERE, "load", "main.rs"))
        failed = []
        try:
            for some in by_data.values():
                count = len(run["rows"])
                try:
                    measure(options, contenders, some, run["rows"])
                except Failed as failure:
                    progress(f"failed: {failure}")
                    # Figures count only if their data has passed the checks at the end.
                    del run["rows"][count:]
                    failed += [case.name for case in some]
        finally:
            order = [case.name for case in every]
            run["rows"].sort(key=lambda row: order.index(row["name"]))
            # A failure does not cost the figures before it.
            for other in contenders[1:] if run["rows"] else ():
                print(f"\nBeside {other.name}:\n\n{report.table([run], other.name, report.GROUPS)}")
            if any(row["name"].startswith("tpcc") for row in run["rows"]):
                print("\nThe TPC-C rows are no audited run, and not comparable with published TPC-C results.")
            if options.json:
                with open(options.json, "w") as file:
                    json.dump(run, file, indent=1)
    if failed:
        raise Failed(f"rows are missing; repeat them with --only {','.join(failed)}")


if __name__ == "__main__":
    rig.run(main)
