//! What the three circuits share: a builder whose constraints have names, and the assignment of private inputs.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use plonky2::field::goldilocks_field::GoldilocksField;
use plonky2::fri::FriReductionStrategy;
use plonky2::hash::poseidon::PoseidonHash;
use plonky2::iop::target::{BoolTarget, Target};
use plonky2::iop::witness::{PartialWitness, WitnessWrite};
use plonky2::plonk::circuit_builder::CircuitBuilder;
use plonky2::plonk::circuit_data::{
    CircuitConfig, CircuitData, CommonCircuitData, VerifierCircuitTarget, VerifierOnlyCircuitData,
};
use plonky2::plonk::config::{Hasher, PoseidonGoldilocksConfig};
use plonky2::plonk::proof::{ProofWithPublicInputs, ProofWithPublicInputsTarget};

pub type F = GoldilocksField;
pub type C = PoseidonGoldilocksConfig;
pub type Data = CircuitData<F, C, 2>;
pub type Key = VerifierOnlyCircuitData<C, 2>;
pub type Proof = ProofWithPublicInputs<F, C, 2>;
/// Everything about a circuit that its verifier needs, except the key.
pub type Shape = CommonCircuitData<F, 2>;

/// The number of field elements in a digest.
pub const DIGEST: usize = 4;

/// Return the library's standard parameters, with two changes that do not affect security and halve a fold's size.
pub fn make_config() -> CircuitConfig {
    let mut config = CircuitConfig::standard_recursion_config();
    config.num_wires = 135; // Only the Poseidon2 gate needs more.
    config.fri_config.reduction_strategy = FriReductionStrategy::ConstantArityBits(4, 6); // This saves a round of FRI.
    config
}

/// Return the digest by which a fold names a key.
pub fn hash_key(key: &Key) -> [F; DIGEST] {
    PoseidonHash::hash_no_pad(&[&key.circuit_digest.elements[..], &key.constants_sigmas_cap.flatten()].concat())
        .elements
}

/// The private inputs of a circuit. Those of each kind are in the order in which the circuit reads them.
#[derive(Default)]
struct Inputs {
    values: Vec<Target>,
    proofs: Vec<ProofWithPublicInputsTarget<2>>,
    keys: Vec<VerifierCircuitTarget>,
}

#[derive(Default)]
pub struct Options<'a> {
    /// A constraint to leave out, so that a test can show what it prevents.
    pub omitted: &'a str,
    /// Skips the commitment to the circuit, which then has no key and cannot prove anything.
    pub is_draft: bool,
}

/// A circuit under construction.
pub struct Builder<'a> {
    pub gates: CircuitBuilder<F, 2>,
    options: &'a Options<'a>,
    inputs: Inputs,
    constraints: BTreeSet<String>,
}

impl<'a> Builder<'a> {
    pub fn new(options: &'a Options) -> Self {
        let gates = CircuitBuilder::new(make_config());
        Self { gates, options, inputs: Inputs::default(), constraints: BTreeSet::new() }
    }

    /// Register the name of a constraint, and return whether to add it.
    pub fn enforces(&mut self, name: &str) -> bool {
        self.constraints.insert(name.to_owned());
        name != self.options.omitted
    }

    pub fn require_equal(&mut self, name: &str, left: &[Target], right: &[Target]) {
        assert_eq!(left.len(), right.len());
        if self.enforces(name) {
            left.iter().zip(right).for_each(|(&left, &right)| self.gates.connect(left, right));
        }
    }

    pub fn require(&mut self, name: &str, condition: BoolTarget) {
        let one = self.gates.one();
        self.require_equal(name, &[condition.target], &[one]);
    }

    pub fn read<const N: usize>(&mut self) -> [Target; N] {
        let values = self.gates.add_virtual_target_arr();
        self.inputs.values.extend(values);
        values
    }

    pub fn read_key(&mut self, shape: &Shape) -> VerifierCircuitTarget {
        let key = self.gates.add_virtual_verifier_data(shape.config.fri_config.cap_height);
        self.inputs.keys.push(key.clone());
        key
    }

    /// Read a proof, require that it is valid, and return its public inputs.
    pub fn read_proof(&mut self, name: &str, key: &VerifierCircuitTarget, shape: &Shape) -> Vec<Target> {
        let proof = self.gates.add_virtual_proof_with_pis(shape);
        if self.enforces(name) {
            self.gates.verify_proof::<C>(&proof, key, shape);
        }
        self.inputs.proofs.push(proof.clone());
        proof.public_inputs
    }

    pub fn hash(&mut self, parts: &[&[Target]]) -> [Target; DIGEST] {
        self.gates.hash_n_to_hash_no_pad::<PoseidonHash>(parts.concat()).elements
    }

    pub fn select<const N: usize>(&mut self, condition: BoolTarget, yes: &[Target], no: &[Target]) -> [Target; N] {
        std::array::from_fn(|index| self.gates.select(condition, yes[index], no[index]))
    }

    pub fn build(mut self, public_inputs: &[Target]) -> Circuit {
        self.gates.register_public_inputs(public_inputs);
        let data = self.gates.build_with_options(!self.options.is_draft);
        Circuit { data, inputs: self.inputs, constraints: self.constraints }
    }
}

pub struct Circuit {
    pub data: Data,
    pub constraints: BTreeSet<String>,
    inputs: Inputs,
}

impl Circuit {
    pub fn assign(&self, values: &[F], proofs: &[&Proof], keys: &[&Key]) -> Result<PartialWitness<F>> {
        let (inputs, mut witness) = (&self.inputs, PartialWitness::new());
        let expected = (inputs.values.len(), inputs.proofs.len(), inputs.keys.len());
        ensure!((values.len(), proofs.len(), keys.len()) == expected, "expected {expected:?} values, proofs and keys");
        witness.set_target_arr(&inputs.values, values)?;
        for (target, proof) in inputs.proofs.iter().zip(proofs) {
            witness.set_proof_with_pis_target(target, proof)?;
        }
        for (target, key) in inputs.keys.iter().zip(keys) {
            witness.set_verifier_data_target(target, key)?;
        }
        Ok(witness)
    }

    pub fn prove(&self, values: &[F], proofs: &[&Proof], keys: &[&Key]) -> Result<Proof> {
        self.data.prove(self.assign(values, proofs, keys)?)
    }
}
