"""An assertion that identifies an error without depending on its wording."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from sequencer.protocol.errors import SequencerError


@contextmanager
def raises(error_type: type[SequencerError], check: str) -> Iterator[None]:
    """Expect an error with this `check` identifier, which for a `DecodeError` is the field path."""
    with pytest.raises(error_type) as raised:
        yield
    assert raised.value.check == check, f"expected {check!r}, got {raised.value.check!r}: {raised.value}"
