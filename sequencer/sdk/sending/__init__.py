"""Send transactions until they are final, without paying twice. This layer uses `connection` and `verification`.

`nonce_keys` numbers a payer's transactions. `submission` sends one of them as a parcel from `parcels`, records it in a
`journal`, and alone decides what a refusal or a lost answer means. `stable_names` names journals. `waiting` awaits an
outcome, and `signing_again` decides whether a timeout gets another attempt. Concurrent calls combine their requests
through `shared_requests`, `call_groups` and `background`. `bulk` sends a list in one request, and `send_queue` has the
rules by which `Sender` resends many transactions at once.
"""
