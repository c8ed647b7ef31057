"""The sample `replay`: the file that the simulator writes for a failing seed."""

import shutil

from tests.releases.program import Program

MUTANT = "fee_not_burned"


def record_replay(program: Program) -> dict[str, object]:
    """Leave the sample in the program's directory, and return its facts."""
    program.run("simulate", "--seeds", "0:20", "--mutant", MUTANT, "--workers", 1, "--shrink-seconds", 0, codes=[1])
    failures = program.directory / ".sequencer"
    shutil.copyfile(min(failures.glob("failures/*/replay.json")), program.directory / "replay.json")
    result = program.run("simulate", "--replay", "replay.json", codes=[1])
    shutil.rmtree(failures)
    return {"result": result}
