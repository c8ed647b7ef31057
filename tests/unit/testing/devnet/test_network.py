"""Generating a network's genesis, keys and node homes from its configuration."""

import stat
from dataclasses import replace
from pathlib import Path

import pytest

from p2p.addresses import compute_peer_id
from sequencer.node.genesis import accounts
from sequencer.node.genesis.files import write_homes
from sequencer.node.genesis.network import GenesisOptions, create_network, draw_chain_ids
from sequencer.node.genesis.rollups import DEFAULT_ROLLUPS, RollupConfig, parse_rollups
from sequencer.node.home.home import compute_peer_ids, read_home
from sequencer.protocol.chain.genesis import Genesis, RollupKind
from sequencer.protocol.crypto.signatures import Ed25519Signer
from sequencer.protocol.errors import LocalError
from sequencer.protocol.items.assets import make_balance_key
from sequencer.testing.devnet.configs import make_configs
from sequencer.testing.devnet.network import DevnetConfig, choose_default_rollups, generate_network
from sequencer.vm.builtin.amm import make_reserve_key

CONFIG = DevnetConfig(4, DEFAULT_ROLLUPS, 42)


def test_same_seed_gives_the_same_network_id() -> None:
    assert generate_network(CONFIG).genesis.network_id == generate_network(CONFIG).genesis.network_id


@pytest.mark.parametrize("other", [replace(CONFIG, seed=43), replace(CONFIG, seed=None), replace(CONFIG, validators=5)])
def test_different_seed_or_parameters_change_the_network_id(other: DevnetConfig) -> None:
    assert generate_network(other).genesis.network_id != generate_network(CONFIG).genesis.network_id


def test_genesis_funds_every_account_and_pool() -> None:
    spec = generate_network(CONFIG)
    genesis = Genesis.from_bytes(spec.genesis.to_bytes())
    alpha, beta, gamma = (dict(rollup.state) for rollup in genesis.rollups[:3])
    fee_balances = dict(genesis.fee_balances)
    for account in spec.accounts:
        assert fee_balances[account.address] > 0
        for asset in accounts.ASSETS:
            assert alpha[make_balance_key(asset, account.address)] == beta[make_balance_key(asset, account.address)]
    assert all(beta[make_reserve_key(*pair)] == accounts.POOL_RESERVE for pair in accounts.POOLS)
    assert gamma == {}


def test_network_has_user_and_load_accounts() -> None:
    names = [account.name for account in generate_network(CONFIG).accounts]
    assert names[:4] == ["alice", "bob", "carol", "dave"]
    assert sum(name.startswith("load") for name in names) >= 8


def test_home_keys_match_the_genesis(tmp_path: Path) -> None:
    spec = generate_network(CONFIG)
    write_homes(spec, tmp_path, make_configs(spec))
    for validator in spec.genesis.validators:
        home = read_home(tmp_path / validator.name)
        (keys,) = home.keys.key_sets
        assert (keys.l1_address, keys.encryption_key) == (validator.l1_address, validator.encryption_key)
        assert Ed25519Signer(keys.consensus).public_key == validator.public_key
        hosts = {"votes": validator.votes, "data": validator.data, "open": validator.open}
        assert compute_peer_ids(home.keys) == hosts
        assert compute_peer_id(keys.consensus) not in hosts.values()
        assert (home.genesis, home.accounts) == (spec.genesis, spec.accounts)


def test_keys_are_readable_by_their_owner_only(tmp_path: Path) -> None:
    network = generate_network(replace(CONFIG, validators=1))
    write_homes(network, tmp_path, make_configs(network))
    files = [*(tmp_path / "val0" / "keys").iterdir(), tmp_path / "val0" / "accounts.json"]
    assert {stat.S_IMODE(file.stat().st_mode) for file in files} == {0o600}


def test_existing_home_is_not_overwritten(tmp_path: Path) -> None:
    spec = generate_network(replace(CONFIG, validators=1))
    write_homes(spec, tmp_path, make_configs(spec))
    with pytest.raises(LocalError, match="already"):
        write_homes(spec, tmp_path, make_configs(spec))


@pytest.mark.parametrize(
    ("corrupt", "text"),
    [
        (lambda home: (home / "config.toml").unlink(), "config.toml"),
        (lambda home: (home / "genesis.bin").unlink(), "genesis.bin"),
        (lambda home: (home / "genesis.bin").write_bytes(b"\x90"), "genesis.bin.*genesis"),
        (lambda home: (home / "keys" / "p2p-open.pem").unlink(), "p2p-open.pem"),
        (lambda home: (home / "keys" / "consensus.pem").write_text("xyz"), "consensus.pem"),
        (lambda home: (home / "accounts.json").write_text("[1]"), "accounts.json"),
    ],
)
def test_corrupted_home_is_rejected_with_the_file_or_field_named(tmp_path: Path, corrupt: object, text: str) -> None:
    network = generate_network(replace(CONFIG, validators=1))
    write_homes(network, tmp_path, make_configs(network))
    assert callable(corrupt)
    corrupt(tmp_path / "val0")
    with pytest.raises(LocalError, match=text):
        read_home(tmp_path / "val0")


