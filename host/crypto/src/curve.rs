//! Signatures and key agreement on elliptic curves.
//!
//! ring draws its own randomness for ECDSA and for the keys of an agreement, so it is used only for
//! Ed25519.

use curve25519_dalek::MontgomeryPoint;
use curve25519_dalek::edwards::CompressedEdwardsY;
use p256::ecdsa::signature::hazmat::{PrehashSigner, PrehashVerifier};
use p256::elliptic_curve::point::AffineCoordinates;
use p256::elliptic_curve::sec1::ToSec1Point;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};

use crate::{Error, Hash, Result, check_inputs, digest, equal, require};

const BAD_PRIVATE_KEY: Error = Error::Invalid("the private key is not valid for its curve");
const BAD_PUBLIC_KEY: Error = Error::Invalid("the public key is not a point of its curve");

/// An elliptic curve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the variants are the standard names")]
pub enum Curve {
    P256,
    P384,
    P521,
    Ed25519,
    X25519,
}

/// Evaluates `$body` with `$nist` as the crate of a NIST curve, and fails for the other curves.
macro_rules! with_nist {
    ($curve:expr, $nist:ident => $body:expr) => {
        with_nist!($curve, $nist, $body, P256 p256, P384 p384, P521 p521)
    };
    ($curve:expr, $nist:ident, $body:expr, $($name:ident $library:ident),+) => {
        match $curve {
            $(Curve::$name => {
                use $library as $nist;
                $body
            })+
            _ => Err(Error::Invalid("the curve does not have this operation")),
        }
    };
}

/// Evaluates to the `SecretKey` of a curve's crate.
macro_rules! secret {
    ($nist:ident, $bytes:expr) => {{
        let bytes = $bytes.try_into().map_err(|_| BAD_PRIVATE_KEY)?;
        $nist::SecretKey::from_bytes(bytes).map_err(|_| BAD_PRIVATE_KEY)?
    }};
}

fn ed25519_pair(private_key: &[u8]) -> Result<Ed25519KeyPair> {
    Ed25519KeyPair::from_seed_unchecked(private_key).map_err(|_| BAD_PRIVATE_KEY)
}

/// The public key of a private key. A point of SEC 1 is uncompressed.
pub fn public_key(curve: Curve, private_key: &[u8]) -> Result<Vec<u8>> {
    match curve {
        Curve::Ed25519 => Ok(ed25519_pair(private_key)?.public_key().as_ref().to_vec()),
        Curve::X25519 => {
            let scalar = private_key.try_into().map_err(|_| BAD_PRIVATE_KEY)?;
            Ok(MontgomeryPoint::mul_base_clamped(scalar).0.to_vec())
        }
        _ => with_nist!(curve, nist => {
            let point = secret!(nist, private_key).public_key().to_sec1_point(false);
            Ok(point.as_bytes().to_vec())
        }),
    }
}

/// Checks that a point of SEC 1 is on the curve, and returns it uncompressed.
pub fn check_point(curve: Curve, point: &[u8]) -> Result<Vec<u8>> {
    // The library also reads a compact form that is not in the standard.
    if !matches!(point.first(), Some(2..=4)) {
        return Err(BAD_PUBLIC_KEY);
    }
    with_nist!(curve, nist => {
        let key = nist::PublicKey::from_sec1_bytes(point).map_err(|_| BAD_PUBLIC_KEY)?;
        Ok(key.to_sec1_point(false).as_bytes().to_vec())
    })
}

/// The shared secret of ECDH or X25519.
pub fn agree(curve: Curve, private_key: &[u8], public_key: &[u8]) -> Result<Vec<u8>> {
    if curve == Curve::X25519 {
        let point = MontgomeryPoint(public_key.try_into().map_err(|_| BAD_PUBLIC_KEY)?);
        let secret = point.mul_clamped(private_key.try_into().map_err(|_| BAD_PRIVATE_KEY)?);
        let is_zero = equal(&secret.0, &[0; 32])?;
        require(!is_zero, "the public key has a small order")?;
        return Ok(secret.0.to_vec());
    }
    with_nist!(curve, nist => {
        let other = nist::PublicKey::from_sec1_bytes(public_key).map_err(|_| BAD_PUBLIC_KEY)?;
        let shared = other.to_projective() * *secret!(nist, private_key).to_nonzero_scalar();
        Ok(shared.to_affine().x().to_vec())
    })
}

/// Signs with Ed25519, which ignores `hash`, or with the deterministic ECDSA of RFC 6979.
pub fn sign(curve: Curve, hash: Hash, private_key: &[u8], data: &[u8]) -> Result<Vec<u8>> {
    check_inputs(&[data])?;
    if curve == Curve::Ed25519 {
        return Ok(ed25519_pair(private_key)?.sign(data).as_ref().to_vec());
    }
    let digest = digest(hash, &[], data)?;
    with_nist!(curve, nist => {
        let key = nist::ecdsa::SigningKey::from(secret!(nist, private_key));
        let signature: nist::ecdsa::Signature =
            key.sign_prehash(&digest).map_err(|_| BAD_PRIVATE_KEY)?;
        Ok(signature.to_bytes().to_vec())
    })
}

/// Whether `signature` is valid for `data`.
pub fn verify(
    curve: Curve,
    hash: Hash,
    public_key: &[u8],
    data: &[u8],
    signature: &[u8],
) -> Result<bool> {
    check_inputs(&[data])?;
    if curve == Curve::Ed25519 {
        let point = CompressedEdwardsY::from_slice(public_key).map_err(|_| BAD_PUBLIC_KEY)?;
        // Anybody can sign for a key of small order.
        let is_sound = point.decompress().is_some_and(|key| !key.is_small_order());
        let key = UnparsedPublicKey::new(&ED25519, public_key);
        return Ok(is_sound && key.verify(data, signature).is_ok());
    }
    let digest = digest(hash, &[], data)?;
    with_nist!(curve, nist => {
        let key = nist::ecdsa::VerifyingKey::from_sec1_bytes(public_key);
        let key = key.map_err(|_| BAD_PUBLIC_KEY)?;
        let signature = nist::ecdsa::Signature::from_slice(signature);
        Ok(signature.is_ok_and(|signature| key.verify_prehash(&digest, &signature).is_ok()))
    })
}
