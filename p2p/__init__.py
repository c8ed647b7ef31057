"""Authenticated messaging and gossip over libp2p. Payloads are opaque, and nothing here imports `sequencer`.

A validator runs three libp2p hosts, each with one channel: `votes` and `data` connect validators, and `open` is public.
`network` defines the interface. `memory` implements it for tests, and `libp2p_network` for production:

    libp2p_network
    ├── admission                 peer limits and bans
    ├── host, dialer, connection  listening, dialing and handshakes
    ├── peer                      combines a peer's sessions into up, message and down events
    │   └── session               one channel over one connection, using framing and flow_control
    └── gossip                    gossipsub on the open host, using gossip_router and gossip_topic

`protocols` holds the wire constants. specs/p2p.md specifies the protocol and lists the workarounds for py-libp2p 0.8.
"""
