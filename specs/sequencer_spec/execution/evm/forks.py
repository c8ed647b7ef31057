"""The state of a forked rollup, which holds only what was written since its pin (A56)."""

from collections.abc import Mapping

from sequencer_spec.execution.evm.rollup import Account, EvmRollup
from sequencer_spec.types.genesis import Rollup

TOMBSTONES = {"a/": Account().to_bytes(), "s/": b"\0"}


def is_covered(rollup: Rollup, key: str) -> bool:
    """Return whether the upstream supplies the key while the rollup's state lacks it."""
    if key[:2] in ("a/", "s/"):
        return f"a/{key.split('/')[1]}" not in dict(rollup.state)
    return key[:2] in ("c/", "h/")


def read_key(rollup: Rollup, evm: EvmRollup, upstream: Mapping[str, bytes | None], key: str) -> bytes | None:
    """Return a key's value, or None if the node must wait because the upstream has None for it."""
    if key in evm.state:
        return b"" if evm.state[key] == TOMBSTONES.get(key[:2]) else evm.read(key)
    return upstream.get(key, b"") if is_covered(rollup, key) else b""


def write_key(rollup: Rollup, evm: EvmRollup, key: str, value: bytes) -> None:
    """Write a key. Empty bytes stand for an empty account or a zero slot."""
    if value or (is_covered(rollup, key) and key[:2] in TOMBSTONES):
        evm.state[key] = value or TOMBSTONES[key[:2]]
    else:
        evm.state.pop(key, None)
