use std::time::Duration;

use axum::Router;
use axum::routing::any;
use proptest::prelude::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::{Instant, sleep};

use crate::limits::{AWAKE_CONNECTIONS_MAX, KEEP_ALIVE, SILENCE_MAX};
use crate::payload::RawBody;
use crate::serve::Server;

const PAUSE: Duration = Duration::from_millis(10);
const LAST: &str = "GET /slow HTTP/1.1\r\nConnection: close\r\n\r\n";
/// The bodies look like requests, so that a lost position would show.
const REQUESTS: [&str; 9] = [
    "GET /slow HTTP/1.1\r\n\r\n",
    "HEAD /slow HTTP/1.1\r\n\r\n",
    "GET /missing HTTP/1.1\r\nConnection: keep-alive\r\n\r\n",
    "POST /slow HTTP/1.1\r\nContent-Length: 18\r\n\r\nGET / HTTP/1.1\r\n\r\n",
    "POST /deaf HTTP/1.1\r\nContent-Length: 18\r\n\r\nGET / HTTP/1.1\r\n\r\n",
    "POST /slow HTTP/1.1\r\nExpect: 100-continue\r\nContent-Length: 1\r\n\r\nx",
    "POST /slow HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nGET\r\n0\r\n\r\n",
    "POST /slow HTTP/1.0\r\nContent-Length: 1\r\n\r\nx",
    LAST,
];

/// A connection to a server that has this many others. Its line holds so many bytes.
fn connect(others: usize, bytes: usize) -> (DuplexStream, tokio::task::JoinHandle<()>) {
    let slow = async |RawBody(body)| {
        sleep(3 * PAUSE).await;
        format!("got {body:?}")
    };
    let routes = Router::new().route("/slow", any(slow)).route("/deaf", any(async || sleep(PAUSE).await));
    let server = Server::of_share(routes.route("/never", any(std::future::pending::<()>)), 1);
    let (client, line) = tokio::io::duplex(bytes);
    let serving = tokio::spawn(async move {
        let _others: Vec<_> = (0..others).map(|_| server.connections.open(None)).collect();
        server.converse(line).await;
    });
    (client, serving)
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn responses(others: usize, sent: &str, (piece, line): (usize, usize)) -> String {
    let (mut reader, mut writer) = tokio::io::split(connect(others, line).0);
    let send = async {
        for piece in sent.as_bytes().chunks(piece) {
            // An earlier request may have closed the connection.
            drop(writer.write_all(piece).await);
            sleep(PAUSE).await;
        }
    };
    let mut heard = String::new();
    tokio::join!(send, reader.read_to_string(&mut heard)).1.unwrap();
    heard.split_inclusive('\n').filter(|line| !line.starts_with("date:")).collect()
}

proptest! {
    #[test]
    fn a_client_cannot_tell_whether_its_connection_hibernates(
        requests in prop::collection::vec(prop::sample::select(&REQUESTS[..]), 0..6),
        sizes in (prop_oneof![1..8_usize, 8..300_usize], 1..400_usize),
    ) {
        let sent = requests.concat() + LAST;
        let awake = responses(0, &sent, sizes);
        prop_assert!(awake.contains("got b"), "{awake}");
        prop_assert_eq!(responses(AWAKE_CONNECTIONS_MAX, &sent, sizes), awake);
    }
}

#[tokio::test(start_paused = true)]
async fn a_hibernating_connection_ends_with_its_client_or_after_a_silence() {
    let (mut client, serving) = connect(AWAKE_CONNECTIONS_MAX, 1_000);
    client.write_all(b"GET /never HTTP/1.1\r\n\r\n").await.unwrap();
    sleep(2 * SILENCE_MAX).await;
    assert!(!serving.is_finished());
    drop(client);
    serving.await.unwrap();

    let ((mut client, serving), began) = (connect(AWAKE_CONNECTIONS_MAX, 1_000), Instant::now());
    client.write_all(REQUESTS[0].as_bytes()).await.unwrap();
    serving.await.unwrap();
    assert_eq!(began.elapsed(), 3 * PAUSE + KEEP_ALIVE);
}

#[tokio::test(start_paused = true)]
async fn only_a_connection_that_has_carried_a_request_outlasts_a_load_balancer() {
    for (sent, open_for) in [("", SILENCE_MAX), (REQUESTS[0], 3 * PAUSE + KEEP_ALIVE)] {
        let (mut client, serving) = connect(0, 1_000);
        let began = Instant::now();
        client.write_all(sent.as_bytes()).await.unwrap();
        serving.await.unwrap();
        assert_eq!(began.elapsed(), open_for);
    }
}
