"""Bundles of Ethereum transactions for rollups that an execution client runs, and their stateless checks (A36).

Validators cannot see these rollups' nonces or balances. The transactions therefore travel in an ordinary `Bundle`, the
wrapper, whose payer is usually a gateway. Each leg has one transaction as its only entry.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from sequencer.protocol.chain.genesis import ItemRules
from sequencer.protocol.codec import U64_MAX
from sequencer.protocol.ethereum.transaction import Fork, InvalidTransactionError, decode_transaction
from sequencer.protocol.items.bundle import Bundle, Leg, TimeWindow
from sequencer.protocol.items.evm_bundle import EvmBundle, EvmTerms, check_binding, make_evm_bundle
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.primitives import Address, Digest, RollupId

BLOCK_OUTPUTS = tuple(f"block_{index}" for index in range(8))
"""The outputs in which a YES carries the block hash and then the state root, as big-endian 64-bit words (A38)."""
MAX_VALID_UNTIL = U64_MAX // 1_000 - 1


def make_wrapper_legs(bundle: EvmBundle, signer: Address) -> tuple[Leg, ...]:
    """Return the legs of the wrapper. `bundle.terms.valid_until` must be at most `MAX_VALID_UNTIL`."""
    conditions = () if bundle.is_plain else (TimeWindow(0, bundle.terms.valid_until * 1_000 + 999),)
    legs = zip(bundle.rollups, bundle.transactions, strict=True)
    return tuple(Leg(rollup, signer, conditions, (), None, (transaction.raw,)) for rollup, transaction in legs)


def check_wrapped_transactions(raws: Sequence[bytes], valid_until: int, rules: ItemRules) -> EvmBundle | Rejection:
    """Check the form and binding of signed transactions (A29, A30). `valid_until` is 0 for a plain transaction."""
    if valid_until > MAX_VALID_UNTIL:
        return Rejection(Reason.MALFORMED, "item.body.valid_until", f"must be at most {MAX_VALID_UNTIL}")
    transactions = []
    for index, raw in enumerate(raws):
        try:
            transactions.append(decode_transaction(raw, fork=Fork.CANCUN))
        except InvalidTransactionError as error:
            return Rejection(Reason.MALFORMED, f"item.transactions[{index}]", str(error))
    # The checks are those of embedded rollups, applied to the other set of chain ids.
    client_rules = ItemRules(rules.chain_id, frozenset(), {}, 0, evm_rollups=rules.client_rollups)
    bundle = make_evm_bundle(transactions, EvmTerms(valid_until), client_rules)
    return bundle if isinstance(bundle, Rejection) else check_binding(bundle, rules.chain_id) or bundle


def unwrap_transactions(wrapper: Bundle, rules: ItemRules) -> EvmBundle | Rejection:
    """Return the transactions of a wrapper, or a rejection unless `make_wrapper_legs` gives exactly its legs."""
    detail = "must each hold one Ethereum transaction for an execution client; send them with seq_sendRawBundle"
    malformed = Rejection(Reason.MALFORMED, "item.body.legs", detail)
    if any(len(leg.entries) != 1 for leg in wrapper.legs):
        return malformed
    windows = [each.high_ms // 1_000 for each in wrapper.legs[0].conditions if isinstance(each, TimeWindow)]
    bundle = check_wrapped_transactions([leg.entries[0] for leg in wrapper.legs], max(windows, default=0), rules)
    return (
        bundle
        if isinstance(bundle, Rejection) or make_wrapper_legs(bundle, wrapper.payer) == wrapper.legs
        else malformed
    )


def list_attested_outputs(bundle: Bundle, rollup: RollupId) -> Sequence[tuple[int, str]]:
    """Return the sorted (leg, name) of the outputs that an external rollup's YES may contain (A9, A38)."""
    for index, leg in enumerate(bundle.legs):
        if leg.rollup == rollup and leg.entries:
            return [(index, name) for name in BLOCK_OUTPUTS]
    return bundle.exports.get(rollup, ())


def encode_block_outputs(block_hash: Digest, state_root: Digest) -> dict[str, int]:
    """Return the `BLOCK_OUTPUTS` of a block."""
    data = block_hash + state_root
    return {name: int.from_bytes(data[8 * index : 8 * index + 8]) for index, name in enumerate(BLOCK_OUTPUTS)}


def decode_block_outputs(outputs: Mapping[str, int]) -> tuple[Digest, Digest]:
    """Return the block hash and state root. A missing word, which only a false certificate has, counts as zero."""
    data = b"".join(outputs.get(name, 0).to_bytes(8) for name in BLOCK_OUTPUTS)
    return data[:32], data[32:]
