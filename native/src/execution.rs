//! Configure revm for a request, run it, and describe the result.

use std::error::Error;

use corosensei::Yielder;
use revm::context::TxEnv;
use revm::context::either::Either;
use revm::context::result::{ExecutionResult, ResultAndState};
use revm::context::transaction::{
    AccessList, AccessListItem, Authorization, RecoveredAuthority, RecoveredAuthorization,
};
use revm::database_interface::WrapDatabaseRef;
use revm::handler::{EthPrecompiles, Handler};
use revm::primitives::{B256, U256, hardfork::SpecId};

use crate::chains::Chains;
use crate::console::Console;
use crate::evm::{Evm, Instructions, convert_block, convert_logs};
use crate::frames::PausingHandler;
use crate::host::{Host, Suspension};
use crate::messages::{self, CalledChain, ConsoleOutput, Request, Response};
use crate::precompiles::Precompiles;
use crate::state::{Context, State, list_changes};
use crate::tracing::Tracer;

/// The body of the coroutine. It returns the encoded response, or why the request is invalid.
pub fn execute(request: Request, yielder: &Yielder<Vec<u8>, Suspension>) -> Result<Vec<u8>, String> {
    let host = Host::new(yielder, &request);
    let response = run(request, &host).map_err(|error| error.to_string())?;
    rmp_serde::to_vec(&response).map_err(|error| error.to_string())
}

fn run<'a>(request: Request, host: &'a Host<'a>) -> Result<Response, Box<dyn Error>> {
    let fork = SpecId::OSAKA;
    let mut context = Context::new(WrapDatabaseRef(State(host)), fork);
    context.cfg.chain_id = request.block.chain_id;
    // The caller's admission rules cover these four checks, and `eth_call` must skip them.
    context.cfg.disable_nonce_check = true;
    context.cfg.disable_eip3607 = true;
    context.cfg.disable_block_gas_limit = true;
    context.cfg.tx_gas_limit_cap = Some(u64::MAX);
    context.cfg.limit_contract_code_size = Some(request.block.max_code_bytes);
    context.cfg.limit_contract_initcode_size = Some(request.block.max_code_bytes.saturating_mul(2));
    context.block = convert_block(&request.block);
    context.tx = convert_transaction(request.transaction, request.block.chain_id)?;
    let chains = Chains::new(host, &mut context, request.crossing_rules, request.transient);

    let is_traced = request.tracer.is_some();
    let mut tracer = Tracer::new(request.tracer.as_ref())?;
    let inspectors = (tracer.make_meter(host), tracer.inspector);
    let precompiles = Precompiles(EthPrecompiles::new(fork));
    let mut evm = Evm::new_with_inspector(context, inspectors, Instructions::new_mainnet_with_spec(fork), precompiles);
    let console = request.console.map(|options| Console { options, output: ConsoleOutput::default() });
    let mut handler = PausingHandler { host, chains, is_traced, console };
    let result = handler.run(&mut evm)?;
    let outcome = ResultAndState::new(result, evm.ctx.journaled_state.inner.finalize());

    let mut response = describe(&outcome, handler.chains.finish(outcome.result.is_success()));
    response.console = handler.console.map(|console| console.output);
    if is_traced {
        tracer.inspector = evm.inspector.1;
        response.trace = tracer.finish(State(host), evm.ctx.tx, evm.ctx.block, outcome)?.into();
    }
    Ok(response)
}

fn convert_transaction(transaction: messages::Transaction, chain_id: u64) -> Result<TxEnv, &'static str> {
    let convert_fee = |fee: B256| u128::try_from(U256::from_be_bytes(fee.0)).map_err(|_| "a fee exceeds 128 bits");
    let entries = transaction.access_list.into_iter();
    let authorizations = transaction.authorizations.iter().map(|each| {
        let inner = Authorization { chain_id: each.chain_id.into(), address: each.address, nonce: each.nonce };
        let authority = each.authority.map_or(RecoveredAuthority::Invalid, RecoveredAuthority::Valid);
        Either::Right(RecoveredAuthorization::new_unchecked(inner, authority))
    });
    Ok(TxEnv {
        tx_type: transaction.kind,
        caller: transaction.sender,
        gas_limit: transaction.gas,
        gas_price: convert_fee(transaction.max_fee)?,
        gas_priority_fee: Some(convert_fee(transaction.max_priority_fee)?),
        kind: transaction.to.into(),
        value: transaction.value.into(),
        data: transaction.data,
        chain_id: Some(chain_id),
        access_list: AccessList(
            entries.map(|(address, storage_keys)| AccessListItem { address, storage_keys }).collect(),
        ),
        authorization_list: authorizations.collect(),
        ..Default::default()
    })
}

fn describe(ResultAndState { result, state }: &ResultAndState, called: Vec<CalledChain>) -> Response {
    Response {
        error: match result {
            ExecutionResult::Success { .. } => None,
            ExecutionResult::Revert { .. } => Some("Revert".into()),
            ExecutionResult::Halt { reason, .. } => Some(format!("{reason:?}")),
        },
        output: result.output().cloned().unwrap_or_default(),
        gas_spent: result.gas().total_gas_spent(),
        gas_used: result.tx_gas_used(),
        logs: match result {
            ExecutionResult::Success { logs, .. } => convert_logs(logs),
            _ => Vec::new(),
        },
        changes: list_changes(state),
        called,
        trace: revm::primitives::Bytes::new(),
        console: None,
    }
}
