//! Finds the public paths in the JSON of rustdoc, and the facts about their items. The JSON has private items, but no hidden ones.
//! Its format is unstable, so it is read without types: a later rustdoc then works as long as it only adds fields.

use std::collections::BTreeMap;

use serde_json::Value;

use super::signature::Signatures;
use super::{EXHAUSTIVE, Interface, SAME_AS, items, text, variant};

/// Traits that the compiler implements, and that no stable program can name or needs.
const IGNORED_TRAITS: [&str; 6] =
    ["Freeze", "RefUnwindSafe", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin", "UnwindSafe"];

#[derive(Clone, Copy)]
struct Item<'a> {
    krate: &'a Value,
    json: &'a Value,
}

pub(super) fn of_crates(crates: &[Value]) -> Interface {
    let mut walk = Walk { definitions: BTreeMap::new(), paths: BTreeMap::new(), interface: Interface::default() };
    for krate in crates {
        for (id, summary) in
            krate["paths"].as_object().into_iter().flatten().filter(|(_, summary)| summary["crate_id"] == 0)
        {
            walk.definitions.extend(krate["index"].get(id).map(|json| (definition(summary), Item { krate, json })));
        }
    }
    for krate in crates {
        let root = Item { krate, json: &krate["index"][krate["root"].to_string()] };
        walk.visit(root.name().to_owned(), root);
    }
    let Walk { paths, mut interface, .. } = walk;
    for ((krate, _), (item, paths)) in paths {
        let is_foreign = |path: &str| path.split("::").next() != Some(krate);
        let main = paths.iter().min_by_key(|path| (is_foreign(path), path.len(), *path)).expect("the item was visited");
        item.facts().into_iter().for_each(|fact| interface.add(main, fact));
        paths.iter().filter(|path| *path != main).for_each(|path| interface.add(path, format!("{SAME_AS}{main}")));
    }
    interface
}

/// Identifies an item across crates.
fn definition(summary: &Value) -> String {
    format!("{} {}", summary["kind"], summary["path"])
}

struct Walk<'a> {
    definitions: BTreeMap<String, Item<'a>>,
    /// By the name of the crate and the id of the item.
    paths: BTreeMap<(&'a str, String), (Item<'a>, Vec<String>)>,
    interface: Interface,
}

impl<'a> Walk<'a> {
    fn visit(&mut self, path: String, item: Item<'a>) {
        let krate = text(&item.krate["index"][item.krate["root"].to_string()]["name"]);
        let (_, paths) = self.paths.entry((krate, item.json["id"].to_string())).or_insert((item, Vec::new()));
        // A module can export one of its ancestors.
        let is_cycle = paths.iter().any(|known| path.starts_with(&format!("{known}::")));
        paths.push(path.clone());
        if !is_cycle {
            self.visit_members(&path, item);
        }
    }

    fn visit_members(&mut self, path: &str, module: Item<'a>) {
        for member in module.listed(&module.json["inner"]["module"]["items"]).filter(Item::is_public) {
            let ("use", import) = variant(&member.json["inner"]) else {
                self.visit(format!("{path}::{}", member.name()), member);
                continue;
            };
            let (id, name) = (&import["id"], format!("{path}::{}", text(&import["name"])));
            let summary = &module.krate["paths"][id.to_string()];
            let own = module.find(id).filter(|item| item.json["crate_id"] == 0);
            match own.or_else(|| self.definitions.get(&definition(summary)).copied()) {
                Some(target) if import["is_glob"] == true => self.visit_members(path, target),
                Some(target) => self.visit(name, target),
                None => self
                    .interface
                    .add(&name, format!("use of {}", Signatures(module.krate).name(id, &import["source"]))),
            }
        }
    }
}

