"""Make a copy of the program that runs seeds in about half of the time: its core is translated to C.

    uv run --with setuptools python -m scripts.compile_core FOLDER

Clones the newest commit into FOLDER, rewrites in a second copy what the translator (mypyc) cannot take, compiles that
for ten minutes, and puts the libraries beside the sources in FOLDER, which stay as they are. Then some seeds run both
ways: the trace hashes must be equal. Use it by `cd FOLDER; PYTHONPATH=$PWD python scripts/campaign.py`; planted bugs,
twins and tests need the interpreted program. Wants git, gcc and the headers of Python.
Exit status: 0 it is made and gives the same, 1 it gives something else, 2 it could not be made.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from concurrent.futures import ThreadPoolExecutor
from importlib.machinery import EXTENSION_SUFFIXES
from pathlib import Path

from scripts.native_forms import find_classes, write_out

ROOT = Path(__file__).resolve().parents[1]
TRANSLATED = (
    *("codec.py", "errors.py", "crypto", "types", "state", "consensus", "lanes", "ordering", "execution", "mempool"),
    *("replica", "sync", "simulation/checkers", "simulation/clients.py", "simulation/clock.py", "simulation/damage.py"),
    *("simulation/crash_points.py", "simulation/network.py", "simulation/node.py", "simulation/observer.py"),
    *("simulation/recorder.py", "simulation/scheduler.py", "simulation/simulator.py", "simulation/store.py"),
    *("simulation/tokens.py", "simulation/trace.py", "simulation/workload.py", "simulation/reference"),
    "simulation/byzantine/conspiracy.py",
)
"""Files and folders below `sequencer`: where the time goes."""
LEFT_OUT = ("types/verdict.py", "types/parameters.py")
"""Their classes ask for their own fields, which a translated class does not know."""
OPTIONS = ("--config-file", os.devnull, "--ignore-missing-imports", "--explicit-package-bases", "--namespace-packages")
UNCHECKED = ("misc", "attr-defined", "arg-type", "assignment", "union-attr")
"""What mypy says of the rewritten copy, which has lost its comments; the sources themselves are checked strictly."""
COMPILER = (
    *("gcc", "-O2", "-w", "-DNDEBUG", "-fwrapv", "-fPIC", "-fvisibility=hidden", "-fno-plt"),
    f"-I{sysconfig.get_path('include')}",
)
SECONDS_MAX = 3_600
"""After this the compiler is taken to hang."""
TRAINING_SEEDS = "0:20"
"""What runs between two compilations, so that the second knows which paths are taken."""
COMPARED_SEEDS = "20:36"
"""What both copies run in the end."""

CACHED = re.compile(r"    @cached_property\n    def (\w+)\(self\) -> (.+):\n")
CACHED_INSTEAD = r"""    _kept_\1: \2 | None = field(default=None, init=False, repr=False, compare=False)

    @property
    def \1(self) -> \2:
        kept = self._kept_\1
        if kept is None:
            kept = self._make_\1()
            self._kept_\1 = kept
        return kept

    def _make_\1(self) -> \2:
"""
"""A translated object has no `__dict__` to keep a computed value in."""
SUBCLASSED = r"from mypy_extensions import mypyc_attr\n\n@mypyc_attr(allow_interpreted_subclasses=True)\n\1"
PICKLED = r"from mypy_extensions import mypyc_attr\n\n@mypyc_attr(native_class=False)\n\1"
EDITS = (
    ("types/item.py", r'vars\(signed\)\["item_bytes"\] = item', "signed._kept_item_bytes = item"),
    ("execution/executor.py", r"cls\.__new__\(cls\)", "cls(genesis, runs)"),
    ("execution/machines/*.py", r"(?m)^OPERATIONS = ", "from typing import Any\n\nOPERATIONS: Any = "),
    ("lanes/fork_watch.py", r"self\._signed\b", "self._seen"),  # C has a keyword `__signed`
    ("replica/executor_duties.py", r"self\._signed\b", "self._told"),
    ("simulation/checkers/votes.py", r"self\._signed\b", "self._seen"),
    ("simulation/checkers/knowledge.py", "class DecisionMonitor:", "class DecisionMonitor(Observer):"),
    ("simulation/checkers/availability.py", r"\(DecisionMonitor, Observer\)", "(DecisionMonitor)"),  # one base only
    ("simulation/checkers/ledger.py", r"(@dataclass\(.*\)\nclass Violation)", PICKLED),
    ("simulation/simulator.py", r"(@dataclass\(.*\)\nclass SeedResult)", PICKLED),
    ("simulation/node.py", r"(class SimulatedNode)", SUBCLASSED),
    ("simulation/observer.py", r"(class Observer:)", SUBCLASSED),
)
"""Files below `sequencer`, what is looked for, and what stands there instead. No behaviour changes."""


def main() -> int:
    """Make the copy and compare."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("folder", type=Path, help="where the copy is to be; must not exist")
    folder = parser.parse_args().folder.resolve()
    try:
        _run("git", "clone", "--quiet", str(ROOT), str(folder))
        with tempfile.TemporaryDirectory() as temporary:
            copy = Path(temporary) / "copy"
            _run("git", "clone", "--quiet", str(ROOT), str(copy))
            rewrite(copy / "sequencer")
            _run(sys.executable, "-c", "from scripts.compile_core import build; build()", cwd=copy)
            put_libraries(copy, folder)
        interpreted, translated = (_simulate(COMPARED_SEEDS, place) for place in (ROOT, folder))
    except (OSError, ValueError, subprocess.SubprocessError) as error:
        print(f"cannot run: {error}", file=sys.stderr)
        return 2
    for name, result in (("interpreted", interpreted), ("translated", translated)):
        print(f"{name:<12}{result['trace_hash']}  {result['seeds_per_minute']} seeds per CPU minute")
    return 0 if interpreted["trace_hash"] == translated["trace_hash"] else 1


