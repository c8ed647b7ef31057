"""A continuation could not inherit the open steps of a secured rollup."""

from __future__ import annotations

import pytest

from sequencer.execution.continuation.export import make_export
from sequencer.protocol.chain.commitment import CommitmentCertificate
from sequencer.protocol.errors import LocalError
from tests.support.core.secured import SecuredLog


def test_W1_network_with_a_secured_rollup_cannot_be_exported() -> None:
    log = SecuredLog()
    log.run()
    certificate = CommitmentCertificate(0, 1, log.validator.commitment.digest, b"", ())
    with pytest.raises(LocalError) as raised:
        make_export(log.validator, certificate, (), None)
    assert raised.value.check == "rollup.export"
