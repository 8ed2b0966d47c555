//! Encryption of an archive with a key file.
//!
//! An encrypted object is a format byte, a random salt, and the content under AES-256-GCM. The object's key is derived
//! from the key file and the salt with HKDF (RFC 5869), so each object has a key of its own. The name of the object is
//! authenticated, so no object can take the place of another one.

use std::fmt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use skerry_model::env::{Random, SystemRandom};

/// The format that this program writes. No other object of an archive begins with this byte.
const FORMAT: u8 = 0xe1;
const SALT_BYTES: usize = 32;
const TAG_BYTES: usize = 16;
/// How much larger an object becomes.
pub(super) const ADDED_BYTES: u64 = (1 + SALT_BYTES + TAG_BYTES) as u64;
/// The shortest key file.
const KEY_BYTES_MIN: usize = 32;

/// Why something cannot be encrypted or decrypted.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read the key file {}: {source}", path.display())]
    File { path: PathBuf, source: std::io::Error },
    #[error(
        "the key file {} has {found} bytes, but needs at least {KEY_BYTES_MIN}: create one with openssl rand -hex 32",
        path.display()
    )]
    Short { path: PathBuf, found: usize },
    #[error("the archive is encrypted: name its key file with --key-file (object {object})")]
    Encrypted { object: String },
    #[error("the archive is not encrypted: leave out --key-file (object {object})")]
    Plain { object: String },
    #[error("cannot decrypt {object}: is this the key file of the archive?")]
    Refused { object: String },
}

/// The content of a key file.
pub struct Key(Vec<u8>);

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key")
    }
}

impl Key {
    /// Reads a key file: any secret text or bytes. White space at both ends does not count.
    ///
    /// # Errors
    /// [`Error::File`] and [`Error::Short`].
    pub fn read(path: &Path) -> Result<Self, Error> {
        let content = std::fs::read(path).map_err(|source| Error::File { path: path.to_owned(), source })?;
        let key = content.trim_ascii();
        if key.len() < KEY_BYTES_MIN {
            return Err(Error::Short { path: path.to_owned(), found: key.len() });
        }
        Ok(Self(key.to_owned()))
    }

    fn of_object(&self, salt: &[u8]) -> LessSafeKey {
        let secret = Salt::new(HKDF_SHA256, salt).extract(&self.0);
        let derived = secret.expand(&[b"skerry archive"], &AES_256_GCM).expect("the key is shorter than 255 hashes");
        LessSafeKey::new(UnboundKey::from(derived))
    }

    pub(super) fn encrypt(&self, object: &str, content: &[u8]) -> Bytes {
        let mut salt = [0; SALT_BYTES];
        SystemRandom.fill(&mut salt);
        self.encrypt_with(&salt, object, content)
    }

    fn encrypt_with(&self, salt: &[u8; SALT_BYTES], object: &str, content: &[u8]) -> Bytes {
        let mut encrypted = [&[FORMAT], &salt[..], content].concat();
        let place = &mut encrypted[1 + SALT_BYTES..];
        let sealed = self.of_object(salt).seal_in_place_separate_tag(nonce(), Aad::from(object), place);
        encrypted.extend_from_slice(sealed.expect("an object is smaller than 64 GiB").as_ref());
        encrypted.into()
    }
}

/// Each key encrypts only one object, so the nonce can always be the same.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

/// Decrypts an object of an archive that has this key, or none.
pub(super) fn decrypt(key: Option<&Key>, object: &str, content: Bytes) -> Result<Bytes, Error> {
    let name = || object.to_owned();
    let (key, encrypted) = match (key, content.split_first()) {
        (None, Some((&FORMAT, _))) => return Err(Error::Encrypted { object: name() }),
        (None, _) => return Ok(content),
        (Some(key), Some((&FORMAT, encrypted))) => (key, encrypted),
        (Some(_), _) => return Err(Error::Plain { object: name() }),
    };
    let (salt, encrypted) = encrypted.split_at_checked(SALT_BYTES).ok_or_else(|| Error::Refused { object: name() })?;
    let mut encrypted = encrypted.to_vec();
    let opened = key.of_object(salt).open_in_place(nonce(), Aad::from(object), &mut encrypted);
    let length = opened.map_err(|_| Error::Refused { object: name() })?.len();
    encrypted.truncate(length);
    Ok(encrypted.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(byte: u8) -> Key {
        Key(vec![byte; 32])
    }

    /// What [`Key::encrypt_with`] made of "content" when this format was new. Archives must stay readable for ever.
    const GOLDEN: &str = "e102020202020202020202020202020202020202020202020202020202020202023e26a0a21771cf1568367e0539ffc7658c976c614d5e4c";

    #[test]
    fn the_first_format_stays_readable() {
        assert_eq!(hex::encode(key(1).encrypt_with(&[2; 32], "a/b", b"content")), GOLDEN);
        let golden = Bytes::from(hex::decode(GOLDEN).unwrap());
        assert_eq!(golden.len() as u64, ADDED_BYTES + 7);
        assert_eq!(decrypt(Some(&key(1)), "a/b", golden).unwrap(), "content");
    }

    #[test]
    fn only_the_right_key_opens_an_object_in_its_place() {
        let encrypted = key(1).encrypt("a/b", b"content");
        let refused = |key: Key, object: &str, content| {
            matches!(decrypt(Some(&key), object, content), Err(Error::Refused { .. }))
        };
        assert!(refused(key(2), "a/b", encrypted.clone()));
        assert!(refused(key(1), "a/c", encrypted.clone()));
        assert!(refused(key(1), "a/b", encrypted.slice(..20)));
        let mut changed = encrypted.to_vec();
        changed[40] ^= 1;
        assert!(refused(key(1), "a/b", changed.into()));
        assert!(matches!(decrypt(None, "a/b", encrypted), Err(Error::Encrypted { .. })));
        assert!(matches!(decrypt(Some(&key(1)), "a/b", "content".into()), Err(Error::Plain { .. })));
    }

    #[test]
    fn a_short_key_file_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("key");
        std::fs::write(&file, "secret\n").unwrap();
        assert!(Key::read(&file).unwrap_err().to_string().contains("6 bytes, but needs at least 32"));
    }
}
