//! Signature checks. Python has a portable equivalent of each, and tests compare the two on edge cases.

use curve25519_dalek::{EdwardsPoint, Scalar, edwards::CompressedEdwardsY};
use revm::precompile::secp256k1::bitcoin_secp256k1::ecrecover;
use sha2::{Digest, Sha512};

/// Return whether libsodium accepts each (public key, message, signature).
///
/// Every signature is verified by its own equation. They share only the field inversion that encodes the points.
pub fn verify_ed25519<T: AsRef<[u8]>>(cases: &[(T, T, T)]) -> Vec<bool> {
    let computed: Vec<_> = cases
        .iter()
        .map(|(key, message, signature)| compute_r(key.as_ref(), message.as_ref(), signature.as_ref()))
        .collect();
    let points: Vec<_> = computed.iter().map(|point| point.unwrap_or_default()).collect();
    // The encoder's output is canonical, so no other encoding of R can be equal to it.
    (cases.iter().zip(&computed).zip(EdwardsPoint::compress_batch_alloc(&points)))
        .map(|(((_, _, signature), point), r)| point.is_some() && signature.as_ref().starts_with(r.as_bytes()))
        .collect()
}

/// Return the point R that satisfies the cofactorless equation, or None if the signature is invalid whatever R it has.
fn compute_r(key: &[u8], message: &[u8], signature: &[u8]) -> Option<EdwardsPoint> {
    let (r, s) = signature.split_first_chunk::<32>()?;
    let s = Scalar::from_canonical_bytes(s.try_into().ok()?).into_option()?;
    let key: [u8; 32] = key.try_into().ok()?;
    let a = CompressedEdwardsY(key).decompress().filter(|point| is_reduced(&key) && !point.is_small_order())?;
    let hash = Sha512::new().chain_update(r).chain_update(key).chain_update(message).finalize();
    let k = Scalar::from_bytes_mod_order_wide(&hash.into());
    Some(EdwardsPoint::vartime_double_scalar_mul_basepoint(&k, &-a, &s)).filter(|point| !point.is_small_order())
}

/// Return whether the y coordinate of an encoded point is below 2^255 - 19.
fn is_reduced(point: &[u8; 32]) -> bool {
    point[0] < 0xed || point[1..31] != [0xff; 30] || point[31] & 0x7f != 0x7f
}

/// Return the address that signed `digest` with r, s and the parity of y, which is 0 or 1.
pub fn recover_address(digest: &[u8], signature: &[u8], parity: u8) -> Option<Vec<u8>> {
    let word = ecrecover(signature.try_into().ok()?, parity & 1, digest.try_into().ok()?).ok()?;
    Some(word[12..].to_vec())
}
