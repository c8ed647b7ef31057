//! The tracers of `revm-inspectors`, with a bound on the size of what they record.

use std::collections::{BTreeMap, BTreeSet};
use std::{convert::Infallible, error::Error, num::NonZeroU64};

use alloy_rpc_types_trace::parity::TraceType;
use revm::bytecode::opcode::{CALLDATACOPY, CODECOPY, EXTCODECOPY, MCOPY, RETURNDATACOPY, SLOAD, SSTORE};
use revm::context::{BlockEnv, TxEnv, result::ResultAndState};
use revm::database_interface::EmptyDB;
use revm::inspector::NoOpInspector;
use revm::interpreter::interpreter_types::{Jumps, LegacyBytecode, LoopControl};
use revm::interpreter::{CallInputs, CallOutcome, CreateInputs, CreateOutcome, Interpreter};
use revm::primitives::{Address, HashSet, Log, U256};
use revm::{DatabaseRef, Inspector};
use revm_inspectors::tracing::{DebugInspector, StackSnapshotType, TracingInspector, TracingInspectorConfig};

use crate::host::Host;
use crate::messages::TracerOptions;
use crate::state::State;

// Estimates of the JSON that one part of a trace produces.
const FRAME_BYTES: usize = 400;
const STEP_BYTES: usize = 100;
const STACK_WORD_BYTES: usize = 24;
const STORAGE_ENTRY_BYTES: usize = 140;

/// Records a trace in geth's or Parity's format.
pub struct Tracer {
    pub inspector: DebugInspector,
    parity_types: Option<HashSet<TraceType>>,
}

impl Tracer {
    pub fn new(options: Option<&TracerOptions>) -> Result<Self, Box<dyn Error>> {
        Ok(match options {
            None => Self { inspector: DebugInspector::Noop(NoOpInspector), parity_types: None },
            Some(options) if options.is_parity => {
                let types = serde_json::from_str::<Vec<TraceType>>(&options.json)?.into_iter().collect();
                let inspector = TracingInspector::new(TracingInspectorConfig::from_parity_config(&types));
                Self { inspector: DebugInspector::FlatCallTracer(inspector), parity_types: Some(types) }
            }
            Some(options) => {
                Self { inspector: DebugInspector::new(serde_json::from_str(&options.json)?)?, parity_types: None }
            }
        })
    }

    /// Return an inspector that pauses the transaction and limits what this tracer records.
    pub fn make_meter<'a>(&self, host: &'a Host<'a>) -> Meter<'a> {
        let config = match &self.inspector {
            DebugInspector::Default(inspector, _) | DebugInspector::FlatCallTracer(inspector) => *inspector.config(),
            _ => TracingInspectorConfig::none(),
        };
        let steps_left = if config.record_steps { config.step_limit.map_or(u64::MAX, NonZeroU64::get) } else { 0 };
        Meter { host, config, steps_left, slots: BTreeMap::new(), copied_bytes: 0 }
    }

    /// Return the trace in JSON. That can take long, so it happens on another thread unless it reads the state.
    pub fn finish(self, state: State, tx: TxEnv, block: BlockEnv, outcome: ResultAndState) -> Result<Vec<u8>, String> {
        let reads_state =
            self.parity_types.as_ref().is_some_and(|types| types.iter().any(|each| *each != TraceType::Trace));
        if reads_state || matches!(self.inspector, DebugInspector::PreStateTracer(..)) {
            return self.encode(state, &tx, &block, &outcome).map_err(|error| error.to_string());
        }
        let encode = move || self.encode(EmptyDB::new(), &tx, &block, &outcome).map_err(|error| error.to_string());
        state.0.run_on_thread(encode)
    }

    fn encode(
        self,
        mut state: impl DatabaseRef<Error = Infallible>,
        tx: &TxEnv,
        block: &BlockEnv,
        outcome: &ResultAndState,
    ) -> Result<Vec<u8>, Box<dyn Error>> {
        Ok(match (self.inspector, self.parity_types) {
            (DebugInspector::FlatCallTracer(inspector), Some(types)) => {
                let builder = inspector.into_parity_builder();
                serde_json::to_vec(&builder.into_trace_results_with_state(outcome, &types, state)?)?
            }
            (mut inspector, _) => serde_json::to_vec(&inspector.get_result(None, tx, block, outcome, &mut state)?)?,
        })
    }
}

pub struct Meter<'a> {
    host: &'a Host<'a>,
    config: TracingInspectorConfig,
    steps_left: u64,
    /// The storage slots that each contract has accessed.
    slots: BTreeMap<Address, BTreeSet<U256>>,
    /// The memory that the current instruction writes if it succeeds, which a `vmTrace` records.
    copied_bytes: usize,
}

impl<C> Inspector<C> for Meter<'_> {
    fn initialize_interp(&mut self, interpreter: &mut Interpreter, _: &mut C) {
        if self.config.record_bytecode {
            self.host.grow_trace(2 * interpreter.bytecode.bytecode_len());
        }
    }

    fn step(&mut self, interpreter: &mut Interpreter, _: &mut C) {
        self.host.pause_if_due(interpreter.gas.remaining());
        if self.steps_left == 0 {
            return;
        }
        self.steps_left -= 1;
        let mut bytes = STEP_BYTES;
        if self.config.record_stack_snapshots != StackSnapshotType::None {
            bytes += STACK_WORD_BYTES * interpreter.stack.len();
        }
        if self.config.record_memory_snapshots {
            bytes += 2 * interpreter.memory.len();
        }
        if self.config.record_returndata_snapshots {
            bytes += 2 * interpreter.return_data.0.len();
        }
        let operand = |index| interpreter.stack.peek(index).unwrap_or_default();
        match interpreter.bytecode.opcode() {
            SLOAD | SSTORE if self.config.record_state_diff => {
                let slots = self.slots.entry(interpreter.input.target_address).or_default();
                slots.insert(operand(0));
                bytes += STORAGE_ENTRY_BYTES * slots.len(); // Each of these steps repeats all of them.
            }
            CALLDATACOPY | CODECOPY | MCOPY | RETURNDATACOPY => self.copied_bytes = operand(2).saturating_to(),
            EXTCODECOPY => self.copied_bytes = operand(3).saturating_to(),
            _ => {}
        }
        self.host.grow_trace(bytes);
    }

    fn step_end(&mut self, interpreter: &mut Interpreter, _: &mut C) {
        let bytes = std::mem::take(&mut self.copied_bytes);
        if self.config.record_step_deltas && interpreter.bytecode.action().is_none() {
            self.host.grow_trace(bytes.saturating_mul(2));
        }
    }

    fn log(&mut self, _: &mut C, log: Log) {
        self.host.grow_trace(FRAME_BYTES + 2 * log.data.data.len());
    }

    fn call(&mut self, _: &mut C, inputs: &mut CallInputs) -> Option<CallOutcome> {
        self.host.grow_trace(FRAME_BYTES + 2 * inputs.input.len());
        None
    }

    fn call_end(&mut self, _: &mut C, _: &CallInputs, outcome: &mut CallOutcome) {
        self.host.grow_trace(2 * outcome.output().len());
    }

    fn create(&mut self, _: &mut C, inputs: &mut CreateInputs) -> Option<CreateOutcome> {
        self.host.grow_trace(FRAME_BYTES + 2 * inputs.init_code().len());
        None
    }

    fn create_end(&mut self, _: &mut C, _: &CreateInputs, outcome: &mut CreateOutcome) {
        self.host.grow_trace(2 * outcome.output().len());
    }
}
