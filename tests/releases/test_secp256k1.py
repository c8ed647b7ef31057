"""Signatures, points and ciphertexts have the results that they had with coincurve 21, in 0.9.0 and before."""

import json

from tests.releases.program import Program
from tests.releases.recorder.source import extract_release
from tests.support.repository import ROOT
from tests.support.tools import needs_history

WITH_COINCURVE = {
    "recover_in_node": "fceaeb37b2cc2589",
    "recover_in_specification": "7bf6101826d776cd",
    "sign": "57d8ce0f86f53604",
    "parse_points": "c4239a4e5b814e65",
    "encrypt_and_decrypt": "42539f3d8d45b4aa",
    "verify_as_peer": "890613fe8cdbdc17",
}


def compute_results(tree, directory):
    program = Program(tree, directory / "user", cache=directory / "no-engine")
    return json.loads(program.run_python(ROOT / "tests/releases/secp256k1_results.py"))


def test_node_specification_and_libp2p_give_the_results_of_coincurve(tmp_path):
    assert compute_results(ROOT, tmp_path) == WITH_COINCURVE


@needs_history
def test_stand_in_gives_an_earlier_release_the_results_of_coincurve(tmp_path):
    extract_release("df8aae1b2", tmp_path / "0.9.0")
    assert compute_results(tmp_path / "0.9.0", tmp_path) == WITH_COINCURVE
