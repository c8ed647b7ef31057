"""The state of a forked rollup, which holds only what was written since its pin (A56)."""

from collections.abc import Mapping

from sequencer_spec.execution.evm.rollup import Account, EvmRollup

TOMBSTONES = {"a/": Account().to_bytes(), "s/": b"\0"}


def is_covered(key: str) -> bool:
    """Return whether the upstream supplies the key while the rollup's state lacks it."""
    return key[:2] in ("a/", "s/", "c/", "h/")


def read_key(evm: EvmRollup, upstream: Mapping[str, bytes | None], key: str) -> bytes | None:
    """Return a key's value, or None if the node must wait because the upstream has None for it."""
    if key in evm.state:
        return b"" if evm.state[key] == TOMBSTONES.get(key[:2]) else evm.read(key)
    return upstream.get(key, b"") if is_covered(key) else b""


def write_key(evm: EvmRollup, key: str, value: bytes) -> None:
    """Write a key. Empty bytes stand for an empty account or a zero slot."""
    if value or key[:2] in TOMBSTONES:
        evm.state[key] = value or TOMBSTONES[key[:2]]
    else:
        evm.state.pop(key, None)
