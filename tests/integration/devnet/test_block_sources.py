"""One distant or deliberately slow validator does not hold back the nodes that follow the chain (R2c)."""

from collections import Counter
from dataclasses import replace

import pytest

from sequencer import sdk
from sequencer.testing import Devnet, wait_until
from sequencer.testing.behaviours import Behaviour, Event, FollowerRequest, SyncRequest

pytestmark = pytest.mark.release

VALIDATORS = ("val0", "val1", "val2", "val3")
BUNDLES = 12


def get_source(devnet: Devnet, follower: str) -> str | None:
    source: str | None = devnet.call(follower, "seq_status")["following"]
    return source


def test_full_node_leaves_a_source_that_has_become_distant_and_does_not_return() -> None:
    with Devnet(rollups="alpha", full_nodes=1, time="virtual", seed=1) as devnet:
        wait_until(lambda: get_source(devnet, "full0") is not None, 30, "a source")
        distant = get_source(devnet, "full0")
        assert distant is not None
        devnet.delay(distant, milliseconds=300)
        wait_until(lambda: get_source(devnet, "full0") not in (distant, None), 30, "another source")
        sources: Counter[str | None] = Counter()
        for _ in range(20):
            devnet.wait_for_height(["full0"], devnet.get_height("full0") + 1)
            sources[get_source(devnet, "full0")] += 1
        assert distant not in sources


class SlowSupplier(Behaviour):
    """Votes correctly, but answers each request for blocks with one block, just before the follower would give up."""

    def on_event(self, event: Event) -> bool:
        if not isinstance(event, FollowerRequest) or not isinstance(event.message, SyncRequest):
            return True
        # The server would otherwise delay an idle executor further, beyond its timeout of two seconds.
        request = replace(event.message, count=1, idle_rollup=0)
        self.serve(replace(event, message=request), delay_us=1_900_000)
        return False


def test_validator_that_supplies_blocks_slowly_does_not_suspend_an_honest_rollup() -> None:
    byzantine = {"val3": f"{__name__}:SlowSupplier"}
    devnet = Devnet(rollups="alpha,gamma:executors=1", byzantine=byzantine, time="virtual", seed=1)
    with devnet, sdk.SyncClient(devnet.get_url("val0")) as client:
        genesis = client.fetch_genesis()
        alice = sdk.Account(client.get_dev_accounts()[0].seed)
        devnet.partition(["gamma-0"], VALIDATORS[:3])
        wait_until(lambda: get_source(devnet, "gamma-0") == "val3", 60, "the slow validator to be the source")
        devnet.heal(wait=False)
        wait_until(lambda: len(devnet.call("gamma-0", "seq_status")["connected"]) == 4, 60, "the other validators")

        sent = []
        for sequence in range(BUNDLES):
            builder = sdk.BundleBuilder(genesis)
            for rollup in ("alpha", "gamma"):
                builder.add_leg(rollup, alice, [sdk.operation("add", "kv/pool", 1)])
            bundle = builder.build(alice, sequence=sequence, valid_from=0, valid_until=sdk.choose_valid_until())
            sent.append(sdk.sign_bundle(bundle, [alice]))
            client.send(sent[-1])
            devnet.wait_for_height(["val0"], devnet.get_height("val0") + 4)
        assert [client.wait_for_final(signed.id).reason for signed in sent] == [""] * BUNDLES
