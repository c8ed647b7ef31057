"""Ethereum's checks of a transaction against its sender's account and its block, with geth's messages.

Each check returns None if it passes. Callers combine them in the order that their own rule states (A31, A38e, A47).
"""

from typing import TypeAlias

from sequencer.protocol.ethereum.transaction import Transaction

Problem: TypeAlias = tuple[str, str]
"""A failure code and its explanation."""


def check_eoa(is_contract: bool) -> Problem | None:
    """Refuse a sender whose code is not a delegation (EIP-3607)."""
    return ("NOT_EOA", "sender not an eoa") if is_contract else None


def check_fee(max_fee: int, base_fee: int) -> Problem | None:
    """Refuse a maximum fee below the base fee. Both are in wei per gas (EIP-1559)."""
    if max_fee >= base_fee:
        return None
    problem = f"max fee per gas less than block base fee: maxFeePerGas: {max_fee}, baseFee: {base_fee}"
    return "UNDERPRICED", f"{problem}; offer at least eth_gasPrice"


def check_nonce(nonce: int, expected: int, *, may_be_ahead: bool = False) -> Problem | None:
    """Refuse any nonce but the account's next one. A pool or a simulation also accepts later ones."""
    if nonce == expected or (may_be_ahead and nonce > expected):
        return None
    return "NONCE", f"nonce too {'low' if nonce < expected else 'high'}: next nonce {expected}, tx nonce {nonce}"


def check_funds(sender: bytes, balance: int, cost: int) -> Problem | None:
    """Refuse a cost above the sender's balance. Both are in wei."""
    if balance >= cost:
        return None
    funds = f"address 0x{sender.hex()} have {balance} want {cost}"
    return "INSUFFICIENT", f"insufficient funds for gas * price + value: {funds}"


def compute_cost(transaction: Transaction) -> int:
    """Return the wei that a transaction needs in advance."""
    return transaction.gas * transaction.max_fee_per_gas + transaction.value


def check_account(transaction: Transaction, nonce: int, balance: int) -> Problem | None:
    """Check that a transaction is the next one of an account, which can pay for it."""
    return check_nonce(transaction.nonce, nonce) or check_funds(transaction.sender, balance, compute_cost(transaction))


def check_expiry(valid_until: int, timestamp: int) -> Problem | None:
    """Refuse a bundle in a block after its last timestamp. Both are in seconds (A30)."""
    if timestamp <= valid_until:
        return None
    return "EXPIRED", f"bundle expired: validUntil {valid_until}, block timestamp {timestamp}"


def check_gas_cap(gas: int, cap: int, scope: str = "") -> Problem | None:
    """Refuse a gas limit above a cap (EIP-7825). If `gas` is a sum, `scope` names what it covers."""
    if gas <= cap:
        return None
    remark = scope and f"; the cap covers a whole {scope}"
    return "OVERSIZE", f"transaction gas limit too high (cap: {cap}, tx: {gas}){remark}"
