"""The devnets with execution clients, with evidence and with a fork that each release has left resume too."""

import re
import shutil
import socket
from pathlib import Path

from sequencer.api.encoding import from_json
from sequencer.api.validity_proofs import UnprovenStepsResponse
from sequencer.node.extensions.validity_proofs.folding import SavedFold
from sequencer.protocol.codec import decode
from sequencer.protocol.validity_proofs.proofs import Transition, verify_transitions
from tests.releases import private_chain
from tests.releases.answers import find_differences, list_losses, read_answers
from tests.releases.opening import Sample, each_release_only_newest_in_ci
from tests.releases.program import NETWORK, Network
from tests.releases.samples import Release
from tests.support.geth import needs_geth
from tests.support.tools import needs_engine

pytestmark = each_release_only_newest_in_ci


def wait_for_ethereum_success(network: Network, endpoint: str, transaction: str) -> None:
    receipt = network.process.wait_for(
        lambda: network.call(endpoint, "eth_getTransactionReceipt", [transaction]), f"{transaction} had a receipt"
    )
    assert receipt["status"] == "0x1"


@needs_engine
@needs_geth
def test_clients_replay_their_blocks_and_the_gateway_and_the_prover_keep_their_work(
    release: Release, tmp_path: Path, cache_home: Path
) -> None:
    sample = Sample(release, "clients", tmp_path, cache_home)
    sample.require_history()
    shutil.copy(private_chain.__file__, tmp_path)
    with sample.start_devnet() as network:
        # A new bundle on each client also shows that it has replayed the earlier blocks.
        assert sample.run("bundle", "send", sample.facts["private_bundle"])["status"] == "committed"
        chain = "chain-0/evm/chain"
        waiting = sample.facts["waiting"]
        wait_for_ethereum_success(network, chain, network.call(chain, "eth_sendRawTransaction", [waiting["gap"]]))
        assert network.call(chain, "eth_getTransactionByHash", [waiting["hash"]]), "the gateway has lost a transaction"
        wait_for_ethereum_success(network, chain, waiting["hash"])
        assert list_losses(sample, network, read_answers(sample)) == []
        steps = from_json(network.call("val0", "seq_getUnprovenSteps", {"rollup": "proven"}), UnprovenStepsResponse)

    # A prover silently starts again if its fold fails this check, so the command would not show the loss.
    record = steps.to_unproven_steps().record
    (path,) = tmp_path.glob("state/sequencer/prover/*/proven.fold")
    saved = decode(path.read_bytes(), SavedFold, "saved")
    assert (saved.first_segment, saved.end_step) == (0, record.proven_steps)
    verify_transitions(saved.fold, [Transition(record.genesis_digest, record.proven.compute_digest(record.domain))])


def test_four_validators_keep_their_history_and_the_evidence_against_one(
    release: Release, tmp_path: Path, cache_home: Path
) -> None:
    sample = Sample(release, "byzantine", tmp_path, cache_home)
    sample.require_history()
    with sample.start_devnet() as network:
        assert list_losses(sample, network, read_answers(sample)) == []
        if not sample.needs_upgrade:  # An upgrade deletes the evidence log, and keeps the slashing.
            evidence = network.call("val0", "seq_getEvidence", {"limit": 1})
            assert list(find_differences([sample.facts["evidence"]], evidence)) == []
        payment = sample.run("account", "send", "--from", "alice", "--to", "bob", "--amount", 1)
        assert payment["status"] == "committed"


@needs_engine
def test_fork_resumes_from_its_cache(release: Release, tmp_path: Path, cache_home: Path) -> None:
    sample = Sample(release, "fork", tmp_path, cache_home)
    sample.require_history()
    with socket.socket() as provider:
        provider.bind(("127.0.0.1", 0))  # It refuses connections, so every value must come from the cache.
        config = tmp_path / NETWORK / "val0/config.toml"
        url = "http://{}:{}".format(*provider.getsockname())
        config.write_text(re.sub(r'(?m)(?<=^chain = ")http://[^"]*', url, config.read_text()))
        with sample.start_devnet() as network:
            assert list_losses(sample, network, read_answers(sample)) == []
            sent = network.call("val0/evm/chain", "eth_sendTransaction", [sample.facts["payment"]])
            wait_for_ethereum_success(network, "val0/evm/chain", sent)