def _simulate(seeds: str, folder: Path) -> dict[str, object]:
    """Return what the program in `folder` makes of the seeds; in one process, for workers write no profile."""
    command = ("-m", "sequencer", "simulate", "--seeds", seeds, "--byzantine", "1", "--workers", "1", "--json")
    return dict(json.loads(_run(sys.executable, *command, cwd=folder).splitlines()[-1]))


def rewrite(folder: Path) -> None:
    """Change the sources below `folder`; raises `ValueError` if something that is to be changed is not there."""
    for path in find_sources(folder):
        text = path.read_text(encoding="utf-8")
        text = CACHED.sub(CACHED_INSTEAD, text)
        text = text.replace("from functools import cached_property\n", "from dataclasses import field\n")
        path.write_text(_inline_codes(text), encoding="utf-8")
    for pattern, old, new in EDITS:
        texts = {path: path.read_text(encoding="utf-8") for path in sorted(folder.glob(pattern))}
        changed = {path: re.sub(old, new, text) for path, text in texts.items() if re.search(old, text)}
        if not changed:
            raise ValueError(f"sequencer/{pattern} has no {old} any more: EDITS must be brought up to date")
        for path, text in changed.items():
            path.write_text(text, encoding="utf-8")
    classes = find_classes(path.read_text(encoding="utf-8") for path in folder.rglob("*.py"))
    for path in find_sources(folder):
        path.write_text(write_out(path.read_text(encoding="utf-8"), classes), encoding="utf-8")


def _inline_codes(text: str) -> str:
    """Write numbers for the `CODE` of classes: a translated dataclass would take it for a field."""
    codes = dict(re.findall(r"\nclass (\w+):\n(?:(?!class ).*\n)*?    CODE = (\d+)\n", text))
    text = re.sub(r"    CODE = \d+\n", "", text)
    return re.sub(r"\b(\w+)\.CODE\b", lambda found: codes[found[1]], text) if codes else text


def find_sources(folder: Path) -> list[Path]:
    """Return the files below `folder` that are translated."""
    found: list[Path] = []
    for name in TRANSLATED:
        place = folder / name
        found += [place] if place.is_file() else sorted(place.rglob("*.py"))
    left_out = {folder / name for name in LEFT_OUT}
    return [path for path in found if path.name != "__init__.py" and path not in left_out]


def build() -> None:
    """Translate and compile the sources in the current folder, in place; called in the rewritten copy."""
    from mypyc.build import mypycify

    options = [*OPTIONS, *(f"--disable-error-code={code}" for code in UNCHECKED)]
    core, *modules = mypycify([*options, *map(str, find_sources(Path("sequencer")))], multi_file=True)
    for module in modules:  # each only loads its part of the core
        _link(module.name, *module.sources)
    includes = [f"-I{folder}" for folder in core.include_dirs]
    _compile(core.name, core.sources, "-fprofile-generate", *includes)
    _simulate(TRAINING_SEEDS, ROOT)
    _compile(core.name, core.sources, "-fprofile-use", *includes)


def _compile(module: str, sources: list[str], *flags: str) -> None:
    """Make one library of many sources, on all cores."""
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        list(pool.map(lambda source: _run(*COMPILER, *flags, "-c", source, "-o", f"{source}.o"), sources))
    _link(module, *flags, *(f"{source}.o" for source in sources))


def _link(module: str, *arguments: str) -> None:
    _run(*COMPILER, "-shared", *arguments, "-o", module.replace(".", "/") + EXTENSION_SUFFIXES[0])


def put_libraries(copy: Path, folder: Path) -> None:
    """Put what was compiled beside the sources of `folder`, for git to ignore."""
    for library in copy.rglob("*.so"):
        place = library.relative_to(copy)
        if place.parts[0] != "build":
            shutil.copyfile(library, folder / place)
    with (folder / ".git" / "info" / "exclude").open("a", encoding="utf-8") as out:
        out.write("*.so\n")


def _run(*command: str, cwd: Path = ROOT) -> str:
    """Return what the command prints on stdout; its modules are those of `cwd`."""
    environment = {**os.environ, "PYTHONPATH": str(cwd), "MYPYPATH": str(cwd)}
    done = subprocess.run(command, cwd=cwd, env=environment, stdout=subprocess.PIPE, text=True, timeout=SECONDS_MAX)
    done.check_returncode()
    return done.stdout


if __name__ == "__main__":
    sys.exit(main())
