"""Common mistakes with the SDK get an error that names the argument, before any node is contacted."""

from typing import Any, cast

import pytest

from sequencer import sdk
from sequencer.sdk.evm import Call
from tests.support.core.execution import GENESIS

ALICE = sdk.Account(bytes(32))
READ = sdk.operation("read", "kv/a")
BUILDER = sdk.BundleBuilder(GENESIS).add_leg("alpha", ALICE, [READ])


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("alfa", ALICE, [READ]), "choose from alpha"),
        (("alpha", "alice", [READ]), "expected an Account or an address"),
        (("alpha", ALICE, READ), "operations: expected a list"),
        (("alpha", ALICE, [sdk.AtLeast("kv/a", 1)]), r"operations\[0\].*got AtLeast"),
        (("alpha", ALICE, [], [READ]), r"conditions\[0\].*got Operation"),
        (("alpha", ALICE, [], [sdk.NonceIs(cast(bytes, ALICE), 0)]), r"conditions\[0\].account.*pass its `address`"),
        (("alpha", ALICE, [], [], {"kv/a": sdk.AccessMode.READ}), r"access\[0\]: expected a pair"),
    ],
)
def test_leg_with_a_wrong_argument_is_refused(arguments: tuple[Any, ...], message: str) -> None:
    with pytest.raises(sdk.LocalError, match=message):
        sdk.BundleBuilder(GENESIS).add_leg(*arguments)


@pytest.mark.parametrize(
    ("method", "arguments", "message"),
    [
        ("transact", (BUILDER, ALICE.address), "payer: expected an Account"),
        ("transact", (BUILDER, ALICE, ALICE), "signers: expected a list"),
        ("get_account", ("alice",), "address: expected an Account or an address"),
        ("get_stakes", ("alice",), "account: expected an Account or an address"),
        ("send", (BUILDER,), "no signatures"),
        ("send_and_wait", (BUILDER.build(ALICE, 0, 0),), "no signatures"),
    ],
)
def test_request_with_a_wrong_argument_is_refused(method: str, arguments: tuple[Any, ...], message: str) -> None:
    with sdk.SyncClient("http://127.0.0.1:1", GENESIS) as client, pytest.raises(sdk.LocalError, match=message):
        getattr(client, method)(*arguments)


@pytest.mark.parametrize("field", ["to", "data"])
def test_call_with_hex_text_in_place_of_bytes_is_refused(field: str) -> None:
    fields: dict[str, Any] = {"to": bytes(20), field: "0x" + "11" * 20}
    with pytest.raises(sdk.LocalError, match=f"^{field}:"):
        Call("evm-a", **fields)


def test_account_as_a_recipient_is_refused() -> None:
    with pytest.raises(sdk.LocalError, match="pass its `address`"):
        sdk.operation("transfer", "gold", ALICE, 1)  # type: ignore[arg-type]


@pytest.mark.parametrize("amount", [-1, 1 << 64])
def test_amount_out_of_range_is_refused(amount: int) -> None:
    with pytest.raises(sdk.LocalError, match=r"^transfer: an integer"):
        sdk.operation("transfer", "gold", ALICE.address, amount)


def test_error_for_a_replaced_transaction_suggests_no_retry_with_its_number() -> None:
    errors = {status: sdk.DroppedError(bytes(32), status, None) for status in ("replaced", "evicted")}
    for error in errors.values():
        error.nonce_key = 8
        error.sequence = 5
    assert "sequence number 5" in str(errors["evicted"])
    assert "sequence number 5" not in str(errors["replaced"])


def test_balance_key_takes_an_account_or_its_address_but_not_its_name() -> None:
    assert sdk.make_balance_key("gold", ALICE) == sdk.make_balance_key("gold", ALICE.address)
    with pytest.raises(sdk.LocalError, match="account: expected an Account"):
        sdk.make_balance_key("gold", "alice")  # type: ignore[arg-type]


def test_empty_reason_of_a_commit_is_not_explained_as_a_failure() -> None:
    assert sdk.explain_abort("") == ""
