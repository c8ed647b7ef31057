//! Calls between chains. All chains share the frame stack and the gas, and each has its own journal.
//!
//! The caller of the engine decides who may cross and at what price, and which chains exist.

use std::{collections::BTreeMap, mem::swap};

use revm::context::{BlockEnv, JournalEntry, JournalInner, JournalTr, Transaction, TxEnv};
use revm::context_interface::journaled_state::JournalCheckpoint;
use revm::interpreter::{CallInput, CallInputs};
use revm::primitives::{Address, B256, U256};

use crate::evm::{Evm, convert_block, convert_logs};
use crate::host::{Host, Query};
use crate::messages::{Block, CalledChain, CrossingRules};
use crate::state::{Context, list_changes};

/// The chain id in 32 bytes, the sender and the target precede the calldata.
const HEADER_BYTES: usize = 72;
const COLD_GAS: u64 = 2_600;
const WARM_GAS: u64 = 100;

/// The parts of revm's context that belong to a chain that is not running.
struct Suspended {
    journal: JournalInner<JournalEntry>,
    block: BlockEnv,
    transaction: TxEnv,
}

/// What a frame must restore when it ends.
#[derive(Clone, Copy)]
pub struct Return {
    chain_id: u64,
    crossings: usize,
}

pub struct Chains<'a> {
    host: &'a Host<'a>,
    rules: CrossingRules,
    transient: Vec<(Address, B256, B256)>,
    suspended: BTreeMap<u64, Suspended>,
    /// The chains that need no further payment for being written.
    paid: Vec<u64>,
    /// The state of the destination before each crossing that has not been reverted.
    crossings: Vec<(u64, JournalCheckpoint)>,
}

impl<'a> Chains<'a> {
    /// Start on the chain of `context`. Every chain begins with the same `transient` storage.
    pub fn new(
        host: &'a Host<'a>,
        context: &mut Context,
        rules: CrossingRules,
        transient: Vec<(Address, B256, B256)>,
    ) -> Self {
        let paid = vec![context.cfg.chain_id];
        let chains = Self { host, rules, transient, suspended: BTreeMap::new(), paid, crossings: Vec::new() };
        chains.fill_transient_storage(&mut context.journaled_state.inner);
        chains
    }

    /// Prepare for a new frame, which moves to another chain if `call` is a crossing.
    pub fn enter(&mut self, evm: &mut Evm, call: Option<&mut CallInputs>) -> Return {
        let (chain_id, CrossingRules { caller, switch, .. }) = (evm.ctx.cfg.chain_id, self.rules);
        // DELEGATECALL and CALLCODE have another `target_address`, so they never match.
        if let Some(call) = call
            && (call.caller, call.target_address, call.bytecode_address) == (caller, switch, switch)
            && !call.transfers_value()
        {
            self.cross(evm, call);
        }
        Return { chain_id, crossings: self.crossings.len() }
    }

    /// Go back to the chain of a frame's caller. revm reverts a failed frame on its own chain, and this on all others.
    pub fn leave(&mut self, context: &mut Context, to: Return, is_success: bool) {
        if !is_success {
            self.revert(to.crossings);
        }
        self.resume(context, to.chain_id);
    }

    /// Return what the finished transaction has done on the other chains.
    pub fn finish(mut self, is_success: bool) -> Vec<CalledChain> {
        if !is_success {
            self.revert(0);
        }
        let describe = |(chain_id, Suspended { mut journal, .. })| CalledChain {
            chain_id,
            logs: convert_logs(&journal.take_logs()),
            changes: list_changes(&journal.finalize()),
        };
        self.suspended.into_iter().map(describe).collect()
    }

    /// Undo the suspended chains' part of all crossings from the one with this index.
    fn revert(&mut self, first: usize) {
        for (chain_id, checkpoint) in self.crossings.drain(first..).rev() {
            if let Some(chain) = self.suspended.get_mut(&chain_id) {
                chain.journal.checkpoint_revert(checkpoint);
            }
        }
    }

