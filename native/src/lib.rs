//! The Python module `_sequencer_evm`, which binds revm. `sequencer/vm/extensions/ethereum/engine.py` shows how to call it.
//!
//! The engine turns one transaction and a readable state into a result and a list of changes. It knows nothing about
//! bundles, admission or how the state is stored. Each transaction runs on a coroutine, so that it can pause.
//!
//! The module also binds hash functions, signature checks and the verifier that validity rollups use.

mod chains;
mod console;
mod evm;
mod execution;
mod frames;
mod host;
mod messages;
mod plonky2;
mod precompiles;
mod run;
mod signatures;
mod state;
mod tracing;

#[pyo3::pymodule]
mod _sequencer_evm {
    use alloy_trie::root::ordered_trie_root_with_encoder;
    use pyo3::{exceptions::PyValueError, prelude::*, pybacked::PyBackedBytes, types::PyBytes};
    use sha2::{Digest, Sha256};

    #[pymodule_export]
    use crate::run::Run;

    /// Return the Keccak-256 hash of `data`.
    #[pyfunction]
    fn keccak<'py>(py: Python<'py>, data: &[u8]) -> Bound<'py, PyBytes> {
        PyBytes::new(py, alloy_primitives::keccak256(data).as_slice())
    }

    /// Return the SHA-256 hash of `prefix` followed by `data`.
    #[pyfunction]
    #[pyo3(signature = (prefix, data, /))]
    fn sha256<'py>(py: Python<'py>, prefix: &[u8], data: &[u8]) -> Bound<'py, PyBytes> {
        PyBytes::new(py, &Sha256::new().chain_update(prefix).chain_update(data).finalize())
    }

    /// Return whether libsodium accepts the signature. The call is too short to be worth releasing the GIL.
    #[pyfunction]
    fn verify_ed25519(public_key: &[u8], message: &[u8], signature: &[u8]) -> bool {
        crate::signatures::verify_ed25519(&[(public_key, message, signature)])[0]
    }

    /// Like `verify_ed25519` for each (public key, message, signature), without the GIL.
    #[pyfunction]
    #[expect(clippy::needless_pass_by_value, reason = "PyO3 cannot extract a slice of objects")]
    fn verify_ed25519_batch(py: Python<'_>, cases: Vec<(PyBackedBytes, PyBackedBytes, PyBackedBytes)>) -> Vec<bool> {
        py.detach(|| crate::signatures::verify_ed25519(&cases))
    }

    /// Return the signer's address, or None, for each (digest, r and s, parity of y), without the GIL.
    #[pyfunction]
    #[expect(clippy::needless_pass_by_value, reason = "PyO3 cannot extract a slice of objects")]
    fn recover_addresses(py: Python<'_>, cases: Vec<(PyBackedBytes, PyBackedBytes, u8)>) -> Vec<Option<Vec<u8>>> {
        let recover = crate::signatures::recover_address;
        py.detach(|| cases.iter().map(|(digest, signature, parity)| recover(digest, signature, *parity)).collect())
    }

    /// Return the Merkle Patricia root of encoded transactions or receipts, which are keyed by their index.
    #[pyfunction]
    #[expect(clippy::needless_pass_by_value, reason = "PyO3 cannot extract a slice of objects")]
    fn compute_list_root(py: Python<'_>, values: Vec<PyBackedBytes>) -> Bound<'_, PyBytes> {
        let root = ordered_trie_root_with_encoder(&values, |value, output| output.extend_from_slice(value));
        PyBytes::new(py, root.as_slice())
    }

    /// Return the Poseidon hash of Goldilocks field elements, each of which is eight little-endian bytes.
    #[pyfunction]
    fn poseidon(data: &[u8]) -> PyResult<Vec<u8>> {
        crate::plonky2::hash(data).ok_or_else(|| PyValueError::new_err("expected canonical field elements"))
    }

    /// Return the public inputs of a Plonky2 proof, or None unless it is canonical and valid under the trusted `key`.
    #[pyfunction]
    fn verify_proof(key: &[u8], proof: &[u8]) -> Option<Vec<u8>> {
        crate::plonky2::verify(key, proof)
    }
}
