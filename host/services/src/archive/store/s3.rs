//! The settings of an S3 bucket, which come from the `AWS_` variables of the environment.

use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::client::{HttpClient, HttpConnector, HttpRequest, HttpRequestBody};
use object_store::path::Path;
use object_store::signer::{SignedUrlOptions, Signer as _};
use object_store::{ClientConfigKey as Key, ClientOptions, Error, Result, RetryConfig};
use parking_lot::Mutex;
use reqwest::{Method, NoProxy, Proxy};
use skerry_tls::Trust;

use super::http::Service;
use crate::archive::limits::{S3_IDLE, S3_QUICK_RETRIES, S3_QUICK_RETRIES_WITHIN, STORE_TIMEOUT};
use crate::proxy::HttpClients;

const OWN_AUTHORITY: &str = "name a file with the trusted authorities in SSL_CERT_FILE";

#[derive(Debug)]
pub(super) struct Bucket {
    pub(super) objects: AmazonS3,
    client: HttpClient,
}

impl Bucket {
    /// Whether versioning is on or suspended, and so was ever on. `false` if the server or the credentials do not allow the question.
    pub(super) async fn was_ever_versioned(&self) -> bool {
        let asked = async {
            let query = SignedUrlOptions::new().with_query([("versioning", "")]);
            let url = self.objects.signed_url_opts(Method::GET, &Path::default(), STORE_TIMEOUT, &query).await.ok()?;
            let mut request = HttpRequest::new(HttpRequestBody::empty());
            *request.uri_mut() = url.as_str().parse().ok()?;
            self.client.execute(request).await.ok()?.into_body().bytes().await.ok()
        };
        let response = asked.await.unwrap_or_default();
        let response = String::from_utf8_lossy(&response);
        ["<Status>Enabled</Status>", "<Status>Suspended</Status>"].iter().any(|status| response.contains(status))
    }
}

pub(super) fn open(url: &str) -> Result<Bucket> {
    // The library's own timeouts are too short for a slow line. An endpoint with http:// is the operator's choice.
    let defaults = ClientOptions::new().with_timeout_disabled().with_connect_timeout_disabled().with_allow_http(true);
    let mut bucket = AmazonS3Builder::new().with_client_options(defaults);
    for (name, value) in std::env::vars_os() {
        if let (Some(name), Some(value)) = (name.to_str().filter(|name| name.starts_with("AWS_")), value.to_str())
            && let Ok(key) = name.to_ascii_lowercase().parse()
        {
            bucket = bucket.with_config(key, value);
        }
    }
    let retries =
        RetryConfig { max_retries: S3_QUICK_RETRIES, retry_timeout: S3_QUICK_RETRIES_WITHIN, ..RetryConfig::default() };
    let connector = Connector::default();
    let objects = bucket.with_url(url).with_retry(retries).with_http_connector(connector.clone()).build()?;
    let client = connector.last.lock().take().expect("the library connects to the bucket last");
    Ok(Bucket { objects, client })
}

/// Names the variable that a bucket needs, if this error shows it. The library has the response only as text.
pub(super) fn advice(error: &Error) -> &'static str {
    let text = error.to_string().to_ascii_lowercase();
    let has_status = |status: &u16| text.contains(&format!("status code: {status}"));
    if is_of_bulk_delete(error) && [400, 404, 405, 501].iter().any(has_status) {
        ". If the store lacks DeleteObjects, set AWS_DISABLE_BULK_DELETE=true"
    } else if has_status(&400) && ["content-md5", "checksum", "object lock"].iter().any(|word| text.contains(word)) {
        ". If the bucket has Object Lock, set AWS_CHECKSUM_ALGORITHM=sha256"
    } else {
        ""
    }
}

/// Whether a whole `DeleteObjects` request failed.
pub(super) fn is_of_bulk_delete(error: &Error) -> bool {
    error.to_string().contains("?delete ")
}

