//! Writes the types in the JSON of rustdoc as Rust. A type has only its name, so that it can move between modules, and a parameter
//! has only its type.

use serde_json::Value;

use super::{items, text, variant};

/// Holds the JSON of a crate.
#[derive(Clone, Copy)]
pub(super) struct Signatures<'a>(pub(super) &'a Value);

fn joined(list: &Value, separator: &str, write: impl Fn(&Value) -> String) -> String {
    items(list).map(write).collect::<Vec<_>>().join(separator)
}

/// Nothing if `content` is empty.
fn around(before: &str, content: &str, after: &str) -> String {
    if content.is_empty() { String::new() } else { format!("{before}{content}{after}") }
}

fn if_set(flag: &Value, word: &'static str) -> &'static str {
    if *flag == true { word } else { "" }
}

impl<'a> Signatures<'a> {
    /// The name of an item at its definition, whatever `written` calls it.
    pub(super) fn name(self, id: &Value, written: &'a Value) -> &'a str {
        let defined = items(&self.0["paths"][id.to_string()]["path"]).last();
        text(defined.unwrap_or(written)).rsplit("::").next().unwrap_or_default()
    }

    pub(super) fn declaration(self, kind: &str, name: &str, item: &Value) -> String {
        let (name, (parameters, conditions)) = (around(" ", name, ""), self.generics(&item["generics"]));
        let bounds = around(": ", &self.bounds(&item["bounds"]), "");
        match kind {
            "function" => {
                let qualifiers =
                    [if_set(&item["header"]["is_async"], "async "), if_set(&item["header"]["is_unsafe"], "unsafe ")];
                format!("{}fn{name}{parameters}{}{conditions}", qualifiers.concat(), self.function(&item["sig"]))
            }
            "constant" | "assoc_const" => format!("const{name}: {}", self.of_type(&item["type"])),
            "static" => format!("static: {}", self.of_type(&item["type"])),
            "type_alias" | "assoc_type" => {
                format!("type{name}{parameters}{bounds}{}", around(" = ", &self.of_type(&item["type"]), ""))
            }
            _ => format!("{kind}{parameters}{bounds}{conditions}"),
        }
    }

    /// The header of an `impl` block. It omits the type with the id `subject`, and the conditions of automatic traits, which
    /// name private fields. It also omits the conditions of a block without parameters, which always hold.
    pub(super) fn implementation(self, block: &Value, subject: &Value) -> String {
        let is_plain = block["is_synthetic"] == true || items(&block["generics"]["params"]).next().is_none();
        let (parameters, conditions) = if is_plain { Default::default() } else { self.generics(&block["generics"]) };
        let is_subject = block["for"]["resolved_path"]["id"] == *subject;
        let target = if is_subject { String::new() } else { format!(" for {}", self.of_type(&block["for"])) };
        format!("impl{parameters} {}{target}{conditions}", self.path(&block["trait"]))
    }

    /// Empty for `null`.
    pub(super) fn of_type(self, value: &Value) -> String {
        let (kind, it) = variant(value);
        match kind {
            "" => String::new(),
            "resolved_path" => self.path(it),
            "generic" | "primitive" => text(it).to_owned(),
            "tuple" => format!("({})", self.types(it)),
            "slice" => format!("[{}]", self.of_type(it)),
            "array" => format!("[{}; {}]", self.of_type(&it["type"]), text(&it["len"])),
            "impl_trait" => format!("impl {}", self.bounds(it)),
            "function_pointer" => format!("fn{}", self.function(&it["sig"])),
            "dyn_trait" => {
                let traits = joined(&it["traits"], " + ", |one| self.path(&one["trait"]));
                format!("dyn {traits}{}", around(" + ", text(&it["lifetime"]), ""))
            }
            "borrowed_ref" => {
                let (lifetime, mutable) = (around("", text(&it["lifetime"]), " "), if_set(&it["is_mutable"], "mut "));
                format!("&{lifetime}{mutable}{}", self.of_type(&it["type"]))
            }
            "qualified_path" => format!("{}::{}", self.of_type(&it["self_type"]), text(&it["name"])),
            // The ids in this JSON change with each edit, so the check fails until the kind has a case here.
            _ => value.to_string(),
        }
    }

    fn types(self, list: &Value) -> String {
        joined(list, ", ", |one| self.of_type(one))
    }

    fn function(self, signature: &Value) -> String {
        let inputs = joined(&signature["inputs"], ", ", |input| self.of_type(&input[1]));
        format!("({inputs}){}", around(" -> ", &self.of_type(&signature["output"]), ""))
    }

    fn path(self, path: &Value) -> String {
        let arguments = match variant(&path["args"]) {
            ("parenthesized", it) => {
                format!("({}){}", self.types(&it["inputs"]), around(" -> ", &self.of_type(&it["output"]), ""))
            }
            (_, it) => {
                let constraints = items(&it["constraints"]).map(|one| match variant(&one["binding"]) {
                    ("equality", term) => format!("{} = {}", text(&one["name"]), self.argument(term)),
                    (_, bounds) => format!("{}: {}", text(&one["name"]), self.bounds(bounds)),
                });
                let all: Vec<_> = items(&it["args"]).map(|one| self.argument(one)).chain(constraints).collect();
                around("<", &all.join(", "), ">")
            }
        };
        format!("{}{arguments}", Signatures(self.0).name(&path["id"], &path["path"]))
    }

    fn argument(self, argument: &Value) -> String {
        match variant(argument) {
            ("type", it) => self.of_type(it),
            ("lifetime", it) => text(it).to_owned(),
            (_, constant) => text(&constant["expr"]).to_owned(),
        }
    }

    fn bounds(self, list: &Value) -> String {
        joined(list, " + ", |bound| match variant(bound) {
            ("trait_bound", it) => {
                format!("{}{}", if it["modifier"] == "maybe" { "?" } else { "" }, self.path(&it["trait"]))
            }
            ("use", captured) => format!("use<{}>", joined(captured, ", ", |one| text(variant(one).1).to_owned())),
            (_, lifetime) => text(lifetime).to_owned(),
        })
    }

    /// The parameters, and the `where` clause.
    fn generics(self, generics: &Value) -> (String, String) {
        let written = items(&generics["params"]).filter(|parameter| parameter["kind"]["type"]["is_synthetic"] != true);
        let parameters = written.map(|parameter| {
            let (_, it) = variant(&parameter["kind"]);
            format!(
                "{}{}",
                text(&parameter["name"]),
                around(": ", &(self.bounds(&it["bounds"]) + &self.of_type(&it["type"])), "")
            )
        });
        let conditions = joined(&generics["where_predicates"], ", ", |predicate| match variant(predicate) {
            ("bound_predicate", it) => format!("{}: {}", self.of_type(&it["type"]), self.bounds(&it["bounds"])),
            (_, it) => {
                format!("{}: {}", text(&it["lifetime"]), joined(&it["outlives"], " + ", |one| text(one).to_owned()))
            }
        });
        (around("<", &parameters.collect::<Vec<_>>().join(", "), ">"), around(" where ", &conditions, ""))
    }
}
