"""Vectors for the state that an executor accepts from the others after state sync (A49)."""

from collections.abc import Iterator

from sequencer_spec.encoding import encode
from sequencer_spec.generators import samples
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.samples import EXTERNAL, GENESIS, fill
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.signatures import sign, verify
from sequencer_spec.types.genesis import Genesis


def _compute_message(genesis: Genesis, rollup: int, height: int, root: str) -> bytes:
    return hash_tagged(Tag.ROLLUP_STATE, genesis.hash + encode((rollup, height, from_hex(root))))


def _select(given: Json) -> Json:
    genesis = samples.read_genesis(given)
    rollup = genesis.get_rollup(given["rollup"])
    signers = {root: set[bytes]() for _, root, _, _ in given["offers"]}
    if given["certified_root"] is not None:
        return {"roots": [root for root in signers if root == given["certified_root"]]}
    for height, root, key, signature in given["offers"]:
        is_signed = verify(from_hex(key), _compute_message(genesis, rollup.id, height, root), from_hex(signature))
        if is_signed and given["last_change"] <= height <= given["height"]:
            signers[root] |= {from_hex(key)} & {executor.public_key for executor in rollup.executors}
    return {"roots": sorted(root for root in signers if len(signers[root]) >= rollup.executor_threshold)}


def _offer(name: str, height: int, byte: int = 1, signer: str = "") -> Json:
    root = to_hex(fill(byte))
    signature = sign(samples.get_seed(f"gamma-{signer or name}"), _compute_message(GENESIS, EXTERNAL, height, root))
    return [height, root, to_hex(samples.get_key(f"gamma-{name}")), to_hex(signature)]


def _list_cases() -> Iterator[Case]:
    for name, second, certified, is_negative in (
        ("Two executors suffice, at the last change and at the snapshot", _offer("b", 9), None, False),
        ("A certified root overrules a threshold", _offer("b", 9), to_hex(fill(2)), False),
        ("An offer from before the last change does not count", _offer("b", 4), None, True),
        ("An offer from after the snapshot does not count", _offer("b", 10), None, True),
        ("An executor counts once", _offer("a", 6), None, True),
        ("A stranger does not count", _offer("x", 6), None, True),
        ("A false signature does not count", _offer("b", 6, signer="a"), None, True),
    ):
        given = {"genesis": samples.to_wire(GENESIS), "rollup": EXTERNAL, "last_change": 5, "height": 9}
        given |= {"certified_root": certified, "offers": [_offer("a", 5), second, _offer("c", 7, 2)]}
        assert bool(_select(given)["roots"]) != is_negative, name
        yield Case(name, "A49.2", given, is_negative)


HANDLERS = [
    Handler(
        "state_offers",
        """Choose among offers of a rollup's state (A49). Input: {genesis (encoded), rollup (its id), last_change,
        height (of the snapshot), certified_root (null unless it is recent enough),
        offers: [[height, root, public key, signature]]}. Output: {roots (the acceptable ones, sorted)}.""",
        _select,
        _list_cases,
    )
]
