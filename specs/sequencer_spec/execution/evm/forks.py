"""The state of a forked rollup, which holds only what was written since its pin (A56)."""

from collections.abc import Mapping

from sequencer_spec.execution.evm.rollup import Account, EvmRollup

TOMBSTONES = {"a/": Account().to_bytes(), "s/": b"\0"}


def is_covered(key: str) -> bool:
    """Return whether the upstream supplies the key while the rollup's state lacks it (A56)."""
    return key.startswith(("a/", "s/", "c/", "h/"))


def get_tombstone(key: str) -> bytes | None:
    """Return the value that makes an account or a slot of a forked rollup absent, or None for any other key (A56)."""
    for prefix, tombstone in TOMBSTONES.items():
        if key.startswith(prefix):
            return tombstone
    return None


def read_key(evm: EvmRollup, upstream: Mapping[str, bytes | None], key: str) -> bytes | None:
    """Read a key of a forked rollup, or return None if the node must wait for the upstream's value (A56)."""
    if key in evm.state:
        return b"" if evm.state[key] == get_tombstone(key) else evm.read(key)
    return upstream.get(key, b"") if is_covered(key) else b""


def write_key(evm: EvmRollup, key: str, value: bytes) -> None:
    """Write a key of a forked rollup. Empty bytes store a tombstone for an account or a slot (A56)."""
    stored = value or get_tombstone(key)
    if stored is None:
        evm.state.pop(key, None)
    else:
        evm.state[key] = stored
