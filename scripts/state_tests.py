"""Run Ethereum's state tests on the VM of the EVM rollups.

    uv run python scripts/state_tests.py PATH [--match TEXT]

PATH is a file or a directory. A `.json` file has the format of `GeneralStateTests` in ethereum/tests. A `.jsonl.xz`
file has one test per line, with its `name`, `env`, `pre`, and the entries of `post` for one fork as `cases`.

Each transaction passes through the node's decoder, admission check and VM, under the Osaka rules. The limits
that only the sequencer has do not apply. The script then compares the Patricia root of the state and the hash of the
logs. Tests that need blob transactions, or an empty account in the initial state, fail.
"""

import argparse
import json
import lzma
import sys
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple, TypeAlias

from sequencer.execution.atomicity.config import ExecutionConfig
from sequencer.execution.atomicity.evm_bundles import EvmRunner
from sequencer.execution.extensions.staking.unbonding import StakingRules
from sequencer.protocol.chain.deadlines import make_deadline_rules
from sequencer.protocol.chain.genesis import Rollup, RollupKind
from sequencer.protocol.chain.kinds import EVM_VM
from sequencer.protocol.chain.rollup_table import RollupTable
from sequencer.protocol.ethereum import rlp
from sequencer.protocol.ethereum import state as layout
from sequencer.protocol.ethereum.block import Log
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.transaction import (
    InvalidTransactionError,
    Transaction,
    check_initcode,
    decode_transaction,
)
from sequencer.protocol.ethereum.trie import compute_trie_root
from sequencer.protocol.items.extensions.evm_bundle import EvmBundle, EvmTerms
from sequencer.protocol.parameters import MAX_STATE_QUOTA, Parameters
from sequencer.protocol.state.journal import Journal
from sequencer.protocol.state.state_tree import StateTree, build_tree
from sequencer.vm.extensions.ethereum.engine import Engine
from sequencer.vm.extensions.ethereum.execution import Environment, run_to_end
from sequencer.vm.extensions.ethereum.vm import EvmVM
from sequencer.vm.interface import BlockContext

Json: TypeAlias = dict[str, Any]
ROLLUP = Rollup(1, "mainnet", EVM_VM, RollupKind.EMBEDDED, (), chain_id=1)
CONFIG = ExecutionConfig(
    rollups=RollupTable(kinds={ROLLUP.id: ROLLUP.supports}, chain_ids={ROLLUP.id: ROLLUP.chain_id}),
    names={},
    vm_factories={},
    parameters=Parameters(),
    deadlines=make_deadline_rules(timeout_ticks=1, faulty_run=1),
    staking=StakingRules(1, 1, has_l1=False),
    state_quotas={ROLLUP.id: MAX_STATE_QUOTA},
)


class CaseResult(NamedTuple):
    """The outcome of one case."""

    problem: str | None
    """What is wrong, or None if the case passes."""
    pays_floor: bool
    """Whether the transaction has calldata, and its floor price (EIP-7623) was the gas used."""


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("path", type=Path)
    parser.add_argument("--match", default="", help="run only the tests whose name contains this text")
    options = parser.parse_args()
    if not options.path.exists():
        parser.error(f"path: {options.path} does not exist")
    passed = failed = 0
    for test in (test for test in load_tests(options.path) if options.match in test["name"]):
        for index, (problem, _) in enumerate(run_test(test)):
            if problem is None:
                passed += 1
            else:
                failed += 1
            if problem:
                print(f"{test['name']}[{index}]: {problem}")
    if not passed + failed:
        parser.error(f"path: {options.path} has no matching Osaka case in a .json or .jsonl.xz file")
    print(f"{passed} passed, {failed} failed")
    return int(failed > 0)


def load_tests(path: Path) -> Iterator[Json]:
    """Yield the tests in a file, or in all files below a directory."""
    for file in sorted(path.rglob("*")) if path.is_dir() else [path]:
        if file.name.endswith(".jsonl.xz"):
            with lzma.open(file) as lines:
                yield from map(json.loads, lines)
        elif file.suffix == ".json":
            for name, test in json.loads(file.read_bytes()).items():
                if "post" in test:
                    yield {**test, "name": name, "cases": test["post"].get("Osaka", [])}


