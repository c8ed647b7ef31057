//! Ethereum's precompiles. They cannot pause, so an expensive call runs on its own thread.

use revm::context::ContextTr;
use revm::handler::{EthPrecompiles, PrecompileProvider, precompile_output_to_interpreter_result};
use revm::interpreter::{CallInputs, InstructionResult, InterpreterResult};
use revm::primitives::{AddressSet, hardfork::SpecId};

use crate::state::Context;

const MAX_INLINE_GAS: u64 = 200_000;

pub struct Precompiles(pub EthPrecompiles);

impl<'a> PrecompileProvider<Context<'a>> for Precompiles {
    type Output = InterpreterResult;

    fn set_spec(&mut self, _: SpecId) -> bool {
        false
    }

    fn warm_addresses(&self) -> &AddressSet {
        self.0.warm_addresses()
    }

    fn run(&mut self, context: &mut Context<'a>, call: &CallInputs) -> Result<Option<InterpreterResult>, String> {
        let Some(precompile) = self.0.precompiles.get(&call.bytecode_address) else { return Ok(None) };
        let gas = call.gas_limit;
        let execute = move |input: &[u8], limit| {
            let output = precompile.execute(input, limit, 0).map_err(|error| error.to_string())?;
            Ok::<_, String>(precompile_output_to_interpreter_result(output, gas))
        };
        // A precompile checks its price before it works, so an attempt with too little gas costs almost nothing.
        let attempt = execute(&call.input.as_bytes(context), gas.min(MAX_INLINE_GAS))?;
        if gas <= MAX_INLINE_GAS || attempt.result != InstructionResult::PrecompileOOG {
            return Ok(Some(attempt));
        }
        let input = call.input.bytes(context);
        context.db().0.0.run_on_thread(move || execute(&input, gas)).map(Some)
    }
}
