#!/usr/bin/python3 -B
# SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
"""Measures the processor time and peak memory of dsictl's commands, at the usual size of input and at multiples of it.

Prints a table, and writes it as JSON. Fails if a command fails, prints an implausible result or exceeds a limit, or if
dsictl has a command that rows.py neither times nor exempts. docs/internals/command-times.md has the method.
"""

import argparse
import json
import mmap
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, dataclass
from http.client import HTTPConnection
from itertools import pairwise
from pathlib import Path
from typing import IO
from urllib.parse import quote, urlsplit

import cluster
from inputs import Size
from rows import EXEMPT, OFFLINE, ROWS, Row

REPOSITORY = Path(__file__).resolve().parents[3]
# The goals: the seconds at the usual size, and the growth for ten times the input.
MAX_SECONDS = 0.3
MAX_GROWTH = 12
MAX_BYTES = 4 << 30
# A run that is shorter than this many seconds is repeated, and the fastest of three counts.
SHORT = 0.3
# The browser contacts nothing but the page.
CHROMIUM = [
    "env", "DBUS_SESSION_BUS_ADDRESS=disabled:", "DBUS_SYSTEM_BUS_ADDRESS=disabled:",
    "chromium", "--headless", "--no-sandbox", "--no-zygote", "--single-process", "--disable-gpu", "--disable-dev-shm-usage",
    "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync", "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", "--user-data-dir=chromium", "--window-size=1600,1000",
    "--virtual-time-budget=5000", "--dump-dom",
]


@dataclass(order=True)
class Cost:
    seconds: float = 0
    mib: float = 0


def name_of(row: Row) -> str:
    name = re.sub(r" --(root empty|unsigned .*|node-dir .*|signer-key .*|no-wait|force|reason test)|@", "", row.command)
    return f"{name} (Chromium)" if "browser" in row.queries else name


def unlisted() -> list[str]:
    """The commands of the generated reference that are neither timed nor exempt."""
    names = re.findall(r"^### dsictl (.+)", (REPOSITORY / "docs/reference/dsictl.md").read_text(), re.MULTILINE)
    known = [row.command for row in ROWS] + [name.strip() for listed in EXEMPT.values() for name in listed.split(",")]
    return [name for name in names if not any(f"{command} ".startswith(f"{name} ") for command in known)]


def arguments_of(command: str, size: Size) -> list[str]:
    arguments = ["dsictl"]
    for word in command.split():
        if word.startswith("@"):
            arguments.append(size.file(word[1:]).name)
        elif "*" in word:
            arguments += [path.name for path in size.directory.glob(word)]
        elif not word.startswith(("<", ">")):
            arguments.append(word)
    return arguments


@contextmanager
def measured(
    command: list[str], size: Size, limit: int, cost: Cost, stdin: IO[bytes] | int, stdout: IO[bytes] | int
) -> Iterator["subprocess.Popen[bytes]"]:
    """Starts a command, and waits for it at the end. A child of Python would count Python's memory, so `time` starts it."""
    limits = ["timeout", "--foreground", str(10 * limit + 60), "prlimit", f"--cpu={limit}", f"--data={MAX_BYTES}", "--core=0"]
    command = ["time", "--quiet", "--format=%M", "--output=memory", *limits, *command]
    process = subprocess.Popen(command, cwd=size.directory, stdin=stdin, stdout=stdout, stderr=subprocess.STDOUT, process_group=0)
    try:
        yield process
        _, status, usage = os.wait4(process.pid, 0)
    except BaseException:
        os.killpg(process.pid, signal.SIGKILL)
        raise
    process.returncode = os.waitstatus_to_exitcode(status)
    cost.seconds = round(usage.ru_utime + usage.ru_stime, 4)
    cost.mib = round(int((size.directory / "memory").read_text()) / 1024, 1)
    if process.returncode == 128 + signal.SIGKILL:
        raise RuntimeError(f"killed; the limit is {limit} s of processor time")


