//! The cluster of `skerry dev`, with example data and an example conflict: two shops sell the same last item while both
//! are offline.

use std::fmt::Write as _;
use std::io;
use std::path::Path;

use bytes::Bytes;
use serde_json::{Map, Value, json};
use skerry_api::bodies::CollectionSpec;
use skerry_api::cli::{Output, short};
use skerry_api::client::Client;
use skerry_edge::Edge;
use skerry_model::NodeId;
use skerry_model::engine::Write;
use skerry_model::policy::Policy;
use skerry_model::problem::Problem;
use skerry_model::request::{Address, Conditions, Consistency, WriteRequest};
use skerry_runtime::standard;

use super::machine::{Error, Machine, line, local, node_at, program, until, url};
use crate::archive::store::NodeStores;
use crate::server::ServeOptions;
use crate::server::folder::core_folder;
use crate::server::limits::NODE_PORT_OFFSET;
use crate::server::start::StartError;
use crate::shard::raft::NodeAddress;

/// HTTP ports of the core nodes. Their node ports are 8401 to 8403.
pub(super) const CORE_PORTS: [u16; 3] = [7401, 7402, 7403];
const EDGE_PORTS: [u16; 2] = [7501, 7502];
/// Starts nodes and edges, and runs the example.
pub(super) async fn play(machine: &mut Machine) -> Result<(), Error> {
    machine.check(&CORE_PORTS, &EDGE_PORTS).await?;
    let (data, output) = (machine.options.data.clone(), machine.options.output);
    output.note("Starting three core nodes and two edges …");
    let members = (1..).map(NodeId::new).zip(CORE_PORTS);
    let addresses = members
        .clone()
        .map(|(node, port)| (node, NodeAddress { node: local(port + NODE_PORT_OFFSET).to_string(), http: url(port) }));
    for (node, port) in members {
        let (members, bootstrap) = (addresses.clone().collect(), port == CORE_PORTS[0]);
        let alone = node_at(data.join(core_folder(node)), port);
        share_attachments(&alone.data).map_err(|source| Error::Core {
            node,
            source: Box::new(StartError::Folder { path: data.to_owned(), source }.into()),
        })?;
        machine.start_core(ServeOptions { node, bootstrap, members, example: Some(lantern()?), ..alone });
    }
    let client = machine.client(&CORE_PORTS).await?;
    let mut edges = Vec::new();
    for (at, port) in EDGE_PORTS.into_iter().enumerate() {
        edges.push(machine.start_edge(&edge_name(at), port, &CORE_PORTS).await?);
    }
    Story { client, edges, output }.tell().await
}

struct Story {
    client: Client,
    edges: Vec<Edge>,
    output: Output,
}

impl Story {
    async fn tell(&self) -> Result<(), Error> {
        let lantern = lantern()?;
        let known = self.client.collections().await?;
        let is_new = known.collections.iter().all(|collection| collection.name != lantern.collection);
        if is_new {
            self.load(&lantern).await?;
            self.sell_twice(&lantern).await?;
        } else {
            self.output.note("Continuing with the data of the last run.");
            self.sync_all().await?;
        }
        self.show(&lantern).await?;
        self.output.line(&what_next())?;
        Ok(())
    }

    async fn load(&self, lantern: &Address) -> Result<(), Error> {
        let name = standard::STOCK.name.parse().map_err(Problem::from)?;
        let deployed = self.client.deploy(&name, Bytes::from_static(standard::STOCK.component)).await?;
        self.output.note(&format!("Deployed the resolver {name}, digest {}.", short(&deployed.digest)));
        let policy = Policy::Plugin { name, pinned: None };
        // The conflict stays open, so that a person can settle it in the console.
        let spec =
            CollectionSpec { policy, template: None, text: Vec::new(), settle: false, inbox: None, local: false };
        self.client.put_collection(&lantern.collection, &spec).await?;
        for (key, document) in examples() {
            let at = Address { collection: lantern.collection.clone(), key: key.parse().map_err(Problem::from)? };
            self.client.put(&at, &document, &Conditions::default()).await?;
        }
        Ok(())
    }

