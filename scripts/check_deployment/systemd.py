"""Run one validator under the systemd unit."""

from scripts.check_deployment import guest
from scripts.check_deployment.client import ACCOUNT, Node, keep_sending
from scripts.check_deployment.shell import ROOT, read_guide, require, run, wait_for

PORT = 21003


def build_wheels() -> None:
    """Run the guide's commands for the checkout, and keep their result in `dist`."""
    run(f"cd '{ROOT}'\n{read_guide('guides/deployment.md', 'pip wheel')}")
    run(f"rm -rf dist && mv '{ROOT}/dist' .")


def install() -> None:
    """Copy a new home and the wheels to the guest, and run the guide's commands for the server."""
    run(f"""
        rm -rf net
        sequencer init --home net --validators a=127.0.0.1:21000 --alloc {ACCOUNT.address}
        sequencer node config set --home net/a rpc.listen 0.0.0.0:{PORT}
        cp -a net dist {guest.MOUNT_POINT}/
    """)
    guest.run(read_guide("guides/deployment.md", "systemctl enable"))
    guest.run("sync")
    Node(PORT).wait_until_healthy()


def cut_power() -> None:
    """Require that the node returns by itself with every acknowledged transfer."""
    with keep_sending(Node(PORT)):
        guest.cut_power()
        guest.boot()


def stop() -> None:
    """Require that the node stops with the exit code 0."""
    guest.run("systemctl stop sequencer")
    require(_get_property("ExecMainStatus") == "0", "the node has not stopped with 0")


def start_with_bad_setting() -> None:
    """Require that systemd does not restart a node that needs its operator."""
    guest.run("echo 'unknown = 1' >> /var/lib/sequencer/config.toml; systemctl start sequencer")
    wait_for("the unit to fail", lambda: _get_property("ActiveState") == "failed")
    require(_get_property("ExecMainStatus") == "2", "the node has not exited with 2")
    require(_get_property("NRestarts") == "0", "systemd has restarted the node")


def _get_property(name: str) -> str:
    return guest.run(f"systemctl show sequencer --value --property {name}")


STEPS = (install, cut_power, stop, start_with_bad_setting)
