"""`sequencer load` fails if a node has an alarm, although the outcomes are right."""

import pytest

from sequencer.cli.main import main
from sequencer.testing import Devnet


@pytest.mark.release
def test_load_fails_and_names_an_executor_that_has_diverged(capsys):
    with Devnet(1, "alpha,gamma:transfer:executors=3", strict=False) as devnet:
        devnet.change_setting("gamma-2", "devnet.mutant", "abort_skips_a_rollup")
        devnet.restart("gamma-2")
        devnet.heal()
        assert main(["load", "--rate", "15", "--seconds", "8", "--bundles", "1", "--rpc", devnet.get_url("val0")]) == 1
    assert "gamma-2 reports the problem" in capsys.readouterr().err
