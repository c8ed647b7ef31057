//! The circuit that runs payment steps (Z4). Its public inputs are the digests of the states before and after.
//!
//! `sequencer/protocol/validity_proofs/ledger.py` computes the same function and supplies the private inputs.

use plonky2::field::types::Field;
use plonky2::hash::hashing::PlonkyPermutation;
use plonky2::hash::poseidon::{PoseidonHash, PoseidonPermutation};
use plonky2::iop::target::{BoolTarget, Target};
use plonky2::plonk::config::AlgebraicHasher;

use crate::circuit::{Builder, Circuit, DIGEST, F, Options};

pub const STEPS: usize = 64;
const DEPTH: usize = 32;
/// The width of a header, an amount, a balance and each limb of a key.
const BITS: usize = 62;

type Digest = [Target; DIGEST];
type AccountKey = [Target; 3];

struct State {
    domain: Digest,
    root: Digest,
    size: Target,
    steps: Digest,
    voids: Digest,
}

impl State {
    fn read(builder: &mut Builder) -> Self {
        let (domain, root, [size]) = (builder.read(), builder.read(), builder.read());
        Self { domain, root, size, steps: builder.read(), voids: builder.read() }
    }

    fn hash(&self, builder: &mut Builder) -> Digest {
        builder.hash(&[&self.domain, &self.root, &[self.size], &self.steps, &self.voids])
    }
}

#[derive(Clone, Copy)]
struct Leaf {
    key: AccountKey,
    next: AccountKey,
    balance: Target,
}

impl Leaf {
    fn hash(&self, builder: &mut Builder) -> Digest {
        builder.hash(&[&self.key, &self.next, &[self.balance]])
    }
}

/// Compare two numbers whose limbs are below 2^BITS, most significant first.
fn is_at_least(builder: &mut Builder, left: &[Target], right: &[Target]) -> BoolTarget {
    let gates = &mut builder.gates;
    let mut carry = gates._true();
    for (&left, &right) in left.iter().zip(right).rev() {
        // The top bit of this sum is set unless the subtraction borrows.
        let difference = gates.sub(left, right);
        let difference = gates.add(difference, carry.target);
        let sum = gates.add_const(difference, F::from_canonical_u64((1 << BITS) - 1));
        carry = gates.split_le(sum, BITS + 1)[BITS];
    }
    carry
}

/// Read the leaf whose range contains `key`. Return it, and whether it is the key's own leaf.
fn read_leaf(builder: &mut Builder, role: &str, key: &AccountKey) -> (Leaf, BoolTarget) {
    let leaf = Leaf { key: builder.read(), next: builder.read(), balance: builder.read::<1>()[0] };
    let is_from_start = is_at_least(builder, key, &leaf.key);
    builder.require(&format!("{role}_lower_bound"), is_from_start);
    let is_past_end = is_at_least(builder, key, &leaf.next);
    let is_before_end = builder.gates.not(is_past_end);
    builder.require(&format!("{role}_upper_bound"), is_before_end);
    (leaf, is_at_least(builder, &leaf.key, key))
}

fn hash_children(builder: &mut Builder, node: &Digest, sibling: &Digest, is_right: BoolTarget) -> Digest {
    let zeros = std::iter::repeat(builder.gates.zero());
    let input = PoseidonPermutation::new(node.iter().chain(sibling).copied().chain(zeros));
    let output = <PoseidonHash as AlgebraicHasher<F>>::permute_swapped(input, is_right, &mut builder.gates);
    std::array::from_fn(|index| output.as_ref()[index])
}

/// Read the siblings of the position `index`, require that it holds `old`, and store `new` there.
fn replace(builder: &mut Builder, role: &str, root: &mut Digest, index: Target, mut old: Digest, mut new: Digest) {
    for is_right in builder.gates.split_le(index, DEPTH) {
        let sibling = builder.read();
        old = hash_children(builder, &old, &sibling, is_right);
        new = hash_children(builder, &new, &sibling, is_right);
    }
    builder.require_equal(&format!("{role}_path"), root, &old);
    *root = new;
}

