"""Run the files in deploy/ under systemd, a kubelet and Docker, in a system container that has no route outside.

    apt-get install buildah e2fsprogs iproute2 mmdebstrap systemd-container
    micromamba create -p DIR -c conda-forge kubernetes-{server,node,client,helm} etcd coredns 'docker-compose<3'
    PATH=$PATH:DIR/bin uv run --all-groups python -m scripts.check_deployment --work SCRATCH [MODE...]

It needs root on Debian 13 for x86-64, micromamba, geth, Rust, 8 GB of memory and 15 GB of disk.
The README.md beside this file describes the modes.
"""

import argparse
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Sequence
from pathlib import Path

from scripts.check_deployment import compose, guest, images, kubernetes, namespaces, systemd
from scripts.check_deployment.shell import ROOT, CheckError, report, require, run

MODES: dict[str, Sequence[Callable[[], None]]] = {
    "systemd": systemd.STEPS,
    "compose": compose.STEPS,
    "kubernetes": kubernetes.VALIDATOR_STEPS,
    "kubernetes-geth": kubernetes.GETH_STEPS,
}
"""The steps of each mode. Every mode starts with a new guest."""
PROGRAMS = (
    *("buildah", "ip", "mke2fs", "mmdebstrap", "openssl", "strip", "systemd-nspawn"),
    *("coredns", "docker-compose", "etcd", "helm", "kube-apiserver", "kubectl", "kubelet"),
    *("geth", "micromamba", "rustc", "sequencer", "uv", "uvx"),
)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("modes", nargs="*", metavar="MODE", help=f"one of {', '.join(MODES)} (default: all)")
    parser.add_argument("--work", type=Path, required=True, help="directory for disks and logs, which later runs reuse")
    parser.add_argument("--reuse-engine", action="store_true", help="build the image with the host's EVM engine")
    parser.add_argument("--reuse-images", action="store_true", help="use the images of the previous run")
    parser.add_argument("--keep", action="store_true", help="leave the guest running after a failure")
    parser.add_argument("--resume", metavar="STEP", help="continue one mode from this step, in a guest that was kept")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if unknown := set(arguments.modes) - set(MODES):
        parser.error(f"unknown mode {min(unknown)}; choose from {', '.join(MODES)}")
    if arguments.resume and len(arguments.modes) != 1:
        parser.error("--resume needs exactly one mode")
    if missing := [name for name in PROGRAMS if not shutil.which(name)]:
        parser.error(f"install {', '.join(missing)} first; see --help")
    if os.geteuid():
        parser.error("run this as root, because it creates namespaces and installs Debian")
    return arguments


def build(*, reuse_engine: bool) -> None:
    """Install the guest's packages and build the images and the wheels. Nothing else needs a network."""
    report("building the guest's system and the images")
    guest.install_system()
    if reuse_engine:
        images.reuse_compiled_engine()
    images.build_all()
    systemd.build_wheels()


def run_steps(mode: str, first_step: str) -> None:
    """Run a mode from one of its steps on. The caller must be inside the namespaces."""
    steps = [guest.create_disk, guest.boot, *MODES[mode]]
    names = [step.__name__ for step in steps]
    require(first_step in names, f"--resume: the steps of {mode} are {', '.join(names)}")
    for step in steps[names.index(first_step) :]:
        report(f"{mode}: {step.__name__}")
        step()
    report(f"{mode}: passed")


def run_mode(mode: str, *, resume: str | None, keep: bool) -> None:
    """Run a mode in a child process inside the namespaces, and then stop everything that it has started."""
    if resume is None:
        namespaces.create()
    command = [sys.executable, "-m", "scripts.check_deployment", mode, "--inside", "--work", "."]
    command += ["--resume", resume or guest.create_disk.__name__]
    has_passed = False
    try:
        has_passed = subprocess.call([*namespaces.get_entry_command(), *command]) == 0
    finally:
        if has_passed or not keep:
            namespaces.destroy()
        else:
            report(f"the guest still runs; enter its network with: {' '.join(namespaces.get_entry_command())} bash")
            report("the next run in this directory stops it")
    require(has_passed, f"the mode {mode} has failed; its logs are in {Path.cwd()}")


def main() -> int:
    arguments = parse_arguments()
    arguments.work.mkdir(parents=True, exist_ok=True)
    os.chdir(arguments.work)
    os.environ["PYTHONPATH"] = os.pathsep.join([str(ROOT), str(ROOT / "specs")])
    try:
        if arguments.inside:
            os.environ.update(KUBECONFIG="kubeconfig", KUBECACHEDIR="kubecache", NO_PROXY="*", no_proxy="*")
            run_steps(arguments.modes[0], arguments.resume)
            return 0
        run(f"ln -sfT '{ROOT}/deploy' deploy")  # The commands of the guides expect to run in a checkout.
        if not (arguments.resume or arguments.reuse_images):
            build(reuse_engine=arguments.reuse_engine)
        for mode in arguments.modes or MODES:
            run_mode(mode, resume=arguments.resume, keep=arguments.keep)
    except CheckError as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
