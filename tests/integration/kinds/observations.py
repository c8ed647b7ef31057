"""The experiments that show each allowed difference on a running chain."""

from scripts.support.hostile_programs import GAS, op
from sequencer.api.contracts import CREATE2_DEPLOYER
from sequencer.api.encoding import to_hex
from sequencer.api.errors import ErrorCode
from sequencer.api.mnemonic import derive_key
from sequencer.protocol.errors import LocalError
from sequencer.protocol.ethereum.authorization import Authorization
from sequencer.protocol.ethereum.block import MIN_BASE_FEE
from sequencer.protocol.ethereum.cross_chain import CALLS_ADDRESS
from sequencer.protocol.ethereum.mailbox import MAILBOX_ADDRESS
from sequencer.protocol.ethereum.transaction import LEGACY, SET_CODE, Transaction
from sequencer.sdk import BundleBuilder, SyncClient, sign_bundle
from sequencer.sdk.abi import encode_call
from sequencer.sdk.evm import Call
from sequencer.sdk.evm.wrappers import draft_wrapper
from sequencer.testing.rpc import call
from tests.integration.kinds.chains import GAS_PRICE, KEY, RECIPIENT, SENDER, Chain, make_reader

REVERTING = op("REVERT", 0, 32)
NUMBER = 0x43
PREVRANDAO = 0x44


def _accepts(chain: Chain, **fields: object) -> bool:
    response = chain.ask("eth_sendRawTransaction", chain.sign(**fields))
    return "result" in response and chain.wait_for_receipt(response["result"])["status"] == "0x1"


def accepts_authorizations(chain: Chain) -> bool:
    """Return whether a transaction of type 4 succeeds."""
    return _accepts(chain, type=SET_CODE, authorizations=(Authorization(0, RECIPIENT, 0).sign(b"\7" * 32),))


def accepts_no_chain_id(chain: Chain) -> bool:
    """Return whether a legacy transaction without a chain id succeeds."""
    return _accepts(chain, type=LEGACY, chain_id=None, max_fee_per_gas=MIN_BASE_FEE)


def accepts_more_than_eight_million_gas(chain: Chain) -> bool:
    """Return whether a transaction with a gas limit of 8,000,001 succeeds."""
    return _accepts(chain, gas=8_000_001)


def accepts_conditions(chain: Chain) -> bool:
    """Return whether the SDK sends a bundle with a declared condition."""
    conditions = [{"chainId": chain.chain_id, "timestampMin": 1}]
    with chain.connect() as client:
        try:
            client.send_bundle([Call(chain.kind, RECIPIENT, key=KEY)], conditions=conditions)
        except LocalError:
            return False
    return True


def count_nonces_of_an_abort(chain: Chain) -> int:
    """Return how many nonces a bundle consumes whose only leg reverts."""
    before = chain.read_nonce()
    with chain.connect() as client:
        item = chain.sign_bundle(client, [Call(chain.kind, b"", REVERTING, key=KEY, gas=100_000)])
        client.submit(item)
        assert "REVERT" in client.wait(item).reason
    return chain.read_nonce() - before


