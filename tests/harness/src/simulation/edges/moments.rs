//! After each commit of an edge that calls its documents complete, they must have whole transactions.

use skerry_edge::{Find, Query};
use skerry_model::document::View;

use super::super::World;
use super::super::transactions::{items, lists};
use super::machine::EdgeMachine;
use super::{ORDER_DOCUMENTS, name};
use crate::checkers::Shown;
use crate::checkers::orders::whole_orders;

impl World {
    pub(in crate::simulation) fn check_edge_moments(&self) -> Result<(), String> {
        for machine in &self.edges.machines {
            let Some((orders, lists)) = whole_documents(machine) else { continue };
            let (replica, tills) = (&machine.replica, &self.edges.tills);
            let checked = match &self.city {
                Some(city) => {
                    city.customers.ledger.lock().read(&format!("{replica} at {:?}", self.now()), &orders);
                    Ok(())
                }
                None => whole_orders(&orders, |order| tills.may_be_torn(order)).map(drop),
            };
            // An edge that moves has the lists of another cluster.
            let has_whole_lists = self.city.is_none() && self.versions.is_some();
            let lists = Vec::from_iter(lists.iter().map(|view| items(view.as_ref())));
            checked
                .and_then(|()| if has_whole_lists { self.list_clients.history.check_cut(&lists) } else { Ok(()) })
                .map_err(|wrong| format!("{replica} shows no single moment: {wrong}"))?;
        }
        Ok(())
    }
}

/// The documents of the orders, and the lists. `None` if the edge has committed nothing new, or says that they are not complete.
fn whole_documents(machine: &EdgeMachine) -> Option<(Shown, Vec<Option<View>>)> {
    let reader = machine.take_new_commits().then(|| machine.edge())??.reader();
    let first = ORDER_DOCUMENTS.first().expect("orders have documents");
    let query =
        Query::new(&first.collection, &Find::default().prefix(first.key.as_str()).count()).expect("it is valid");
    reader.query(&query).ok()?.into_count().ok().filter(|count| count.complete)?;
    let view = |at| reader.get(&at).ok().map(|read| read.view);
    let orders = ORDER_DOCUMENTS.iter().map(|at| (name(at), view(at.clone()).map(|view| (view.bytes().clone(), 0))));
    Some((orders.collect(), lists().map(view).collect()))
}
