"""Checks that send bundles to the rollups with built-in VMs. They write one key on each of two rollups."""

import secrets
from dataclasses import replace
from functools import partial

from sequencer.testing.conformance.results import require_equal
from sequencer.testing.conformance.rpc.chain import verify_block
from sequencer.testing.conformance.rpc.client import CheckingClient, ProvenOutcome, RpcCheck, require_fields, to_json
from sequencer.testing.conformance.vectors import Json
from sequencer_spec.encoding import encode
from sequencer_spec.generators.case import from_hex, to_hex
from sequencer_spec.signatures import get_public_key, sign
from sequencer_spec.types.bundle import Bundle, Condition, Equals, Leg, Operation
from sequencer_spec.types.item import SignedBundle

KEY = "kv/conformance"
NONCE_KEY = 15
REJECTED = -32003


class _Sender:
    """The first dev account, with a fresh value that its bundles write on both rollups."""

    def __init__(self, client: CheckingClient) -> None:
        self.client = client
        self.seed = from_hex(client.read_dev_accounts()[0]["seed"])
        self.address = get_public_key(self.seed)
        self.rollups = client.select_rollups("key_value", "transfer", "amm")
        self.value = secrets.token_bytes(16)

    def build(self, *conditions: Condition, key: str = KEY) -> Bundle:
        """Return a bundle with the next sequence number. The arguments apply to the second leg."""
        account = self.client.call("seq_getAccount", {"address": self.address})
        legs = (
            Leg(self.rollups[0].id, self.address, (), (Operation("set", (KEY, self.value)),), None),
            Leg(self.rollups[1].id, self.address, conditions, (Operation("set", (key, self.value)),), None),
        )
        sequence = account["sequences"][NONCE_KEY]
        height = account["height"]
        return Bundle(
            network_id=self.client.genesis.network_id,
            payer=self.address,
            nonce_key=NONCE_KEY,
            sequence=sequence,
            valid_from=height,
            valid_until=2**40,
            deps=(),
            legs=legs,
        )

    def sign(self, bundle: Bundle) -> Json:
        """Return the parameters of `seq_sendTransaction`."""
        return {"transaction": {"item": encode(SignedBundle(bundle, (sign(self.seed, bundle.signing_bytes),)))}}

    def execute(self, bundle: Bundle, reason: str = "") -> ProvenOutcome:
        """Send a bundle, and require a commit or else an abort with this reason."""
        result = self.client.call("seq_sendTransaction", self.sign(bundle))
        require_fields("result of seq_sendTransaction", {"id": to_hex(bundle.id)}, result)
        return self.client.require_outcome(bundle.id, [(leg.rollup, leg.digest) for leg in bundle.legs], reason)

    def read_values(self, height: int) -> list[Json]:
        return [to_json(self.client.read_state(rollup, KEY, height)) for rollup in self.rollups]

    def read_account(self, height: int) -> tuple[int, int]:
        """Return the proven fee balance and next sequence number."""
        owner = self.address.hex()
        read = partial(self.client.read_proven, 0)
        balance = read(f"deposit/{owner}", height, {"kind": "fee_balance", "address": self.address})
        sequence = read(
            f"sequence/{owner}/{NONCE_KEY}",
            height,
            {"kind": "sequence", "address": self.address, "nonce_key": NONCE_KEY},
        )
        return int(balance or 0), int(sequence or 0)

    def build_failing(self) -> tuple[Bundle, str]:
        """Return a bundle whose second leg fails, and its abort reason."""
        return self.build(key="kv/"), f"NO:{self.rollups[1].name}:BAD_KEY@legs[1].operations[0]"


def _start(client: CheckingClient) -> _Sender:
    sender = _Sender(client)
    client.wait_for_certificate()  # The height before an outcome then has proofs too.
    return sender


def _check_commit(client: CheckingClient) -> None:
    sender = _start(client)
    bundle = sender.build()
    height = sender.execute(bundle).height
    value = to_hex(sender.value)
    require_equal("values after the commit", [value, value], sender.read_values(height))
    require_equal("number of values written before the commit", 0, sender.read_values(height - 1).count(value))
    block = client.call("seq_getBlock", {"height": height})
    verify_block(client, block, height)
    outcomes = [outcome["outcome"] for outcome in block["outcomes"] if outcome["id"] == to_hex(bundle.id)]
    require_equal("outcomes of the bundle in its block", ["COMMIT"], outcomes)


def _check_abort(client: CheckingClient, is_condition: bool) -> None:
    sender = _start(client)
    bundle, reason = sender.build_failing()
    if is_condition:
        bundle = sender.build(Equals(KEY, sender.value))
        reason = f"NO:{sender.rollups[1].name}:NOT_EQUAL@legs[1].conditions[0]"
    height = sender.execute(bundle, reason).height
    require_equal("values after the abort", sender.read_values(height - 1), sender.read_values(height))


