//! Gets of random keys at one node with a hundred times as many documents as another one.

use std::time::Duration;

use skerry_tests::processes::Cluster;

use super::Goal::RatioAtLeast;
use super::{Rounds, Table};
use crate::clients::{Load, rate};
use crate::disk::await_compactions;
use crate::documents::filled;

const TIME: Duration = Duration::from_secs(5);

pub(super) fn measure(table: &mut Table, few: u32) {
    let many = 100 * few;
    let [large, small] = [many, few].map(|documents| filled(1, "strict", documents));
    let gets = |cluster: &Cluster, keys, round| {
        let url = cluster.url(0);
        rate(Load { system: "skerry", url: &url, operation: "get", keys, connections: 64, time: TIME }, round)
    };
    for (cluster, keys) in [(&large, many), (&small, few)] {
        await_compactions(&cluster.data(0));
        // Warms the caches up.
        gets(cluster, keys, 0);
    }
    let rounds = Rounds::measure("1/100 of them", |round| gets(&small, few, round), |round| gets(&large, many, round));
    table.add(&format!("gets/s with {many} documents"), &rounds, |rate| *rate, RatioAtLeast(0.6));
}
