"""The TypeScript client in clients/typescript, which is a second implementation of the client's rules."""

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from sequencer.api.typed_addresses import format_address
from sequencer.protocol.codec import encode
from sequencer.protocol.items.extensions.secured_bundle import compute_hidden_gas
from sequencer.sdk import Account, BundleBuilder, operation, private_rollups
from sequencer.sdk.plaintext_costs import estimate_admission, estimate_waiting
from sequencer.sdk.private_rollups.entries import open_entry
from sequencer.sdk.private_rollups.keys import Secret
from sequencer.testing import ledger
from sequencer.testing.conformance.vectors import DEFAULT_DIRECTORY
from sequencer.testing.devnet.network import DevnetConfig, generate_network
from tests.support.addresses import make_address
from tests.support.devnet import start_devnet
from tests.support.guides import read_blocks
from tests.support.repository import ROOT
from tests.support.state_keys import CASES, make_genesis
from tests.support.tools import needs_node
from tests.support.typescript import SOURCE, TIMEOUT_SECONDS, TSC, compile_package, run_node

pytestmark = [needs_node, pytest.mark.timeout(2 * TIMEOUT_SECONDS)]

ROLLUPS = "alpha:transfer,beta:amm,gamma:transfer:executors=1,blobs:data,evm-a:evm,evm-b:evm,outer:evm:executors=1"
CLIENT_ROLLUP = "book:client:executors=1"
HANDLERS = {
    *(
        "bundle_signing",
        "commitment_certificate",
        "evm_binding",
        "genesis",
        "extended_genesis",
        "merkle_path",
        "protocol_signing",
    ),
    *("object_decoding", "receipt_proof", "signature_verification", "state_proof", "tree_proof", "light_client"),
    *("inclusion_proof", "list_proof", "absence_proof", "effects_proof", "solvency_proof", "evidence"),
    *("executor_certificate", "data_proof", "directory_proof", "proof_request", "block_stream", "epoch_change"),
    *("current_state", "fork_detection", "next_committee", "share_allocation", "successor"),
    *("pvss_encryption", "pvss_verification", "pvss_decryption"),
}


@pytest.fixture(scope="module")
def package(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return compile_package(tmp_path_factory.mktemp("typescript"))


@pytest.fixture(scope="module")
def ready(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Any]]:
    options = ["--validators", "1", "--rollups", f"{ROLLUPS},{CLIENT_ROLLUP}", "--client", f"book={ledger.COMMAND}"]
    with start_devnet(tmp_path_factory.mktemp("devnet"), *options) as devnet:
        yield devnet.ready


@pytest.fixture(scope="module")
def rpc_url(ready: dict[str, Any]) -> str:
    return str(ready["validators"][0]["rpc"])


def test_library_type_checks_with_only_the_apis_of_a_browser(package: Path) -> None:
    run_node(package, TSC, "--noEmit")


def test_tests_and_examples_type_check(package: Path) -> None:
    run_node(package, TSC, "--noEmit", "-p", "test")


@pytest.mark.release
def test_package_pins_the_versions_that_are_tested() -> None:
    manifest = json.loads((SOURCE / "package.json").read_text())
    installed = json.loads((ROOT / "package.json").read_text())["devDependencies"]
    assert {**manifest["dependencies"], **manifest["devDependencies"]}.items() <= installed.items()


@pytest.mark.release
def test_adapter_passes_every_case_of_its_handlers_and_skips_the_others(package: Path) -> None:
    adapter = "node dist/test/adapter.js"
    result = subprocess.run(
        [sys.executable, "-m", "sequencer", "conformance", "--json", "--regression", "--command", adapter],
        cwd=package,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_SECONDS,
        check=False,
    )
    assert result.returncode == 0, result.stdout + result.stderr
    counts = json.loads(result.stdout)["handlers"]
    assert {name for name in counts if counts[name]["passed"] and not counts[name]["skipped"]} == HANDLERS


@pytest.mark.release
def test_vectors_catch_every_mutant_that_a_small_file_can_reveal(package: Path) -> None:
    result = json.loads(run_node(package, "dist/test/mutation.js", DEFAULT_DIRECTORY))
    assert result["survivors"] == ["chain accepts files of any size"]  # Its case would have more than 8 MB.


