//! revm's loop over call frames and instructions, with pauses.

use std::convert::Infallible;

use revm::context::result::{EVMError, HaltReason};
use revm::handler::{EthFrame, EvmTr, FrameInitOrResult, FrameResult, Handler, ItemOrResult};
use revm::inspector::InspectorEvmTr;
use revm::interpreter::{FrameInput, interpreter_action::FrameInit, interpreter_types::LoopControl};

use crate::chains::Chains;
use crate::console::Console;
use crate::evm::Evm;
use crate::host::Host;

type Error = EVMError<Infallible>;

pub struct PausingHandler<'a> {
    pub host: &'a Host<'a>,
    pub chains: Chains<'a>,
    /// A traced transaction takes revm's slower path, on which `Tracer` pauses it.
    pub is_traced: bool,
    pub console: Option<Console>,
}

impl<'a> PausingHandler<'a> {
    /// Run the top frame until it calls or returns.
    fn run_frame(&self, evm: &mut Evm<'a>) -> Result<FrameInitOrResult<EthFrame>, Error> {
        if self.is_traced {
            return Ok(evm.inspect_frame_run()?);
        }
        let (instructions, prices) = (evm.instruction.instruction_table(), evm.instruction.gas_table());
        let frame = evm.frame_stack.get();
        let (interpreter, mut next_check) = (&mut frame.interpreter, u64::MAX);
        let reason = loop {
            if interpreter.gas.remaining() < next_check {
                next_check = self.host.pause_if_due(interpreter.gas.remaining());
            }
            if let Err(reason) = interpreter.step(instructions, prices, &mut evm.ctx) {
                break reason;
            }
        };
        if interpreter.bytecode.action().is_none() {
            interpreter.halt(reason);
        }
        let action = interpreter.take_next_action();
        let next = frame.process_next_action::<_, Error>(&mut evm.ctx, action)?;
        frame.set_finished(next.is_result());
        Ok(next)
    }

    /// Push a frame. Return its result instead if it has no code to run, like a call to a precompile.
    fn open_frame(&mut self, evm: &mut Evm<'a>, init: FrameInit) -> Result<Option<FrameResult>, Error> {
        if let (Some(console), FrameInput::Call(call)) = (&mut self.console, &init.frame_input) {
            console.observe(&evm.ctx, call);
        }
        Ok(match if self.is_traced { evm.inspect_frame_init(init) } else { evm.frame_init(init) }? {
            ItemOrResult::Item(_) => None,
            ItemOrResult::Result(result) => Some(result),
        })
    }
}

impl<'a> Handler for PausingHandler<'a> {
    type Evm = Evm<'a>;
    type Error = Error;
    type HaltReason = HaltReason;

    fn run_exec_loop(&mut self, evm: &mut Evm<'a>, first: FrameInit) -> Result<FrameResult, Error> {
        if let Some(result) = self.open_frame(evm, first)? {
            return Ok(result);
        }
        let gas_of_callers = &self.host.gas_of_callers;
        let mut callers = Vec::new();
        loop {
            let finished = match self.run_frame(evm)? {
                ItemOrResult::Result(result) => Some(result),
                ItemOrResult::Item(mut init) => {
                    let kept = evm.frame_stack.get().interpreter.gas.remaining();
                    let call =
                        if let FrameInput::Call(call) = &mut init.frame_input { Some(&mut **call) } else { None };
                    callers.push((gas_of_callers.replace(gas_of_callers.get() + kept), self.chains.enter(evm, call)));
                    self.open_frame(evm, init)?
                }
            };
            if let Some(result) = finished {
                let Some((total, caller)) = callers.pop() else { return Ok(result) };
                self.chains.leave(&mut evm.ctx, caller, result.instruction_result().is_ok());
                gas_of_callers.set(total);
                evm.frame_return_result(result)?;
            }
        }
    }
}
