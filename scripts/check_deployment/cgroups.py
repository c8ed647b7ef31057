"""Give the guest control groups of its own below those of the check, so that its engines can change no others."""

from pathlib import Path

from scripts.check_deployment.shell import succeeds, wait_for

_MOUNTS = Path("/sys/fs/cgroup")
_NAME = "check-deployment"
_LIST_FILE = Path("cgroups.txt")
"""The groups that exist. A later run may start in other groups, and must still find these."""


def create() -> list[Path]:
    """Create a group in each hierarchy, and return their directories."""
    groups = [parent / _NAME for parent in _list_own_groups()]
    _LIST_FILE.write_text("\n".join(map(str, groups)))
    for group in groups:
        group.mkdir()
        if (group / "cpuset.memory_migrate").exists():  # In version 1, a new cpuset has no CPUs and no memory.
            for name in ("cpuset.cpus", "cpuset.mems"):
                (group / name).write_text((group.parent / name).read_text())
    return groups


def destroy() -> None:
    """Remove the groups once the guest's processes have ended, if they exist."""
    if not _LIST_FILE.exists():
        return
    groups = [Path(line) for line in _LIST_FILE.read_text().splitlines()]

    def remove_all() -> bool:
        return all(succeeds(f"find '{group}' -type d -delete") for group in groups if group.exists())

    wait_for("the guest's control groups to become empty", remove_all)
    _LIST_FILE.unlink()


def _list_own_groups() -> list[Path]:
    """Return the directory of this process's group in each hierarchy."""
    groups = []
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        mount = _MOUNTS / controllers.removeprefix("name=")
        if not controllers and (_MOUNTS / "unified").exists():
            mount = _MOUNTS / "unified"
        groups.append(mount / path.lstrip("/"))
    return groups
