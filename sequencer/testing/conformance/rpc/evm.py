"""Checks that send Ethereum transactions to two embedded EVM rollups."""

import secrets
from dataclasses import replace
from functools import partial

from sequencer.testing.conformance.results import CaseSkipped, require_equal
from sequencer.testing.conformance.rpc.client import CheckingClient, RpcCheck, require_fields
from sequencer.testing.conformance.vectors import Json
from sequencer_spec import ethereum
from sequencer_spec.generators.case import to_hex

PRIVATE_KEY = bytes.fromhex("ac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80")
"""The first account of the public mnemonic of anvil and Hardhat, which a devnet funds."""
REVERTING_INITCODE = bytes.fromhex("5f5ffd")
SERVER_ERROR = -32000


class _Bundle:
    """Pays one wei to a new address on each of two rollups, unless the second leg is to revert instead."""

    def __init__(self, client: CheckingClient, reverts: bool = False) -> None:
        client.read_dev_accounts()
        self.client = client
        self.rollups = client.select_rollups("evm")
        self.paths = [f"/evm/{rollup.name}" for rollup in self.rollups]
        self.sender = ethereum.get_address(PRIVATE_KEY)
        self.recipient = secrets.token_bytes(20)
        if 0 in self.read("eth_getBalance", self.sender):
            raise CaseSkipped(f"the account {to_hex(self.sender)} has no ether")
        block = client.call("seq_getBlock", {"height": client.wait_for_certificate()})
        self.terms = ethereum.EvmTerms(block["time_ms"] // 1_000 + 600)
        payment = ethereum.Transaction(gas=100_000, to=self.recipient, value=1, sender=self.sender)
        nonces = self.read("eth_getTransactionCount", self.sender)
        legs = [
            replace(payment, chain_id=rollup.chain_id, nonce=n) for rollup, n in zip(self.rollups, nonces, strict=True)
        ]
        if reverts:
            legs[1] = replace(legs[1], to=b"", data=REVERTING_INITCODE)
        marker = (ethereum.MARKER_ADDRESS, (ethereum.compute_binding(client.genesis.network_id, self.terms, legs),))
        self.legs = [ethereum.sign_transaction(replace(leg, access_list=(marker,)), PRIVATE_KEY) for leg in legs]

    def read(self, method: str, address: bytes) -> list[int]:
        return [int(self.client.call(method, [address, "latest"], path), 16) for path in self.paths]

    def format(self, legs: list[ethereum.Transaction]) -> Json:
        """Return the parameters of `seq_sendRawBundle`."""
        return [{"txs": [leg.raw for leg in legs], "validUntil": self.terms.valid_until}]

    def execute(self, reason: str = "") -> None:
        """Send the bundle, and require that both payments or neither took effect."""
        client = self.client
        paid = 0 if reason else 1
        bundle_id = ethereum.compute_evm_item_id(self.terms, self.legs)
        result = client.call("seq_sendRawBundle", self.format(self.legs))
        require_fields("result of seq_sendRawBundle", {"bundleHash": to_hex(bundle_id)}, result)
        legs = [(rollup.id, leg.hash) for rollup, leg in zip(self.rollups, self.legs, strict=True)]
        height = client.require_outcome(bundle_id, legs, reason).height
        for rollup, path, leg in zip(self.rollups, self.paths, self.legs, strict=True):
            account = client.read_state(rollup, f"a/{self.recipient.hex()}", height)
            balance = int.from_bytes(account[8:40]) if isinstance(account, bytes) else 0  # It follows the nonce (A33).
            require_equal(f"proven balance on {rollup.name}", paid, balance)
            receipt = client.call("eth_getTransactionReceipt", [leg.hash], path)
            require_fields(f"receipt on {rollup.name}", {"status": hex(paid)}, receipt)
        require_equal("balances", [paid, paid], self.read("eth_getBalance", self.recipient))
        require_equal("nonces", [leg.nonce + 1 for leg in self.legs], self.read("eth_getTransactionCount", self.sender))


def _check_outcome(client: CheckingClient, reverts: bool) -> None:
    bundle = _Bundle(client, reverts)
    bundle.execute(f"NO:{bundle.rollups[1].name}:REVERT@legs[1]" if reverts else "")


def _check_lifted_leg(client: CheckingClient) -> None:
    bundle = _Bundle(client)
    error = {"code": SERVER_ERROR}
    client.require_error("eth_sendRawTransaction", [bundle.legs[0].raw], error, bundle.paths[0])
    for legs in (bundle.legs[:1], bundle.legs[::-1]):
        client.require_error("seq_sendRawBundle", bundle.format(legs), error)
    bundle.execute()  # The legs were valid, and their nonces are still unused.


CHECKS = (
    RpcCheck(
        "A bundle commits on two EVM rollups, with proofs",
        "eth-rpc#bundles A32",
        partial(_check_outcome, reverts=False),
    ),
    RpcCheck(
        "A reverting leg aborts a bundle on both EVM rollups",
        "eth-rpc#bundles A32",
        partial(_check_outcome, reverts=True),
    ),
    RpcCheck("A leg is refused alone and in another order", "eth-rpc#bundles A30", _check_lifted_leg),
)