def execute(command: list[str], size: Size, limit: int, stdin: IO[bytes] | int, output: IO[bytes]) -> tuple[Cost, int]:
    cost = Cost()
    with measured(command, size, limit, cost, stdin, output) as process:
        pass
    return cost, process.returncode


def ask(url: str, queries: tuple[object, ...], output: IO[bytes]) -> None:
    """Sends queries as the page does."""
    parts = urlsplit(url)
    connection = HTTPConnection(parts.netloc)

    def get(path: str, secret: str) -> bytes:
        connection.request("GET", path, headers={"Authorization": f"Bearer {secret}"})
        response = connection.getresponse()
        body = response.read()
        if response.status != 200 or re.search(rb'"problems":\[{', body):
            raise RuntimeError(f"{path}: {body[-300:].decode()}")
        return body

    secret = json.loads(get("/api/session", parts.fragment.removeprefix("token=")))["secret"]
    output.writelines(get(f"/api/query/{quote(json.dumps(query))}", secret) for query in queries)


def browse(row: Row, size: Size, limit: int, output: IO[bytes]) -> tuple[Cost, int]:
    cost, of_browser = Cost(), None
    with measured(arguments_of(row.command, size), size, limit, cost, subprocess.DEVNULL, subprocess.PIPE) as page:
        assert page.stdout
        url = page.stdout.readline().decode().strip()
        if not url.startswith("http://127.0.0.1:"):
            raise RuntimeError(url)
        if "browser" in row.queries:
            of_browser = execute([*CHROMIUM, url], size, limit, subprocess.DEVNULL, output)
        else:
            ask(url, row.queries, output)
        os.killpg(page.pid, signal.SIGINT)
    return of_browser or (cost, 0)


def run_once(row: Row, size: Size, limit: int) -> Cost:
    source = re.search(r"<@(\S+)", row.command)
    with (size.directory / "output").open("w+b") as output, open(size.file(source[1]) if source else os.devnull, "rb") as stdin:
        if row.queries:
            cost, code = browse(row, size, limit, output)
        else:
            cost, code = execute(arguments_of(row.command, size), size, limit, stdin, output)
        output.write(b"\n")
        output.flush()
        with mmap.mmap(output.fileno(), 0) as text:
            found = sum(1 for _ in re.finditer(row.expected.encode(), text))
            end = " ".join(text[-300:].decode(errors="replace").split())
    if code != row.code:
        raise RuntimeError(f"exit code {code}: {end}")
    if found < row.count(size):
        raise RuntimeError(f"{row.expected!r} matches {found} times, and not {row.count(size)}: {end}")
    return cost


def run(row: Row, size: Size, limit: int) -> Cost:
    for command in row.before:
        target = re.search(r">(\S+)", command)
        with (size.directory / (target[1] if target else "output")).open("wb") as output:
            limited = ["prlimit", f"--cpu={limit}", f"--data={MAX_BYTES}", "--core=0", *arguments_of(command, size)]
            done = subprocess.run(limited, cwd=size.directory, stdout=output, stderr=subprocess.PIPE, check=False)
        if done.returncode not in (0, OFFLINE):
            raise RuntimeError(f"{command}: exit code {done.returncode}: {done.stderr[-300:].decode(errors='replace')}")
    cost = run_once(row, size, limit)
    repeats = 0 if row.changes or cost.seconds >= SHORT else 2
    return min([cost, *(run_once(row, size, limit) for _ in range(repeats))])


def growth(costs: dict[int, Cost]) -> Cost:
    """The largest ratios between neighbouring scales, for ten times the input."""
    steps = [(10 * small / large, costs[small], costs[large]) for small, large in pairwise(costs)]
    seconds = max((factor * after.seconds / before.seconds for factor, before, after in steps), default=0)
    mib = max((factor * after.mib / before.mib for factor, before, after in steps), default=0)
    return Cost(round(seconds, 1), round(mib, 1))


