"""Run commands on the host, including those of the guides, and wait for their effects."""

import re
import shlex
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
POLL_SECONDS = 1
WAIT_SECONDS = 600
COMMAND_SECONDS = 3600

_BASH = ("bash", "-e", "-o", "pipefail", "-c")


class CheckError(Exception):
    """A command has failed, or the deployment has not behaved as its documentation says."""


def require(condition: object, failure: str) -> None:
    """Raise `CheckError` with the message `failure` unless the condition is true."""
    if not condition:
        raise CheckError(failure)


def report(message: str) -> None:
    """Print a line of progress with the time of day."""
    print(f"{time.strftime('%H:%M:%S')} {message}", flush=True)


def run(script: str, stdin: str = "") -> str:
    """Run a Bash script and return its standard output. Raise `CheckError` with all of its output if it fails."""
    command = ["timeout", "--verbose", "--foreground", str(COMMAND_SECONDS), *_BASH, script]
    result = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
    require(result.returncode == 0, f"this command failed: {script}\n{result.stdout}{result.stderr}")
    return result.stdout.strip()


def succeeds(script: str) -> bool:
    """Run a Bash script, and return whether it has exited with 0."""
    try:
        run(script)
    except CheckError:
        return False
    return True


def spawn(name: str, command: str) -> None:
    """Start a server that can outlive this process. Its output goes to `NAME.log`, and its process id to `NAME.pid`."""
    with Path(f"{name}.log").open("wb") as log:
        process = subprocess.Popen(shlex.split(command), stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    Path(f"{name}.pid").write_text(str(process.pid))


def wait_for(description: str, condition: Callable[[], object]) -> None:
    """Poll a condition until it is true and raises no `CheckError`. Raise that error after `WAIT_SECONDS`."""
    deadline = time.monotonic() + WAIT_SECONDS
    while True:
        cause = ""
        try:
            if condition():
                return
        except CheckError as error:
            cause = f": {error}"
        require(time.monotonic() < deadline, f"timed out waiting for {description}{cause}")
        time.sleep(POLL_SECONDS)


def read_guide(page: str, text: str) -> str:
    """Return the only code block of a page under `docs/` that contains `text`."""
    blocks: list[str] = re.findall(r"^```\w+\n(.*?)^```", (ROOT / "docs" / page).read_text(), re.DOTALL | re.MULTILINE)
    matches = [block for block in blocks if text in block]
    require(len(matches) == 1, f"docs/{page} has {len(matches)} code blocks with {text!r}")
    return matches[0]
