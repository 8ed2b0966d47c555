//! How a linked cluster proves who it is. A token with the right `peer` is needed only to link it. From then on, the catalog of
//! every cluster has its public key, also of those for which it never had a token.
//!
//! Its credential is its id and its signature (Ed25519, RFC 8032) over that id and the id of the receiver. So a receiver
//! cannot use the credential at a third cluster, and it does not depend on clocks. It is valid until the cluster is removed.

use std::sync::Arc;

use ring::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};
use skerry_api::access::{Principal, Proof};
use skerry_channel::rights::Right;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{ClusterId, PublicKey};

use super::AccessService;
use crate::shard::catalog::links::{Links, OwnCluster};

pub(crate) const NOT_LINKED: &str =
    "the two clusters are not linked, or the link was removed: run `skerry replica link`, after a removal with --again";
const PREFIX: &str = "skerry_link_";
const PURPOSE: &str = "skerry access, key of a linked cluster";

fn key_pair(own: &OwnCluster) -> Ed25519KeyPair {
    let seed = blake3::hash(own.secret.prove(PURPOSE, &[]).as_bytes());
    Ed25519KeyPair::from_seed_unchecked(seed.as_bytes()).expect("any 32 bytes are a seed")
}

fn signed(from: ClusterId, to: ClusterId) -> Vec<u8> {
    [PURPOSE.as_bytes(), from.as_bytes(), to.as_bytes()].concat()
}

pub(crate) fn public_key(own: &OwnCluster) -> PublicKey {
    PublicKey::from_bytes(key_pair(own).public_key().as_ref().try_into().expect("a public key has 32 bytes"))
}

/// The bearer token of this cluster for its requests to the cluster `to`.
pub(crate) fn credential(own: &OwnCluster, to: ClusterId) -> String {
    format!("{PREFIX}{}_{}", own.cluster, hex::encode(key_pair(own).sign(&signed(own.cluster, to))))
}

impl AccessService {
    /// The cluster that has sent a credential. `None` if the text is no credential of a cluster.
    pub(super) async fn linked_sender(&self, text: &str) -> Result<Option<Principal>, Problem> {
        let find = || sender(&self.0.node.catalog_shard().state.catalog().links, text);
        if let found @ Ok(_) = find() {
            return found;
        }
        // It may have just been linked at another node.
        self.catch_up().await?;
        find()
    }
}

fn sender(links: &Links, text: &str) -> Result<Option<Principal>, Problem> {
    let parse = || {
        let (cluster, signature) = text.strip_prefix(PREFIX)?.split_once('_')?;
        Some((cluster.parse::<ClusterId>().ok()?, hex::decode(signature).ok()?))
    };
    let Some((cluster, signature)) = parse() else { return Ok(None) };
    let is_valid = links.own.zip(links.other(cluster).ok()).is_some_and(|(own, (other, _))| {
        UnparsedPublicKey::new(&ED25519, other.key.as_bytes()).verify(&signed(cluster, own.cluster), &signature).is_ok()
    });
    if !is_valid {
        return Err(Problem::new(ProblemKind::Unauthenticated, NOT_LINKED));
    }
    let rights = Arc::new(vec![Right::Peer].try_into().expect("one right is allowed"));
    let name = format!("the cluster {}", links.name_of(cluster)).into();
    Ok(Some(Principal { name, proof: Proof::Cluster(cluster), rights }))
}
