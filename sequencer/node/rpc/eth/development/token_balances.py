"""Find the storage slot that holds an ERC-20 balance, so that `anvil_dealERC20` can set it."""

import msgspec

from sequencer.api.ethereum import CallObject
from sequencer.node.rpc.eth.calls import CallState, open_state
from sequencer.node.rpc.eth.chain import EthChain, in_execution_slot, make_error
from sequencer.node.rpc.eth.tracing.recorder import Recorder
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.state import make_storage_key
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.items.extensions.control import AccountEdit
from sequencer.vm.extensions.ethereum.execution import Tracer

_BALANCE_OF = keccak(b"balanceOf(address)")[:4]
_MAX_GAS = 1_000_000
"""The limit for `balanceOf`, which also bounds the number of slots to try."""
_TRIAL_BALANCE = 0x1234_5678
"""An arbitrary balance with which a candidate slot is tested.

A slot must also produce this balance, because clearing a factor that all holders share produces a balance of 0.
"""


class _Account(msgspec.Struct):
    storage: dict[str, str] = {}


@in_execution_slot
async def find_balance_edit(chain: EthChain, token: bytes, owner: bytes, balance: int) -> AccountEdit:
    """Return an edit of one slot after which `balanceOf(owner)` returns `balance`, or raise `RpcError`."""
    tracer = Tracer(False, '{"tracer":"prestateTracer"}', chain.limits.max_trace_bytes)
    state = await open_state(chain, "latest")
    query = state.read(CallObject(to=token, data=_BALANCE_OF + owner.rjust(32, b"\0")), _MAX_GAS)
    savepoint = state.savepoint()
    execution = await Recorder(chain).trace_call(state, query, tracer)
    state.revert(savepoint)
    for text, account in msgspec.json.decode(execution.trace, type=dict[str, _Account]).items():
        address = bytes.fromhex(text[2:])
        for slot in (int(key, 16) for key in account.storage):
            key = make_storage_key(address, slot)
            if await _try_value(state, query, key, _TRIAL_BALANCE) and await _try_value(state, query, key, balance):
                return AccountEdit(address, storage=((slot.to_bytes(32), balance.to_bytes(32)),))
    raise make_error(
        f"no slot found that holds this balance of token 0x{token.hex()}; "
        "check the address, or impersonate a holder and transfer the tokens"
    )


async def _try_value(state: CallState, query: Transaction, key: str, value: int) -> bool:
    """Return whether the query returns `value` while the key holds it."""
    word = value.to_bytes(32)
    savepoint = state.savepoint()
    state.vm.journal.apply_writes({key: word.lstrip(b"\0")})
    execution = await state.run(query)
    state.revert(savepoint)
    return execution.error is None and execution.output[:32] == word
