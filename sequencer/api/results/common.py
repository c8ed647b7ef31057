"""The parts that the results of several kinds of methods share."""

from typing import TypeAlias

from msgspec import Struct

from sequencer.api.encoding import Hex


class EncodedObject(Struct, frozen=True):
    """Base class of results that include their canonical encoding, which is the only field that a verifier reads."""

    bytes: Hex


class FailureInfo(Struct, frozen=True):
    """The first condition or operation that failed on a rollup. `expected` and `actual` are unproven diagnostics."""

    rollup: str
    code: str
    path: str
    expected: str
    actual: str


Prices: TypeAlias = dict[str, dict[str, int]]
"""The raised prices as multiples of the lowest fee, rounded up, by `system` or rollup and then by resource (A54)."""