def run_test(test: Json) -> Iterator[CaseResult]:
    """Yield the result of each case."""
    environment = _parse_environment(test["env"])
    state = _build_state(test["pre"], environment.number)
    for case in test["cases"]:
        vm = EvmVM(ROLLUP, CONFIG.parameters, Engine(), state)
        logs: tuple[Log, ...] = ()
        pays_floor = False
        try:
            transaction = _admit(_parse_hex(case["txbytes"]), vm, environment)
        except InvalidTransactionError as error:
            problem = None if "expectException" in case else f"rejected: {error}"
        else:
            problem = f"admitted despite {case['expectException']}" if "expectException" in case else None
            execution = run_to_end(vm.execute_transaction(transaction, environment, {}))
            logs = execution.logs
            pays_floor = bool(transaction.data) and execution.gas_used == transaction.floor_gas
        assert isinstance(vm.state, Journal)
        root = _compute_patricia_root(state.update(vm.state.writes))
        logs_hash = keccak(rlp.encode(logs))
        for field, actual in (("hash", root), ("logs", logs_hash)):
            if actual != _parse_hex(case[field]):
                problem = problem or f"{field}: expected {case[field]}, got 0x{actual.hex()}"
        yield CaseResult(problem, pays_floor)


def _admit(raw: bytes, vm: EvmVM, environment: Environment) -> Transaction:
    transaction = decode_transaction(raw)
    check_initcode(transaction)
    # The node's stateless checks compare these three fields with its own chain ids and constants.
    if transaction.chain_id not in (None, environment.chain_id):
        raise InvalidTransactionError("invalid chain id")
    if transaction.gas > environment.gas_limit:
        raise InvalidTransactionError("exceeds block gas limit")
    if transaction.max_fee_per_gas < environment.base_fee:
        raise InvalidTransactionError("max fee per gas less than block base fee")
    runner = EvmRunner(CONFIG, BlockContext(0, 0), Journal(StateTree()), {ROLLUP.id: vm})
    if rejection := runner.check(EvmBundle((transaction,), (ROLLUP.id,), EvmTerms())):
        raise InvalidTransactionError(rejection.detail)
    return transaction


def _parse_hex(text: str) -> bytes:
    return bytes.fromhex(text.removeprefix("0x"))


def _parse_environment(env: Json) -> Environment:
    return Environment(
        chain_id=ROLLUP.chain_id,
        number=int(env["currentNumber"], 16),
        timestamp=int(env["currentTimestamp"], 16),
        gas_limit=int(env["currentGasLimit"], 16),
        base_fee=int(env["currentBaseFee"], 16),
        coinbase=_parse_hex(env["currentCoinbase"]),
        prev_randao=int(env["currentRandom"], 16).to_bytes(32),
    )


def _build_state(accounts: Json, number: int) -> StateTree:
    ancestors = range(max(0, number - layout.BLOCK_HASHES), number)
    entries = {layout.make_block_hash_key(ancestor): keccak(str(ancestor).encode()) for ancestor in ancestors}
    for text, fields in accounts.items():
        address = _parse_hex(text)
        code = _parse_hex(fields["code"])
        account = layout.EvmAccount(int(fields["nonce"], 16), int(fields["balance"], 16), keccak(code))
        entries[layout.make_account_key(address)] = account.to_bytes()
        entries.update(layout.list_code_entries(account.code_hash, code))
        for slot, value in fields["storage"].items():
            entries[layout.make_storage_key(address, int(slot, 16))] = rlp.encode_integer(int(value, 16))
    return build_tree(entry for entry in entries.items() if entry[1])


def _compute_patricia_root(state: StateTree) -> bytes:
    storage: dict[bytes, list[tuple[bytes, bytes]]] = defaultdict(list)
    for key, value in state.get_entries():
        kind, *parts = key.split("/")
        if kind in ("a", "s"):
            slots = storage[bytes.fromhex(parts[0])]
            if kind == "s":
                slots.append((keccak(bytes.fromhex(parts[1])), rlp.encode(value)))
    accounts = []
    for address, slots in storage.items():
        nonce, balance, code_hash = layout.read_account(state, address)
        accounts.append((keccak(address), rlp.encode((nonce, balance, compute_trie_root(slots), code_hash))))
    return compute_trie_root(accounts)


if __name__ == "__main__":
    sys.exit(main())
