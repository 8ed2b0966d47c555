//! A load generator that does the same work for HTTP and for MongoDB's protocol, which wrk does not speak.
//!
//! One thread sends prepared bytes, with one request in flight on each connection. It checks responses without parsing them.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// In a request, it stands for a random number with eight digits.
pub const NUMBER: &str = "########";

#[derive(Debug, Clone, Copy)]
pub enum Protocol {
    Http,
    MongoDb,
}

#[derive(Debug, Clone)]
pub struct RequestTemplate {
    pub address: SocketAddr,
    pub protocol: Protocol,
    pub bytes: Vec<u8>,
    /// The random number is below this one.
    pub numbers: u32,
    /// For a read: each response must have at least this length, and contain the number.
    pub response_bytes_min: Option<usize>,
}

impl RequestTemplate {
    /// Responses per second. All must be successful.
    #[must_use]
    pub fn rate(&self, connections: usize, time: Duration, seed: usize) -> f64 {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().expect("there is a runtime");
        let (template, began) = (Arc::new(self.clone()), Instant::now());
        let spawn =
            |connection| runtime.spawn(Arc::clone(&template).repeat(seed * connections + connection, began + time));
        let tasks: Vec<_> = (0..connections).map(spawn).collect();
        let join = |task| runtime.block_on(task);
        let counts = tasks.into_iter().map(join).map(|count| count.expect("all responses are right"));
        f64::from(counts.sum::<io::Result<u32>>().expect("the server answers")) / began.elapsed().as_secs_f64()
    }

    async fn repeat(self: Arc<Self>, seed: usize, end: Instant) -> io::Result<u32> {
        let mut stream = TcpStream::connect(self.address).await?;
        stream.set_nodelay(true)?;
        let mut random = blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof();
        let places: Vec<_> = memchr::memmem::find_iter(&self.bytes, NUMBER).collect();
        let (mut request, mut response, mut count) = (self.bytes.clone(), Vec::with_capacity(1 << 16), 0);
        while Instant::now() < end {
            let mut bits = [0; 4];
            random.fill(&mut bits);
            let number = format!("{:08}", u32::from_le_bytes(bits) % self.numbers);
            for place in &places {
                request[*place..][..NUMBER.len()].copy_from_slice(number.as_bytes());
            }
            stream.write_all(&request).await?;
            response.clear();
            while !self.is_whole(&response) {
                if stream.read_buf(&mut response).await? == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
            }
            assert!(self.is_right(&response, &number), "{number}: {}", String::from_utf8_lossy(&response));
            count += 1;
        }
        Ok(count)
    }

    fn is_whole(&self, response: &[u8]) -> bool {
        if let Protocol::MongoDb = self.protocol {
            return response.first_chunk().is_some_and(|length| u32::from_le_bytes(*length) as usize == response.len());
        }
        let Some(body) = behind(response, b"\r\n\r\n") else { return false };
        // CouchDB, which writes its headers with capitals, sends the answers to queries in chunks.
        match behind(&response[..response.len() - body.len()], b"\ncontent-length: ") {
            Some(length) => length.starts_with(format!("{}\r", body.len()).as_bytes()),
            None => !response.starts_with(b"HTTP/1.1 200") || body.ends_with(b"\r\n0\r\n\r\n"),
        }
    }

    fn is_right(&self, response: &[u8], number: &str) -> bool {
        let is_success = match self.protocol {
            Protocol::Http => response.starts_with(b"HTTP/1.1 2"),
            Protocol::MongoDb => response.ends_with(b"ok\0\0\0\0\0\0\0\xf0\x3f\0"),
        };
        is_success
            && self
                .response_bytes_min
                .is_none_or(|bytes| response.len() >= bytes && behind(response, number.as_bytes()).is_some())
    }
}

/// The bytes after the first `needle`. Tests build memchr without optimization, which makes it slower than this.
fn behind<'b>(mut bytes: &'b [u8], needle: &[u8]) -> Option<&'b [u8]> {
    while let [first, rest @ ..] = bytes {
        if *first == needle[0] && bytes.starts_with(needle) {
            return Some(&bytes[needle.len()..]);
        }
        bytes = rest;
    }
    None
}
