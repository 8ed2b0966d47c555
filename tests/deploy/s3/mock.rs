//! An S3 server with one bucket in memory, and with the faults that a test chooses. It checks no signatures.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use reqwest::Url;
use tokio::io::{self, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::time::interval;

use crate::web_proxy::read_head;

const TICK: Duration = Duration::from_millis(50);

pub(super) enum Fault {
    /// Responds with this status and message.
    Refuse(u16, &'static str),
    /// Reads the request, and never responds.
    Silence,
    /// Sends all but the last byte of the response.
    Stall,
}

/// Gets the head of each request.
type Rule = Box<dyn FnMut(&str) -> Option<Fault> + Send>;

#[derive(Default)]
pub(super) struct Bucket {
    pub(super) objects: BTreeMap<String, Vec<u8>>,
    /// The keys of all uploads, also of failed ones.
    pub(super) uploads: Vec<String>,
    /// The keys of each `DeleteObjects` request.
    pub(super) bulk_deletes: Vec<Vec<String>>,
    /// Requests that got no whole response, and how many of their connections the client has closed.
    pub(super) unanswered: usize,
    pub(super) closed: usize,
    /// The speed of each connection, in bytes per [`TICK`].
    pub(super) speed: Option<usize>,
    rule: Option<Rule>,
}

pub(super) struct MockS3 {
    pub(super) url: String,
    pub(super) bucket: Arc<Mutex<Bucket>>,
    _runtime: Runtime,
}

impl MockS3 {
    pub(super) fn start() -> Self {
        let (runtime, bucket) = (Runtime::new().unwrap(), Arc::default());
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let (url, served) = (format!("http://{}", listener.local_addr().unwrap()), Arc::clone(&bucket));
        runtime.spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(serve(BufReader::new(client), Arc::clone(&served)));
            }
        });
        Self { url, bucket, _runtime: runtime }
    }

    pub(super) fn fail(&self, rule: impl FnMut(&str) -> Option<Fault> + Send + 'static) {
        self.bucket.lock().rule = Some(Box::new(rule));
    }

    pub(super) fn heal(&self) {
        self.bucket.lock().rule = None;
    }
}

async fn serve(mut client: BufReader<TcpStream>, bucket: Arc<Mutex<Bucket>>) -> io::Result<()> {
    loop {
        let head = read_head(&mut client).await?;
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
        let speed = bucket.lock().speed.unwrap_or(usize::MAX);
        let mut ticks = interval(TICK);
        for piece in body.chunks_mut(speed) {
            ticks.tick().await;
            client.read_exact(piece).await?;
        }
        let fault = bucket.lock().rule.as_mut().and_then(|rule| rule(&head));
        let response = bucket.lock().respond(&head, body, fault.as_ref());
        let mut ticks = interval(TICK);
        for piece in response.chunks(speed) {
            ticks.tick().await;
            client.write_all(piece).await?;
        }
        if matches!(fault, Some(Fault::Silence | Fault::Stall)) {
            bucket.lock().unanswered += 1;
            let closed = io::copy(&mut client, &mut io::sink()).await;
            bucket.lock().closed += 1;
            return closed.map(drop);
        }
    }
}

impl Bucket {
    fn respond(&mut self, head: &str, body: Vec<u8>, fault: Option<&Fault>) -> Vec<u8> {
        let mut words = head.split(' ');
        let method = words.next().unwrap();
        let url = Url::parse("http://localhost").unwrap().join(words.next().unwrap()).unwrap();
        let key = url.path().strip_prefix("/bucket/").unwrap_or_default();
        self.uploads.extend((method == "PUT").then(|| key.to_owned()));
        let (status, content) = match (fault, method) {
            (Some(Fault::Silence), _) => return Vec::new(),
            (Some(Fault::Refuse(status, why)), _) => (*status, format!("<Error>{why}</Error>").into_bytes()),
            (_, "PUT") => {
                self.objects.insert(key.to_owned(), body);
                (200, Vec::new())
            }
            (_, "DELETE") => {
                self.objects.remove(key);
                (204, Vec::new())
            }
            (_, "POST") => (200, self.delete_objects(&String::from_utf8(body).unwrap()).into_bytes()),
            _ if key.is_empty() => (200, self.list(&url).into_bytes()),
            _ => self.objects.get(key).map_or((404, Vec::new()), |content| (200, content.clone())),
        };
        let headers = "etag: \"1\"\r\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT";
        let mut response =
            format!("HTTP/1.1 {status} \r\n{headers}\r\ncontent-length: {}\r\n\r\n", content.len()).into_bytes();
        if method != "HEAD" {
            response.extend(content);
        }
        response.pop_if(|_| matches!(fault, Some(Fault::Stall)));
        response
    }

    fn delete_objects(&mut self, request: &str) -> String {
        let keys: Vec<_> =
            request.split("<Key>").filter_map(|rest| Some(rest.split_once("</Key>")?.0.to_owned())).collect();
        self.objects.retain(|key, _| !keys.contains(key));
        let deleted: Vec<_> = keys.iter().map(|key| format!("<Deleted><Key>{key}</Key></Deleted>")).collect();
        self.bulk_deletes.push(keys);
        format!("<DeleteResult>{}</DeleteResult>", deleted.concat())
    }

    fn list(&self, url: &Url) -> String {
        let query: BTreeMap<String, String> = url.query_pairs().into_owned().collect();
        let prefix = query.get("prefix").map_or("", String::as_str);
        let mut entries = BTreeSet::new();
        for (key, content) in &self.objects {
            let Some(rest) = key.strip_prefix(prefix) else { continue };
            let (size, time) = (content.len(), "<LastModified>2026-01-01T00:00:00Z</LastModified>");
            entries.insert(match rest.split_once('/').filter(|_| query.contains_key("delimiter")) {
                Some((folder, _)) => format!("<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>"),
                None => format!("<Contents><Key>{key}</Key><Size>{size}</Size>{time}</Contents>"),
            });
        }
        format!("<ListBucketResult>{}</ListBucketResult>", String::from_iter(entries))
    }
}
