"""One optimistic rollup without an engine, on which the tests of witnesses run steps."""

import json
from collections.abc import Mapping
from dataclasses import replace
from typing import Any, NamedTuple

from sequencer.api.mnemonic import derive_key
from sequencer.protocol.chain.genesis import GenesisExecutor, Rollup, RollupKind
from sequencer.protocol.chain.kinds import EVM_VM, MIN_GAS_PER_SECOND, Security
from sequencer.protocol.chain.l1 import L1Config
from sequencer.protocol.ethereum import rlp
from sequencer.protocol.ethereum.block import MIN_BASE_FEE
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.state import list_account_entries, read_account
from sequencer.protocol.ethereum.transaction import Transaction, get_address, sign_transaction
from sequencer.protocol.ethereum.withdrawals import WITHDRAWALS_ENABLED_KEY
from sequencer.protocol.items.bundle import Bundle, Leg
from sequencer.protocol.items.extensions.steps import Step
from sequencer.protocol.items.extensions.wrapper import MAX_WRAPPER_GAS, make_plain_leg
from sequencer.protocol.primitives import StateValue
from sequencer.protocol.state.state_tree import StateTree, build_tree
from sequencer.sdk.abi import encode_call
from sequencer.testing.devnet.accounts import make_evm_state
from sequencer.vm.definition import VMDefinition
from sequencer.vm.extensions.ethereum.vm import seal_genesis
from sequencer.vm.extensions.secured_rollups import AppliedStep, StepVM
from sequencer.vm.registry import BUILTIN_VMS, make_vm_factory
from tests.support.core.executor_harness import make_genesis
from tests.support.tools import NODE_MODULES

SECURED = 1
"""The id of the optimistic rollup."""
OTHER = 2
"""The id of an embedded rollup with balances."""
CHAIN_ID = 901
"""The chain id of the optimistic rollup, if it runs the EVM."""
SIGNER = b"\xaa" * 32
KEY = derive_key(0)
SENDER = get_address(KEY)
UNISWAP = NODE_MODULES / "@uniswap"
RESERVE = 10**24
NO_DEADLINE = 2**64


class SecuredRollup:
    """Builds steps and applies them to a full state."""

    def __init__(
        self, vm: str, entries: Mapping[str, StateValue], plugin: VMDefinition | None = None, has_l1: bool = True
    ) -> None:
        rollup = Rollup(
            SECURED,
            "secured",
            vm,
            RollupKind.EXTERNAL,
            (),
            (GenesisExecutor("executor", bytes(32)),),
            chain_id=CHAIN_ID if vm == EVM_VM else 0,
            plugin=None if plugin is None else plugin.describe(),
            gas_per_second=MIN_GAS_PER_SECOND,
            security=Security.OPTIMISTIC,
        )
        rollups = rollup, Rollup(OTHER, "other", "transfer", RollupKind.EMBEDDED, ())
        self.genesis = replace(make_genesis(0, 0), rollups=rollups, l1=L1Config(1, bytes(20)) if has_l1 else None)
        state = build_tree(entries.items())
        state = seal_genesis(state, rollup, self.genesis) if vm == EVM_VM else state
        stepper = make_vm_factory(plugin or BUILTIN_VMS[vm], rollup, self.genesis)(state)
        assert isinstance(stepper, StepVM)
        self.vm = stepper
        self._height = 0

    @property
    def state(self) -> StateTree:
        return self.vm.journal.compute_state()

    def make_step(self, *legs: Leg) -> Step:
        """Return the step of a new bundle, one height and one second after the previous one."""
        self._height += 1
        bundle = Bundle(self.genesis.network_id, SIGNER, 0, self._height, 0, self._height, (), legs, no_verdict=True)
        return Step(bundle, None, self._height, self.genesis.time_ms + 1_000 * self._height)

    def apply(self, step: Step) -> AppliedStep:
        return self.vm.apply(step)


class Exchange(NamedTuple):
    """Uniswap v2's router, and two tokens that have a pool."""

    router: bytes
    tokens: tuple[bytes, bytes]

    def encode_swap(self) -> bytes:
        signature = "swapExactTokensForTokens(uint256,uint256,address[],address,uint256)"
        return encode_call(signature, 10**18, 1, self.tokens, SENDER, NO_DEADLINE)


class SecuredEvm(SecuredRollup):
    """Has the devnet's state, these contracts, and `accounts` further accounts at the addresses from 2^64 on."""

    def __init__(self, contracts: Mapping[bytes, bytes] = {}, accounts: int = 0, has_l1: bool = True) -> None:
        entries = make_evm_state()
        if has_l1:
            entries[WITHDRAWALS_ENABLED_KEY] = b"\1"
        for number in range(accounts):
            entries.update(list_account_entries((2**64 + number).to_bytes(20), 1))
        for address, code in contracts.items():
            entries.update(list_account_entries(address, code=code))
        super().__init__(EVM_VM, entries, has_l1=has_l1)

    def sign(self, to: bytes, data: bytes = b"", **fields: Any) -> Transaction:
        """Return the sender's next transaction."""
        nonce = read_account(self.state, SENDER).nonce
        fields = {"nonce": nonce, "gas": MAX_WRAPPER_GAS, "max_fee_per_gas": 100 * MIN_BASE_FEE, **fields}
        return sign_transaction(Transaction(chain_id=CHAIN_ID, to=to, data=data, **fields), KEY)

    def make_call(self, to: bytes, data: bytes = b"", **fields: Any) -> Step:
        """Return the step of a plain transaction."""
        return self.make_step(make_plain_leg(SECURED, [self.sign(to, data, **fields)], SIGNER))

    def transact(self, to: bytes, data: bytes = b"", **fields: Any) -> AppliedStep:
        """Apply a plain transaction, which must succeed."""
        applied = self.apply(self.make_call(to, data, **fields))
        assert applied.failure is None, applied.failure
        assert self.vm.journal.sealed[-1].block.transactions[0].is_success
        return applied

    def deploy(self, initcode: bytes) -> bytes:
        address = keccak(rlp.encode((SENDER, read_account(self.state, SENDER).nonce)))[12:]
        self.transact(b"", initcode)
        return address

    def deploy_exchange(self) -> Exchange:
        """Deploy Uniswap's published bytecode, which needs `npm install`, and fund a pool."""

        def deploy(package: str, name: str, signature: str, *arguments: object) -> bytes:
            artifact = json.loads((UNISWAP / package / "build" / f"{name}.json").read_text())
            return self.deploy(bytes.fromhex(artifact["bytecode"]) + encode_call(signature, *arguments))

        first, second = (deploy("v2-core", "ERC20", "(uint256)", 2 * RESERVE) for _ in range(2))
        factory = deploy("v2-core", "UniswapV2Factory", "(address)", SENDER)
        router = deploy("v2-periphery", "UniswapV2Router02", "(address,address)", factory, bytes(20))
        for token in (first, second):
            self.transact(token, encode_call("approve(address,uint256)", router, 2**256 - 1))
        signature = "addLiquidity(address,address,uint256,uint256,uint256,uint256,address,uint256)"
        self.transact(router, encode_call(signature, first, second, RESERVE, RESERVE, 0, 0, SENDER, NO_DEADLINE))
        return Exchange(router, (first, second))
