"""A run in which most executors of a rollup lie passes, and says whether the attack has changed an outcome."""

from dataclasses import replace

import pytest

from sequencer import sdk
from sequencer.testing import Checker, Devnet
from sequencer.testing.behaviours import ExecutorBehaviour, Verdict, VerdictList, get_own_attestations

pytestmark = pytest.mark.release


def attack(verdict, silver):
    """Let two of three executors give one verdict on two swaps. Return their ids and the result of the run."""
    targets = []
    reason = "" if verdict is Verdict.YES else "FALSE@legs[1].conditions[0]"

    def forge(attestation):
        if not isinstance(attestation, VerdictList):
            return attestation
        verdicts = (
            replace(genuine, verdict=verdict, reason=reason) if genuine.bundle_id in targets else genuine
            for genuine in attestation.verdicts
        )
        return replace(attestation, verdicts=tuple(verdicts))

    class Liar(ExecutorBehaviour):
        def on_effect(self, effect):
            attestations = get_own_attestations(effect)
            return (self.attest(map(forge, attestations)),) if attestations else (effect,)

    byzantine = {"gamma-0": Liar, "gamma-1": Liar}
    devnet = Devnet(1, "alpha,gamma:executors=3", byzantine=byzantine, time="virtual", seed=1, strict=False)
    with devnet, Checker(devnet, rate=1), devnet.client() as client:
        accounts = {entry.name: sdk.Account(entry.seed) for entry in client.get_dev_accounts()}
        alice, bob = accounts["alice"], accounts["bob"]
        builder = sdk.BundleBuilder(client.genesis)
        builder.add_leg("alpha", alice, [sdk.operation("transfer", "gold", bob.address, 7)])
        builder.add_leg("gamma", bob, [sdk.operation("transfer", "silver", alice.address, silver)])
        for _ in range(2):
            account = client.get_account(bob)
            swap = builder.build(bob, sequence=account.sequences[0], valid_from=account.height)
            targets.append(swap.id)
            client.send_and_wait(sdk.SignedBundle(swap, (bob.sign(swap), alice.sign(swap))))
    assert devnet.verdict.startswith("Passed with exceptions")
    return [target.hex() for target in targets], devnet.verdict


@pytest.mark.parametrize(
    ("verdict", "silver", "outcome"),
    [(Verdict.YES, 10**9, "committed"), (Verdict.NO, 9, "aborted")],
)
def test_result_names_the_first_outcome_that_a_false_verdict_has_changed(verdict, silver, outcome):
    (first, second), result = attack(verdict, silver)
    assert f"0x{first}, which {outcome}" in result
    assert second not in result


@pytest.mark.parametrize(("verdict", "silver"), [(Verdict.YES, 9), (Verdict.NO, 10**9)])
def test_result_says_that_no_outcome_differs_if_the_forged_verdict_was_true(verdict, silver):
    _, result = attack(verdict, silver)
    assert "no outcome on gamma differs" in result
