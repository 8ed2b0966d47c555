//! Web origins (RFC 6454) as operators write them. The guard compares them with the header `Origin` as text, so they are
//! brought into the form that browsers send.

use reqwest::Url;

/// No browser sends this text as an origin.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// It has a `*`.
    #[error("an origin has no wildcard: name each one, such as https://app.example")]
    Wildcard,
    /// It is no URL with a host.
    #[error("an origin is one scheme, host and optional port, such as http://localhost:3000")]
    Form,
    /// It has a path, a query, a fragment or a user.
    #[error("an origin has only scheme, host and port: {origin} admits all pages of that site")]
    Page {
        /// The origin of that page.
        origin: String,
    },
}

/// The origin as browsers send it: in lower case and ASCII, without a default port or a final slash.
///
/// # Errors
/// [`enum@Error`].
pub fn parse(text: &str) -> Result<String, Error> {
    let text = text.trim().to_ascii_lowercase();
    // Pages in local files send these.
    if matches!(text.as_str(), "null" | "file://") {
        return Ok(text);
    }
    if text.contains('*') {
        return Err(Error::Wildcard);
    }
    let url = Url::parse(&text).ok().filter(|_| !text.contains([',', ';'])).ok_or(Error::Form)?;
    // `Url::origin` does not know the schemes of apps, such as tauri://localhost.
    let port = url.port().map(|port| format!(":{port}")).unwrap_or_default();
    let origin = format!("{}://{}{port}", url.scheme(), url.host_str().ok_or(Error::Form)?);
    match url.scheme() {
        "ws" | "wss" => Err(Error::Form),
        _ if url.as_str().trim_end_matches('/') == origin => Ok(origin),
        _ => Err(Error::Page { origin }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_get_the_form_that_browsers_send() {
        for (written, sent) in [
            ("http://localhost:3000/", "http://localhost:3000"),
            (" HTTPS://App.Example:443 ", "https://app.example"),
            ("http://app.example:443", "http://app.example:443"),
            ("https://bücher.example", "https://xn--bcher-kva.example"),
            ("http://[0:0:0:0:0:0:0:1]:80", "http://[::1]"),
            ("tauri://localhost", "tauri://localhost"),
            ("null", "null"),
        ] {
            assert_eq!(parse(written).as_deref(), Ok(sent));
        }
    }

    #[test]
    fn texts_that_no_browser_sends_are_refused() {
        for text in ["", "localhost:3000", "app.example", "http://a,http://b", "ws://a", "file:///a.html"] {
            assert_eq!(parse(text), Err(Error::Form), "{text}");
        }
        for text in ["http://a/till", "http://a?b", "http://a/#b", "http://user@a"] {
            assert_eq!(parse(text), Err(Error::Page { origin: "http://a".to_owned() }), "{text}");
        }
        assert_eq!(["*", "https://*.example"].map(parse), [Err(Error::Wildcard), Err(Error::Wildcard)]);
    }
}
