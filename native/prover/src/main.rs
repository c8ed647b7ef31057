//! The prover of validity rollups. It keeps no state, and `sequencer/node/extensions/validity_proofs/program.py` drives it.
//!
//! It reads one request per line, and answers with a line that starts with `ok` or `error`. Proofs, keys and lists of
//! field elements are hexadecimal. A circuit is built when a request first needs it.
//!
//! ```text
//! batch INPUTS              answers a proof of 64 steps
//! fold BATCH [PREVIOUS]     answers a fold
//! aggregate FOLD...         answers an aggregate of four folds
//! keys                      answers the fold's key, its digest and the aggregate's key
//! ```

mod batch;
mod checks;
mod circuit;
mod recursion;

use std::cell::OnceCell;
use std::io::{Write, stdin, stdout};

use anyhow::{Result, anyhow, ensure};
use plonky2::field::types::{Field, Field64, PrimeField64};
use plonky2::recursion::dummy_circuit::{dummy_circuit, dummy_proof};
use plonky2::util::serialization::DefaultGateSerializer;

use crate::circuit::{Circuit, F, Key, Options, Proof, hash_key};

fn encode(elements: &[F]) -> String {
    elements.iter().map(|element| hex::encode(element.to_canonical_u64().to_le_bytes())).collect()
}

fn decode(text: &str) -> Result<Vec<F>> {
    let bytes = hex::decode(text)?;
    let (words, rest) = bytes.as_chunks();
    let values: Vec<_> = words.iter().map(|word| u64::from_le_bytes(*word)).collect();
    ensure!(rest.is_empty() && values.iter().all(|&value| value < F::ORDER), "expected field elements");
    Ok(values.into_iter().map(F::from_canonical_u64).collect())
}

fn decode_proof(text: &str, circuit: &Circuit) -> Result<Proof> {
    Proof::from_bytes(hex::decode(text)?, &circuit.data.common)
}

fn encode_key(circuit: &Circuit) -> Result<String> {
    let bytes = circuit.data.verifier_data().to_bytes(&DefaultGateSerializer);
    bytes.map(hex::encode).map_err(|error| anyhow!("{error}"))
}

#[derive(Default)]
struct Prover {
    batch: OnceCell<Circuit>,
    fold: OnceCell<Circuit>,
    aggregate: OnceCell<Circuit>,
    /// The proof that a first fold verifies and ignores.
    placeholder: OnceCell<(Proof, Key)>,
}

impl Prover {
    fn get_batch(&self) -> &Circuit {
        self.batch.get_or_init(|| batch::build(&Options::default(), batch::STEPS))
    }

    fn get_fold(&self) -> &Circuit {
        self.fold.get_or_init(|| recursion::build_cyclic_fold(&self.get_batch().data))
    }

    fn get_aggregate(&self) -> &Circuit {
        self.aggregate.get_or_init(|| recursion::build_aggregate(&Options::default(), &self.get_fold().data))
    }

    fn get_placeholder(&self) -> &(Proof, Key) {
        self.placeholder.get_or_init(|| {
            let circuit = dummy_circuit(&self.get_fold().data.common);
            let proof = dummy_proof(&circuit, [].into()).expect("the circuit has no constraints");
            (proof, circuit.verifier_only)
        })
    }

    fn fold(&self, batch: &str, previous: Option<&str>) -> Result<Proof> {
        let (circuit, batch) = (self.get_fold(), decode_proof(batch, self.get_batch())?);
        let own_key = &circuit.data.verifier_only;
        let values = [&hash_key(own_key)[..], &[F::from_bool(previous.is_none())]].concat();
        if let Some(previous) = previous {
            return circuit.prove(&values, &[&batch, &decode_proof(previous, circuit)?], &[own_key]);
        }
        let (placeholder, key) = self.get_placeholder();
        circuit.prove(&values, &[&batch, placeholder], &[key])
    }

    fn answer(&self, request: &[&str]) -> Result<Vec<String>> {
        let proof = match request {
            ["batch", inputs] => self.get_batch().prove(&decode(inputs)?, &[], &[])?,
            ["fold", batch] => self.fold(batch, None)?,
            ["fold", batch, previous] => self.fold(batch, Some(previous))?,
            ["aggregate", folds @ ..] => {
                let folds = folds.iter().map(|fold| decode_proof(fold, self.get_fold())).collect::<Result<Vec<_>>>()?;
                self.get_aggregate().prove(&[], &folds.iter().collect::<Vec<_>>(), &[])?
            }
            ["keys"] => {
                let digest = encode(&hash_key(&self.get_fold().data.verifier_only));
                return Ok(vec![encode_key(self.get_fold())?, digest, encode_key(self.get_aggregate())?]);
            }
            _ => return checks::answer(request),
        };
        Ok(vec![hex::encode(proof.to_bytes())])
    }
}

fn main() -> Result<()> {
    let prover = Prover::default();
    for line in stdin().lines() {
        match prover.answer(&line?.split_whitespace().collect::<Vec<_>>()) {
            Ok(words) => writeln!(stdout(), "ok {}", words.join(" "))?,
            Err(error) => writeln!(stdout(), "error {}", format!("{error:#}").replace('\n', " "))?,
        }
    }
    Ok(())
}
