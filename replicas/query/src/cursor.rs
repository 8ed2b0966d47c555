//! The cursor of a page. It names no index, so the next page can use another index or another replica.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use skerry_model::DocumentKey;

#[derive(Debug, Clone)]
pub(crate) struct Cursor {
    /// A hash of the query's collection, prefix, filter and order.
    pub(crate) fingerprint: u64,
    /// The moment that all pages read, or empty.
    pub(crate) moment: String,
    /// The position of the page's last document.
    pub(crate) position: Vec<u8>,
    /// The first document behind the page. A live query watches it to know whether there still are more.
    pub(crate) next: DocumentKey,
}

/// A cursor at the same position whose page shows the present, and not the moment of the first page. `None` if it is no cursor.
#[must_use]
pub fn cursor_at_present(cursor: &str) -> Option<String> {
    Some(Cursor { moment: String::new(), ..Cursor::decode(cursor)? }.encode())
}

impl Cursor {
    pub(crate) fn encode(&self) -> String {
        let fingerprint = self.fingerprint.to_be_bytes();
        let parts: [&[u8]; 4] = [&self.position, self.next.as_str().as_bytes(), self.moment.as_bytes(), &fingerprint];
        // The letter keeps a command line from taking the cursor for an option.
        format!("q{}", parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part)).join("."))
    }

    pub(crate) fn decode(text: &str) -> Option<Self> {
        let mut parts = text.strip_prefix('q')?.splitn(4, '.');
        let mut part = || BASE64_URL_SAFE_NO_PAD.decode(parts.next()?).ok();
        Some(Self {
            position: part()?,
            next: DocumentKey::new(String::from_utf8(part()?).ok()?).ok()?,
            moment: String::from_utf8(part()?).ok()?,
            fingerprint: u64::from_be_bytes(part()?.try_into().ok()?),
        })
    }
}
