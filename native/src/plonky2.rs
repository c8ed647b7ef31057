//! Binds the hash function and the verifier of Plonky2. A field element travels as eight little-endian bytes.

use std::panic::{AssertUnwindSafe, catch_unwind};

use qp_plonky2_verifier::field::types::{Field, Field64, PrimeField64};
use qp_plonky2_verifier::util::serialization::DefaultGateSerializer;
use qp_plonky2_verifier::{C, D, F, GenericConfig, Hasher, ProofWithPublicInputs, VerifierCircuitData};

fn encode(elements: &[F]) -> Vec<u8> {
    elements.iter().flat_map(|element| element.to_canonical_u64().to_le_bytes()).collect()
}

/// Return the Poseidon hash of field elements, or `None` if `data` is not their canonical encoding.
pub fn hash(data: &[u8]) -> Option<Vec<u8>> {
    let (words, []) = data.as_chunks() else { return None };
    let decode = |word: &[u8; 8]| Some(u64::from_le_bytes(*word)).filter(|&value| value < F::ORDER);
    let elements: Vec<_> = words.iter().map(|word| decode(word).map(F::from_canonical_u64)).collect::<Option<_>>()?;
    Some(encode(&<C as GenericConfig<D>>::Hasher::hash_no_pad(&elements).elements))
}

/// Return the public inputs of a valid proof. The caller must trust `key`.
pub fn verify(key: &[u8], encoded: &[u8]) -> Option<Vec<u8>> {
    let run = || {
        let key = VerifierCircuitData::<F, C, D>::from_bytes(key.to_vec(), &DefaultGateSerializer).ok()?;
        let proof = ProofWithPublicInputs::<F, C, D>::from_bytes(encoded.to_vec(), &key.common).ok()?;
        let inputs = encode(&proof.public_inputs);
        // The library ignores trailing bytes, and does not check that field elements are reduced.
        (proof.to_bytes() == encoded && key.verify(proof).is_ok()).then_some(inputs)
    };
    catch_unwind(AssertUnwindSafe(run)).ok().flatten()
}