@pytest.mark.release
def test_proof_file_above_the_size_limit_is_refused_before_decoding(package: Path) -> None:
    run_node(package, "dist/test/limits.test.js")


@pytest.mark.release
def test_slow_name_server_delays_a_call_and_a_failed_lookup_is_named(package: Path) -> None:
    run_node(package, "dist/test/lookups.test.js")


@pytest.mark.release
def test_wait_ends_correctly_when_a_node_fails_or_lies(package: Path) -> None:
    run_node(package, "dist/test/waiting.test.js")
    run_node(package, "dist/test/attempts.test.js")


@pytest.mark.release
@pytest.mark.parametrize("size", [991, 992])
def test_sealed_entry_opens_in_python_and_one_from_python_is_disclosed(package: Path, size: int) -> None:
    secret = Secret(bytes(32))
    transaction = b"\x80".ljust(size, b"\0")
    (package / "seal.js").write_text(
        """import assert from "node:assert";
        import { disclose, seal, VerificationError } from "sequencer-client";
        const [publicKey, entry, opening] = process.argv.slice(2);
        const sealed = await seal(disclose(entry, opening), publicKey);
        assert.throws(() => disclose(entry, sealed.opening), VerificationError);
        console.log(sealed.entry.slice(2));"""
    )
    arguments = (secret.public_key, *private_rollups.seal(transaction, secret.public_key))
    entry = run_node(package, "seal.js", *(f"0x{argument.hex()}" for argument in arguments))
    assert open_entry(bytes.fromhex(entry), [secret]) == transaction


def test_bundles_commit_and_abort_on_a_devnet_with_verified_receipts(
    package: Path, rpc_url: str, ready: dict[str, Any]
) -> None:
    urls = {executor["name"]: executor["rpc"] for executor in ready["executors"]}
    run_node(
        package,
        "dist/test/devnet.test.js",
        RPC=rpc_url,
        GAMMA_RPC=urls["gamma-0"],
        BOOK_RPC=urls["book-0"],
    )


@pytest.mark.parametrize("validators", [1, 7])
def test_plaintext_needs_the_same_funds_and_gas_as_in_python(package: Path, validators: int) -> None:
    secured = "safe:transfer:executors=1:security=optimistic,vault:transfer:executors=1:security=validity"
    layout = f"alpha:transfer,beta:transfer,gamma:transfer:executors=1,{secured}"
    genesis = generate_network(DevnetConfig(validators=validators, rollups=layout, seed=1)).genesis
    prices = {name: {"gas": 2, "slots": 3, "keys": 5} for name in ("alpha", "gamma", "safe", "vault")}
    prices["alpha"]["state"] = 7
    payer = Account(bytes(32))
    payments = [operation("transfer", "gold", make_address(number), 1) for number in range(12)]
    send = operation("send", genesis.get_rollup_by_name("vault").id, "gold", payer.address, 1)
    cases = []
    for legs in (
        {"alpha": payments[:1]},
        {"alpha": payments, "beta": [send]},
        {"alpha": payments[:1], "gamma": payments[:1]},
        {"gamma": payments[:1], "safe": payments},
        {"vault": payments[:1]},
    ):
        builder = BundleBuilder(genesis)
        for rollup, operations in legs.items():
            builder.add_leg(rollup, payer, operations)
        bundle = builder.build(payer, 0, 0)
        costs = [estimate(bundle, genesis) for estimate in (estimate_admission, estimate_waiting)]
        expected = [compute_hidden_gas(bundle, genesis.item_rules.secured_kinds)]
        expected += [cost.compute_total(prices, 7, genesis) for cost in costs]
        cases.append({"bundle": encode(bundle).hex(), "expected": expected})
    values = {"genesis": genesis.to_bytes().hex(), "prices": prices, "cases": cases}
    (package / "costs.json").write_text(json.dumps(values))
    run_node(package, "dist/test/costs.test.js")