#[derive(Debug, Clone, Default)]
struct Connector {
    /// The library makes no request about a bucket's settings, and does not share its client.
    last: Arc<Mutex<Option<HttpClient>>>,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> Result<HttpClient> {
        let variables = Variables(options);
        variables.refuse_unsupported()?;
        let tls = skerry_tls::client(Trust::System).or_else(|_| {
            tracing::warn!("without certificates of authorities, only http:// stores work: {OWN_AUTHORITY}");
            skerry_tls::client(Trust::Nobody)
        });
        let tls = tls.map_err(generic)?;
        let silence = variables.time(Key::ReadTimeout)?.unwrap_or(STORE_TIMEOUT);
        let connect = variables.time(Key::ConnectTimeout)?.unwrap_or(silence);
        let total = variables.time(Key::Timeout)?;
        let idle = variables.time(Key::PoolIdleTimeout)?.unwrap_or(S3_IDLE.min(silence));
        let idle_max = variables.parse(Key::PoolMaxIdlePerHost, "a number", |text| text.parse().ok())?;
        let agent = variables.text(Key::UserAgent).unwrap_or_else(|| "skerry".to_owned());
        let builder = || {
            let builder = reqwest::Client::builder()
                .tls_backend_preconfigured(tls.clone())
                .redirect(reqwest::redirect::Policy::none())
                .user_agent(&agent)
                .connect_timeout(connect)
                .tcp_keepalive(S3_IDLE)
                .pool_idle_timeout(idle)
                .pool_max_idle_per_host(idle_max.unwrap_or(usize::MAX));
            // Only the kernel sees whether buffered bytes still leave.
            #[cfg(target_os = "linux")]
            let builder = builder.tcp_user_timeout(silence.max(STORE_TIMEOUT));
            total.into_iter().fold(builder, reqwest::ClientBuilder::timeout)
        };
        let clients = HttpClients::new(builder, variables.proxy()?).map_err(generic)?;
        let client = HttpClient::new(Service { clients, allows_http: variables.is_on(Key::AllowHttp)?, silence });
        Ok(self.last.lock().insert(client).clone())
    }
}

/// The library hands the variables to a connector unparsed.
struct Variables<'a>(&'a ClientOptions);

impl Variables<'_> {
    fn refuse_unsupported(&self) -> Result<()> {
        let refuse = |key, instead| Err(generic(format!("{} is not supported: {instead}", name(key))));
        for (key, instead) in [
            (Key::AllowInvalidCertificates, OWN_AUTHORITY),
            (Key::NoSystemCertificates, OWN_AUTHORITY),
            (Key::Http2Only, "Skerry uses HTTP/1.1"),
        ] {
            if self.is_on(key)? {
                return refuse(key, instead);
            }
        }
        self.text(Key::ProxyCaCertificate).map_or(Ok(()), |_| refuse(Key::ProxyCaCertificate, OWN_AUTHORITY))
    }

    fn proxy(&self) -> Result<Option<Proxy>> {
        let proxy = self.parse(Key::ProxyUrl, "a URL such as http://proxy.example:3128", |url| {
            Proxy::all(url).ok().filter(|_| url.starts_with("http://") || url.starts_with("https://"))
        })?;
        let excluded = self.text(Key::ProxyExcludes).and_then(|hosts| NoProxy::from_string(&hosts));
        Ok(proxy.map(|proxy| proxy.no_proxy(excluded)))
    }

    fn time(&self, key: Key) -> Result<Option<Duration>> {
        self.parse(key, "a time such as 90s", |text| {
            skerry_api::duration::parse(text).ok().filter(|time| !time.is_zero())
        })
    }

    fn is_on(&self, key: Key) -> Result<bool> {
        let is_on = self.parse(key, "true or false", |text| match text.to_ascii_lowercase().as_str() {
            "true" | "yes" | "y" | "on" | "1" => Some(true),
            "false" | "no" | "n" | "off" | "0" => Some(false),
            _ => None,
        })?;
        Ok(is_on == Some(true))
    }

    /// The error leaves out the value, because the URL of a proxy can contain a password.
    fn parse<T>(&self, key: Key, expected: &str, parse: impl Fn(&str) -> Option<T>) -> Result<Option<T>> {
        let malformed = || generic(format!("{} must be {expected}", name(key)));
        self.text(key).map(|text| parse(&text).ok_or_else(malformed)).transpose()
    }

    fn text(&self, key: Key) -> Option<String> {
        self.0.get_config_value(&key).filter(|text| !text.is_empty())
    }
}

fn name(key: Key) -> String {
    format!("AWS_{}", key.as_ref().to_ascii_uppercase())
}

pub(super) fn generic(source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::Generic { store: "S3", source: source.into() }
}
