"""The table of the methods that only a development network serves, under the names of anvil and Hardhat."""

from sequencer.api import ethereum_controls as api
from sequencer.api.ethereum import AddressParams, HashParams, TransactionParams
from sequencer.api.methods import NoParams
from sequencer.node.rpc.eth.chain_methods import ChainMethod
from sequencer.node.rpc.eth.development import wallet
from sequencer.node.rpc.eth.development.controls import Controls


def list_development_methods(controls: Controls, accounts: wallet.DevelopmentWallet) -> list[ChainMethod]:
    """Return the name, the parameter struct and the function of each method."""
    also_hardhat: list[ChainMethod] = [
        ("setBalance", api.NumberParams, controls.set_balance),
        ("setNonce", api.NumberParams, controls.set_nonce),
        ("setCode", api.CodeParams, controls.set_code),
        ("setStorageAt", api.SlotParams, controls.set_storage),
        ("impersonateAccount", AddressParams, accounts.impersonate),
        ("stopImpersonatingAccount", AddressParams, accounts.stop_impersonating),
        ("autoImpersonateAccount", api.SwitchParams, accounts.impersonate_all),
        ("addBalance", api.NumberParams, controls.add_balance),
        ("dealERC20", api.TokenBalanceParams, controls.set_token_balance),
        ("setNextBlockBaseFeePerGas", api.ValueParams, controls.set_base_fee),
        ("setCoinbase", AddressParams, controls.set_coinbase),
        ("reset", api.ResetParams, controls.reset),
        ("dumpState", api.DumpParams, controls.dump_state),
        ("loadState", api.LoadParams, controls.load_state),
        ("dropAllTransactions", NoParams, controls.drop_all),
        ("getAutomine", NoParams, controls.get_automine),
        ("metadata", NoParams, controls.get_metadata),
    ]
    also_evm: list[ChainMethod] = [
        ("snapshot", NoParams, controls.take_snapshot),
        ("revert", api.SnapshotParams, controls.revert),
        ("increaseTime", api.TimeParams, controls.increase_time),
        ("setTime", api.DateParams, controls.set_time),
        ("setNextBlockTimestamp", api.TimeParams, controls.set_next_timestamp),
        ("setBlockGasLimit", api.ValueParams, controls.set_gas_limit),
        ("setAutomine", api.SwitchParams, controls.set_automine),
        ("setIntervalMining", api.IntervalParams, controls.set_interval_mining),
    ]
    return [
        *[(prefix + name, params, run) for prefix in ("anvil_", "hardhat_") for name, params, run in also_hardhat],
        *[(prefix + name, params, run) for prefix in ("anvil_", "evm_") for name, params, run in also_evm],
        ("anvil_mine", api.MineParams, controls.mine),
        ("hardhat_mine", api.MineParams, controls.mine_like_hardhat),
        ("anvil_dropTransaction", HashParams, controls.drop_transaction),
        ("hardhat_dropTransaction", HashParams, controls.drop_like_hardhat),
        ("anvil_removePoolTransactions", AddressParams, controls.drop_from_sender),
        ("anvil_getIntervalMining", NoParams, controls.get_interval_mining),
        ("anvil_setBlockTimestampInterval", api.TimeParams, controls.set_timestamp_interval),
        ("anvil_removeBlockTimestampInterval", NoParams, controls.remove_timestamp_interval),
        ("anvil_setERC20Balance", api.TokenBalanceParams, controls.set_token_balance),
        ("anvil_nodeInfo", NoParams, controls.get_node_info),
        ("evm_mine", api.EvmMineParams, controls.mine_at),
        ("evm_setAccountNonce", api.NumberParams, controls.set_nonce),
        ("eth_accounts", NoParams, accounts.list_accounts),
        ("eth_requestAccounts", NoParams, accounts.list_accounts),
        ("eth_sendTransaction", TransactionParams, accounts.send_transaction),
        ("eth_sendUnsignedTransaction", TransactionParams, accounts.send_unsigned),
        ("eth_coinbase", NoParams, controls.get_coinbase),
        ("eth_signTransaction", TransactionParams, accounts.sign_transaction),
        ("eth_sign", api.SignParams, accounts.sign_message),
        ("personal_sign", api.PersonalSignParams, accounts.sign_message),
        ("eth_signTypedData_v4", api.TypedDataParams, accounts.sign_typed_data),
    ]
