"""The `prestateTracer` and `stateDiff` of a system transaction. The engine has these only for the source's chain."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, TypeAlias

import msgspec

from sequencer.api.encoding import to_hex
from sequencer.protocol.ethereum.state import EMPTY_ACCOUNT, EvmAccount
from sequencer.vm.extensions.ethereum.execution import AccessedAccount

CodeReader: TypeAlias = Callable[[bytes], bytes]
"""Returns the code that has a hash."""


def format_prestate(accounts: Sequence[AccessedAccount], read_code: CodeReader, config: Mapping[str, Any]) -> bytes:
    """Return the JSON of geth's `prestateTracer` with these settings."""

    def describe(account: EvmAccount, slots: Mapping[int, int]) -> dict[str, object]:
        code = b"" if config.get("disableCode") else read_code(account.code_hash)
        if config.get("disableStorage"):
            storage = {}
        else:
            storage = {_word(slot): _word(value) for slot, value in slots.items()}
        optional = {"nonce": account.nonce, "code": code and to_hex(code), "storage": storage}
        return {"balance": hex(account.balance)} | {name: value for name, value in optional.items() if value}

    pre = {}
    post = {}
    for change in accounts:
        if config.get("diffMode"):
            slots = {} if config.get("disableStorage") else change.changed_slots
            if change.before == change.after and not slots:
                continue
            before = describe(change.before, {slot: old for slot, (old, _) in slots.items() if old})
            after = describe(change.after, {slot: new for slot, (_, new) in slots.items() if new})
            post[to_hex(change.address)] = {name: value for name, value in after.items() if value != before.get(name)}
        else:
            before = describe(change.before, {slot: old for slot, (old, _) in change.slots.items()})
        # Like the engine, a difference lists an empty account that receives ether, but not a new contract.
        if change.before != EMPTY_ACCOUNT or (config.get("diffMode") and not change.after.nonce):
            pre[to_hex(change.address)] = before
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
            "balance": compare(*(hex(version.balance) for version in versions)),
            "code": compare(*(to_hex(read_code(version.code_hash)) for version in versions)),
            "nonce": compare(*(hex(version.nonce) for version in versions)),
            "storage": {_word(slot): compare(*map(_word, values)) for slot, values in account.changed_slots.items()},
        }

    changed = (account for account in accounts if account.before != account.after or account.changed_slots)
    return msgspec.json.encode({to_hex(change.address): describe(change) for change in changed})


def _word(value: int) -> str:
    return f"0x{value:064x}"
