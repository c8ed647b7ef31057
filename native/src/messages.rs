//! The request and the response of one transaction. They cross the boundary as `MessagePack` arrays.
//!
//! An integer that can exceed 64 bits travels as 32 big-endian bytes.

use revm::primitives::{Address, B256, Bytes};
use serde::{Deserialize, Serialize};

#[derive(Deserialize)]
pub struct Request {
    pub block: Block,
    pub transaction: Transaction,
    pub crossing_rules: CrossingRules,
    /// The initial transient storage of every chain, as address, slot and value.
    pub transient: Vec<(Address, B256, B256)>,
    pub gas_per_slice: u64,
    /// Whether the run may read and fill the thread's code cache. Otherwise it reads all code from the caller's state.
    pub shares_code: bool,
    pub tracer: Option<TracerOptions>,
    pub console: Option<ConsoleOptions>,
}

pub type Log = (Address, Vec<B256>, Bytes);

/// A call from the contract `caller` to the address `switch` crosses to another chain.
#[derive(Clone, Copy, Deserialize)]
pub struct CrossingRules {
    pub caller: Address,
    pub switch: Address,
    /// The price of the first crossing to a chain that is not static.
    pub first_write_gas: u64,
}

#[derive(Deserialize)]
pub struct Block {
    pub chain_id: u64,
    pub number: u64,
    pub timestamp: u64,
    pub gas_limit: u64,
    pub base_fee: u64,
    pub coinbase: Address,
    pub prev_randao: B256,
    /// The limit of EIP-170. That of the transaction's own chain also applies on the chains that it calls.
    pub max_code_bytes: usize,
}

#[derive(Deserialize)]
pub struct Transaction {
    pub kind: u8,
    pub sender: Address,
    pub gas: u64,
    pub max_fee: B256,
    pub max_priority_fee: B256,
    pub to: Option<Address>,
    pub value: B256,
    pub data: Bytes,
    pub access_list: Vec<(Address, Vec<B256>)>,
    pub authorizations: Vec<Authorization>,
}

/// An EIP-7702 authorization whose signer the caller has recovered.
#[derive(Deserialize)]
pub struct Authorization {
    pub chain_id: B256,
    pub address: Address,
    pub nonce: u64,
    /// `None` if the signature is invalid.
    pub authority: Option<Address>,
}

#[derive(Deserialize)]
pub struct TracerOptions {
    /// Whether `json` is a list of Parity's trace types instead of geth's tracing options.
    pub is_parity: bool,
    pub json: String,
    /// The run fails once the estimated size of the trace exceeds this.
    pub max_bytes: usize,
}

/// The address whose calls are recorded, and the limits on all of them together.
#[derive(Deserialize)]
pub struct ConsoleOptions {
    pub address: Address,
    pub max_calls: usize,
    pub max_bytes: usize,
}

#[derive(Default, Serialize)]
pub struct ConsoleOutput {
    /// The chain id and the input of each call, in order.
    pub calls: Vec<(u64, Bytes)>,
    /// The number of later calls, which exceeded a limit.
    pub omitted: u64,
}

#[derive(Serialize)]
pub struct Response {
    /// `None` for a success, "Revert", or the name of revm's `HaltReason`.
    pub error: Option<String>,
    pub output: Bytes,
    /// The gas before refunds and before the calldata floor of EIP-7623.
    pub gas_spent: u64,
    pub gas_used: u64,
    pub logs: Vec<Log>,
    /// Sorted by address.
    pub changes: Vec<AccountChange>,
    /// The other chains that the transaction has called, sorted by id.
    pub called: Vec<CalledChain>,
    /// JSON, or empty if the request had no tracer.
    pub trace: Bytes,
    /// `None` if the request had no console.
    pub console: Option<ConsoleOutput>,
}

#[derive(Serialize)]
pub struct CalledChain {
    pub chain_id: u64,
    pub logs: Vec<Log>,
    pub changes: Vec<AccountChange>,
}

#[derive(Serialize)]
pub struct AccountChange {
    pub address: Address,
    /// The new nonce, balance and code hash, if any of them changed. A deleted account becomes empty.
    pub account: Option<(u64, B256, B256)>,
    /// The code, if it is new.
    pub code: Bytes,
    /// The changed slots in ascending order, with values that have no leading zeros.
    pub storage: Vec<(B256, Bytes)>,
}
