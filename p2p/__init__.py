"""Authenticated messaging and gossip over libp2p. Payloads are opaque, and nothing here imports `sequencer`.

A validator runs three libp2p hosts, each with one stream: `votes` and `data` connect validators, and `open` is public.
`network` defines the interface, and `libp2p_network` implements it:

    libp2p_network
    ├── admission                 peer limits and bans
    ├── peer_exchange             signed addresses and the reasons for refusals
    │   └── address_book          the addresses that the node has learned
    ├── host, dialer, connection  listening, dialing and keepalive
    │   └── yamux, noise_socket   streams, flow control and encryption
    ├── peer                      combines a peer's sessions into up, message and down events
    │   └── session               the messages of one stream over one connection
    └── gossip, gossip_topic      validation and queues of gossip on the open host
        └── gossip_mesh           which peers get gossip at once

`py_libp2p` provides handshakes, protocol negotiation and gossipsub. It is the only package that imports libp2p.
`host_names` looks up names, also for the SDK.
`protocols` holds the wire constants. specs/core/p2p.md specifies the protocol, and specs/node/networking.md lists the
workarounds for py-libp2p 0.8.
"""
