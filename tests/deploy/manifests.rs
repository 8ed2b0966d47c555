//! The files in `deploy` follow the rules of the manual. `.ci/run` checks their syntax with the tools that read them.

const KUBERNETES: &str = include_str!("../../deploy/kubernetes/skerry.yaml");
const EDGE_UNIT: &str = include_str!("../../deploy/skerry-edge.service");

fn resources_with(line: &str) -> Vec<&'static str> {
    let found: Vec<_> = KUBERNETES.split("\n---\n").filter(|resource| resource.contains(line)).collect();
    assert!(!found.is_empty(), "{line}");
    found
}

#[test]
fn the_service_keeps_each_edge_at_one_node() {
    assert!(resources_with("name: skerry-clients")[0].contains("sessionAffinity: ClientIP"));
}

#[test]
fn every_read_only_pod_can_write_temporary_files() {
    for pod in resources_with("readOnlyRootFilesystem: true") {
        assert!(pod.contains("mountPath: /tmp\n") && pod.contains("emptyDir"), "{pod}");
    }
}

#[test]
fn an_edge_does_not_wait_for_the_network_at_boot() {
    assert!(EDGE_UNIT.contains("\nAfter=network.target\n") && !EDGE_UNIT.contains("network-online"));
}
