# Prepare /data/home before each start. The arguments are pairs of a setting and its value.
umask 077
trap 'exit 1' TERM  # A container's first process would otherwise ignore the signal.
if [ "$ROLE" = rpc ]; then
  # Only a new home reads the ConfigMap. An upgrade replaces the genesis inside the home.
  if [ ! -d /data/home ]; then
    rm -rf /data/new
    # The output would name a peer id and accounts whose keys are replaced below.
    sequencer init --full-node --genesis /genesis/genesis.bin --home /data/new ${ROLLUP:+--executes "$ROLLUP"} \
      ${FROM:+--from "$FROM" --peers "$(xargs < /genesis/peers.txt | tr ' ' ,)"} ${TRUST:+--trust "$TRUST"} > /dev/null
    mv /data/new /data/home
  fi
  ordinal=${HOSTNAME##*-}
  install -m 600 "/rpc-identities/${GROUP:+$GROUP.}$ordinal.pem" /data/home/keys/p2p-open.pem
  if [ -n "${ROLLUP:-}" ]; then
    # The accounts that `init` has generated would be lost with the volume, and so would their funds.
    if [ ! -e "/secret/$ordinal.gateway.pem" ]; then
      echo "add $ordinal.gateway.pem to the Secret ${HOSTNAME%-*}-keys; see docs/guides/kubernetes.md" >&2
      exit 1
    fi
    install -m 600 "/secret/$ordinal.gateway.pem" /data/home/keys/gateway.pem
    [ ! -e "/secret/$ordinal.watcher.pem" ] || install -m 600 "/secret/$ordinal.watcher.pem" /data/home/keys/watcher.pem
  fi
else
  # A home that was recreated on an empty volume would lack its votes, and could sign conflicting ones.
  [ -d /data/home ] || echo 'waiting for /data/home; see docs/guides/kubernetes.md'
  until [ -d /data/home ]; do sleep 1; done
  # The pod's group can read the files of a Secret, whereas only the node's user can read these copies in memory.
  # A Secret has no directories, so its entry 1.consensus.pem stands for the file consensus.pem of key set 1.
  for file in /secret/*.pem; do
    install -D -m 600 "$file" "/keys/$(basename "$file" | sed -E 's,^([0-9]+)\.,\1/,')"
  done
  ln -sfT /keys /data/home/keys
fi
[ ! -e /data/stop ] || echo 'waiting until /data/stop is removed; see "Running commands on a stopped node" in docs/guides/kubernetes.md'
while [ -e /data/stop ]; do sleep 1; done
ln -sfT /plan/upgrade.toml /data/home/upgrade.toml
sequencer node config set --home /data/home "$@"
if [ "$ROLE" = validator ]; then
  # The RPC nodes join the allowed peers, so that they do not compete with strangers for slots and CPU time.
  install -D -m 600 -t /tmp/rpc-identities /rpc-identities/*.pem
  allowed=$(python -c '
from pathlib import Path
from p2p.addresses import compute_peer_id
from sequencer.api.keys import read_key
from sequencer.node.home.home import read_config

config, _ = read_config(Path("/data/home"))
peer_ids = {compute_peer_id(read_key(path)) for path in Path("/tmp/rpc-identities").iterdir()}
print(sorted(peer_ids.union(config.p2p.allowed_peer_ids)))')
  rm -r /tmp/rpc-identities
  sequencer node config set --home /data/home p2p.allowed_peer_ids "$allowed"
fi