def counts_a_waiting_bundle(chain: Chain) -> bool:
    """Return whether the pending nonce counts a bundle that the validator has taken."""
    nonce = chain.read_nonce()
    with chain.connect() as client, SyncClient(chain.node_url) as native:
        genesis = native.fetch_genesis()
        if chain.kind == "embedded":  # The bundle waits for the sender's previous nonce.
            client.submit(
                item := client.sign_bundle([Call(chain.kind, RECIPIENT, key=KEY, gas=100_000, nonce=nonce + 1)])
            )
            chain.call("eth_sendRawTransaction", chain.sign(nonce=nonce))
            is_counted = chain.read_nonce() == nonce + 2
            client.wait(item).require_commit()
            return is_counted
        # The wrapper waits for the payer's previous sequence number.
        account = native.get_account(chain.payer)
        leg = Transaction(
            chain_id=chain.chain_id, sender=SENDER, nonce=nonce, max_fee_per_gas=GAS_PRICE, gas=100_000, to=RECIPIENT
        )
        draft = draft_wrapper(genesis, chain.payer.address, [leg], [KEY], valid_until=account.time_ms // 1_000 + 600)
        wrapper = draft.build(account.pending_sequences[0] + 1, account.height, 0, block_time_ms=account.time_ms)
        signed = sign_bundle(wrapper, [chain.payer])
        native.send(signed)
        is_counted = chain.read_nonce() == nonce + 1
        native.transact(BundleBuilder(genesis).add_payment(chain.payer, chain.payer.address, 1), chain.payer)
        native.wait_for_final(signed.id)
        chain.wait_for_receipt(draft.item.hashes[0])
        return is_counted


def find_outcome_of_a_changed_message(chain: Chain) -> str:
    """Return the abort reason of a bundle whose payload, a contract's balance, changes after it has been signed."""
    size = 4 + 6 * 32
    copy_input = b"".join(op("MSTORE", offset, op("CALLDATALOAD", offset)) for offset in range(0, size, 32))
    set_payload = op("MSTORE", size - 32, op("SELFBALANCE"))
    call_mailbox = op("CALL", GAS, int.from_bytes(MAILBOX_ADDRESS), 0, 0, size, 0, 0)
    contract = chain.deploy(copy_input + set_payload + call_mailbox)
    send = encode_call("send(uint256,address,bytes32,bytes)", chain.chain_id, contract, bytes(32), bytes(32))
    take = encode_call("take(uint256,address,bytes32)", chain.chain_id, contract, bytes(32))
    calls = [Call(chain.kind, contract, data, key=derive_key(2), gas=300_000) for data in (send, take)]
    with chain.connect() as client:
        item = chain.sign_bundle(client, calls)
        chain.transact(to=contract, value=1)
        client.submit(item)
        return str(client.wait(item).reason)


def shares_blocks(chain: Chain) -> bool:
    """Return whether two transactions that become executable together get the same block."""
    second = chain.call("eth_sendRawTransaction", chain.sign(nonce=chain.read_nonce() + 1))
    return bool(chain.transact()["blockHash"] == chain.wait_for_receipt(second)["blockHash"])


def has_base_fee_below_one_gwei(chain: Chain) -> bool:
    """Return whether the suggested gas price is below the lowest base fee of an embedded rollup."""
    return int(chain.call("eth_gasPrice"), 16) < MIN_BASE_FEE


def simulates_a_bundle_below_the_base_fee(chain: Chain) -> bool:
    """Return whether a bundle that offers one wei per gas can be simulated."""
    leg = {"chainId": hex(chain.chain_id), "from": SENDER, "to": RECIPIENT, "gasPrice": "0x1"}
    return "result" in chain.ask("seq_simulateRawBundle", {"txs": [leg]})


def lists_opcodes(chain: Chain) -> bool:
    """Return whether the default tracer, which lists opcodes, is available."""
    return "result" in chain.ask("debug_traceCall", {"input": REVERTING}, "latest", {})


def describe_revert_in_a_flat_trace(chain: Chain) -> str:
    """Return the error that `flatCallTracer` reports for a revert."""
    return str(chain.call("debug_traceCall", {"input": REVERTING}, "latest", {"tracer": "flatCallTracer"})[0]["error"])


def lists_a_slot_for_which_the_gas_ran_out(chain: Chain) -> bool:
    """Return whether a created access list has the slot of a write that ran out of gas."""
    overrides = {to_hex(RECIPIENT): {"code": op("SSTORE", 0, 1)}}
    transaction = {"from": SENDER, "to": RECIPIENT, "gas": hex(30_000)}
    return bool(chain.call("eth_createAccessList", transaction, "latest", overrides)["accessList"])


def refuses_logs_of_many_blocks(chain: Chain) -> bool:
    """Return whether a query fails for its width. It would otherwise fail because the chain is shorter."""
    response = chain.ask("eth_getLogs", {"fromBlock": "0x0", "toBlock": hex(10_000)})
    return bool(response["error"]["code"] == ErrorCode.LIMIT_EXCEEDED)


def has_prevrandao(chain: Chain) -> bool:
    """Return whether PREVRANDAO is other than zero."""
    # The output counts as new code, which must not begin with 0xef, so a word with leading zeros comes first.
    output = chain.call("eth_call", {"input": make_reader(NUMBER, PREVRANDAO)}, "pending")
    return int(output[-64:], 16) != 0


def list_explanations_of_a_revert(chain: Chain) -> set[str]:
    """Return the names of the fields with which a receipt explains a revert."""
    return chain.transact(to=b"", data=REVERTING).keys() & {"abortReason", "revertData"}


def describe_stack_underflow(chain: Chain) -> str:
    """Return the error message of a call that pops from an empty stack."""
    return str(chain.ask("eth_call", {"from": SENDER, "input": op("POP")}, "latest")["error"]["message"])


def can_call_another_chain(chain: Chain) -> bool:
    """Return whether a cross-chain call to the rollup `peer` succeeds."""
    peer_id = int(call(f"{chain.node_url}/evm/peer", "eth_chainId"), 16)
    data = encode_call("call(uint256,address,bytes)", peer_id, CREATE2_DEPLOYER, bytes(32))
    return "result" in chain.ask("eth_call", {"from": SENDER, "to": CALLS_ADDRESS, "input": data}, "pending")
