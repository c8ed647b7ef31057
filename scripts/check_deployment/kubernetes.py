"""Install and operate the Helm chart with the commands of the guides.

The guide's network runs in two parts, so that two cores suffice: four validators with an RPC node,
and one validator with the geth executor, a rollup node and an RPC node.
"""

import json
import re
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import yaml

from scripts.check_deployment import cluster, guest
from scripts.check_deployment.client import Node, keep_sending
from scripts.check_deployment.images import get_image_name
from scripts.check_deployment.shell import read_guide, report, require, run, wait_for

GUIDE = "guides/kubernetes.md"
VALUES_FILE = Path("testnet.yaml")
HELM_UPGRADE = "helm upgrade testnet deploy/helm --reuse-values"
PORTS = dict(zip(("rpc", "a", "b", "c", "d", "mychain-0", "mychain-rpc"), range(30000, 30007), strict=True))
"""The port on which the host reaches the RPC server behind each node's Service."""
ROLLUP_NODE_POD = "testnet-mychain-rpc-0"
EPOCH_MS = 30_000
"""An upgrade waits for the end of an epoch, so the default would take too long."""
RECIPIENT = "0x70997970C51812dc3A010C7d01b50e0d17dc79C8"
"""The account to which the guide's bundle pays one ether on each rollup."""


def _read_values() -> Any:
    return yaml.safe_load(VALUES_FILE.read_text())


def _list_members() -> list[str]:
    """Return the names of the validators and executors."""
    values = _read_values()
    return [*values["validators"], *values["executors"]]


def _list_nodes() -> list[str]:
    """Return the names of the members and of the groups of RPC nodes."""
    return [*_list_members(), "rpc", *_read_values()["rollupNodes"]]


def _connect(name: str) -> Node:
    return Node(PORTS[name])


def _adapt_guide(text: str) -> str:
    """Return the commands of the guide for the nodes and images of the guest."""
    values = _read_values()
    addresses = ",".join(f"{name}=testnet-{name}:21000" for name in values["validators"])
    script = read_guide(GUIDE, text)
    script = re.sub(r"--validators \S+", f"--validators {addresses} --param epoch_ms={EPOCH_MS}", script)
    script = re.sub(r"registry.example.org/\S+", get_image_name("next-release"), script)
    script = script.replace("a b c d mychain-0", " ".join(_list_members()))
    script = script.replace("http://127.0.0.1:21003", _connect("a").url)
    if not values["executors"]:
        script = script.replace("mychain:geth:executors=1", "evm-b:evm")
    return script


@contextmanager
def _expect_restarts(*pods: str) -> Iterator[None]:
    """Require that the body restarts exactly these pods, and that all pods are ready afterwards."""
    before = cluster.get_container_ids()
    yield
    cluster.wait_until_ready()
    after = cluster.get_container_ids()
    restarted = {pod for pod in before if after[pod] != before[pod]}
    require(restarted == set(pods), f"expected restarts of {sorted(pods)}, but saw those of {sorted(restarted)}")


def check_budgets() -> None:
    """Require the smallest budget with which any remaining validators have more than two thirds of the power."""
    cases = (([1], 1), ([1] * 3, 3), ([1] * 6, 5), ([1] * 7, 5), ([10, 9, 9, 2], 4), ([10, 9, 9, 8], 3))
    for powers, expected in cases:
        validators = json.dumps({f"v{index}": {"power": power} for index, power in enumerate(powers)})
        rendered = run(f"helm template deploy/helm --set image=image --set-json 'validators={validators}'")
        require(f"minAvailable: {expected}\n" in rendered, f"the budget for the powers {powers} is not {expected}")


def install_four_validators() -> None:
    """Install the guide's network without its external rollup."""
    _install({"executors": {}, "rollupNodes": {}})


def install_geth_executor() -> None:
    """Install the guide's network with only one of its validators."""
    _install({"validators": {"a": {}}})


