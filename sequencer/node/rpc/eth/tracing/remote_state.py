"""The `prestateTracer` and `stateDiff` of a system transaction. The engine has these only for the source's chain."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, TypeAlias

import msgspec

from sequencer.api.encoding import to_hex
from sequencer.protocol.ethereum.state import EMPTY_ACCOUNT, Account
from sequencer.vm.evm.execution import AccessedAccount

CodeReader: TypeAlias = Callable[[bytes], bytes]
"""Returns the code that has a hash."""


def format_prestate(accounts: Sequence[AccessedAccount], read_code: CodeReader, config: Mapping[str, Any]) -> bytes:
    """Return the JSON of geth's `prestateTracer` with these settings."""

    def describe(account: Account, slots: Mapping[int, int]) -> dict[str, object]:
        code = b"" if config.get("disableCode") else read_code(account.code_hash)
        storage = {} if config.get("disableStorage") else {_word(slot): _word(value) for slot, value in slots.items()}
        optional = {"nonce": account.nonce, "code": code and to_hex(code), "storage": storage}
        return {"balance": hex(account.balance)} | {name: value for name, value in optional.items() if value}

    pre, post = {}, {}
    for each in accounts:
        if config.get("diffMode"):
            slots = {} if config.get("disableStorage") else each.changed_slots
            if each.before == each.after and not slots:
                continue
            before = describe(each.before, {slot: old for slot, (old, _) in slots.items() if old})
            after = describe(each.after, {slot: new for slot, (_, new) in slots.items() if new})
            post[to_hex(each.address)] = {name: value for name, value in after.items() if value != before.get(name)}
        else:
            before = describe(each.before, {slot: old for slot, (old, _) in each.slots.items()})
        # Like the engine, a difference lists an empty account that receives ether, but not a new contract.
        if each.before != EMPTY_ACCOUNT or (config.get("diffMode") and not each.after.nonce):
            pre[to_hex(each.address)] = before
    return msgspec.json.encode({"pre": pre, "post": post} if config.get("diffMode") else pre)


def format_state_diff(accounts: Sequence[AccessedAccount], read_code: CodeReader) -> bytes:
    """Return the JSON of Parity's `stateDiff`."""

    def describe(account: AccessedAccount) -> dict[str, object]:
        def compare(old: str, new: str) -> object:
            if account.before == EMPTY_ACCOUNT:
                return {"+": new}
            return "=" if old == new else {"*": {"from": old, "to": new}}

        versions = account.before, account.after
        return {
            "balance": compare(*(hex(each.balance) for each in versions)),
            "code": compare(*(to_hex(read_code(each.code_hash)) for each in versions)),
            "nonce": compare(*(hex(each.nonce) for each in versions)),
            "storage": {_word(slot): compare(*map(_word, values)) for slot, values in account.changed_slots.items()},
        }

    changed = (each for each in accounts if each.before != each.after or each.changed_slots)
    return msgspec.json.encode({to_hex(each.address): describe(each) for each in changed})


def _word(value: int) -> str:
    return f"0x{value:064x}"
