"""Convert a log that the executable specification draws into the node's types."""

from functools import lru_cache
from typing import NamedTuple, TypeAlias

from sequencer.api.encoding import read_hex
from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.items.item import CheckedItem, check_item
from sequencer.testing.simulation.reference import translate_back
from sequencer_spec.draws.logs.blocks import draw_log
from sequencer_spec.draws.logs.log import Log
from sequencer_spec.draws.logs.network import Feature
from sequencer_spec.draws.sampler import Sampler

Items: TypeAlias = list[tuple[bytes, CheckedItem]]
"""The bytes of each item, with the result of the node's stateless checks."""

MAX_BLOCKS = 20


class DrawnBlock(NamedTuple):
    """One block of a random log."""

    header: BlockHeader
    items: Items
    follows_restart: bool


class DrawnLog(NamedTuple):
    """A genesis and all blocks after it."""

    genesis: Genesis
    blocks: list[DrawnBlock]


def make_log(seed: int, features: Feature = Feature.NONE) -> DrawnLog:
    """Return the log of a seed. The features must not include an EVM, encryption, registrations or upgrades."""
    log = _draw(seed, features)
    genesis = translate_back(log.genesis, Genesis)
    listed = {block["height"]: block for block in log.blocks}
    blocks = []
    for header in log.headers:
        block = listed.get(header.height, {})
        encoded = [read_hex(item["bytes"], "bytes") for item in block.get("items", ())]
        items = [(item, check_item(item, genesis.item_rules, verify_ed25519)) for item in encoded]
        blocks.append(DrawnBlock(translate_back(header, BlockHeader), items, follows_restart="restart" in block))
    return DrawnLog(genesis, blocks)


@lru_cache(maxsize=32)
def _draw(seed: int, features: Feature) -> Log:
    """Draw a log. No code of the node takes part, so mutants and their control runs can share the result."""
    return draw_log(Sampler(str(seed)), features | Feature.MARKERS, Feature.CONGESTION, MAX_BLOCKS)