    async fn sell_twice(&self, lantern: &Address) -> Result<(), Error> {
        self.wait_for(lantern).await?;
        self.output.line("Both edges have the data. Now they go offline, and each sells the last lantern:")?;
        for edge in &self.edges {
            edge.set_online(false);
        }
        for (at, edge) in self.edges.iter().enumerate() {
            let request = WriteRequest::new(Write::Patch(json!({ "remaining": 0, "sold_by": edge_name(at) })));
            edge.write(lantern.clone(), request).await?;
            let read = edge.get(lantern.clone()).await?;
            self.output.line(&line(&edge_name(at), &read.view))?;
        }
        self.output.line("They come back online and sync. One resolver decides, the same everywhere:")?;
        for edge in &self.edges {
            edge.set_online(true);
        }
        self.sync_all().await
    }

    /// Waits until every edge has a document.
    async fn wait_for(&self, at: &Address) -> Result<(), Error> {
        for edge in &self.edges {
            until(|| edge.get(at.clone())).await?;
        }
        Ok(())
    }

    /// Each edge pushes and pulls twice, so that the first edge also gets the changes that the last one pushed.
    async fn sync_all(&self) -> Result<(), Error> {
        for _ in 0..2 {
            for (at, edge) in self.edges.iter().enumerate() {
                edge.sync_now().await.map_err(|source| Error::Sync { edge: edge_name(at), source })?;
            }
        }
        Ok(())
    }

    /// Prints the document as each node and edge shows it.
    async fn show(&self, at: &Address) -> Result<(), Error> {
        for (node, port) in (1..).zip(CORE_PORTS) {
            let read = Client::new(&[url(port)], None)?.with_retries().get(at, Consistency::Linearizable).await?;
            self.output.line(&line(&format!("core {node}"), &read.view))?;
        }
        for (number, edge) in self.edges.iter().enumerate() {
            let read = edge.get(at.clone()).await?;
            self.output.line(&line(&edge_name(number), &read.view))?;
        }
        Ok(())
    }
}

fn lantern() -> Result<Address, Problem> {
    Ok(Address::new("items", "lantern")?)
}

fn examples() -> Vec<(&'static str, Map<String, Value>)> {
    let item = |name: &str, price: f64, remaining: u32| {
        let mut item = Map::new();
        item.insert("name".to_owned(), name.into());
        item.insert("price".to_owned(), price.into());
        item.insert("remaining".to_owned(), remaining.into());
        item
    };
    vec![
        ("lantern", item("Storm lantern", 39.5, 1)),
        ("rope", item("Mooring rope, 10 m", 24.0, 40)),
        ("tide-table", item("Tide table", 6.9, 120)),
    ]
}

fn what_next() -> String {
    let core = url(CORE_PORTS[0]);
    let mut text =
        format!("\nAll nodes and edges are running. The console explains conflicts and settles them:\n\n  {core}/\n");
    text.push_str("\nOr try in another terminal:\n\n");
    let edge = url(EDGE_PORTS[0]);
    let skerry = program();
    let commands = [
        ("list all items at the core", format!("{skerry} scan items")),
        (
            "change the stock of ropes at an edge",
            format!(r#"{skerry} put items rope '{{"remaining": 39}}' --patch --url {edge}"#),
        ),
        ("read the rope at the core", format!("curl {core}/v1/collections/items/documents/rope")),
        ("show how the edge syncs", format!("curl {edge}/v1/sync/status")),
        ("show the cluster", format!("{skerry} cluster status")),
    ];
    for (what, command) in commands {
        writeln!(text, "  # {what}\n  {command}").expect("memory takes every write");
    }
    text.push_str("\nCtrl-C stops them; the next start continues with the same data.");
    text
}

fn edge_name(at: usize) -> String {
    format!("shop-{}", at + 1)
}

/// Links a node's default store to one folder beside all nodes.
fn share_attachments(node: &Path) -> io::Result<()> {
    let (link, shared) = (node.join(NodeStores::FOLDER), Path::new("..").join(NodeStores::FOLDER));
    skerry_store::folder::create(&node.join(&shared))?;
    if link.exists() { Ok(()) } else { std::os::unix::fs::symlink(shared, link) }
}
