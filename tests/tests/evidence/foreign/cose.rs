//! COSE receipts. coset decodes the envelope and builds the signed data, and ct-merkle verifies the proof. This checks
//! the requirements of RFC 9942, but not the stricter rules of the database.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use blockdb::proof::Hash;
use coset::cbor::value::Value as Cbor;
use coset::{
    CborSerializable, CoseSign1, Label, RegisteredLabelWithPrivate, TaggedCborSerializable, iana,
};
use ed25519_dalek::{Signature, VerifyingKey};
use serde_json::Value;

use super::paths::{ct_merkle_verify_consistency, ct_merkle_verify_inclusion};
use super::{ThirdPartyVerifier, bytes_field, hash_field, text_field, u64_field};

pub const COSE_VERIFIER: ThirdPartyVerifier = ThirdPartyVerifier {
    name: "coset and ct-merkle",
    case_kinds: &["cose", "cose_consistency"],
    accepts,
    unchecked_fields: &[(
        "size and index",
        "the signature of RFC 9942 covers the root and neither of them",
    )],
};

fn accepts(input: &Value, keys: &Value) -> Option<()> {
    let receipt = CoseSign1::from_tagged_slice(&bytes_field(input, "receipt")).ok()?;
    let headers = &receipt.protected.header;
    let is_eddsa =
        headers.alg == Some(RegisteredLabelWithPrivate::Assigned(iana::Algorithm::EdDSA));
    // RFC 9942: header 395 names the kind of tree (1 is SHA-256 of RFC 9162), and header 396 has the proofs
    // (-1 for inclusion, -2 for consistency).
    let tree = headers.rest.iter().find(|(label, _)| *label == Label::Int(395))?;
    if !is_eddsa || tree.1 != Cbor::from(1) || receipt.payload.is_some() {
        return None;
    }
    let proofs = receipt.unprotected.rest.iter().find(|(label, _)| *label == Label::Int(396))?;
    let (kind, proofs) = proofs.1.as_map()?.first()?;
    let proof = Cbor::from_slice(proofs.as_array()?.first()?.as_bytes()?).ok()?;
    // The numbers are tree size and leaf index for inclusion, and the old and the new size for consistency.
    let [first, second, path] = &proof.as_array()?[..] else { return None };
    let first = cbor_to_u64(first)?;
    let second = cbor_to_u64(second)?;
    let path: Vec<Hash> = path
        .as_array()?
        .iter()
        .map(|hash| hash.as_bytes()?[..].try_into().ok())
        .collect::<Option<_>>()?;
    let root = match input.get("leaf") {
        Some(_) => {
            let root = hash_field(input, "root");
            let is_valid = *kind == Cbor::from(-1)
                && ct_merkle_verify_inclusion(
                    &bytes_field(input, "leaf"),
                    second,
                    first,
                    &path,
                    &root,
                );
            is_valid.then_some(root)?
        }
        None => {
            let (old, new) = (hash_field(input, "old_root"), hash_field(input, "new_root"));
            let has_expected_sizes =
                (first, second) == (u64_field(input, "old_size"), u64_field(input, "new_size"));
            let is_valid = *kind == Cbor::from(-2)
                && has_expected_sizes
                && ct_merkle_verify_consistency((first, &old), (second, &new), &path);
            is_valid.then_some(new)?
        }
    };
    let key: [u8; 32] = STANDARD.decode(text_field(keys, "cose")).ok()?.try_into().ok()?;
    let key = VerifyingKey::from_bytes(&key).ok()?;
    let verify = |signature: &[u8], message: &[u8]| {
        Signature::from_slice(signature)
            .and_then(|signature| key.verify_strict(message, &signature))
    };
    receipt.verify_detached_signature(&root, b"", verify).ok()
}

fn cbor_to_u64(value: &Cbor) -> Option<u64> {
    value.as_integer()?.try_into().ok()
}
