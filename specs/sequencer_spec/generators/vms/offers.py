"""Vectors for the state that an executor accepts from the others after state sync (A49c)."""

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
    """Return the offered roots that are certified or, without a certified root, signed by enough executors."""
    genesis = samples.read_genesis(given)
    rollup = genesis.get_rollup(given["rollup"])
    signers = {root: set[bytes]() for _, root, _, _ in given["offers"]}
    if given["certified_root"] is not None:
        return {"roots": [root for root in signers if root == given["certified_root"]]}
    executor_keys = {executor.public_key for executor in rollup.executors}
    for height, root, encoded_key, signature in given["offers"]:
        key = from_hex(encoded_key)
        is_signed = verify(key, _compute_message(genesis, rollup.id, height, root), from_hex(signature))
        is_current = given["last_change"] <= height <= given["height"]
        if is_signed and is_current and key in executor_keys:
            signers[root].add(key)
    return {"roots": sorted(root for root in signers if len(signers[root]) >= rollup.executor_threshold)}


_ROOT = to_hex(fill(1))
_OTHER_ROOT = to_hex(fill(2))


def _offer(executor: str, height: int, root: str = _ROOT, signer: str = "") -> Json:
    """Return an offer in the executor's name, which another `signer` can forge."""
    signature = sign(samples.get_seed(signer or executor), _compute_message(GENESIS, EXTERNAL, height, root))
    return [height, root, to_hex(samples.get_key(executor)), to_hex(signature)]


def _make_input(offers: list[Json], certified_root: str | None = None) -> Json:
    return {
        "genesis": samples.to_wire(GENESIS),
        "rollup": EXTERNAL,
        "last_change": 5,
        "height": 9,
        "certified_root": certified_root,
        "offers": offers,
    }


def _make_case(name: str, offer: Json, *, accepted: list[str], certified_root: str | None = None) -> Case:
    """Return a case with this offer and one valid offer of each root. The threshold is two."""
    offers = [_offer("gamma-a", height=5), offer, _offer("gamma-c", height=7, root=_OTHER_ROOT)]
    given = _make_input(offers, certified_root)
    assert _select(given)["roots"] == accepted, name
    return Case(name, "A49c.1", given, is_negative=not accepted)


def _list_cases() -> Iterator[Case]:
    valid = _offer("gamma-b", height=9)
    yield Case("Without offers, no root is accepted", "A49c.1", _make_input([]), is_negative=True)
    yield Case("A single offer of the certified root suffices", "A49c.1", _make_input([valid], certified_root=_ROOT))
    yield _make_case("Two executors suffice, at the last change and at the snapshot", valid, accepted=[_ROOT])
    yield _make_case(
        "A certified root overrules a threshold", valid, certified_root=_OTHER_ROOT, accepted=[_OTHER_ROOT]
    )
    yield _make_case("An offer from before the last change does not count", _offer("gamma-b", height=4), accepted=[])
    yield _make_case("An offer from after the snapshot does not count", _offer("gamma-b", height=10), accepted=[])
    yield _make_case("An executor counts once", _offer("gamma-a", height=6), accepted=[])
    yield _make_case("A stranger does not count", _offer("gamma-x", height=6), accepted=[])
    yield _make_case("A false signature does not count", _offer("gamma-b", height=6, signer="gamma-a"), accepted=[])


HANDLERS = [
    Handler(
        "state_offers",
        """Choose among offers of a rollup's state (A49c). Input: {genesis (encoded), rollup (its id), last_change,
        height (of the snapshot), certified_root (null unless it is recent enough),
        offers: [[height, root, public key, signature]]}. Output: {roots (the acceptable ones, sorted)}.""",
        _select,
        _list_cases,
    )
]
