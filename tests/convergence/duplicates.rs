//! Golden scripts for changes that reach a cluster twice (`host/shard/src/evaluate/reissue.rs`): real edges, evaluations and rows,
//! but no network. Berlin, Munich and Hamburg share one document, and a shop begins at Munich.
//!
//! | command | meaning |
//! |---|---|
//! | `share POLICY` | begins anew with an empty collection |
//! | `patch`, `operate`, `delete` `WHO [JSON]` | a write at the shop or in a city |
//! | `sync`, `move CITY` | the shop syncs, or moves without sending anything yet |
//! | `unsent` | prints whether the shop has changes to send |
//! | `link FROM TO` | one city merges the document of another |
//! | `copy FROM TO` | the same, in the first copy of a city that has returned |
//! | `relink CITY AT` | the second city removes the first one, and links it again |
//! | `renew CITY` | the city writes until the document begins an epoch |
//! | `save CITY`, `revert CITY` | the city returns to an older copy of its folder |
//!
//! `sync` and `link` print the document and the stranded ones of the receiving city.

use std::collections::BTreeMap;
use std::error::Error;

use goldenscript::{Command, Context, Runner};
use serde_json::{Value, json};
use skerry_host::shard::catalog::CatalogStep;
use skerry_model::document::View;
use skerry_model::engine::Write;
use skerry_model::request::Address;
use skerry_tests::core::Core;
use skerry_tests::edge::Edge;

use crate::world::bundled;

type Outcome<T> = Result<T, Box<dyn Error>>;

fn at() -> Address {
    Address::new("items", "rope").unwrap()
}

fn text(view: Option<View>) -> String {
    view.map_or_else(|| "deleted".to_owned(), |view| String::from_utf8_lossy(view.bytes()).into_owned())
}

struct Cities {
    cores: BTreeMap<String, Core>,
    saved: BTreeMap<String, Core>,
    shop: Edge,
    shop_at: String,
}

impl Cities {
    fn sharing(policy: &str) -> Outcome<Self> {
        let city = |(number, name)| Core::city(number, name, bundled());
        let names = ["berlin", "munich", "hamburg"];
        let [mut berlin, mut munich, mut hamburg] = [(1, names[0]), (2, names[1]), (3, names[2])].map(city);
        let (name, policy, text) = (at().collection, policy.parse()?, Vec::new());
        let (template, settle, inbox, local) = (None, false, None, false);
        berlin.step(&CatalogStep::CreateCollection { name, policy, template, text, settle, inbox, local });
        [&munich, &hamburg].into_iter().for_each(|other| berlin.follow(other));
        [&mut munich, &mut hamburg].into_iter().for_each(|other| other.follow(&berlin));
        let mut shop = Edge::new("shop", 1, munich.now_ms, bundled());
        shop.settle(&mut munich);
        let cores = names.map(String::from).into_iter().zip([berlin, munich, hamburg]).collect();
        Ok(Self { cores, saved: BTreeMap::new(), shop, shop_at: names[1].to_owned() })
    }

    fn core(&mut self, city: &str) -> Outcome<&mut Core> {
        Ok(self.cores.get_mut(city).ok_or_else(|| format!("{city} is no city"))?)
    }

    fn write(&mut self, who: &str, write: Write) -> Outcome<()> {
        Ok(if who == "shop" { self.shop.write(&at(), write) } else { self.core(who)?.write(&at(), write) }?)
    }

    fn renew(&mut self, city: &str) -> Outcome<()> {
        let core = self.core(city)?;
        let epoch = core.epoch(&at());
        for number in 0..1_000_u32 {
            if core.epoch(&at()) != epoch {
                return Ok(());
            }
            core.write(&at(), Write::Patch(json!({ "note": blake3::hash(&number.to_be_bytes()).to_string() })))?;
            core.write(&at(), Write::Patch(json!({ "note": null })))?;
        }
        Err("the document begins no epoch".into())
    }

    fn show(&mut self, city: &str) -> Outcome<String> {
        let core = self.core(city)?;
        let mut lines = vec![format!("{city}: {}", text(core.view(&at()).map(|(view, _)| view)))];
        for listed in core.listed() {
            let doubt = listed.reason.split(['(', ')']).nth(1).unwrap_or(&listed.reason).to_owned();
            lines.push(format!("  lists {} as {:?}: {doubt}", text(listed.content), listed.cause));
        }
        Ok(lines.join("\n"))
    }

    fn run(&mut self, name: &str, arguments: &[&str]) -> Outcome<String> {
        // Later writes win in each city and at the shop.
        self.cores.values_mut().for_each(|core| core.now_ms += 100);
        self.shop.pass(100);
        match (name, arguments) {
            ("patch", [who, json]) => self.write(who, Write::Patch(serde_json::from_str::<Value>(json)?))?,
            ("operate", [who, json]) => self.write(who, Write::Operation(serde_json::from_str(json)?))?,
            ("delete", [who]) => self.write(who, Write::Delete)?,
            ("renew", [city]) => self.renew(city)?,
            ("move", [city]) => {
                self.shop.move_to(self.cores.get(*city).ok_or("no such city")?);
                (*city).clone_into(&mut self.shop_at);
            }
            ("unsent", []) => return Ok(format!("the shop has unsent changes: {}", self.shop.has_unsent())),
            ("sync", []) => {
                self.shop.settle(self.cores.get_mut(&self.shop_at).expect("it has moved there"));
                let stranded = self.shop.stranded().into_iter().map(|reason| format!("\n  the shop strands: {reason}"));
                return Ok(self.show(&self.shop_at.clone())? + &stranded.collect::<String>());
            }
            ("link" | "copy", [from, to]) => {
                let source = self.core(from)?.copy();
                if name == "copy" {
                    self.core(to)?.begin_copy_of(&source);
                }
                let outcome = self.core(to)?.merge_from(&source, &at()).ok_or("the source lacks the document")?;
                return if outcome.is_merged() { self.show(to) } else { Ok(format!("{outcome:?}")) };
            }
            ("relink", [returning, city]) => {
                let returning = self.core(returning)?.copy();
                self.core(city)?.relink(&returning);
            }
            ("save", [city]) => {
                let copy = self.core(city)?.copy();
                self.saved.insert((*city).to_owned(), copy);
            }
            ("revert", [city]) => {
                let now_ms = self.core(city)?.now_ms;
                *self.core(city)? = self.saved.remove(*city).ok_or("it was not saved")?;
                self.core(city)?.now_ms = now_ms;
            }
            _ => return Err(format!("unknown command {name} {arguments:?}").into()),
        }
        Ok(String::new())
    }
}

struct Script(Option<Cities>);

impl Runner for Script {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Outcome<String> {
        let mut given = command.consume_args();
        let arguments: Vec<_> = std::iter::from_fn(|| given.next_pos()).collect();
        if let ("share", [policy]) = (command.name.as_str(), arguments.as_slice()) {
            self.0 = Some(Cities::sharing(policy)?);
            return Ok(String::new());
        }
        self.0.as_mut().ok_or("nothing is shared")?.run(&command.name, &arguments)
    }
}

#[test]
fn scripts() {
    for file in std::fs::read_dir("convergence/duplicates").unwrap() {
        goldenscript::run(&mut Script(None), file.unwrap().path()).unwrap();
    }
}