def _check_fee(client: CheckingClient, is_abort: bool) -> None:
    sender = _start(client)
    prices = client.genesis.parameters
    bundle, reason = sender.build_failing() if is_abort else (sender.build(), "")
    height, receipt = sender.execute(bundle, reason)
    # Two operations are one unit of work (A3c). The state grows by a new nonce key and by the keys of a commit (A28).
    growth = 108 if bundle.sequence == 0 else 0
    if not is_abort:
        growth += sender.read_values(height - 1).count(None) * (32 + len(KEY) + len(sender.value))
    fee = prices.fee_base + prices.fee_per_byte * (len(encode(bundle)) + 64)
    fee += prices.fee_per_state_byte * growth
    require_equal("fee in the receipt", str(fee), receipt["fee"])
    balance, sequence = sender.read_account(height - 1)
    after = sender.read_account(height)
    require_equal("fee balance and sequence number", [balance - fee, sequence + 1], list(after))


def _check_replay(client: CheckingClient) -> None:
    sender = _start(client)
    bundle = sender.build()
    height = sender.execute(bundle).height
    response = client.request("seq_sendTransaction", sender.sign(bundle))
    require_fields("response to a replay", {"error": {"code": REJECTED}}, response)
    reason = response["error"]["data"]["reason"]
    require_equal("reason for refusing a replay", "DUPLICATE" if reason == "DUPLICATE" else "SEQUENCE_USED", reason)
    rival = replace(bundle, valid_until=bundle.valid_until + 1)
    client.require_error("seq_sendTransaction", sender.sign(rival), _reject("SEQUENCE_USED"))
    later = client.wait_for_certificate(height + 3)
    require_equal("account after the replay", list(sender.read_account(height)), list(sender.read_account(later)))


def _check_lists(client: CheckingClient) -> None:
    sender = _start(client)
    bundle = sender.build()
    transactions = [{"item": b"\0"}, sender.sign(bundle)["transaction"]]
    invalid, valid = client.call("seq_sendTransactions", {"transactions": transactions})["results"]
    require_fields("result for a malformed transaction", {"status": "rejected"}, invalid)
    require_fields("result for a valid transaction", {"id": to_hex(bundle.id)}, valid)
    _, receipt = client.require_outcome(bundle.id, [(leg.rollup, leg.digest) for leg in bundle.legs], "")
    unknown, committed = client.call("seq_getOutcomes", {"ids": [bytes(32), bundle.id]})
    require_fields("outcome of an unknown id", {"status": "unknown", "proof": None}, unknown)
    require_fields("outcome of a committed bundle", {"status": receipt["status"]}, committed)
    require_equal("presence of its proof", True, committed["proof"] is not None)
    accounts = client.call("seq_getAccounts", {"addresses": [bytes(32), sender.address]})
    sequences = [account["sequences"][NONCE_KEY] for account in accounts]
    require_equal("sequence numbers of an unknown account and of the payer", [0, bundle.sequence + 1], sequences)


def _check_rejection(client: CheckingClient, reason: str) -> None:
    sender = _Sender(client)
    bundle = sender.build()
    match reason:
        case "BAD_SIGNATURE":
            sender.seed = bytes(32)
        case "WRONG_CHAIN":
            bundle = replace(bundle, network_id=bytes(32))
        case "MALFORMED":
            bundle = replace(bundle, no_verdict=True)
        case _:
            pass
    client.require_error("seq_sendTransaction", sender.sign(bundle), _reject(reason))


def _reject(reason: str) -> Json:
    return {"code": REJECTED, "data": {"reason": reason}}


CHECKS = (
    RpcCheck(
        "A bundle commits on two rollups at one height, with proofs",
        "rpc#seq_gettransactionreceipt rpc#seq_getproof rpc#verifying-finality.4 rpc#verifying-finality.5 A8",
        _check_commit,
    ),
    RpcCheck(
        "The methods for several transactions or accounts answer for each of them, in order",
        "rpc#seq_sendtransactions rpc#seq_getoutcomes rpc#seq_getaccounts",
        _check_lists,
    ),
    RpcCheck(
        "A false condition in the second leg aborts a bundle and changes neither rollup",
        "rpc#seq_gettransactionreceipt A8",
        partial(_check_abort, is_condition=True),
    ),
    RpcCheck(
        "A bad key in the second leg aborts a bundle and changes neither rollup",
        "rpc#operations.1 A8",
        partial(_check_abort, is_condition=False),
    ),
    RpcCheck(
        "A commit pays the fee and uses a sequence number", "rpc#seq_getproof A17", partial(_check_fee, is_abort=False)
    ),
    RpcCheck(
        "An abort pays the fee and uses a sequence number", "rpc#seq_getproof A17", partial(_check_fee, is_abort=True)
    ),
    RpcCheck("A replayed bundle is refused and costs nothing", "rpc#errors A6", _check_replay),
    RpcCheck(
        "A bundle with another key's signature is refused",
        "rpc#signing",
        partial(_check_rejection, reason="BAD_SIGNATURE"),
    ),
    RpcCheck("A bundle for another chain is refused", "rpc#signing", partial(_check_rejection, reason="WRONG_CHAIN")),
    RpcCheck(
        "The flag no_verdict is refused on embedded rollups",
        "rpc#signing.1",
        partial(_check_rejection, reason="MALFORMED"),
    ),
)