    /// Rewrite the call so that it runs on the chain that it names. If there is none, the switch's own code runs.
    fn cross(&mut self, evm: &mut Evm, call: &mut CallInputs) {
        let input = call.input.bytes(&evm.ctx);
        let Some(header) = input.first_chunk::<HEADER_BYTES>() else { return };
        let Ok(chain_id) = u64::try_from(U256::from_be_slice(&header[..32])) else { return };
        if chain_id == evm.ctx.cfg.chain_id || !self.open(evm, chain_id) {
            return;
        }
        let is_first_write = !call.is_static && !self.paid.contains(&chain_id);
        let write_gas = if is_first_write { self.rules.first_write_gas } else { 0 };
        if call.gas_limit < write_gas + 2 * COLD_GAS {
            call.gas_limit = 0; // The switch runs out of gas, which an estimate does not mistake for a refusal.
            return;
        }
        self.paid.extend(is_first_write.then_some(chain_id));
        self.resume(&mut evm.ctx, chain_id);
        let journal = &mut evm.ctx.journaled_state;
        self.crossings.push((chain_id, journal.checkpoint()));
        journal.checkpoint_commit(); // This only restores the depth.

        let (sender, target) = (Address::from_slice(&header[32..52]), Address::from_slice(&header[52..]));
        let mut load_code = |address| {
            let Ok(account) = journal.load_account_with_code(address);
            call.gas_limit -= if account.is_cold { COLD_GAS } else { WARM_GAS };
            (account.info.code_hash, account.info.code.clone().unwrap_or_default())
        };
        let code = load_code(target);
        call.known_bytecode = code.1.eip7702_address().map_or(code, load_code);
        call.gas_limit -= write_gas;
        (call.caller, call.target_address, call.bytecode_address) = (sender, target, target);
        call.input = CallInput::Bytes(input.slice(HEADER_BYTES..));
    }

    /// Return whether a chain that is not running accepts calls, and prepare it on first use.
    fn open(&mut self, evm: &Evm, chain_id: u64) -> bool {
        if self.suspended.contains_key(&chain_id) {
            return true;
        }
        let answer = self.host.read(Query::Chain(chain_id));
        let Ok((block, origin)) = rmp_serde::from_slice::<(Block, Address)>(&answer) else { return false };
        let mut journal = JournalInner { cfg: evm.ctx.journaled_state.cfg.clone(), ..JournalInner::new() };
        journal.warm_addresses.set_precompile_addresses(evm.precompiles.0.warm_addresses());
        journal.warm_addresses.set_coinbase(block.coinbase);
        self.fill_transient_storage(&mut journal);
        // A transaction of type 0 has the same GASPRICE under every base fee.
        let gas_price = evm.ctx.tx.effective_gas_price(evm.ctx.block.basefee.into());
        let transaction = TxEnv { tx_type: 0, caller: origin, gas_price, ..TxEnv::default() };
        self.suspended.insert(chain_id, Suspended { journal, block: convert_block(&block), transaction });
        true
    }

    /// Suspend the running chain in favour of another, unless that one is already running.
    fn resume(&mut self, context: &mut Context, chain_id: u64) {
        let Some(mut chain) = self.suspended.remove(&chain_id) else { return };
        chain.journal.depth = context.journaled_state.depth; // Tracers read it.
        swap(&mut chain.journal, &mut context.journaled_state.inner);
        swap(&mut chain.block, &mut context.block);
        swap(&mut chain.transaction, &mut context.tx);
        self.suspended.insert(context.cfg.chain_id, chain);
        context.cfg.chain_id = chain_id;
        self.host.chain_id.set(chain_id);
    }

    fn fill_transient_storage(&self, journal: &mut JournalInner<JournalEntry>) {
        for &(address, slot, value) in &self.transient {
            journal.transient_storage.insert_value(address, slot.into(), value.into());
        }
    }
}
