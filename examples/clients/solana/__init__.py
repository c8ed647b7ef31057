"""Run Solana programs as a client rollup. The runtime is LiteSVM from `solders`, which is not a Solana validator.

transactions  decodes a transaction, and reads its memos, its compute limit and its sequence number
overhead      prices the work that compute units leave out
genesis       the accounts and programs with which a chain starts
chain         runs blocks, and undoes trials
owners        lets only its owner read an account of a private rollup
demo          a genesis with one token, and payments between its two holders
"""
