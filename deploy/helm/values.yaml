# The image that you have built from deploy/docker/Dockerfile.
image: ""
# Executors and rollup nodes copy geth from this image. They accept no other version.
gethImage: docker.io/ethereum/client-go:v1.17.12

# The text of an upgrade plan, as in `--set-file upgradePlan=upgrade.toml`. A change restarts no pod.
# With null, Helm keeps the plan that the cluster has. An empty string cancels it.
upgradePlan: null

# The validators, by name. `power` is a validator's voting power relative to the others, and defaults to 1.
#   a: {power: 2}
validators: {}

# The executors, by name. With `geth: true`, the executor runs geth in its own container.
#   mychain-0: {rollup: mychain, geth: true}
executors: {}

# Full nodes behind the Service RELEASE-rpc. They need the ConfigMap RELEASE-genesis.
rpc:
  replicas: 2

# Groups of RPC nodes that also execute an external rollup, without a seat. Each group serves its rollup's users behind
# the Service RELEASE-NAME. Its pod N needs the key N.gateway.pem in the Secret RELEASE-NAME-keys.
#   mychain-rpc: {rollup: mychain, geth: true, replicas: 2}
# For a rollup that is not in the genesis, `from` is the URL of any running node, which proves the registration.
#   later-rpc: {rollup: later, replicas: 2, from: "http://testnet-rpc:21003"}
rollupNodes: {}

# Each validator, each executor, `rpc` and each group of rollup nodes can override these.
defaults:
  storage: 50Gi
  # Empty for the cluster's default class. It must provide block storage, not a network file system.
  storageClass: ""
  resources:
    # This is 1 GiB for the node's own tables, and the 2 GiB that its clients and peers can add.
    requests: {cpu: "1", memory: 3Gi}
  # Merged into the pod template. A list replaces the chart's list of the same name.
  #   spec: {imagePullSecrets: [{name: registry}], nodeSelector: {disk: ssd}, tolerations: [{operator: Exists}]}
  pod: {}
  # Merged into the Service in the same way. Without the policy Local, all outside peers share the limits of a few addresses.
  # A load balancer also publishes the RPC port, unless you list only the other three ports in `spec.ports`.
  #   spec: {type: LoadBalancer, externalTrafficPolicy: Local}
  service: {}
  # Written to config.toml at each start, as in `storage.archive: true`. A setting that you remove keeps its last value.
  # Only with open staking, a new pod needs `sync.trust: "EPOCH:0xDIGEST"` from the last two weeks, as `sequencer proof sync` prints it.
  settings: {}
