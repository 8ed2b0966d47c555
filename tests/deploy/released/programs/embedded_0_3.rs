//! The program in the manual of release 0.3.0. Its example `blocking` is that of 0.2.0.

use std::error::Error;

use futures::StreamExt;
use serde_json::json;
use skerry_edge::{Address, CoreTrust, Edge, EdgeOptions, Find, Write};

#[tokio::main]
pub(super) async fn run(mut arguments: impl Iterator<Item = String>) -> Result<(), Box<dyn Error>> {
    let edge = Edge::open(EdgeOptions {
        replica: "till-9".parse()?, // no other edge of the cluster may have this name
        cores: vec![arguments.next().unwrap()],
        data: arguments.next().unwrap().into(),
        subscription: None,          // hold all documents
        trust: CoreTrust::default(), // or a token, and the authority of the core's certificates
    })
    .await?;
    // The first start needs the core once. Later the edge also starts offline.
    if let Err(error) = edge.sync_now().await {
        println!("no connection: {error}");
    }
    let scarce = Find::matching(json!({ "remaining": { "$lt": 3 } })).sort(["remaining"]);
    let mut results = edge.watch("goods".parse()?, scarce).await?;

    edge.set_online(false);
    let lantern = Address::new("goods", "lantern")?;
    edge.write(lantern.clone(), Write::Patch(json!({ "remaining": 2 }))).await?;
    println!("offline: {}", edge.get(lantern.clone()).await?.view);
    println!("changes that wait for the core: {}", edge.progress(lantern.clone()).await?.stored);

    edge.set_online(true);
    edge.sync_now().await?;
    println!("changes that wait for the core: {}", edge.progress(lantern).await?.stored);

    // A live query yields its first result, and then each new one.
    while let Some(page) = results.next().await {
        if let Some(found) = page?.documents.first() {
            println!("order more: {}", found.key);
            break;
        }
    }
    Ok(edge.close().await?)
}
