//! Everything that suspends a running transaction.
//!
//! Python never runs on the coroutine's stack. The coroutine suspends instead, and `Run::step` does what it asks.

use std::cell::{Cell, RefCell};
use std::{collections::BTreeMap, sync::mpsc, thread};

use corosensei::Yielder;
use revm::primitives::{Address, B256};
use revm::state::Bytecode;

use crate::messages::Request;

/// The nonce, the balance and the code hash.
const ACCOUNT_BYTES: usize = 8 + 32 + 32;

pub enum Query {
    Account(Address),
    Code(B256),
    Storage(Address, B256),
    BlockHash(u64),
    /// The block and the origin that a call to the chain with this id sees.
    Chain(u64),
}

impl Query {
    /// Return whether an answer of this length can be parsed. The caller's state may be hostile.
    pub fn accepts(&self, length: usize) -> bool {
        match self {
            Self::Account(_) => length == 0 || length == ACCOUNT_BYTES,
            Self::Storage(..) | Self::BlockHash(_) => length <= B256::len_bytes(),
            Self::Code(_) | Self::Chain(_) => true,
        }
    }
}

pub enum Suspension {
    /// A query about the chain with this id. The coroutine resumes with the answer.
    Read(u64, Query),
    /// The slice is used up.
    Pause,
    /// Another thread is working. The receiver disconnects when it has finished.
    Wait(mpsc::Receiver<()>),
    /// The trace exceeds its limit. The coroutine must not be resumed.
    TraceTooLarge,
}

pub struct Host<'a> {
    yielder: &'a Yielder<Vec<u8>, Suspension>,
    gas_per_slice: u64,
    /// The chain of the running frame.
    pub chain_id: Cell<u64>,
    /// The gas that the callers of the running frame have kept for themselves.
    pub gas_of_callers: Cell<u64>,
    /// The slice ends when all frames together have less gas than this.
    slice_end: Cell<u64>,
    trace_bytes_left: Cell<usize>,
    /// revm does not cache these, and a read takes far longer than the 20 gas of BLOCKHASH pay for.
    pub block_hashes: RefCell<BTreeMap<(u64, u64), B256>>,
    /// The code that this run has read, if it does not share the thread's cache. Many accounts can have the same code.
    pub private_code: Option<RefCell<BTreeMap<(u64, B256), Bytecode>>>,
}

impl<'a> Host<'a> {
    pub fn new(yielder: &'a Yielder<Vec<u8>, Suspension>, request: &Request) -> Self {
        Self {
            yielder,
            gas_per_slice: request.gas_per_slice,
            chain_id: Cell::new(request.block.chain_id),
            gas_of_callers: Cell::new(0),
            slice_end: Cell::new(request.transaction.gas.saturating_sub(request.gas_per_slice)),
            trace_bytes_left: Cell::new(request.tracer.as_ref().map_or(usize::MAX, |tracer| tracer.max_bytes)),
            block_hashes: RefCell::default(),
            private_code: (!request.shares_code).then(RefCell::default),
        }
    }

    pub fn read(&self, query: Query) -> Vec<u8> {
        self.yielder.suspend(Suspension::Read(self.chain_id.get(), query))
    }

    /// Pause if the slice is used up, given the running frame's gas. Return the gas below which to call this again.
    pub fn pause_if_due(&self, frame_gas: u64) -> u64 {
        let gas = self.gas_of_callers.get().saturating_add(frame_gas);
        if gas < self.slice_end.get() {
            self.yielder.suspend(Suspension::Pause);
            self.slice_end.set(gas.saturating_sub(self.gas_per_slice));
        }
        self.slice_end.get().saturating_sub(self.gas_of_callers.get())
    }

    /// Run a pure computation that cannot pause on its own thread, and suspend until it has finished.
    pub fn run_on_thread<T: Send + 'static>(&self, compute: impl FnOnce() -> T + Send + 'static) -> T {
        let (sender, receiver) = mpsc::channel();
        let worker = thread::spawn(move || {
            let _disconnects_when_done = sender;
            compute()
        });
        self.yielder.suspend(Suspension::Wait(receiver));
        worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// Count bytes towards the size of the trace, and end the run if there are too many.
    pub fn grow_trace(&self, bytes: usize) {
        match self.trace_bytes_left.get().checked_sub(bytes) {
            Some(left) => self.trace_bytes_left.set(left),
            None => drop(self.yielder.suspend(Suspension::TraceTooLarge)),
        }
    }
}
