"""The handlers for the blocks of geth and client rollups, and the states of forked and recovering rollups."""

from functools import partial

from sequencer.api.encoding import to_hex
from sequencer.api.execution import describe_block
from sequencer.execution.engine.genesis_state import make_genesis_states
from sequencer.node.extensions.execution_clients.geth.contents import (
    BlockContents,
    GethAccount,
    GethReceipt,
    find_failed_bundle,
    judge,
)
from sequencer.node.extensions.execution_clients.remote.adapter import ClientBlockRecord
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.chain.rollup_state import StateOffer, StateRequirement
from sequencer.protocol.codec import decode, encode
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.ethereum.block import Log
from sequencer.protocol.ethereum.state import read_bytes, read_head_hash
from sequencer.protocol.host.execution_api import ClientBlock
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.extensions.wrapper import read_wrapper
from sequencer.testing.conformance.vectors import Json, from_hex
from sequencer.vm.extensions.ethereum.factory import make_rollup_factory
from sequencer.vm.extensions.ethereum.upstream import NotLoadedError, Upstream


def _fill_geth_block(given: Json) -> Json:
    def get_receipt(digest: bytes) -> GethReceipt:
        if (result := given["results"].get(to_hex(digest))) is None:
            return GethReceipt(digest, is_success=True, logs=())
        logs = [Log(from_hex(at), tuple(map(from_hex, topics)), from_hex(data)) for at, topics, data in result["logs"]]
        return GethReceipt(digest, result["is_success"], tuple(logs), result["output"] and from_hex(result["output"]))

    rollup = given["rollup"]
    senders = given["senders"].items()
    accounts = {from_hex(key): GethAccount(nonce, int(wei), has_code) for key, (nonce, wei, has_code) in senders}
    contents = BlockContents(rollup, accounts, given["base_fee"], given["timestamp"])
    rules = Genesis.from_bytes(from_hex(given["genesis"])).item_rules
    bundles = [decode(from_hex(wrapper), Bundle, "wrappers") for wrapper in given["wrappers"]]
    wrappers = [read_wrapper(bundle, rules, (rollup,)) for bundle in bundles]
    failures = list(map(contents.add, wrappers))
    receipts = [get_receipt(transaction.hash) for transaction in contents.transactions]
    admitted = {
        index: wrapper for index, wrapper in enumerate(wrappers) if not wrapper.is_plain and not failures[index]
    }
    for index, wrapper in admitted.items():
        failures[index] = judge(wrapper, rollup, iter(receipts))
    by_id = {bundles[index].id: wrapper for index, wrapper in admitted.items()}
    return {
        "reasons": [failure.reason if failure else "" for failure in failures],
        "transactions": [to_hex(receipt.hash) for receipt in receipts],
        "freezes": find_failed_bundle(by_id, rollup, receipts) is not None,
    }


def _make_client_record(given: Json) -> Json:
    bundles = tuple(decode(from_hex(data), Bundle, "bundles") for data in given["bundles"])
    block = ClientBlock(given["number"], from_hex(given["parent"]), given["time_ms"], position=b"", bundles=bundles)
    described = describe_block(block, given["rollup"], client_parent=ZERO_DIGEST)
    record = ClientBlockRecord.from_block(block.parent, described, from_hex(given["client_hash"]))
    return {"record": to_hex(encode(record)), "hash": to_hex(record.compute_hash())}


def _look_up(values: Json, key: str) -> bytes | None:
    # A node loads code together with its account, and so never records that a part of it is absent.
    text = values.get(key, None if key.startswith("c/") else "0x")
    return None if text is None else from_hex(text)


def _access_forks(given: Json) -> Json:
    try:
        genesis = Genesis.from_bytes(from_hex(given["genesis"]))
    except DecodeError:
        return {"valid": False}
    states = make_genesis_states(genesis)
    listed = given["upstreams"].items()
    upstreams = [Upstream(genesis.get_rollup(int(rollup)), partial(_look_up, values)) for rollup, values in listed]
    journals = {
        rollup.id: make_rollup_factory(rollup, genesis, upstreams=upstreams)(states[rollup.id]).journal
        for rollup in genesis.rollups
        if rollup.chain_id
    }
    heads = [to_hex(read_head_hash(journal)) for journal in journals.values()]
    reads = list[str | None]()
    for rollup, key, *written in given["steps"]:
        if written:
            journals[rollup].set(key, from_hex(written[0]))
        try:
            reads.append(to_hex(read_bytes(journals[rollup], key)))
        except NotLoadedError:
            reads.append(None)
    roots = [to_hex(journal.compute_state().root) for journal in journals.values()]
    return {"valid": True, "heads": heads, "reads": reads, "roots": roots}


def _select_offers(given: Json) -> Json:
    genesis = Genesis.from_bytes(from_hex(given["genesis"]))
    rollup = given["rollup"]
    root = given["certified_root"] and from_hex(given["certified_root"])
    executors = genesis.item_rules.executor_sets
    requirement = StateRequirement(genesis.hash, rollup, given["last_change"], given["height"], root, executors[rollup])
    offers = [StateOffer(height, *map(from_hex, fields)) for height, *fields in given["offers"]]
    return {"roots": sorted({to_hex(offer.root) for offer in requirement.select(offers, verify_ed25519)})}


HANDLERS = {
    "state_offers": _select_offers,
    "geth_block": _fill_geth_block,
    "client_record": _make_client_record,
    "evm_forks": _access_forks,
}
