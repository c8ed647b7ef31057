"""Vectors for the record and the hash of a client rollup's block (A58)."""

from collections.abc import Iterator

from sequencer_spec.client_records import BlockRecord, compute_block_hash, describe_bundle
from sequencer_spec.encoding import decode, encode
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.execution.client_legs import LEDGER, OTHER_LEDGER, execute
from sequencer_spec.generators.execution.network import ALPHA, BOB
from sequencer_spec.generators.execution.scenario import put
from sequencer_spec.generators.samples import fill, make_bundle
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.types.bundle import Bundle, Leg


def _run(given: Json) -> Json:
    bundles = [decode(from_hex(data), Bundle) for data in given["bundles"]]
    record = BlockRecord(
        parent=from_hex(given["parent"]),
        number=given["number"],
        time_ms=given["time_ms"],
        bundles=tuple(describe_bundle(bundle, given["rollup"]) for bundle in bundles),
        client_hash=from_hex(given["client_hash"]),
    )
    return {"record": to_hex(encode(record)), "hash": to_hex(compute_block_hash(record))}


def _make_bundle(*legs: Leg, no_verdict: bool = False) -> Bundle:
    return make_bundle(*legs, network_id=fill(1), valid_until=9999, no_verdict=no_verdict)


def _list_cases() -> Iterator[Case]:
    """Return the consecutive blocks of one chain."""
    plain = _make_bundle(execute(gas=50_000, entries=[b"first", b"second"]), no_verdict=True)
    shared = _make_bundle(put(ALPHA), execute(signer=BOB), execute(rollup=OTHER_LEDGER), execute(gas=30_000))
    bundles_by_case: dict[str, list[Bundle]] = {
        "A block whose items have all aborted has a record": [],
        "A plain bundle has no binding": [plain],
        "A single leg that needs a verdict has a binding": [_make_bundle(execute())],
        "Legs keep their indices and signers, and those of other rollups are left out": [shared, plain],
    }
    parent = to_hex(ZERO_DIGEST)
    for number, (name, bundles) in enumerate(bundles_by_case.items(), start=1):
        given = {
            "rollup": LEDGER,
            "parent": parent,
            "number": number,
            "time_ms": 1_800_000_000_000 + number,
            "bundles": [to_hex(encode(bundle)) for bundle in bundles],
            "client_hash": to_hex(fill(number)),
        }
        yield Case(name, "A58.5 A58.6", given, is_negative=not bundles)
        parent = _run(given)["hash"]


HANDLERS = [
    Handler(
        "client_record",
        """Compute the record of a client rollup's block, and the hash that its executors certify (A58).
        Input: {rollup (its id), parent (the hash of the previous record), number, time_ms, bundles (the committed
        ones, encoded without signatures), client_hash (the hash that the client has given the block)}.
        Output: {record (encoded), hash}.""",
        _run,
        _list_cases,
    )
]