def _install(changes: dict[str, object]) -> None:
    values = yaml.safe_load(read_guide(GUIDE, "validators: {")) | changes
    values["image"] = get_image_name("sequencer")
    values["gethImage"] = get_image_name("geth")
    groups = {"rpc": values["rpc"], **values["rollupNodes"]}
    for group in groups.values():
        group["replicas"] = 1
    values["defaults"] = {
        "resources": {"requests": {"cpu": "150m", "memory": "256Mi"}},
        "pod": {"spec": {"tolerations": [{"key": "dedicated", "operator": "Exists"}]}},
    }
    for name, node in {**groups, **values["validators"], **values["executors"]}.items():
        ports = [{"name": "rpc", "port": 21003, "nodePort": PORTS[name]}]
        node["service"] = {"spec": {"type": "NodePort", "ports": ports}}
        if name in values["validators"]:
            ports += [{"name": f"p2p-{port}", "port": port} for port in range(21000, 21003)]
    VALUES_FILE.write_text(yaml.safe_dump(values))
    run("kubectl taint --overwrite node guest dedicated:NoSchedule")  # Pods now run only if the value `pod` works.
    run(f"helm lint --strict deploy/helm --values {VALUES_FILE}")
    run("rm -rf gateways net new-key")
    run(_adapt_guide("helm install"))
    for name in _list_members():
        cluster.wait_for_log(f"testnet-{name}-0", "prepare", "waiting for /data/home")
    run(_adapt_guide("mv -T /data/new /data/home"))
    cluster.wait_until_ready()


def send_bundle() -> None:
    """Send the guide's bundle through the rollup node, and require that it pays on geth."""
    node = _connect("mychain-rpc")

    def get_balance() -> int:
        return int(node.call("eth_getBalance", RECIPIENT, "latest", rollup="mychain"), 16)

    node.wait_until_healthy()
    expected = get_balance() + 10**18
    run(_adapt_guide("-c node -- sequencer bundle send"))
    wait_for("the bundle's payment", lambda: get_balance() == expected)


def send_bundle_again() -> None:
    """Require that geth has kept the first payment across the upgrade, and executes a second one."""
    balance = _connect("mychain-0").call("eth_getBalance", RECIPIENT, "latest", rollup="mychain")
    require(int(balance, 16) == 10**18, f"the recipient's balance has changed to {balance}")
    send_bundle()


def replace_executor_key() -> None:
    """Require that the running executor keeps its seat with a new key. Later steps need that key from the Secret."""
    executor = _connect("mychain-0")
    with _expect_restarts():
        run(_adapt_guide("--home new-key"))
        epoch = _connect("a").get_status()["epoch"]
        wait_for("the next epoch", lambda: executor.get_status()["epoch"] > epoch)
        require(executor.get_status()["seat"] == 0, "the executor has lost its seat")


def lose_volume_of_rollup_node() -> None:
    """Require that the rollup node returns by itself. The next bundle needs the funds of its gateway."""
    with _expect_restarts(ROLLUP_NODE_POD):
        run(f"kubectl delete pvc/data-{ROLLUP_NODE_POD} pod/{ROLLUP_NODE_POD}")


def update_one_at_a_time() -> None:
    """Change a setting. Helm restarts only the RPC node, and the budget lets one validator go at a time."""
    validators = [f"testnet-{name}-0" for name in _list_members()]
    with keep_sending(_connect("rpc")):
        with _expect_restarts("testnet-rpc-0"):
            run(rf"{HELM_UPGRADE} --set 'defaults.settings.health\.max_lag_seconds=61'")
        for index, pod in enumerate(validators):
            with _expect_restarts(pod):
                wait_for(f"the eviction of {pod}", partial(cluster.evict, pod))
                require(not cluster.evict(validators[index - 1]), "the budget has allowed a second eviction")
            run(f"kubectl exec {pod} -c node -- grep 'max_lag_seconds = 61' /data/home/config.toml")
            report(f"{pod} runs with the new setting")


def grow_volumes() -> None:
    """Require that Kubernetes accepts the guide's commands, and restarts no pod for them."""
    with _expect_restarts():
        run(_adapt_guide("--cascade=orphan"))


def change_image_too_early() -> None:
    """Require that the next release refuses a network that has not halted, and that a rollback repairs the pods."""
    pods = ("testnet-rpc-0", ROLLUP_NODE_POD)
    with _expect_restarts(*pods):
        run(f"{HELM_UPGRADE} --set image={get_image_name('next-release')}")
        for pod in pods:
            wait_for(f"the next release to exit with 2 in {pod}", partial(cluster.has_exited_with, pod, 2))
        run("helm rollback testnet")


