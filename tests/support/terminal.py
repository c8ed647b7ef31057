"""Run the commands of a guide in bash, as its reader would.

A test names its commands with `@pytest.mark.guide(DOCUMENT, *PARTS)`, which takes the arguments of `list_steps`, and
runs them with the fixture `terminal`. It fails if it leaves one out.
"""

import json
import re
import subprocess
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from itertools import takewhile
from pathlib import Path
from tempfile import mkdtemp
from typing import Any

import psutil

from sequencer.api.discovery import find_devnet
from sequencer.cli.common import DEFAULT_RPC_URL
from sequencer.testing import Devnet, wait_until
from sequencer.testing.devnet.ports import HOST, find_free_addresses
from sequencer.testing.rpc import call_batch, send
from tests.support.devnet import SHORT_RETENTION, STOP_TIMEOUT_SECONDS, prune_first_blocks
from tests.support.guides import Step

WAIT_SECONDS = 120
PORTS_PER_RANGE = 10
SERVERS = {
    ".*sequencer devnet": "Press Ctrl-C to stop.",
    r"(sequencer example |python -m examples\.)wallet": "…Press Ctrl-C to stop.",
    "sequencer node --home": "… is listening: …",
    "sequencer bundle follow": "…",
    "sequencer bridge relay": "anchored epoch …",
    "sequencer prove": "Waiting for steps on …",
    "wasmd start": "…committed state…",
    "anvil": "Listening on …",
    "geth .*--authrpc": "…HTTP server started…auth=true…",
}
"""Patterns for the commands that run until they are stopped, each with the line that shows that it works."""


class Job:
    """A process whose output goes to files in `directory`."""

    def __init__(self, arguments: Sequence[str], directory: Path) -> None:
        self._stdout = directory / "stdout"
        self._stderr = directory / "stderr"
        with self._stdout.open("w") as stdout, self._stderr.open("w") as stderr:
            self.process = subprocess.Popen(arguments, stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr)

    @property
    def output(self) -> str:
        """Both streams so far."""
        return self._stdout.read_text(errors="replace") + self._stderr.read_text(errors="replace")

    @property
    def result(self) -> Any:
        """The result of a command with --json."""
        return json.loads(self._stdout.read_text().splitlines()[-1])

    def __getitem__(self, name: str) -> str:
        """Return a field of the result of a command without --json."""
        match = re.search(rf"(?m)^ *{re.escape(name)}  +(.*)", self.output)
        assert match, f"no field {name!r} in:\n{self.output}"
        return match[1]

    def has_printed(self, *lines: str) -> bool:
        """Return whether the output has all of these lines, in which an ellipsis stands for any text."""
        for line in lines:
            pattern = ".*".join(re.escape(piece) for piece in line.split("…"))
            if not re.search(f"(?m)^{pattern}$", self.output):
                return False
        return True

    def stop(self) -> None:
        """Ask the process to stop, and then kill whatever is left of it and its descendants."""
        if self.process.poll() is not None:
            return
        descendants = psutil.Process(self.process.pid).children(recursive=True)
        self.process.terminate()
        with suppress(subprocess.TimeoutExpired):
            self.process.wait(STOP_TIMEOUT_SECONDS)
        self.process.kill()
        self.process.wait()
        for descendant in descendants:
            with suppress(psutil.NoSuchProcess):
                descendant.kill()


