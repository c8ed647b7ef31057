"""A devnet in virtual time with an embedded and an external rollup, and bundles that write a key on them."""

from collections.abc import Mapping, Sequence

from sequencer.api.encoding import to_hex
from sequencer.protocol.items.bundle import AccessMode, Equals
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.light import VerifiedReceipt
from sequencer.sdk import make_balance_key
from sequencer.sdk.blocking import SyncClient
from sequencer.sdk.builder import Account, BundleBuilder, operation, sign_bundle
from sequencer.testing import Devnet

EMBEDDED = "alpha"
EXTERNAL = "gamma"
MAX_SECONDS = 60


def make_devnet(
    *, validators: int, executors: int, byzantine: Mapping[str, str] | None = None, options: Sequence[str] = ()
) -> Devnet:
    """Describe a network with the genesis and the limits of a public one, unless the `options` change them."""
    rollups = f"{EMBEDDED},{EXTERNAL}:key_value:executors={executors}"
    return Devnet(validators, rollups, byzantine=byzantine, options=options, time="virtual", seed=1)


class User:
    """Signs and sends alice's bundles, and reads their effects."""

    def __init__(self, devnet: Devnet) -> None:
        self._devnet = devnet
        with devnet.client() as client:
            self._genesis = client.fetch_genesis()
            self._account = Account(client.get_dev_accounts()[0].seed)

    def sign_write(
        self,
        key: str,
        *,
        nonce_key: int,
        rollups: Sequence[str] = (EMBEDDED, EXTERNAL),
        failing_rollup: str | None = None,
    ) -> SignedBundle:
        """Return the first bundle of `nonce_key`, which adds 1 to `key` on each rollup.

        The leg on `failing_rollup` has a false condition.
        """
        builder = BundleBuilder(self._genesis)
        for rollup in rollups:
            builder.add_leg(
                rollup,
                self._account,
                operations=[operation("add", key, 1)],
                conditions=[Equals(key, 7)] if rollup == failing_rollup else [],
                access=((key, AccessMode.WRITE),),
            )
        bundle = builder.build(self._account, sequence=0, valid_from=0, nonce_key=nonce_key)
        return sign_bundle(bundle, [self._account])

    def sign_move(self, gold: int, *, nonce_key: int) -> SignedBundle:
        """Return the first bundle of `nonce_key`, which moves alice's gold from the external to the embedded rollup."""
        builder = BundleBuilder(self._genesis)
        builder.add_leg(EXTERNAL, self._account, [operation("burn", "gold", gold)])
        builder.add_leg(EMBEDDED, self._account, [operation("mint", "gold", self._account.address, gold)])
        bundle = builder.build(self._account, sequence=0, valid_from=0, nonce_key=nonce_key)
        return sign_bundle(bundle, [self._account])

    def read_gold(self, rollup: str, node: str) -> int:
        key = make_balance_key("gold", self._account.address)
        return int(self._devnet.call(node, "seq_getState", rollup=rollup, key=key)["value"])

    def send(self, bundle: SignedBundle, node: str) -> str:
        """Submit a bundle once, and return the status with which the node has answered."""
        response = self._devnet.call(node, "seq_sendTransactions", transactions=[{"item": to_hex(bundle.item_bytes)}])
        return str(response["results"][0]["status"])

    def get_status(self, bundle: SignedBundle, node: str) -> str:
        return str(self._devnet.call(node, "seq_getTransactionReceipt", id=to_hex(bundle.id))["status"])

    def wait_for_receipt(self, bundle: SignedBundle, node: str) -> VerifiedReceipt:
        """Return the verified outcome of a bundle, without sending it again."""
        with SyncClient(self._devnet.get_url(node)) as client:
            client.fetch_genesis()
            receipt: VerifiedReceipt = client.wait_for_final(bundle.id, MAX_SECONDS)
        return receipt

    def read(self, key: str, rollup: str, nodes: Sequence[str]) -> set[str | None]:
        """Return the values that these nodes have for a key."""
        return {self._devnet.call(node, "seq_getState", rollup=rollup, key=key)["value"] for node in nodes}
