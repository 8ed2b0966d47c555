//! Linked clusters delete a counter and create it again while they cannot reach each other.

use skerry_tests::cities::Mesh;
use skerry_tests::processes::http;

use super::links::{increment, until_count};
use super::requests::BINARIES;

#[test]
fn counters_that_three_clusters_have_reset_merge() {
    let mesh = Mesh::start(BINARIES, 3, 1);
    let urls = [0, 1, 2].map(|city| mesh.url(city));
    mesh.cities[0].cli(&["collection", "create", "visitors", "--policy", "counter"]).unwrap();
    increment(&urls[0], 100);
    urls.iter().for_each(|url| until_count(url, 100));
    mesh.cut_off(&[0]);
    mesh.cut_off(&[1]);
    for (url, count) in urls.iter().zip([1, 2, 4]) {
        increment(url, 100);
        assert!(http(&format!("{url}/v1/collections/visitors/documents/door"), "DELETE", None).unwrap().0 < 300);
        increment(url, count);
    }
    mesh.heal();
    urls.iter().for_each(|url| until_count(url, 7));
    mesh.until_current();
}
