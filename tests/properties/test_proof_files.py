"""Fuzz tests showing that proof files are not malleable and that verifiers raise only `VerificationError`."""

from hypothesis import given, settings
from hypothesis import strategies as st

from sequencer.protocol.errors import VerificationError
from tests.support.core.proof_files import PROOF_FILES, verify

GENUINE = {name: make() for name, make in PROOF_FILES.items()}
EDITS = st.lists(st.tuples(st.integers(0, 4_000), st.integers(0, 2), st.binary(max_size=3)), min_size=1, max_size=4)
"""Each edit is an offset, a number of bytes to delete there, and the bytes to insert."""


def edit(data: bytes, edits: list[tuple[int, int, bytes]]) -> bytes:
    for offset, deleted, inserted in edits:
        at = offset % len(data) if data else 0
        data = data[:at] + inserted + data[at + deleted :]
    return data


@settings(max_examples=400)
@given(st.sampled_from(sorted(GENUINE)), EDITS)
def test_edited_file_is_rejected_unless_it_equals_the_original(name: str, edits: list[tuple[int, int, bytes]]) -> None:
    genuine = GENUINE[name]
    edited = edit(GENUINE[name], edits)
    try:
        verified = verify(edited)
    except VerificationError:
        assert edited != genuine
        return
    assert (edited, verified) == (genuine, verify(genuine))


@settings(max_examples=200)
@given(st.sampled_from(sorted(GENUINE)), st.sampled_from(sorted(GENUINE)), st.integers(0, 4_000))
def test_splice_of_two_files_is_rejected_unless_it_equals_one_of_them(name: str, other: str, offset: int) -> None:
    at = offset % len(GENUINE[name])
    joined = GENUINE[name][:at] + GENUINE[other][at:]
    try:
        verify(joined)
    except VerificationError:
        return
    assert joined in (GENUINE[name], GENUINE[other])