impl<'a> Item<'a> {
    fn name(&self) -> &'a str {
        text(&self.json["name"])
    }

    fn is_public(&self) -> bool {
        self.json["visibility"] == "public"
    }

    fn is_non_exhaustive(&self) -> bool {
        items(&self.json["attrs"]).any(|attribute| attribute == "non_exhaustive")
    }

    fn find(&self, id: &Value) -> Option<Self> {
        Some(Self { krate: self.krate, json: self.krate["index"].get(id.to_string())? })
    }

    fn listed(self, ids: &'a Value) -> impl Iterator<Item = Self> {
        items(ids).filter_map(move |id| self.find(id))
    }

    fn facts(self) -> Vec<String> {
        let (signatures, (kind, inner)) = (Signatures(self.krate), variant(&self.json["inner"]));
        let mut facts = self.declaration("");
        match kind {
            "struct" => facts.extend(self.fields("")),
            "enum" => {
                let mut names = Vec::new();
                for one in self.listed(&inner["variants"]) {
                    names.push(one.name());
                    facts.push(format!("variant {}", one.name()));
                    facts.extend(one.fields(&format!("variant {} ", one.name())));
                }
                if !self.is_non_exhaustive() && inner["has_stripped_variants"] == false {
                    names.sort_unstable();
                    facts.push(format!("{EXHAUSTIVE}{}", names.join(" | ")));
                }
            }
            "trait" => {
                let members = || self.listed(&inner["items"]);
                let mut required: Vec<_> = members().filter(Item::is_required).map(|member| member.name()).collect();
                required.sort_unstable();
                facts.push(format!("requires [{}]", required.join(", ")));
                facts.extend((inner["is_dyn_compatible"] == true).then(|| "dyn compatible".to_owned()));
                facts.extend(members().flat_map(|member| member.declaration(member.name())));
            }
            _ => {}
        }
        for block in self.listed(&inner["impls"]).chain(self.listed(&inner["implementations"])) {
            let block = &block.json["inner"]["impl"];
            let implemented = &block["trait"];
            let members = self.listed(&block["items"]);
            if implemented.is_null() {
                facts.extend(members.filter(Item::is_public).flat_map(|member| member.declaration(member.name())));
            } else if block["blanket_impl"].is_null()
                && block["is_negative"] == false
                && !IGNORED_TRAITS.contains(&signatures.name(&implemented["id"], &implemented["path"]))
                && !self.names_private_item(&[implemented, &block["for"]])
            {
                let header = signatures.implementation(block, &self.json["id"]);
                let types = members.filter(|member| member.json["inner"]["assoc_type"].is_object());
                facts.extend(
                    types.flat_map(|member| member.declaration(member.name())).map(|it| format!("{header} {it}")),
                );
                facts.push(header);
            }
        }
        facts
    }

    /// As `impl From<Private> for Public` does. No other crate can use that.
    fn names_private_item(&self, parts: &[&Value]) -> bool {
        parts.iter().any(|part| match part {
            Value::Object(fields) => {
                let named = fields.get("id").and_then(|id| self.find(id));
                named.is_some_and(|item| !item.is_public()) || self.names_private_item(&Vec::from_iter(fields.values()))
            }
            _ => self.names_private_item(&Vec::from_iter(items(part))),
        })
    }

    /// Whether each implementation of a trait must have this member.
    fn is_required(&self) -> bool {
        match variant(&self.json["inner"]) {
            ("function", function) => function["has_body"] == false,
            ("assoc_const", constant) => constant["value"].is_null(),
            (_, other) => other["type"].is_null(),
        }
    }

    /// `const` is a fact of its own, because a function may gain it.
    fn declaration(&self, name: &str) -> Vec<String> {
        let (kind, inner) = variant(&self.json["inner"]);
        let mut facts = vec![Signatures(self.krate).declaration(kind, name, inner)];
        facts.extend((inner["header"]["is_const"] == true).then(|| format!("const fn {name}").trim_end().to_owned()));
        facts
    }

    /// The public fields of a struct or variant, and whether a program can write all of its fields.
    fn fields(&self, prefix: &str) -> Vec<String> {
        let (kind, inner) = variant(&self.json["inner"]);
        let (shape, content) = variant(&inner["kind"]);
        let ids = if shape == "tuple" { content } else { &content["fields"] };
        let fields: Vec<_> = self.listed(ids).filter(|field| kind == "variant" || field.is_public()).collect();
        let typed = |field: &Self| Signatures(self.krate).of_type(&field.json["inner"]["struct_field"]);
        let mut facts: Vec<_> = fields.iter().map(|it| format!("{prefix}field {}: {}", it.name(), typed(it))).collect();
        if !self.is_non_exhaustive() && fields.len() == items(ids).count() && content["has_stripped_fields"] != true {
            let mut names: Vec<_> = fields.iter().map(Self::name).collect();
            names.sort_unstable();
            facts.push(match shape {
                _ if content.is_null() => format!("{prefix}{EXHAUSTIVE}unit"),
                "tuple" => format!("{prefix}{EXHAUSTIVE}({})", names.join(", ")),
                _ => format!("{prefix}{EXHAUSTIVE}{{{}}}", names.join(", ")),
            });
        }
        facts
    }
}
