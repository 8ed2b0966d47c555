//! The example `blocking` of release 0.2.0.

use std::error::Error;

use serde_json::json;
use skerry_edge::blocking::Edge;
use skerry_edge::{Address, CoreTrust, EdgeOptions, Write};

pub(super) fn run(mut arguments: impl Iterator<Item = String>) -> Result<(), Box<dyn Error>> {
    let core = arguments.next().unwrap();
    let data = arguments.next().unwrap();
    let options = EdgeOptions {
        replica: "vehicle-1".parse()?,
        cores: vec![core],
        data: data.into(),
        subscription: None,
        trust: CoreTrust::default(),
    };
    let edge = Edge::open(options)?;
    edge.sync_now()?;
    let at = Address::new("items", "lantern")?;
    edge.write(at.clone(), Write::Patch(json!({ "loaded_by": "vehicle-1" })))?;
    edge.sync_now()?;
    let read = edge.get(at.clone())?;
    println!("{} {:?}", read.view, edge.progress(at)?);
    Ok(edge.close()?)
}
