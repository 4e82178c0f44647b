"""Compares what root in a strict zone can read, write and run with `dsictl policy exposure` and `can`, and with the user nobody.

usage: try-files.py SCID EXPOSURE.json
"""

import json
import os
import shutil
import stat
import subprocess
import sys
from pathlib import Path
from typing import Any

SYSTEM = ("/etc", "/opt", "/usr", "/run/systemd/resolve", "/run/systemd/userdb", "/var/cache/fontconfig")
# No zone reads DSI's own files, whatever their mode.
OWN = "/etc/dsi"
LISTABLE = ("/", "/tmp", "/var/tmp")
# The kernel's files, and the places where only the module knows the creators of files.
SKIPPED = ("/dev", "/proc", "/sys", "/tmp", "/var/tmp")


def is_within(path: str, directory: str) -> bool:
    return path == directory or path.startswith(directory + "/")


def all_files(skipped: list[str]) -> list[str]:
    found, pending = [], ["/"]
    while pending:
        for entry in os.scandir(pending.pop()):
            if entry.path not in skipped and (entry.is_dir(follow_symlinks=False) or entry.is_file(follow_symlinks=False)):
                found.append(entry.path)
                pending += [entry.path] if entry.is_dir(follow_symlinks=False) else []
    return found


def readable(paths: list[str]) -> dict[str, bool]:
    """Whether each file opens. One that is gone has no entry."""
    results = {}
    for path in paths:
        try:
            os.close(os.open(path, os.O_RDONLY))
            results[path] = True
        except PermissionError:
            results[path] = False
        except FileNotFoundError:
            pass
    return results


def runs_dropped(directory: str) -> bool:
    program = shutil.copy("/usr/bin/true", f"{directory}/dropped")
    try:
        return subprocess.call([program]) == 0
    except PermissionError:
        return False
    finally:
        os.remove(program)


def in_child(prefix: list[str], job: str, paths: list[str]) -> dict[str, bool]:
    command = [*prefix, sys.executable, "-I", __file__, job]
    results: dict[str, bool] = json.loads(subprocess.check_output(command, input=json.dumps(paths).encode()))
    return results


def can(zone: str, permission: str, path: str) -> bool:
    answer = subprocess.run(["dsictl", "policy", "can", zone, permission, path], stdout=subprocess.DEVNULL, check=False)
    if answer.returncode > 1:
        answer.check_returncode()
    return answer.returncode == 0


def sample(results: dict[str, bool]) -> list[str]:
    """One path for each result in each top directory, because `can` answers only one question at a time."""
    return list({(path.split("/")[1], result): path for path, result in sorted(results.items()) if path.count("/") > 1}.values())


def compare(zone: str, exposure: dict[str, Any]) -> list[str]:
    places = {place["path"]: place for place in exposure["places"]}

    def listed(path: str, right: str) -> bool:
        while path and path not in places:
            path = path.rpartition("/")[0]
        return bool(path and places[path][right])

    in_zone = ["dsictl", "run", "--scid", zone, "--"]
    paths = all_files([*SKIPPED, *(it["path"] for it in exposure["not_examined"])])
    by_zone = in_child(in_zone, "read", paths)
    system = [path for path in paths if path in LISTABLE or any(is_within(path, it) for it in SYSTEM)]
    system = [path for path in system if not is_within(path, OWN)]
    public = in_child(["setpriv", "--reuid", "65534", "--regid", "65534", "--clear-groups"], "read", system)
    wrong = [f"read {path}: {result}" for path, result in by_zone.items() if result != (listed(path, "read") or public.get(path, False))]
    written = [path for path in paths if listed(path, "write") and Path(path).exists() and stat.S_ISDIR(os.lstat(path).st_mode)]
    dropped = in_child(in_zone, "drop", [*written, "/tmp", "/var/tmp", "/dev/shm"])
    wrong += [f"execute in {path}: {result}" for path, result in dropped.items() if result != listed(path, "execute")]
    wrong += [f"can read {path}" for path in sample(by_zone) if can(zone, "read", path) != by_zone[path]]
    wrong += [f"can execute in {path}" for path, result in dropped.items() if can(zone, "execute", f"{path}/dropped") != result]
    if not written or by_zone["/etc/app.env"] or not by_zone["/etc/passwd"]:
        wrong.append("the zone is not strict, or has no path to write")
    print(f"{sum(by_zone.values())} of {len(by_zone)} files read, {sum(dropped.values())} of {len(dropped)} dropped programs run")
    return wrong


def main() -> None:
    if sys.argv[1] == "read":
        json.dump(readable(json.load(sys.stdin)), sys.stdout)
    elif sys.argv[1] == "drop":
        json.dump({it: runs_dropped(it) for it in json.load(sys.stdin)}, sys.stdout)
    else:
        wrong = compare(sys.argv[1], json.loads(Path(sys.argv[2]).read_text()))
        print(*wrong[:40], f"{len(wrong)} differences", sep="\n")
        sys.exit(bool(wrong))


main()
