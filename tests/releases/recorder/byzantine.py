"""The sample `byzantine`: four validators with the settings of a real network, and evidence against one of them."""

from tests.releases.program import Program
from tests.releases.recorder.recording import Recording, make_leg


def record_byzantine(program: Program) -> dict[str, object]:
    """Leave the sample in the program's directory, and return its facts."""
    options = ["--seed", 3, "--rollups", "alpha", "--profile", "public", "--misbehave", "val3=conflicting_voter"]
    with program.start_devnet(*options) as network:
        recording = Recording(program, network)
        payment = make_leg("alpha", "alice", "transfer", "gold", "bob", 7)
        bundle_id = recording.send({"payer": "alice", "legs": [payment]})
        evidence = network.process.wait_for(lambda: network.call("val0", "seq_getEvidence"), "there was evidence")
        network.process.wait_for(lambda: network.call("val0", "seq_getSlashings"), "the validator was slashed")
        genesis = recording.copy_genesis("first-genesis.bin")
        recording.save_proof("receipt", genesis, kind="outcome", id=bundle_id)
        (program.directory / "proofs/evidence").write_bytes(bytes.fromhex(evidence[0]["bytes"][2:]))
        recording.describe_proof("proofs/evidence", genesis, {"kind": "evidence"})
        for node in ("val0", "val1"):
            recording.ask_about_bundle(bundle_id, node)
        recording.ask("val0", "seq_getSlashings", limit=1)
        recording.write_answers()
    return {"evidence": evidence[0], "proofs": recording.proofs}
