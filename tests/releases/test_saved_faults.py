"""A list of faults that a user has kept as a regression test means the same in every later release."""

import inspect
from annotationlib import Format
from hashlib import sha256
from pathlib import Path

from sequencer.testing import Devnet
from sequencer.testing.chaos.procedures import Operator
from sequencer.testing.devnet.replay import format_faults, read_cause
from sequencer.testing.random_faults.fault_list import find_end, format_steps, read_lists
from sequencer.testing.random_faults.runner import DEVNET_VERBS
from sequencer.testing.random_faults.schedule import PROCEDURES

SAMPLES = {
    "faults-0.9.0.txt": "7382602c03005a79480f5555b684e3021391d1be368a5589dda0f0053f4fc6fc",
    "faults-with-lost-answers.txt": "45f4485731080cc02d6edb2dec6d5c529cb6c1c0b675fd6c34deb79ee982ad11",
}
"""The digest of each list. Together, the lists have every verb."""
SAMPLE_WITH_END = Path(__file__).with_name("faults-with-end.txt")
DIGEST_WITH_END = "d34c75727228005661794bd45fe9f985a2ebc0386d97d54fcf1f8c193e227816"


def test_frozen_lists_are_read_whole_and_each_call_still_fits_its_method():
    calls = []
    for name, digest in SAMPLES.items():
        sample = Path(__file__).with_name(name)
        assert sha256(sample.read_bytes()).hexdigest() == digest, "a sample never changes; add another"
        lists = read_lists(sample)
        assert format_faults(list(map(format_steps, lists)), read_cause(sample)) == sample.read_text()
        calls += [step.call for steps in lists for step in steps]
    owners = dict.fromkeys(DEVNET_VERBS, Devnet) | dict.fromkeys(PROCEDURES, Operator)
    assert {call.verb for call in calls} == {*owners, "misbehave", "burst", "heal"}
    for call in calls:
        if call.verb in owners:
            signature = inspect.signature(getattr(owners[call.verb], call.verb), annotation_format=Format.STRING)
            signature.bind(None, *call.arguments, **dict(call.options))


def test_frozen_lists_of_short_runs_keep_their_faults_and_their_lengths():
    assert sha256(SAMPLE_WITH_END.read_bytes()).hexdigest() == DIGEST_WITH_END, "a sample never changes; add another"
    lists = read_lists(SAMPLE_WITH_END)
    assert format_faults(list(map(format_steps, lists)), read_cause(SAMPLE_WITH_END)) == SAMPLE_WITH_END.read_text()
    assert [find_end(steps).seconds for steps in lists] == [2, 7.5]