class Terminal:
    """Runs steps in this process's working directory and environment, and keeps their shell variables.

    A plain `uv run` is dropped, because the environment is active. Free ports replace those on the loopback address,
    and a devnet does not sync its files. Any other change to a command is stated in the test.
    """

    def __init__(self, steps: Iterable[Step], scratch: Path) -> None:
        self._steps = list(steps)
        self.pending = list(self._steps)
        self.devnet: dict[str, Any] = {}
        """The ready file of the latest devnet."""
        self._scratch = scratch
        self._variables = ""
        self._ranges: dict[int, int] = {}
        self._running: list[Job] = []

    def follow(self, *parts: str, before: str | None = None) -> Job:
        """Run the pending steps of some parts or of all, up to the part `before`, and return the last job."""
        earlier = takewhile(lambda step: before is None or not step.is_in(before), self.pending)
        steps = [step for step in earlier if not parts or any(map(step.is_in, parts))]
        assert steps, f"no command is pending for {parts}"
        for step in steps:
            job = self._run(step, options="", replace={}, code=0)
        return job

    def run(self, part: str, options: str = "", replace: Mapping[str, object] | None = None, code: int = 0) -> Job:
        """Run the first pending step in a part, or repeat one, and check its exit code and output.

        `options` are appended. `replace` changes pieces of the command or its output, such as placeholders and
        durations. A server stays in the background. The id that a command prints becomes $ID and $BUNDLE.
        """
        steps = [step for step in (*self.pending, *self._steps) if step.is_in(part)]
        assert steps, f"the test's markers select no command for {part!r}"
        return self._run(steps[0], options, replace or {}, code)

    def start_pruned_devnet(self, options: str = "", replace: Mapping[str, object] | None = None) -> Job:
        """Run the guide's devnet, and let it prune its first blocks, as every lasting network has."""
        job = self.run("sequencer devnet", f"{options} {SHORT_RETENTION}", replace)
        prune_first_blocks(Devnet.attach())
        return job

    def enter(self, command: str, host: str = "", code: int = 0) -> Job:
        """Run a command of the test's own, such as one that a guide asks for in prose."""
        is_devnet = "sequencer devnet" in command
        if is_devnet:
            command += " --port 0 --set storage.durability=os"
        print(f"{host}$ {command}", flush=True)
        ready = [line for pattern, line in SERVERS.items() if re.match(pattern, command)]
        names = re.findall(r"(?:^| )(\w+)=", command) if re.match(r"(export )?\w+=", command) else []
        if ready:
            script = f"exec {command}"
        elif names:
            script = f"{command}\ndeclare -p {' '.join(names)}"
        else:
            script = command
        job = Job([*self.get_shell(host), self._variables + script], Path(mkdtemp(dir=self._scratch)))
        self._running.append(job)
        if ready:
            self._wait_for_lines(job, ready)
            if is_devnet:
                self.devnet = find_devnet()
            return job
        job.process.wait()  # The test's own time limit bounds this.
        self._running.remove(job)
        assert job.process.returncode == code, f"{command}\n{job.output}"
        if names:
            self._variables += "".join(re.findall(r"(?m)^declare .*\n", job.output))
        elif job.has_printed("id  …0x…"):
            self._variables += f"ID={job['id']} BUNDLE={job['id']}\n"
        return job

    def get_shell(self, host: str) -> list[str]:
        """Return the command that runs a script on a host. All hosts are this machine."""
        return ["bash", "-euo", "pipefail", "-c"]

    def get_port(self, documented: int) -> int:
        """Return the port that stands for a documented one. A validator's ports stay consecutive."""
        number, offset = divmod(documented, PORTS_PER_RANGE)
        if number not in self._ranges:
            self._ranges[number] = find_free_addresses(1, PORTS_PER_RANGE)[0].port
        return self._ranges[number] + offset

    def get_address(self, documented: int) -> str:
        """Return that port with the loopback address."""
        return f"{HOST}:{self.get_port(documented)}"

    def call(self, method: str, **parameters: object) -> Any:
        """Return the result of an RPC method on the latest devnet."""
        return call_batch(self.devnet["rpc"], method, [parameters], WAIT_SECONDS)[0]["result"]

    def wait_until_healthy(self, documented: int) -> None:
        """Wait for the node with this RPC port."""
        url = f"http://{self.get_address(documented)}/health"
        wait_until(lambda: send(url, "", WAIT_SECONDS, method="GET")[0] == 200, WAIT_SECONDS, url)

    def stop(self, job: Job) -> None:
        """Stop a server, which must exit cleanly."""
        job.stop()
        assert job.process.returncode == 0, job.output
        self._running.remove(job)

    def check_finished(self) -> None:
        """Fail if a step has not run, or if a server has exited by itself."""
        assert not self.pending, f"the test did not run {[step.command for step in self.pending]}"
        for job in self._running:
            assert job.process.poll() is None, job.output

    def close(self) -> None:
        """Stop what still runs, and print its output, which pytest shows after a failure."""
        for job in reversed(self._running):
            job.stop()
            print(job.output[-3_000:])

    def _run(self, step: Step, options: str, replace: Mapping[str, object], code: int) -> Job:
        texts = re.sub(r"uv run (?!-)| &$", "", step.command), *step.output
        for piece in replace:
            assert any(piece in text for text in texts), f"{piece!r} is not in {step.command!r}"
        command, *output = (self._substitute(text, replace) for text in texts)
        is_abort = any(line.startswith("status  aborted") for line in output)
        job = self.enter(f"{command} {options}".strip(), step.host, 1 if is_abort else code)
        if job in self._running:
            self._wait_for_lines(job, output)
        assert job.has_printed(*output), f"{command} should print {output}:\n{job.output}"
        if step in self.pending:
            self.pending.remove(step)
        return job

    def _substitute(self, text: str, replace: Mapping[str, object]) -> str:
        values = ({DEFAULT_RPC_URL: self.devnet["rpc"]} if self.devnet else {}) | dict(replace)
        pattern = "|".join([*map(re.escape, values), rf"{re.escape(HOST)}:(\d+)"])

        def get_replacement(found: re.Match[str]) -> str:
            port = found[1]
            return self.get_address(int(port)) if port else str(values[found[0]])

        return re.sub(pattern, get_replacement, text)

    @staticmethod
    def _wait_for_lines(job: Job, lines: Sequence[str]) -> None:
        wait_until(lambda: job.process.poll() is not None or job.has_printed(*lines), WAIT_SECONDS, str(lines))
        assert job.process.poll() is None, job.output
