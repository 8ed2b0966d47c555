//! Transfers that break, and parts that are wrong.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use skerry_api::attachments::{FileCall, FileId, FileReply, FileRequest, LinkedCall, Naming, TRANSFERS};
use skerry_model::ClusterId;
use skerry_model::attachment::PartList;
use skerry_model::request::Address;

use super::*;
use crate::disks::SmallDisk;
use crate::lines::{proxy, short_bodies};

/// The bytes that have crossed the line, and the number at which it stops.
static CARRIED: AtomicUsize = AtomicUsize::new(0);
static STOP: AtomicUsize = AtomicUsize::new(usize::MAX);

/// A connection that reaches the stop waits until that moves on, and is then cut.
fn stopping(client: TcpStream, server: TcpStream) {
    let pass = |mut from: &TcpStream, mut to: &TcpStream| {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            let stop = STOP.load(SeqCst);
            if CARRIED.fetch_add(length, SeqCst) + length >= stop {
                until("the next stop", || (STOP.load(SeqCst) != stop).then_some(()));
                break;
            } else if to.write_all(&buffer[..length]).is_err() {
                break;
            }
        }
        drop([from, to].map(|end| end.shutdown(Shutdown::Both)));
    };
    std::thread::scope(|scope| {
        scope.spawn(|| pass(&server, &client));
        pass(&client, &server);
    });
}

#[test]
fn twenty_cuts_and_kills_repeat_at_most_one_part_each() {
    let (mut cluster, core) = single_node(&[]);
    let (sample, line) = (Sample::new(cluster.folder(), 200_000_000), proxy(&core, stopping));
    for (name, open) in [("up", "unsent"), ("down", "missing")] {
        let (start, stride) = (CARRIED.load(SeqCst), 9_300_000);
        STOP.store(start + stride, SeqCst);
        let mut edge = Edge::start_through(&cluster, name, &line, &["--eager-attachments", "orders"]);
        if name == "up" {
            sample.attach(&edge.url(), "1");
        }
        for cut in 1..=20 {
            until("the stop", || (CARRIED.load(SeqCst) >= STOP.load(SeqCst)).then_some(()));
            match cut % 5 {
                0 => cluster.kill(0),
                1 | 3 => edge.process().kill(),
                _ => {}
            }
            STOP.store(if cut < 20 { start + (cut + 1) * stride } else { usize::MAX }, SeqCst);
            match cut % 5 {
                0 => cluster.start_node(0),
                1 | 3 => edge.restart(),
                _ => {}
            }
        }
        until("the end", || (progress(&edge)[open] == 0).then_some(()));
        let repeated = CARRIED.load(SeqCst) - start - sample.bytes.len();
        assert!(repeated <= 20 * MIB, "{repeated} bytes were repeated");
        at_edge(&edge, &["offline"]);
        assert_eq!(sample.status(&edge.url(), "orders/1"), 200);
    }
}

#[test]
fn files_pass_a_proxy_that_takes_short_bodies() {
    let (cluster, core) = single_node(&[]);
    let (sample, edge) =
        (Sample::new(cluster.folder(), MIB + 1), Edge::start_to(&cluster, "edge", &proxy(&core, short_bodies)));
    sample.attach(&edge.url(), "1");
    sample.arrives(&core, "orders/1");
}

#[test]
fn wrong_parts_and_lists_are_refused() {
    let (cluster, core) = single_node(&[]);
    let (sample, edge) = (Sample::new(cluster.folder(), 100), Edge::start(&cluster, "edge"));
    let file = FileId { at: Address::new("orders", "1").unwrap(), name: sample.name.parse().unwrap() };
    for server in [core, edge.url()] {
        let call = |call: FileCall| {
            FileReply::decode(&send(|it| it.post(format!("{server}{TRANSFERS}")).body(call.encode())).2)
                .map_err(|it| it.detail)
        };
        let offer = |bytes: &[u8]| {
            call(
                FileRequest::Offer(PartList(blake3::hash(bytes).as_bytes().to_vec().into()), Naming::Later)
                    .about(&file),
            )
        };
        let write = |part, bytes: &[u8]| call(FileRequest::Write(part, bytes.to_vec().into()).about(&file));
        assert!(write(0, &sample.bytes).unwrap_err().contains("offer"));
        assert!(offer(b"other").unwrap_err().contains("does not match"));
        assert_eq!(offer(&sample.bytes), Ok(FileReply::Missing(vec![0])));
        for (part, bytes) in [(0, &[0; 100][..]), (0, &sample.bytes[1..]), (1, &[]), (usize::MAX, &sample.bytes)] {
            assert!(write(part, bytes).unwrap_err().contains("does not match"));
        }
        assert_eq!(offer(&sample.bytes), Ok(FileReply::Missing(vec![0])));
        write(0, &sample.bytes).unwrap();
        assert_eq!(offer(&sample.bytes), Ok(FileReply::Missing(Vec::new())));
        let stranger = ClusterId::from_bytes([1; 16]);
        call(FileCall::Linked {
            from: stranger,
            to: stranger,
            call: LinkedCall::File(file.clone(), FileRequest::List),
        })
        .unwrap_err();
    }
}

#[test]
fn a_full_disk_refuses_new_files_and_keeps_acknowledged_ones() {
    for data in ["core-1", "edge"] {
        let Some(disk) = SmallDisk::mount() else { return };
        let cluster = Cluster::start_in(disk.holding(data), BINARIES, 1, 1, &[]);
        create(&cluster.url(0), "orders", "lww");
        let (edge, [first, second]) =
            (Edge::start(&cluster, "edge"), [MIB, 100].map(|size| Sample::new(cluster.folder(), size)));
        let full = if data == "edge" { edge.url() } else { cluster.url(0) };
        edge.synced();
        at_edge(&edge, &["offline"]);
        first.attach(&full, "1");
        disk.fill();
        let url = format!("{full}/v1/collections/orders/documents/2/attachments");
        until("a refusal", || (send(|it| it.post(&url).body(second.bytes.clone())).0 == 507).then_some(()));
        assert_eq!(first.status(&full, "orders/1"), 200);
        disk.clear();
        second.attach(&edge.url(), "2");
        at_edge(&edge, &["online"]);
        first.arrives(&cluster.url(0), "orders/1");
        second.arrives(&cluster.url(0), "orders/2");
    }
}
