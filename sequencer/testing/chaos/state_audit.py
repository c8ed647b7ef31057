"""Require that every way to read the state gives the same values, both at once and long after their height.

The listing of a namespace is the reference, because `Checker` verifies the invariants on it. It is recorded while its
height is recent. An archive node must later give the same answers from its disk, also for keys that have been deleted.
"""

import random
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import trio

from sequencer.api.encoding import state_value_to_json, to_hex
from sequencer.api.genesis_file import read_genesis
from sequencer.protocol.errors import UnknownEpochError
from sequencer.protocol.ethereum.block import Header
from sequencer.protocol.items.assets import make_balance_key, make_fee_balance_key, make_sequence_key
from sequencer.protocol.items.bundle import MAX_NONCE_KEY
from sequencer.protocol.primitives import SYSTEM_NAME, Address
from sequencer.sdk.client import Client
from sequencer.sdk.errors import ResponseError
from sequencer.testing.chaos.contract_workload import CONTRACT, SENDERS
from sequencer.testing.chaos.node_reader import NodeReader
from sequencer.testing.checker.checker import Checker
from sequencer.testing.devnet.accounts import LOAD_ASSET
from sequencer.testing.invariants import State

MAX_RECORDS = 16
SAMPLED_KEYS = 2
"""The number of present keys, and of absent ones, that are read singly in each namespace."""


class _Record(NamedTuple):
    """The state of the system and of each embedded rollup after a height, by name."""

    height: int
    states: dict[str, State]


class StateAudit:
    """Compares listings, single reads, proofs, accounts and the Ethereum methods. `payer` should be a busy account."""

    def __init__(self, checker: Checker, genesis_file: Path, payer: Address, generator: random.Random) -> None:
        self.archived_states = 0
        """How often a state from an earlier audit was read from the archive node."""
        self._workload = checker.workload
        self._genesis_file = genesis_file
        self._payer = payer
        self._generator = generator
        self._native = [rollup.name for rollup in self._workload.native_rollups if not rollup.is_external]
        self._evm = [rollup.name for rollup in self._workload.evm_rollups]
        self._records: list[_Record] = []
        self._keys: dict[str, set[str]] = {name: set() for name in (SYSTEM_NAME, *self._native, *self._evm)}
        """The keys of each namespace that any record has had."""

    def run(self, node: NodeReader, archive: NodeReader | None) -> None:
        """Check and record a recent state of `node`, and check an earlier record on the archive node."""
        status = node.ask("seq_status")
        height = min(status["height"], status["certified_height"])
        record = _Record(height, {name: _list_state(node, name, height) for name in self._keys})
        for name, state in record.states.items():
            self._keys[name].update(state)
        self._check_reads(node, record)
        self._check_proofs(node, record)
        self._check_account(node)
        if archive is not None and self._records:
            # The node still has the newer states in memory.
            earlier = self._generator.choice(self._records[: (len(self._records) + 1) // 2])
            for name, state in earlier.states.items():
                archive.compare(f"{name} at height {earlier.height}", state, _list_state(archive, name, earlier.height))
            self._check_reads(archive, earlier)
            self.archived_states += 1
        if len(self._records) == MAX_RECORDS:
            del self._records[self._generator.randrange(MAX_RECORDS)]
        self._records.append(record)

    def _draw_keys(self, name: str, state: State) -> list[str]:
        groups = (sorted(state), sorted(self._keys[name] - state.keys()))
        return [key for keys in groups for key in self._generator.sample(keys, min(len(keys), SAMPLED_KEYS))]

    def _check_reads(self, node: NodeReader, record: _Record) -> None:
        for name, state in record.states.items():
            for key in self._draw_keys(name, state):
                value = node.ask("seq_getState", rollup=name, key=key, height=record.height)["value"]
                node.compare(f"{key} in {name} at height {record.height}", state.get(key), value)
        for name in self._evm:
            if "head" in record.states[name]:
                self._check_ethereum_reads(node, name, record.states[name])

    def _check_ethereum_reads(self, node: NodeReader, rollup: str, state: State) -> None:
        number = hex(Header.from_bytes(bytes.fromhex(state["head"][2:])).number)
        sender = self._generator.choice(self._workload.evm_senders)
        account = state.get(f"a/{sender[2:]}", "")  # It begins with the nonce and the balance (A33).
        slot = self._generator.choice(SENDERS).hex()
        expected = {
            ("eth_getTransactionCount", sender): account[2:18],
            ("eth_getBalance", sender): account[18:82],
            ("eth_getStorageAt", to_hex(CONTRACT), f"0x{slot}"): state.get(f"s/{CONTRACT.hex()}/{slot:0>64}", "")[2:],
        }
        for (method, *parameters), digits in expected.items():
            value = int(node.ask(method, *parameters, number, rollup=rollup), 16)
            node.compare(f"{method}{(*parameters, number)} on {rollup}", int(digits or "0", 16), value)

    def _check_proofs(self, node: NodeReader, record: _Record) -> None:
        name = self._generator.choice(list(record.states))
        system = record.states[SYSTEM_NAME]
        nonce_key = self._generator.randint(0, MAX_NONCE_KEY)
        requests: dict[str, dict[str, Any]] = {
            make_fee_balance_key(self._payer): {"kind": "fee_balance", "address": self._payer},
            make_sequence_key(self._payer, nonce_key): {
                "kind": "sequence",
                "address": self._payer,
                "nonce_key": nonce_key,
            },
        }
        expected = {key: system.get(key) for key in requests}
        for key in self._draw_keys(name, record.states[name]):
            requests[key] = {"kind": "state", "rollup": name, "key": key}
            expected[key] = record.states[name].get(key)

        async def prove() -> dict[str, str | None]:
            values = {}
            async with Client(node.url, read_genesis(self._genesis_file)) as client:
                for key, request in requests.items():
                    proof = await client.get_state_proof(**request, height=record.height)
                    values[key] = state_value_to_json(proof.value)
                # The node may have no claims yet, or only those from before an upgrade.
                with suppress(ResponseError, UnknownEpochError):
                    await client.get_proof_file("solvency", address=self._payer, asset=LOAD_ASSET)
            return values

        node.compare(f"the proven values of {name} at height {record.height}", expected, trio.run(prove))

    def _check_account(self, node: NodeReader) -> None:
        def expect(amount: object, height: int, rollup: str, key: str) -> None:
            value = node.ask("seq_getState", rollup=rollup, key=key, height=height)["value"]
            node.compare(f"the account's {key} at height {height}", value or "0", str(amount))

        address = to_hex(self._payer)
        account = node.ask("seq_getAccount", address=address)
        expect_in_system = partial(expect, height=account["height"], rollup=SYSTEM_NAME)
        expect_in_system(account["fee_balance"], key=make_fee_balance_key(self._payer))
        nonce_key = self._generator.randrange(len(account["sequences"]))
        expect_in_system(account["sequences"][nonce_key], key=make_sequence_key(self._payer, nonce_key))
        for name in self._native[:1]:
            found = node.ask("seq_getBalances", rollup=name, address=address)
            balance = found["balances"].get(LOAD_ASSET, 0)
            expect(balance, found["height"], name, make_balance_key(LOAD_ASSET, self._payer))


def _list_state(node: NodeReader, name: str, height: int) -> State:
    page = node.ask("dev_getEntries", rollup=name, height=height)
    state = dict(page["entries"])
    while page["next"] is not None:
        page = node.ask("dev_getEntries", rollup=name, height=height, after=page["next"])
        state.update(page["entries"])
    return state
