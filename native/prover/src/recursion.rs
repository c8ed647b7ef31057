//! The circuits that verify other proofs.

use plonky2::gates::{constant::ConstantGate, gate::GateRef, noop::NoopGate};
use plonky2::iop::target::{BoolTarget, Target};

use crate::circuit::{Builder, Circuit, DIGEST, Data, Options, Shape, hash_key};

pub const FOLD_INPUTS: usize = 3 * DIGEST;
/// The number of folds in an aggregate. A prover that has fewer repeats the last one.
pub const SLOTS: usize = 4;

/// Build the circuit that verifies one batch and the previous fold, whose shape is `shape` (Z5).
///
/// The public inputs are the digests of the first state, the last state and the circuit's own key. A circuit cannot
/// contain its own key, so whoever verifies a fold must check the third. The first fold of a sequence ignores the
/// previous proof, which may then be any proof of this shape under any key.
pub fn build_fold(options: &Options, batch: &Data, shape: &Shape) -> Circuit {
    let mut builder = Builder::new(options);
    // The circuit that makes the ignored proof has these gates, and it must have this circuit's shape.
    builder.gates.add_gate_to_gate_set(GateRef::new(ConstantGate::new(shape.config.num_constants)));
    builder.gates.add_gate(NoopGate, vec![]);

    let own_key: [Target; DIGEST] = builder.read();
    let is_first = BoolTarget::new_unsafe(builder.read::<1>()[0]);
    if builder.enforces("first_flag") {
        builder.gates.assert_bool(is_first);
    }
    let batch_key = builder.gates.constant_verifier_data(&batch.verifier_only);
    let batch = builder.read_proof("batch_proof", &batch_key, &batch.common);
    let (before, after) = batch.split_at(DIGEST);
    let key = builder.read_key(shape);
    let previous = builder.read_proof("previous_proof", &key, shape);

    let cap: Vec<_> = key.constants_sigmas_cap.0.iter().flat_map(|digest| digest.elements).collect();
    let used_key = builder.hash(&[&key.circuit_digest.elements, &cap]);
    for (name, actual, expected) in [
        ("previous_state", &previous[DIGEST..2 * DIGEST], before),
        ("previous_named_key", &previous[2 * DIGEST..], &own_key),
        ("previous_used_key", &used_key, &own_key),
    ] {
        let actual: [Target; DIGEST] = builder.select(is_first, expected, actual);
        builder.require_equal(name, &actual, expected);
    }
    let first: [Target; DIGEST] = builder.select(is_first, before, &previous);
    builder.build(&[&first, after, &own_key].concat())
}

/// Build the fold that verifies proofs of its own shape. Iteration finds that shape.
pub fn build_cyclic_fold(batch: &Data) -> Circuit {
    let mut shape = Shape { num_public_inputs: FOLD_INPUTS, ..batch.common.clone() };
    loop {
        let next = build_fold(&Options { is_draft: true, ..Options::default() }, batch, &shape).data.common;
        if next == shape {
            return build_fold(&Options::default(), batch, &shape);
        }
        shape = next;
    }
}

/// Build the circuit that verifies several folds. The public inputs are the first and last state of each (Z7).
pub fn build_aggregate(options: &Options, fold: &Data) -> Circuit {
    let mut builder = Builder::new(options);
    let key = builder.gates.constant_verifier_data(&fold.verifier_only);
    let key_digest = builder.gates.constants(&hash_key(&fold.verifier_only));
    let mut states = Vec::new();
    for _ in 0..SLOTS {
        let inputs = builder.read_proof("fold_proof", &key, &fold.common);
        builder.require_equal("fold_named_key", &inputs[2 * DIGEST..], &key_digest);
        states.extend(&inputs[..2 * DIGEST]);
    }
    builder.build(&states)
}
