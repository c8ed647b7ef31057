//! Reads of the caller's state, and the changes that a transaction makes to it.

use std::{cell::RefCell, collections::BTreeMap, convert::Infallible};

use revm::DatabaseRef;
use revm::database_interface::WrapDatabaseRef;
use revm::handler::MainnetContext;
use revm::primitives::{Address, B256, Bytes, U256, keccak256};
use revm::state::{Account, AccountInfo, Bytecode, EvmState};

use crate::host::{Host, Query};
use crate::messages::AccountChange;

/// revm's view of the running chain, whose state comes from the host.
pub type Context<'a> = MainnetContext<WrapDatabaseRef<State<'a>>>;

const MAX_CACHED_BYTES: usize = 8 << 20;
const CACHE_ENTRY_BYTES: usize = 512;

/// Analysed code by its hash. Nothing else outlives a transaction.
#[derive(Default)]
struct CodeCache {
    codes: BTreeMap<B256, Bytecode>,
    bytes: usize,
}

thread_local!(static CODE_CACHE: RefCell<CodeCache> = RefCell::default());

impl CodeCache {
    fn insert(&mut self, hash: B256, code: Bytecode) {
        let bytes = CACHE_ENTRY_BYTES + code.len();
        if self.bytes + bytes > MAX_CACHED_BYTES {
            *self = Self::default();
        }
        self.bytes += bytes;
        self.codes.insert(hash, code);
    }
}

#[derive(Clone, Copy)]
pub struct State<'a>(pub &'a Host<'a>);

impl State<'_> {
    fn read_code(self, hash: B256) -> Bytecode {
        let bytes = Bytes::from(self.0.read(Query::Code(hash)));
        // A genesis or an override can contain code that only starts like an EIP-7702 delegation.
        Bytecode::new_raw_checked(bytes.clone()).unwrap_or_else(|_| Bytecode::new_legacy(bytes))
    }

    fn load_shared_code(self, hash: B256) -> Bytecode {
        if let Some(code) = CODE_CACHE.with_borrow(|cache| cache.codes.get(&hash).cloned()) {
            return code;
        }
        let code = self.read_code(hash);
        // One rollup's faulty genesis must not affect the others.
        if keccak256(code.original_byte_slice()) == hash {
            CODE_CACHE.with_borrow_mut(|cache| cache.insert(hash, code.clone()));
        }
        code
    }
}

impl DatabaseRef for State<'_> {
    type Error = Infallible;

    fn basic_ref(&self, address: Address) -> Result<Option<AccountInfo>, Infallible> {
        let answer = self.0.read(Query::Account(address));
        Ok(answer.split_first_chunk().map(|(nonce, rest)| AccountInfo {
            nonce: u64::from_be_bytes(*nonce),
            balance: U256::from_be_slice(&rest[..32]),
            code_hash: B256::from_slice(&rest[32..]),
            code: None,
            ..Default::default()
        }))
    }

    fn code_by_hash_ref(&self, hash: B256) -> Result<Bytecode, Infallible> {
        let code = match &self.0.private_code {
            Some(codes) => {
                codes.borrow_mut().entry((self.0.chain_id.get(), hash)).or_insert_with(|| self.read_code(hash)).clone()
            }
            None => self.load_shared_code(hash),
        };
        self.0.grow_trace(2 * code.len()); // The prestate tracer lists the code in hexadecimal.
        Ok(code)
    }

    fn storage_ref(&self, address: Address, slot: U256) -> Result<U256, Infallible> {
        Ok(U256::from_be_slice(&self.0.read(Query::Storage(address, slot.into()))))
    }

    fn block_hash_ref(&self, number: u64) -> Result<B256, Infallible> {
        let read = || B256::left_padding_from(&self.0.read(Query::BlockHash(number)));
        Ok(*self.0.block_hashes.borrow_mut().entry((self.0.chain_id.get(), number)).or_insert_with(read))
    }
}

/// Return the changes in an order that does not depend on revm's hash maps.
pub fn list_changes(state: &EvmState) -> Vec<AccountChange> {
    let touched = state.iter().filter(|(_, account)| account.is_touched());
    let mut changes: Vec<_> = touched.map(|(address, account)| describe_change(*address, account)).collect();
    changes.retain(|change| change.account.is_some() || !change.storage.is_empty());
    changes.sort_unstable_by_key(|change| change.address);
    changes
}

fn describe_change(address: Address, account: &Account) -> AccountChange {
    let (before, empty) = (account.original_info(), AccountInfo::default());
    // Only a contract that this transaction created can be destroyed (EIP-6780), so it has no stored slots.
    let after = if account.is_selfdestructed() { &empty } else { &account.info };
    let code = after.code.as_ref().filter(|_| after.code_hash != before.code_hash);
    let slots = account.changed_storage_slots().filter(|_| !account.is_selfdestructed());
    let mut storage: Vec<(B256, Bytes)> =
        slots.map(|(slot, value)| ((*slot).into(), value.present_value.to_be_bytes_trimmed_vec().into())).collect();
    storage.sort_unstable();
    AccountChange {
        address,
        account: (*after != before).then(|| (after.nonce, after.balance.into(), after.code_hash)),
        code: code.map_or_default(Bytecode::original_bytes),
        storage,
    }
}
