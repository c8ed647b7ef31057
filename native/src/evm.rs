//! The type of the configured EVM, and the conversions that every chain of a transaction needs.

use revm::context::BlockEnv;
use revm::handler::{EthFrame, instructions::EthInstructions};
use revm::interpreter::interpreter::EthInterpreter;
use revm::primitives::{Log, U256};
use revm_inspectors::tracing::DebugInspector;

use crate::messages;
use crate::precompiles::Precompiles;
use crate::state::Context;
use crate::tracing::Meter;

pub type Instructions<'a> = EthInstructions<EthInterpreter, Context<'a>>;
pub type Evm<'a> =
    revm::context::Evm<Context<'a>, (Meter<'a>, DebugInspector), Instructions<'a>, Precompiles, EthFrame>;

pub fn convert_logs(logs: &[Log]) -> Vec<messages::Log> {
    logs.iter().map(|log| (log.address, log.topics().to_vec(), log.data.data.clone())).collect()
}

pub fn convert_block(block: &messages::Block) -> BlockEnv {
    BlockEnv {
        number: U256::from(block.number),
        beneficiary: block.coinbase,
        timestamp: U256::from(block.timestamp),
        gas_limit: block.gas_limit,
        basefee: block.base_fee,
        prevrandao: Some(block.prev_randao),
        ..Default::default()
    }
}
