//! Record the calls that `console.log` makes. They stay recorded when their frame reverts.

use revm::interpreter::CallInputs;

use crate::messages::{ConsoleOptions, ConsoleOutput};
use crate::state::Context;

pub struct Console {
    /// `max_bytes` counts down.
    pub options: ConsoleOptions,
    pub output: ConsoleOutput,
}

impl Console {
    /// Record a call to the console. From the first call that does not fit, calls are only counted.
    pub fn observe(&mut self, context: &Context, call: &CallInputs) {
        let Self { options, output } = self;
        if call.bytecode_address != options.address {
            return;
        }
        if output.omitted > 0 || output.calls.len() >= options.max_calls || call.input.len() > options.max_bytes {
            output.omitted += 1;
        } else {
            options.max_bytes -= call.input.len();
            output.calls.push((context.cfg.chain_id, call.input.bytes(context)));
        }
    }
}
