"""Send transactions until they are final, without paying twice. This layer uses `connection` and `verification`.

`nonce_keys` numbers a payer's transactions. `submission` sends one of them, and `waiting` awaits its outcome.
Concurrent calls combine their requests through `shared_requests`, `call_groups` and `background`. `send_queue` has the
rules by which `Sender` resends many transactions at once.
"""