fn update(builder: &mut Builder, role: &str, root: &mut Digest, old: &Leaf, new: &Leaf) {
    let ([index], old, new) = (builder.read(), old.hash(builder), new.hash(builder));
    replace(builder, role, root, index, old, new);
}

/// Subtract `amount` from the payer's balance if `debits` is set and it suffices. Return whether the step is void.
fn debit(builder: &mut Builder, state: &mut State, debits: BoolTarget, key: &AccountKey, amount: Target) -> BoolTarget {
    let is_void = BoolTarget::new_unsafe(builder.read::<1>()[0]); // `void_flag` equates it with a bit.
    let (leaf, is_own) = read_leaf(builder, "payer", key);
    let funds =
        if builder.enforces("payer_exists") { builder.gates.mul(leaf.balance, is_own.target) } else { leaf.balance };
    let is_funded = is_at_least(builder, &[funds], &[amount]);
    let is_unfunded = builder.gates.not(is_funded);
    let fails = builder.gates.and(debits, is_unfunded);
    builder.require_equal("void_flag", &[is_void.target], &[fails.target]);

    let pays = builder.gates.sub(debits.target, is_void.target);
    let balance = builder.gates.arithmetic(F::NEG_ONE, F::ONE, pays, amount, leaf.balance);
    update(builder, "payer", &mut state.root, &leaf, &Leaf { balance, ..leaf });
    is_void
}

/// Add `amount` to the recipient's balance if `credits` is set. A new key takes the first empty position.
fn credit(builder: &mut Builder, state: &mut State, credits: BoolTarget, key: &AccountKey, amount: Target) {
    let (leaf, is_own) = read_leaf(builder, "recipient", key);
    let is_absent = builder.gates.not(is_own);
    let (adds, inserts) = (builder.gates.and(credits, is_own), builder.gates.and(credits, is_absent));
    let (next, balance) =
        (builder.select(inserts, key, &leaf.next), builder.gates.mul_add(adds.target, amount, leaf.balance));
    update(builder, "recipient", &mut state.root, &leaf, &Leaf { next, balance, ..leaf });

    let empty = [builder.gates.zero(); DIGEST];
    let created = Leaf { key: *key, next: leaf.next, balance: amount }.hash(builder);
    let created = builder.select(inserts, &created, &empty);
    replace(builder, "insertion", &mut state.root, state.size, empty, created);
    state.size = builder.gates.add(state.size, inserts.target);
}

fn extend(builder: &mut Builder, name: &str, chain: &mut Digest, condition: BoolTarget, entry: &[Target]) {
    if builder.enforces(name) {
        let extended = builder.hash(&[chain, entry]);
        *chain = builder.select(condition, &extended, chain);
    }
}

/// Run one step. A header with neither flag pads the batch. The chain binds the keys, which validators keep in range.
fn run_step(builder: &mut Builder, state: &mut State) {
    let ([header], payer, recipient, [amount]) = (builder.read(), builder.read(), builder.read(), builder.read());
    let bits = builder.gates.split_le(header, BITS);
    let (debits, credits) = (bits[0], bits[1]);
    if builder.enforces("amount_range") {
        builder.gates.range_check(amount, BITS);
    }

    let is_void = debit(builder, state, debits, &payer, amount);
    let succeeds = builder.gates.not(is_void);
    let pays = builder.gates.and(credits, succeeds);
    credit(builder, state, pays, &recipient, amount);

    let is_step = builder.gates.or(debits, credits);
    extend(builder, "step_chain", &mut state.steps, is_step, &[&[header][..], &payer, &recipient, &[amount]].concat());
    let number = builder.gates.le_sum(bits[2..].iter());
    extend(builder, "void_chain", &mut state.voids, is_void, &[number]);
}

pub fn build(options: &Options, steps: usize) -> Circuit {
    let mut builder = Builder::new(options);
    let digests: [Target; 2 * DIGEST] = builder.read();
    let mut state = State::read(&mut builder);
    let before = state.hash(&mut builder);
    builder.require_equal("state_before", &digests[..DIGEST], &before);
    for _ in 0..steps {
        run_step(&mut builder, &mut state);
    }
    let after = state.hash(&mut builder);
    builder.require_equal("state_after", &digests[DIGEST..], &after);
    builder.build(&digests)
}
