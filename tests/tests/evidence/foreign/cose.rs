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

use super::paths::{ct_continues, ct_includes};
use super::{Tool, bytes, hash, number, text};

pub const TOOL: Tool = Tool {
    name: "coset and ct-merkle",
    kinds: &["cose", "cose_consistency"],
    accepts,
    blind: &[("size and index", "the signature of RFC 9942 covers the root and neither of them")],
};

fn accepts(input: &Value, keys: &Value) -> Option<()> {
    let receipt = CoseSign1::from_tagged_slice(&bytes(input, "receipt")).ok()?;
    let headers = &receipt.protected.header;
    let is_eddsa =
        headers.alg == Some(RegisteredLabelWithPrivate::Assigned(iana::Algorithm::EdDSA));
    let tree = headers.rest.iter().find(|(label, _)| *label == Label::Int(395))?;
    if !is_eddsa || tree.1 != Cbor::from(1) || receipt.payload.is_some() {
        return None;
    }
    let proofs = receipt.unprotected.rest.iter().find(|(label, _)| *label == Label::Int(396))?;
    let (kind, proofs) = proofs.1.as_map()?.first()?;
    let proof = Cbor::from_slice(proofs.as_array()?.first()?.as_bytes()?).ok()?;
    let [first, second, path] = &proof.as_array()?[..] else { return None };
    let first = unsigned(first)?;
    let second = unsigned(second)?;
    let path: Vec<Hash> = path
        .as_array()?
        .iter()
        .map(|hash| hash.as_bytes()?[..].try_into().ok())
        .collect::<Option<_>>()?;
    let root = match input.get("leaf") {
        Some(_) => {
            let root = hash(input, "root");
            let holds = *kind == Cbor::from(-1)
                && ct_includes(&bytes(input, "leaf"), second, first, &path, &root);
            holds.then_some(root)?
        }
        None => {
            let (old, new) = (hash(input, "old_root"), hash(input, "new_root"));
            let is_asked =
                (first, second) == (number(input, "old_size"), number(input, "new_size"));
            let holds = *kind == Cbor::from(-2)
                && is_asked
                && ct_continues((first, &old), (second, &new), &path);
            holds.then_some(new)?
        }
    };
    let key: [u8; 32] = STANDARD.decode(text(keys, "cose")).ok()?.try_into().ok()?;
    let key = VerifyingKey::from_bytes(&key).ok()?;
    let verify = |signature: &[u8], message: &[u8]| {
        Signature::from_slice(signature)
            .and_then(|signature| key.verify_strict(message, &signature))
    };
    receipt.verify_detached_signature(&root, b"", verify).ok()
}

fn unsigned(value: &Cbor) -> Option<u64> {
    value.as_integer()?.try_into().ok()
}
