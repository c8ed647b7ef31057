"""Run the files in `deploy/` under systemd, a kubelet and Docker before a release.

The *guest* is a system container with Debian 13, in which those engines run. The *host* is the machine that runs this
script. All modules keep their files in the current directory, which `__main__` sets to the one that `--work` names.
"""
