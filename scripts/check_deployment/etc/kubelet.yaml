apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
clusterDNS: [10.0.2.2]
clusterDomain: cluster.local
# Only the processes of this check can reach the guest.
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
tlsCertFile: /etc/server.crt
tlsPrivateKeyFile: /etc/server.key
failSwapOn: false
# A changed upgrade plan must reach the pods before its last epoch ends.
syncFrequency: 5s
localStorageCapacityIsolation: false
