//! A plugin as byte code for wasmtime's interpreter Pulley. The core compiles it for edges in JavaScript, which have no
//! compiler.
//!
//! Layout: [`TARGET`], a zero byte, the digest of the component, the BLAKE3 hash of the code, the code. The interpreter does
//! not validate the code. The hash finds damage, but no forgery: take byte code only from the core.

use crate::PluginDigest;

/// Pulley for 32 bits, and the major version of wasmtime, which loads only its own byte code.
pub const TARGET: &str = "pulley32-48";

/// The byte code of one version of a plugin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bytecode<'a> {
    /// The digest of the component.
    pub digest: PluginDigest,
    /// The component as wasmtime has serialized it.
    pub code: &'a [u8],
}

impl<'a> Bytecode<'a> {
    /// The bytes that the core sends and the edge stores.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        [TARGET.as_bytes(), &[0], self.digest.as_bytes(), blake3::hash(self.code).as_bytes(), self.code].concat()
    }

    /// `None` if the bytes are damaged or for another target.
    #[must_use]
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (digest, rest) = bytes.strip_prefix(TARGET.as_bytes())?.strip_prefix(&[0])?.split_first_chunk()?;
        let (hash, code) = rest.split_first_chunk::<32>()?;
        (blake3::hash(code) == *hash).then_some(Self { digest: PluginDigest::from_bytes(*digest), code })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_code_and_other_targets_are_refused() {
        let bytecode = Bytecode { digest: PluginDigest::of(b"component"), code: b"code" };
        let bytes = bytecode.encode();
        assert_eq!(Bytecode::decode(&bytes), Some(bytecode));
        assert!((0..bytes.len()).all(|end| Bytecode::decode(&bytes[..end]).is_none()));
        for at in [TARGET.len() - 1, bytes.len() - 1] {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert_eq!(Bytecode::decode(&changed), None);
        }
    }
}
