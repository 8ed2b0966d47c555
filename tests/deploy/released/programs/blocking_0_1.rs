//! The example `blocking` of release 0.1.0.

use std::error::Error;
use std::io::Write as _;

use serde_json::json;
use skerry_api::documents::{Address, WriteRequest};
use skerry_edge::EdgeOptions;
use skerry_edge::blocking::Edge;
use skerry_model::engine::Write;

pub(super) fn run(mut arguments: impl Iterator<Item = String>) -> Result<(), Box<dyn Error>> {
    let core = arguments.next().unwrap();
    let data = arguments.next().unwrap();
    let options = EdgeOptions {
        replica: "vehicle-1".parse()?,
        cores: vec![core],
        data: data.into(),
        subscription: None,
        trust: Default::default(),
    };
    let edge = Edge::open(options)?;
    edge.sync_now()?;
    let at = Address { collection: "items".parse()?, key: "lantern".parse()? };
    edge.write(at.clone(), WriteRequest::new(Write::Patch(json!({ "loaded_by": "vehicle-1" }))))?;
    edge.sync_now()?;
    let read = edge.get(at.clone())?;
    writeln!(std::io::stdout(), "{} {:?}", String::from_utf8_lossy(read.view.bytes()), edge.progress(at)?)?;
    Ok(edge.close()?)
}
