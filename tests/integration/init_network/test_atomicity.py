"""All legs of a bundle execute or none does, and at most once, on a network from `init`."""

from msgspec import structs

from sequencer.execution.engine.startup import start_engine
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.state import read_account
from sequencer.protocol.items.assets import make_balance_key
from sequencer.protocol.items.attestation import BundleVerdict, Verdict, compute_assumption
from sequencer.protocol.items.bundle import AccessMode, BundleHeader
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.replica.executors.speculative_execution import Speculation
from sequencer.replica.executors.verdict_pool import VerdictPool
from sequencer.sdk.evm.wrappers import draft_wrapper
from tests.support.init_network import ATTACKER, ETHEREUM_KEYS, FOREVER, HONEST, OTHER, InitNetwork, make_leg
from tests.support.tools import needs_engine

pytestmark = needs_engine

ALPHA, EVM, ATTESTED, EXTERNAL_EVM = range(1, 5)
OPTIONS = "--rollups", "alpha,evm:evm,attested:transfer:executors=1,external:evm:executors=1"


def make_verdict(rollup: int, bundle: SignedBundle, reason: str = "") -> BundleVerdict:
    return BundleVerdict(
        rollup, bundle.id, Verdict.NO if reason else Verdict.YES, reason, (), compute_assumption((), ())
    )


def test_A8_legs_on_three_kinds_of_rollup_execute_together_or_not_at_all_and_once() -> None:
    net = InitNetwork(*OPTIONS, executes=[ATTESTED])
    alice = net.keys["alice"]
    legs = [make_leg(each, alice, "add", "kv/n", 1, access=(("kv/n", AccessMode.WRITE),)) for each in (ALPHA, ATTESTED)]

    def count_effects() -> set[object]:
        counters = {net.engine.state.latest.get_state(each).get("kv/n") or 0 for each in (ALPHA, ATTESTED)}
        return {*counters, read_account(net.engine.state.latest.get_state(EVM), OTHER).balance % 10}

    for value, effects in ((10**30, 0), (1, 1)):
        bundle = net.wrap(alice, *legs, net.transaction(EVM, HONEST, value=value))
        assert (net.run(bundle), count_effects()) == (["PENDING"], {0})
        assert net.run(net.certify(make_verdict(ATTESTED, bundle)), bundle) == ["COMMIT", "SEQUENCE_USED"]
        assert (net.engine.state.latest.pending, count_effects()) == ((), {effects})


def test_A24_executors_who_all_lie_release_no_more_than_their_rollup_holds() -> None:
    net = InitNetwork(*OPTIONS)
    alice = net.keys["alice"]
    amount = int(net.engine.state.system.get(f"reserve/{ATTESTED}/gold") or 0) + 1
    access = ((make_balance_key("gold", alice.public_key), AccessMode.WRITE),)
    legs = (
        make_leg(ATTESTED, alice, "burn", "gold", amount),
        make_leg(ALPHA, alice, "mint", "gold", alice.public_key, amount, access=access),
    )
    bundle = net.bundle(alice, *legs)
    net.run(bundle, net.certify(make_verdict(ATTESTED, bundle)))
    assert [each.reason for each in net.block.decisions] == ["RESERVE:attested"]


def test_A36b_transactions_of_an_aborted_wrapper_run_in_no_other() -> None:
    net = InitNetwork(*OPTIONS)
    net.engine = start_engine(net.genesis, frozenset({EXTERNAL_EVM}))
    alice = net.keys["alice"]
    header = BundleHeader(net.genesis.network_id, alice.public_key, 0, 0, 0, 0)
    parts = [net.transaction(EXTERNAL_EVM, HONEST)]
    keys = [ETHEREUM_KEYS[HONEST]]
    (leg,) = draft_wrapper(net.genesis, alice.public_key, parts, keys, FOREVER, header=header).legs
    wrapper = net.bundle(alice, leg)
    assert net.run(wrapper, net.certify(make_verdict(EXTERNAL_EVM, wrapper, "REVERT@legs[0]"))) == ["PENDING", "COMMIT"]
    copies = (net.bundle(each, structs.replace(leg, signer=each.public_key)) for each in (alice, net.keys["bob"]))
    assert net.run(*copies) == ["PENDING"] * 2
    verdicts = Speculation(net.engine, EXTERNAL_EVM).predict(VerdictPool(net.engine))
    assert [verdict.reason for verdict in verdicts] == ["INVALID_WRAPPER@legs[0]"] * 2


def test_A35_callee_that_sends_a_message_does_not_abort_a_caller_that_ignores_its_failure() -> None:
    net = InitNetwork(*OPTIONS)
    selector = keccak(b"send(uint256,address,bytes32,bytes)")[:4].hex()
    code = bytes.fromhex(f"63{selector}60e01b5f52 5f5f60845f5f61b0d25af1")
    initcode = bytes([0x5F + len(code), *code, 0x5F, 0x52, 0x60, len(code), 0x60, 32 - len(code), 0xF3])
    creation = net.transaction(EVM, ATTACKER, to=b"", data=initcode)
    caller = bytes.fromhex(f"5f5f5f5f5f73{(creation.created_address or b'').hex()}617530f150 60015f55")
    assert net.run(creation, net.transaction(EVM, HONEST, to=b"", data=caller, gas=200_000)) == ["COMMIT"] * 2
