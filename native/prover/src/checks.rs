//! Commands with which tests show what each constraint prevents, in a fraction of the time that a proof takes.
//!
//! Each builds a small circuit without the constraint OMITTED and generates a witness. The answer is the public inputs
//! followed by the names of the circuit's constraints, or an error if the witness violates one.
//!
//! ```text
//! check-batch OMITTED STEPS INPUTS
//! check-fold OMITTED INPUTS BATCH PREVIOUS
//! check-aggregate OMITTED FOLD FOLD FOLD FOLD
//! check-key                                      answers the digest of the key of a valid FOLD or PREVIOUS
//! ```
//!
//! The inner proofs come from a circuit that proves any public inputs. Each is described as `KIND:PUBLIC_INPUTS`,
//! where KIND is `valid`, `invalid`, or `foreign` for a proof that is valid under another key.

use anyhow::{Context, Result, bail};
use plonky2::field::types::Field;
use plonky2::iop::generator::generate_partial_witness;
use plonky2::iop::witness::{PartialWitness, Witness};
use plonky2::plonk::circuit_builder::CircuitBuilder;
use plonky2::recursion::dummy_circuit::dummy_proof;

use crate::circuit::{Circuit, DIGEST, Data, F, Key, Options, Proof, hash_key, make_config};
use crate::recursion::{FOLD_INPUTS, build_aggregate, build_fold};
use crate::{batch, decode, encode};

fn build_inner(public_inputs: usize, is_foreign: bool) -> Data {
    let mut config = make_config();
    (config.security_bits, config.fri_config.num_query_rounds, config.fri_config.proof_of_work_bits) = (1, 1, 1);
    config.fri_config.cap_height = 1;
    let mut builder = CircuitBuilder::new(config);
    builder.set_domain_separator(vec![F::from_bool(is_foreign)]);
    let inputs = builder.add_virtual_targets(public_inputs);
    builder.register_public_inputs(&inputs);
    builder.build()
}

fn prove_inner(description: &str) -> Result<(Proof, Key)> {
    let (kind, inputs) = description.split_once(':').context("expected KIND:PUBLIC_INPUTS")?;
    let inputs = decode(inputs)?;
    let circuit = build_inner(inputs.len(), kind == "foreign");
    let proven = inputs.iter().map(|&value| value + F::from_bool(kind == "invalid"));
    let proof = dummy_proof(&circuit, proven.enumerate().collect())?;
    Ok((Proof { public_inputs: inputs, ..proof }, circuit.verifier_only))
}

fn solve(circuit: &Circuit, inputs: PartialWitness<F>) -> Result<Vec<String>> {
    let witness = generate_partial_witness(inputs, &circuit.data.prover_only, &circuit.data.common)?;
    let public_inputs = encode(&witness.get_targets(&circuit.data.prover_only.public_inputs));
    Ok([public_inputs].into_iter().chain(circuit.constraints.iter().cloned()).collect())
}

pub fn answer(request: &[&str]) -> Result<Vec<String>> {
    let options = &Options { omitted: request.get(1).unwrap_or(&""), is_draft: true };
    match request {
        ["check-key"] => Ok(vec![encode(&hash_key(&build_inner(FOLD_INPUTS, false).verifier_only))]),
        ["check-batch", _, steps, inputs] => {
            let circuit = batch::build(options, steps.parse()?);
            solve(&circuit, circuit.assign(&decode(inputs)?, &[], &[])?)
        }
        ["check-fold", _, inputs, batch, previous] => {
            let circuit = build_fold(options, &build_inner(2 * DIGEST, false), &build_inner(FOLD_INPUTS, false).common);
            let ((batch, _), (previous, key)) = (prove_inner(batch)?, prove_inner(previous)?);
            solve(&circuit, circuit.assign(&decode(inputs)?, &[&batch, &previous], &[&key])?)
        }
        ["check-aggregate", _, folds @ ..] => {
            let circuit = build_aggregate(options, &build_inner(FOLD_INPUTS, false));
            let folds = folds.iter().map(|fold| prove_inner(fold)).collect::<Result<Vec<_>>>()?;
            solve(&circuit, circuit.assign(&[], &folds.iter().map(|(proof, _)| proof).collect::<Vec<_>>(), &[])?)
        }
        _ => bail!("unknown request"),
    }
}
