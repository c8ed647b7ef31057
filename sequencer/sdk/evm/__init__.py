"""A client for EVM rollups, which sends Ethereum transactions and atomic bundles of them.

Example:
    async with EvmClient("http://127.0.0.1:8600") as client:
        data = encode_call("transfer(address,uint256)", recipient, 5)
        outcome = await client.send_bundle([Call("evm-a", token, data, key=key), Call("evm-b", token, data, key=key)])

Addresses are 20 bytes, keys are 32 bytes, and amounts are in wei. Whether a bundle committed is verified against the
genesis. Call results, logs, gas and revert reasons are the node's report.

Transactions for an external rollup travel in a *wrapper* (A36), for which a gateway pays only if the transaction
is plain. One of the nodes must execute that rollup or relay to its executors, as every node of a devnet does.

A browser wallet cannot sign the transactions of a bundle. Its *owner* signs a *wallet bundle* instead, which is one
EIP-712 structure with all calls, and names the *relayer* that sends them. The calls come from the owner's *bundle
account*, a contract that only she controls.
"""

from sequencer.api.contracts import CREATE2_DEPLOYER, Contract, compute_create2_address, load_contract
from sequencer.api.mnemonic import derive_key
from sequencer.api.typed_addresses import parse_ethereum_address
from sequencer.protocol.ethereum.authorization import Authorization
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.signatures import recover_address, sign_digest
from sequencer.protocol.ethereum.transaction import Transaction, get_address
from sequencer.protocol.items.bundle import BundleHeader
from sequencer.sdk.evm.client import EvmClient, SyncEvmClient
from sequencer.sdk.evm.compiler import compile_contracts
from sequencer.sdk.evm.signing import add_payer_marker, bind_and_sign, verify_proof
from sequencer.sdk.evm.types import BundleReport, Call, LegResult, Outcome, RevertedError, SignedItem
from sequencer.sdk.evm.wallet import SignedWalletBundle, WalletBundle, WalletBundles, WalletCall, WalletLeg

__all__ = [
    "CREATE2_DEPLOYER",
    "Authorization",
    "BundleHeader",
    "BundleReport",
    "Call",
    "Contract",
    "EvmClient",
    "LegResult",
    "Outcome",
    "RevertedError",
    "SignedItem",
    "SignedWalletBundle",
    "SyncEvmClient",
    "Transaction",
    "WalletBundle",
    "WalletBundles",
    "WalletCall",
    "WalletLeg",
    "add_payer_marker",
    "bind_and_sign",
    "compile_contracts",
    "compute_create2_address",
    "derive_key",
    "get_address",
    "keccak",
    "load_contract",
    "parse_ethereum_address",
    "recover_address",
    "sign_digest",
    "verify_proof",
]