def table(results: dict[str, dict[int, Cost]], scales: list[int]) -> Iterator[str]:
    """Markdown, in which a figure that misses a goal is bold."""

    def figure(value: float, digits: int, goal: float) -> str:
        return f"**{value:.{digits}f}**" if value > goal else f"{value:.{digits}f}"

    heads = [f"{unit}, ×{scale}" for unit in ("s", "MiB") for scale in scales]
    yield f"| command | {' | '.join(heads)} | growth of time | of memory |"
    yield "|---|" + "---:|" * (len(heads) + 2)
    for name, costs in results.items():
        seconds = [figure(costs[s].seconds, 2, MAX_SECONDS if s == 1 else float("inf")) if s in costs else "" for s in scales]
        mib = [f"{costs[s].mib:.0f}" if s in costs else "" for s in scales]
        ratios = [figure(ratio, 1, MAX_GROWTH) if ratio else "" for ratio in asdict(growth(costs)).values()]
        yield f"| `{name}` | {' | '.join(seconds + mib + ratios)} |"


def main() -> int:
    release = Path(os.environ.get("CARGO_TARGET_DIR", REPOSITORY / "target")) / "release"
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--programs", type=Path, default=release, help="directory of dsictl, ssd and examples/dsi-fill-store")
    parser.add_argument("--rows", default="", help="only the rows whose names match this regular expression")
    parser.add_argument("--scales", default="1,10,100", help="multiples of the usual size (default: %(default)s)")
    parser.add_argument("--limit", type=int, default=120, help="seconds of processor time for one run (default: %(default)s)")
    parser.add_argument("--out", type=Path, default=REPOSITORY / "target/bench/commands.json", help="the JSON file")
    parser.add_argument("--keep", type=Path, help="leave the inputs in this new directory")
    options = parser.parse_args()
    if missing := unlisted():
        sys.exit(f"error: add these commands to ROWS or EXEMPT in scripts/bench/commands/rows.py: {', '.join(missing)}")
    programs = options.programs.resolve()
    if not (programs / "dsictl").exists():
        sys.exit(f"error: {programs} has no dsictl; run `make bench-commands`, or give --programs")
    os.environ.update(PATH=f"{programs}:{programs}/examples:{os.environ['PATH']}", DSI_PROFILE="admin")

    scales = sorted(map(int, options.scales.split(",")))
    rows = {name_of(row): row for row in ROWS if re.search(options.rows, name_of(row))}
    results: dict[str, dict[int, Cost]] = {name: {} for name in rows}
    failures: dict[str, str] = {}
    for scale in scales:
        with ExitStack() as stack:
            size = Size(scale, Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="dsi-bench-"))))
            if options.keep:
                stack.callback(shutil.copytree, size.directory, options.keep / str(scale), symlinks=True)
            (size.directory / "empty").mkdir()
            has_server = False
            for name, row in rows.items():
                if name in failures or scale > row.max_scale:
                    continue
                if row.server and not has_server:
                    stack.enter_context(cluster.running(size))
                    has_server = True
                try:
                    results[name][scale] = run(row, size, options.limit)
                except (RuntimeError, OSError) as error:
                    failures[name] = f"×{scale}: {error}"
                print(f"{name}, ×{scale}: {failures.get(name) or results[name][scale]}", file=sys.stderr)

    report = [
        {"row": name, "scales": {s: asdict(c) for s, c in costs.items()}, "growth": asdict(growth(costs)), "failure": failures.get(name)}
        for name, costs in results.items()
    ]
    options.out.parent.mkdir(parents=True, exist_ok=True)
    options.out.write_text(json.dumps(report, indent=1) + "\n")
    print(*table(results, scales), sep="\n")
    for name, failure in failures.items():
        print(f"error: {name}, {failure}", file=sys.stderr)
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
