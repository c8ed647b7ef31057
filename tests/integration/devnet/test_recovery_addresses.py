"""The commands bring no ether to a place from which nobody could collect it after a freeze (S2)."""

import json
from pathlib import Path

import pytest

from sequencer import sdk
from sequencer.protocol.chain.directory import QUOTA_UNIT
from sequencer.protocol.codec import encode
from sequencer.protocol.ethereum.withdrawals import WITHDRAWALS_ADDRESS
from sequencer.protocol.items.bundle import REGISTER
from sequencer.testing import Devnet, wait_until
from tests.support.devnet import run_cli
from tests.support.tools import TOOL_PATH, needs_engine, needs_foundry

STRANGER = "0x" + sdk.Account(b"\x77" * 32).address.hex()
RECOVERY = "0x" + "11" * 20
WITHDRAWALS_CONTRACT = "0x" + WITHDRAWALS_ADDRESS.hex()


@pytest.mark.release
@needs_engine
@needs_foundry
def test_S2_ether_without_a_payee_is_neither_registered_nor_deposited_nor_sent(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def is_refused(*arguments: str) -> bool:
        result = run_cli(devnet, *arguments)
        assert result.returncode in (0, 2), result
        assert result.returncode == 0 or "recovery" in result.stderr, result
        return result.returncode == 2

    monkeypatch.setenv("PATH", TOOL_PATH)
    options = ["--l1", "anvil", "--epoch-seconds", "5"]
    with Devnet(1, "alpha,evm-a:evm", options=options, strict=False) as devnet, devnet.client() as client:
        monkeypatch.setenv("SEQUENCER_L1_URL", devnet.ready["l1"]["rpc"])
        alice = sdk.Account(client.get_dev_accounts()[0].seed)
        for name, vm in (("old", "transfer"), ("old-evm", "evm")):  # An earlier release could register these.
            registration = sdk.operation(REGISTER, encode(sdk.RollupRequest(name, vm, state_quota=QUOTA_UNIT)))
            builder = sdk.BundleBuilder(client.fetch_genesis()).add_system_operation(alice, registration)
            assert client.transact(builder, alice).status is sdk.Status.COMMIT
        register = ("rollup", "register", "shop", "--vm", "transfer", "--key", "alice", "--wait")
        assert is_refused(*register)
        assert not is_refused(*register, "--recovery-address", RECOVERY)

        deposit = ("bridge", "deposit")
        assert is_refused(*deposit, "old", "3ether", "--to", STRANGER)
        assert is_refused(*deposit, "old-evm", "3ether", "--to", WITHDRAWALS_CONTRACT)
        assert not is_refused(*deposit, "old", "3ether", "--to", "bob")
        assert not is_refused(*deposit, "old-evm", "3ether")
        assert not is_refused(*deposit, "shop", "3ether", "--to", STRANGER)
        send = {"name": "send", "arguments": [{"rollup": "old"}, "eth", STRANGER, 1]}
        draft = {"payer": "alice", "legs": [{"rollup": "alpha", "signer": "alice", "operations": [send]}]}
        (tmp_path / "send.json").write_text(json.dumps(draft))
        assert is_refused("bundle", "send", str(tmp_path / "send.json"))

        epoch = client.get_status().epoch
        wait_until(lambda: client.get_status().epoch >= epoch + 2, 60, "the next claims")
        assert devnet.call("val0", "seq_getClaims", payee="0x" + "00" * 20)["claims"] == []
        assert devnet.call("val0", "seq_getClaims", payee=RECOVERY)["claims"]
