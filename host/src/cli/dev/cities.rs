//! `skerry dev --clusters`: linked clusters with a shop each. One is cut off, all sell, and then all have the same count.

use futures::TryFutureExt as _;
use serde_json::{Value, json};
use skerry_api::bodies::{CollectionSpec, NewLink};
use skerry_api::client::{Client, ReplicaCommand};
use skerry_edge::Edge;
use skerry_model::Origin;
use skerry_model::engine::Write;
use skerry_model::policy::Policy;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, Consistency, WriteRequest};

use super::machine::{Error, Machine, node_at, program, until, url};
use crate::server::ServeOptions;

pub(super) const NAMES: [&str; 5] = ["berlin", "munich", "hamburg", "cologne", "leipzig"];
const FIRST_CORE_PORT: u16 = 7401;
const FIRST_EDGE_PORT: u16 = 7501;

struct City {
    name: Origin,
    client: Client,
    shop: Edge,
}

/// Starts and links from 2 to 5 clusters, and runs the example.
pub(super) async fn play(machine: &mut Machine, count: u16) -> Result<(), Error> {
    let (sold, output) = (Address::new("sales", "lanterns").map_err(Problem::from)?, machine.options.output);
    output.note(&format!("Starting {count} clusters of one node, each with a shop …"));
    let cities = start(machine, count, &sold).await?;
    let (alone, others) = cities.split_last().expect("there are at least two");
    let steer = async |command| {
        for other in others {
            until(|| alone.client.steer_replica(&other.name, command)).await?;
        }
        Ok::<_, Error>(())
    };
    steer(ReplicaCommand::Resume).await?;
    // After an interrupted run, some sales may still be on their way.
    let before = until(|| common_count(&cities, &sold)).await?;
    output.line(&format!("The clusters are linked, and have counted {before} sold lanterns."))?;
    steer(ReplicaCommand::Pause).await?;
    output.line(&format!("Now {} is cut off, and every shop sells:", alone.name))?;
    let sales: Vec<i64> = (0..count).map(|at| 10_i64.pow(at.into())).collect();
    for (city, lanterns) in cities.iter().zip(&sales) {
        let sale = WriteRequest::new(Write::Operation(json!({ "inc": lanterns })));
        until(|| city.shop.sync_now()).await?;
        city.shop.write(sold.clone(), sale).await?;
        output.line(&format!("  {:<8} sells {lanterns}", city.name.as_str()))?;
    }
    let show = async |city: &City, expected: i64| {
        until(|| city.has_counted(&sold, before + expected)).await?;
        Ok::<_, Error>(output.line(&format!("  {:<8} counts {}", city.name.as_str(), before + expected))?)
    };
    output.line("Each side counts what it has heard of:")?;
    let (all, of_alone) = (sales.iter().sum::<i64>(), sales[others.len()]);
    for city in &cities {
        show(city, if city.name == alone.name { of_alone } else { all - of_alone }).await?;
    }
    steer(ReplicaCommand::Resume).await?;
    output.line("The link heals. No sale is lost, and none is counted twice:")?;
    for city in &cities {
        show(city, all).await?;
    }
    let (core, skerry) = (url(FIRST_CORE_PORT), program());
    Ok(output.line(&format!(
        "\nAll are running, and {core}/ shows the links. Or try in another terminal:\n\n  {skerry} replica list\n\n\
         Ctrl-C stops them; the next start continues with the same data."
    ))?)
}

async fn start(machine: &mut Machine, count: u16, sold: &Address) -> Result<Vec<City>, Error> {
    let ports = |first| (first..first + count).collect::<Vec<_>>();
    let (cores, edges) = (ports(FIRST_CORE_PORT), ports(FIRST_EDGE_PORT));
    machine.check(&cores, &edges).await?;
    for (name, port) in NAMES.iter().zip(&cores) {
        machine.start_core(ServeOptions { bootstrap: true, ..node_at(machine.options.data.join(name), *port) });
    }
    let mut cities = Vec::new();
    for ((name, port), edge_port) in NAMES.iter().zip(cores).zip(edges) {
        let (client, name) = (machine.client(&[port]).await?, Origin::new(*name).map_err(Problem::from)?);
        client.name_cluster(name.clone()).await?;
        if port == FIRST_CORE_PORT {
            let (policy, text) = (Policy::Counter, Vec::new());
            let spec = CollectionSpec { policy, template: None, text, settle: false, inbox: None, local: false };
            client.put_collection(&sold.collection, &spec).await?;
        } else if client.collection(&sold.collection).await.is_err() {
            client
                .link(&NewLink { urls: vec![url(FIRST_CORE_PORT)], token: None, authority: None, again: false })
                .await?;
            until(|| client.collection(&sold.collection)).await?;
        }
        let shop = machine.start_edge(&format!("{name}-shop"), edge_port, &[port]).await?;
        cities.push(City { name, client, shop });
    }
    Ok(cities)
}

/// The count, if all clusters have the same one.
async fn common_count(cities: &[City], sold: &Address) -> Result<i64, String> {
    for city in cities {
        city.shop.sync_now().await.map_err(|error| error.to_string())?;
    }
    let count = cities[0].count(sold).await?;
    futures::future::try_join_all(cities.iter().map(|city| city.has_counted(sold, count))).map_ok(|_| count).await
}

impl City {
    async fn count(&self, sold: &Address) -> Result<i64, String> {
        match self.client.get(sold, Consistency::Linearizable).await {
            Ok(read) => {
                Ok(read.view.object().ok().and_then(|view| view.get("value").and_then(Value::as_i64)).unwrap_or(0))
            }
            Err(error) if error.problem().is_some_and(|problem| problem.kind == ProblemKind::DocumentNotFound) => Ok(0),
            Err(error) => Err(error.to_string()),
        }
    }

    async fn has_counted(&self, sold: &Address, expected: i64) -> Result<(), String> {
        let count = self.count(sold).await?;
        (count == expected).then_some(()).ok_or_else(|| format!("{} counts {count}, not {expected}", self.name))
    }
}
