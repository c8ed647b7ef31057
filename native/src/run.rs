//! The Python object for one running transaction.

use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::{cell::RefCell, time::Duration};

use corosensei::{Coroutine, CoroutineResult, stack::DefaultStack};
use pyo3::exceptions::{PyOverflowError, PyRuntimeError, PyValueError};
use pyo3::{intern, prelude::*, types::PyBytes};

use crate::execution::execute;
use crate::host::{Query, Suspension};

const STACK_BYTES: usize = 2 << 20;
const MAX_SPARE_STACKS: usize = 4;

thread_local!(static SPARE_STACKS: RefCell<Vec<DefaultStack>> = RefCell::default());

type Task = Coroutine<Vec<u8>, Suspension, Result<Vec<u8>, String>>;

/// A transaction in progress. It belongs to the thread that created it, and dropping it abandons the transaction.
#[pyclass(unsendable)]
pub struct Run {
    task: Option<Task>,
    worker: Option<Receiver<()>>,
    /// The read for which the task waits, with its chain id.
    unanswered: Option<(u64, Query)>,
}

#[pymethods]
impl Run {
    #[new]
    fn new(request: &[u8]) -> PyResult<Self> {
        let request = rmp_serde::from_slice(request).map_err(|error| PyValueError::new_err(error.to_string()))?;
        let stack = SPARE_STACKS.with_borrow_mut(Vec::pop).map_or_else(|| DefaultStack::new(STACK_BYTES), Ok)?;
        let task = Coroutine::with_stack(stack, |yielder, _| execute(request, yielder));
        Ok(Self { task: Some(task), worker: None, unanswered: None })
    }

    /// Run one slice, and return the response if it was the last.
    ///
    /// A slice waits for another thread without the GIL, for at most `wait_seconds`, or without limit if that is `None`.
    /// A read that returns `None` ends the slice, and the next slice repeats that read.
    /// Raises `ValueError` if the request or state is invalid, and `OverflowError` if the trace is too large.
    fn step<'py>(
        &mut self,
        state: &Bound<'py, PyAny>,
        wait_seconds: Option<f64>,
    ) -> PyResult<Option<Bound<'py, PyBytes>>> {
        // After an error the task is dropped, so it can never continue with a wrong value.
        let mut task = self.task.take().ok_or_else(|| PyRuntimeError::new_err("the run has ended"))?;
        while self.wait_for_worker(state.py(), wait_seconds) {
            let answer = match &self.unanswered {
                Some((chain_id, query)) => read(state, *chain_id, query)?,
                None => Some(Vec::new()),
            };
            let Some(answer) = answer else { break };
            self.unanswered = None;
            match task.resume(answer) {
                CoroutineResult::Yield(Suspension::Read(chain_id, query)) => self.unanswered = Some((chain_id, query)),
                CoroutineResult::Yield(Suspension::Wait(worker)) => self.worker = Some(worker),
                CoroutineResult::Yield(Suspension::Pause) => break,
                CoroutineResult::Yield(Suspension::TraceTooLarge) => return Err(PyOverflowError::new_err("trace")),
                CoroutineResult::Return(response) => {
                    SPARE_STACKS.with_borrow_mut(|stacks| {
                        stacks.push(task.into_stack());
                        stacks.truncate(MAX_SPARE_STACKS);
                    });
                    return Ok(Some(PyBytes::new(state.py(), &response.map_err(PyValueError::new_err)?)));
                }
            }
        }
        self.task = Some(task);
        Ok(None)
    }
}

impl Run {
    /// Return whether the task can be resumed.
    fn wait_for_worker(&mut self, py: Python<'_>, wait_seconds: Option<f64>) -> bool {
        if let Some(worker) = self.worker.take() {
            let timeout = wait_seconds.map_or(Duration::MAX, Duration::from_secs_f64);
            self.worker =
                py.detach(|| (worker.recv_timeout(timeout) == Err(RecvTimeoutError::Timeout)).then_some(worker));
        }
        self.worker.is_none()
    }
}

fn read(state: &Bound<'_, PyAny>, chain_id: u64, query: &Query) -> PyResult<Option<Vec<u8>>> {
    let py = state.py();
    let answer = match query {
        Query::Account(address) => state.call_method1(intern!(py, "read_account"), (chain_id, address.as_slice())),
        Query::Code(hash) => state.call_method1(intern!(py, "read_code"), (chain_id, hash.as_slice())),
        Query::Storage(address, slot) => {
            state.call_method1(intern!(py, "read_storage"), (chain_id, address.as_slice(), slot.as_slice()))
        }
        Query::BlockHash(number) => state.call_method1(intern!(py, "read_block_hash"), (chain_id, number)),
        Query::Chain(other) => state.call_method1(intern!(py, "open_chain"), (other,)),
    }?;
    if answer.is_none() {
        return Ok(None);
    }
    let answer = answer.extract::<&[u8]>()?;
    if !query.accepts(answer.len()) {
        return Err(PyValueError::new_err("the state has a malformed value"));
    }
    Ok(Some(answer.to_vec()))
}