def test_rollups_are_parsed_with_default_vms_and_executor_counts() -> None:
    assert parse_rollups("alpha,beta:executors=1,shop:amm,x:amm:executors=15") == (
        RollupConfig("alpha", "transfer"),
        RollupConfig("beta", "amm", 1),
        RollupConfig("shop", "amm"),
        RollupConfig("x", "amm", 15),
    )


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("Alpha", "a-z0-9"),
        ("", "a-z0-9"),
        ("a,a", "duplicate"),
        ("a:executors=2", "odd number"),
        ("a:geth:executors=4", "odd number"),
        ("a:amm:x", ":VM"),
        ("a:executors=3:amm", ":VM"),
        ("a:amm:executors", "1..15"),
        ("a:amm:executors=0", "1..15"),
        ("a:amm:executors=17", "1..15"),
        (",".join(f"r{number}:executors=15" for number in range(18)), "256 executors"),
    ],
)
def test_invalid_rollup_list_is_rejected(text: str, reason: str) -> None:
    with pytest.raises(LocalError, match=reason):
        parse_rollups(text)


def test_genesis_lists_the_executors_of_an_external_rollup() -> None:
    spec = generate_network(replace(CONFIG, rollups="alpha,gamma:key_value:executors=3"))
    alpha, gamma = Genesis.from_bytes(spec.genesis.to_bytes()).rollups
    assert (alpha.kind, alpha.executors) == (RollupKind.EMBEDDED, ())
    assert (gamma.kind, gamma.executor_threshold) == (RollupKind.EXTERNAL, 2)
    assert [executor.name for executor in gamma.executors] == ["gamma-0", "gamma-1", "gamma-2"]
    assert gamma.executors == tuple(executor.member.to_genesis() for executor in spec.executors)


def test_rollup_name_too_long_for_executor_names_is_rejected() -> None:
    with pytest.raises(LocalError, match=r"--rollups.*a-0"):
        generate_network(replace(CONFIG, rollups="a" * 31 + ":transfer:executors=3"))


def test_unknown_vm_is_rejected() -> None:
    with pytest.raises(LocalError, match="'wasm'"):
        generate_network(replace(CONFIG, rollups="a:wasm"))


@pytest.mark.parametrize("count", [0, 33])
def test_out_of_range_validator_count_is_rejected(count: int) -> None:
    with pytest.raises(LocalError, match="--validators"):
        generate_network(replace(CONFIG, validators=count))


def test_only_a_devnet_has_well_known_evm_chain_ids() -> None:
    text = "a:evm,b:evm:chain_id=7,c:evm"
    assert [each.chain_id for each in generate_network(DevnetConfig(1, text, None)).genesis.rollups] == [901, 7, 902]
    drawn = [each.chain_id for _ in range(4) for each in parse_rollups(text, draw_chain_ids()) if each.name != "b"]
    assert len(set(drawn)) == 8
    assert min(drawn) >= 2**32


@pytest.mark.parametrize("l1", [None, "anvil"])
def test_embedded_rollups_without_a_state_quota_get_gigabytes(l1: str | None) -> None:
    config = DevnetConfig(1, f"a:state_quota={400 << 30},b,c:evm,d:data,e:executors=1", 1, l1=l1)
    assert generate_network(config).genesis.state_quotas == {0: 4 << 30, 1: 400 << 30, 2: 4 << 30, 3: 4 << 30, 4: 0}
    with pytest.raises(LocalError, match="state_quota"):
        generate_network(DevnetConfig(1, f"a:state_quota={2 << 40}", 1))


@pytest.mark.parametrize(
    ("rollup", "remedy"),
    [
        ("r:security=optimistic", "NAME:transfer:executors=N:security=optimistic"),
        ("r:geth:executors=1:security=optimistic", "use NAME:geth:executors=N$"),
        ("r:amm:executors=1:security=validity", "NAME:amm:executors=N:security=optimistic"),
        ("r:executors=1:security=zk", "security=attested"),
        ("r:executors=1:security=validity:security=optimistic", "repeated"),
    ],
)
def test_W1_impossible_security_setting_names_the_remedy(rollup: str, remedy: str) -> None:
    with pytest.raises(LocalError, match=remedy):
        parse_rollups(rollup)


def test_W13_genesis_lets_each_executor_of_an_optimistic_rollup_pay_for_a_challenge() -> None:
    genesis = create_network(GenesisOptions("real", parse_rollups("r:executors=3:security=optimistic")), ["a"]).genesis
    balances = [dict(genesis.fee_balances)[each.public_key] for each in genesis.rollups[0].executors]
    assert min(balances) > 2 * genesis.parameters.upload_deposit


@pytest.mark.parametrize("powers", [(1,), (1, 1, 1), (1, 0), (1, 1 << 32)])
def test_powers_of_the_wrong_number_or_size_are_refused(powers: tuple[int, ...]) -> None:
    with pytest.raises(LocalError, match="--powers: "):
        generate_network(DevnetConfig(2, "alpha", 1, powers=powers))


def test_only_the_name_beta_selects_another_vm() -> None:
    rollups = parse_rollups("alpha,beta,gamma:executors=1,delta:executors=1")
    assert [rollup.vm for rollup in rollups] == ["transfer", "amm", "transfer", "transfer"]


@pytest.mark.parametrize("is_gossip_enabled", [True, False])
def test_default_devnet_has_the_same_vms_with_and_without_gossip(is_gossip_enabled: bool) -> None:
    rollups = parse_rollups(choose_default_rollups(is_gossip_enabled=is_gossip_enabled))
    assert [rollup.vm for rollup in rollups] == ["transfer", "amm", "transfer"]
