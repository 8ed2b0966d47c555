//! A web proxy that leads to one server on loopback.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::io::{self, AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;

/// Reaches the servers of this machine, but is no loopback address, for which nodes bypass the proxy.
pub(crate) const FAR_HOST: &str = "0.0.0.0";

pub(crate) struct WebProxy {
    pub(crate) url: String,
    heads: Arc<Mutex<String>>,
    _runtime: Runtime,
}

impl WebProxy {
    pub(crate) fn to(server_url: &str) -> Self {
        let port = server_url.rsplit(':').next().unwrap().parse().unwrap();
        let (runtime, heads) = (Runtime::new().unwrap(), Arc::default());
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let (url, seen) = (format!("http://{}", listener.local_addr().unwrap()), Arc::clone(&heads));
        runtime.spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(relay(BufReader::new(client), port, Arc::clone(&seen)));
            }
        });
        Self { url, heads, _runtime: runtime }
    }

    /// The head of the first request of each connection since the last call.
    pub(crate) fn take_heads(&self) -> String {
        std::mem::take(&mut self.heads.lock())
    }
}

async fn relay(mut client: BufReader<TcpStream>, port: u16, heads: Arc<Mutex<String>>) -> io::Result<()> {
    let head = read_head(&mut client).await?;
    heads.lock().push_str(&head);
    let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
    if head.starts_with("CONNECT") {
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
    } else {
        server.write_all(head.as_bytes()).await?;
    }
    io::copy_bidirectional(&mut client, &mut server).await.map(drop)
}

pub(crate) async fn read_head(client: &mut BufReader<TcpStream>) -> io::Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if client.read_line(&mut head).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(head)
}