def test_keys_are_respelt_or_refused_as_in_python(package: Path) -> None:
    cases = [case._asdict() for case in CASES]
    geneses = {name: make_genesis(has_l1=name == "withL1").to_bytes().hex() for name in ("withL1", "withoutL1")}
    (package / "keys.json").write_text(json.dumps({"cases": cases, **geneses}))
    run_node(package, "dist/test/keys.test.js")


def test_mistyped_addresses_and_times_are_refused_as_in_python(package: Path) -> None:
    printed = [format_address(make_address(number)) for number in range(200)]
    values = {"genesis": make_genesis(has_l1=False).to_bytes().hex(), "printed": printed}
    (package / "typed_values.json").write_text(json.dumps(values))
    run_node(package, "dist/test/typed_values.test.js")


def test_condition_in_the_guide_aborts_and_a_proof_needs_a_key_that_can_exist(package: Path, rpc_url: str) -> None:
    (example,) = read_blocks("bundles", "Conditions", "js")
    (package / "condition.js").write_text(
        """import assert from "node:assert";
        import { Client, seedToAccount, signBundle } from "sequencer-client";
        const client = await Client.connect(process.env.RPC);
        const [alice, bob] = (await client.request("dev_accounts")).map(({ seed }) => seedToAccount(seed));
        """
        + example
        + """
        const bundle = await client.prepareBundle({ payer: alice.address, legs: [leg] });
        assert.match((await client.sendAndWait(await signBundle(bundle, [alice]))).reason, /^NO:alpha:OUT_OF_RANGE/);
        assert.ok((await client.getState({ rollup: "alpha", key: `balance/gold/${bob.address}` })).value);
        await assert.rejects(client.getState({ rollup: "alpha", key: "sold" }), /did you mean 'kv.sold'/);"""
    )
    run_node(package, "condition.js", RPC=rpc_url)


@pytest.mark.release
def test_examples_in_the_readme_commit(package: Path, rpc_url: str) -> None:
    program = "".join(re.findall(r"```js\n(.*?)```", (SOURCE / "README.md").read_text(), re.DOTALL))
    (package / "readme.js").write_text(program.replace("http://127.0.0.1:8600", rpc_url))
    *statuses, balance = run_node(package, "readme.js", NO_COLOR="1").split()
    assert statuses == ["committed"] * 4
    assert re.fullmatch(r"\d+n", balance)


@pytest.mark.release
def test_A50_client_verifies_the_directory_and_solvency_in_later_epochs(package: Path, tmp_path: Path) -> None:
    with start_devnet(
        tmp_path, "--validators", "1", "--rollups", "alpha:executors=1,beta", "--epoch-seconds", "1"
    ) as devnet:
        devnet.run_json("rollup", "register", "notes", "--vm", "key_value", "--key", "alice", "--wait")
        (package / "directory.js").write_text(
            """import { toHex } from "viem";
            import { Client, operation, seedToAccount, signBundle } from "sequencer-client";
            const client = await Client.connect(process.env.RPC);
            const payer = seedToAccount((await client.request("dev_accounts"))[0].seed);
            console.log(client.genesis.rollups.map(({ state }) => state.length > 0).join());
            const legs = [{ rollup: "notes", operations: [operation("set", "kv/a", 1n)] }];
            const signed = await signBundle(await client.prepareBundle({ payer: payer.address, legs }), [payer]);
            console.log((await client.sendAndWait(signed)).status);
            const solvency = await client.getProof({ kind: "solvency", address: payer.address, asset: "gold" });
            console.log(solvency.balances.length);
            const { directory } = await client.request("seq_getDirectory");
            const forged = { directory: directory.replace(toHex("notes").slice(2), toHex("fakes").slice(2)) };
            const request = client.request.bind(client);
            client.request = async (method, params) => method === "seq_getDirectory" ? forged : request(method, params);
            console.log(await client.syncRollups().catch((error) => error.constructor.name));"""
        )
        output = run_node(package, "directory.js", NO_COLOR="1", RPC=devnet.ready["validators"][0]["rpc"])
    assert output.split() == ["true,true,false", "committed", "1", "VerificationError"]