def _publish_plan(changes: str = "") -> None:
    """Write a plan with the program of the next release, and give it to the pods."""
    run(_adapt_guide("cat /data/home/genesis.bin"))
    last_epoch = int(_connect("a").get_status()["epoch"]) + 2  # The plan needs time to reach the pods.
    (packages,) = Path("images/next-release/opt/sequencer/lib").glob("*/site-packages")
    run(f"""
        rm -rf upgrade.toml release
        mkdir release
        ln -s ../{packages}/sequencer release/
        export PYTHONPATH=release:$PYTHONPATH PYTHONDONTWRITEBYTECODE=1
        sequencer node plan-upgrade --genesis genesis.bin --last-epoch {last_epoch} {changes} --output upgrade.toml
    """)
    run(_adapt_guide("--set-file upgradePlan"))


def _wait_for_new_genesis(old_hash: str) -> None:
    nodes = [_connect(name) for name in _list_nodes()]

    def have_all_switched() -> bool:
        hashes = {node.get_status()["genesis_hash"] for node in nodes}
        return len(hashes) == 1 and old_hash not in hashes

    wait_for("all nodes to have the same new genesis", have_all_switched)
    for node in nodes:
        node.wait_until_healthy()


def upgrade_parameters() -> None:
    """Require that a plan alone changes the genesis, without any restart. The pods must run the next release."""
    old_hash = _connect("a").get_status()["genesis_hash"]
    with keep_sending(_connect("rpc")), _expect_restarts():
        _publish_plan("--param idle_ms=1500")
        _wait_for_new_genesis(old_hash)


def upgrade_release() -> None:
    """Move to the next protocol version. During the halt, the RPC Service must serve reads, also after a restart."""
    rpc = _connect("rpc")
    old_hash = _connect("a").get_status()["genesis_hash"]
    with keep_sending(rpc):
        with _expect_restarts():
            _publish_plan()
            wait_for("the halt", lambda: "last_epoch_ended" in rpc.get_status()["problems"])
            run(_adapt_guide("until kubectl logs"))
        last_block = rpc.call("eth_blockNumber")
        with _expect_restarts("testnet-rpc-0"):
            run("kubectl delete pod testnet-rpc-0")
        wait_for("a read during the halt", lambda: rpc.call("eth_blockNumber") == last_block)
        report("the restarted RPC node serves reads during the halt")
        run(_adapt_guide("--set image="))
        _wait_for_new_genesis(old_hash)


def cut_power() -> None:
    """Kill the machine of all pods, and require that they return by themselves."""
    with keep_sending(_connect("rpc")):
        guest.cut_power()
        guest.boot()
        for name in _list_nodes():
            _connect(name).wait_until_healthy()


def add_rpc_node() -> None:
    """Require that an RPC node with an empty volume joins the upgraded network."""
    with _expect_restarts():
        run(_adapt_guide("cat /data/home/genesis.bin"))
        run(_adapt_guide("--from-file genesis.bin"))
        run(f"{HELM_UPGRADE} --set rpc.replicas=2")


def stop_and_export() -> None:
    """Stop a validator's pod as for a recovery, export its state, and let it resume."""
    with _expect_restarts("testnet-a-0"):
        run(_adapt_guide("touch /data/stop"))
        cluster.wait_for_log("testnet-a-0", "prepare", "waiting until /data/stop is removed")
        run(_adapt_guide("-c prepare -- sequencer node export"))
        run("kubectl exec testnet-a-0 -c prepare -- rm /data/stop")


def lose_volume() -> None:
    """Require that a validator without its volume does not start, and that the budget then protects the others."""
    run("kubectl delete pvc/data-testnet-d-0 pod/testnet-d-0")
    cluster.wait_for_log("testnet-d-0", "prepare", "waiting for /data/home")
    require(not cluster.evict("testnet-c-0"), "the budget has allowed an eviction that ends the quorum")


VALIDATOR_STEPS = (
    check_budgets,
    cluster.start_control_plane,
    cluster.start_kubelet,
    install_four_validators,
    update_one_at_a_time,
    cut_power,
    upgrade_release,
    lose_volume,
)
GETH_STEPS = (
    cluster.start_control_plane,
    cluster.start_kubelet,
    install_geth_executor,
    replace_executor_key,
    send_bundle,
    cut_power,
    grow_volumes,
    change_image_too_early,
    upgrade_release,
    add_rpc_node,
    lose_volume_of_rollup_node,
    send_bundle_again,
    upgrade_parameters,
    stop_and_export,
)
