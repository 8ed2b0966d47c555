//! The jq filters of a simulation file. They have no clock, no input and no output, so a seed repeats its history.

use std::sync::LazyLock;

use jaq_core::compile::Undefined;
use jaq_core::data::JustLut;
use jaq_core::load::{self, Arena, File, Loader};
use jaq_core::{Compiler, Ctx, Native, Vars, native};
use jaq_json::Val;
use serde_json::Value;

use crate::limits::FILTER_RESULTS_MAX;

/// The functions that Skerry adds to jq. They read the variable [`HISTORY`].
const PRELUDE: &str = include_str!("prelude.jq");
/// `{names, edits, questions}`: the names of all edits in the file, those that a replica has received, and its open questions.
const HISTORY: &str = "history";

/// jq's library also refers to functions for dates, regular expressions and output, which are not built in here. It
/// compiles only if they exist.
static LEFT_OUT: LazyLock<Vec<(String, Undefined)>> = LazyLock::new(|| match compile(".", &[], &[]) {
    Err(Mistake::Undefined(names)) => names,
    Ok(_) | Err(Mistake::Syntax(_)) => Vec::new(),
});

pub(super) struct Filter(jaq_core::Filter<JustLut<Val>>);

enum Mistake {
    Syntax(String),
    Undefined(Vec<(String, Undefined)>),
}

impl Filter {
    /// `variables` are names without `$`. An error is a sentence for the author.
    pub(super) fn new(code: &str, variables: &[&str]) -> Result<Self, String> {
        compile(code, variables, &LEFT_OUT).map_err(|mistake| match mistake {
            Mistake::Syntax(reason) => format!("not a jq filter: {reason}"),
            Mistake::Undefined(names) => {
                let unknown = names.iter().map(|(name, kind)| format!("unknown {} `{name}`", kind.as_str()));
                unknown.collect::<Vec<_>>().join(", ")
            }
        })
    }

    /// All results of the filter. `variables` are in the order of their names in [`Self::new`].
    pub(super) fn run(&self, input: &Value, history: &Value, variables: &[&Value]) -> Result<Vec<Value>, String> {
        let variables = Vars::new([history].iter().chain(variables).map(|value| to_jq(value)));
        let context = Ctx::<JustLut<Val>>::new(&self.0.lut, variables);
        let mut results = Vec::new();
        for result in self.0.id.run((context, to_jq(input))) {
            let text = match result.map_err(|exception| exception.get_err()) {
                Ok(value) => value.to_string(),
                Err(Ok(error)) => return Err(error.to_string()),
                Err(Err(_)) => return Err("the filter halts".to_owned()),
            };
            results.push(serde_json::from_str(&text).map_err(|_| format!("{text} is no JSON value"))?);
            if results.len() > FILTER_RESULTS_MAX {
                return Err(format!("the filter has more than {FILTER_RESULTS_MAX} results"));
            }
        }
        Ok(results)
    }
}

fn compile(code: &str, variables: &[&str], left_out: &[(String, Undefined)]) -> Result<Filter, Mistake> {
    let variables: Vec<_> = [HISTORY].iter().chain(variables).map(|name| format!("${name}")).collect();
    let arena = Arena::default();
    let prelude = load::parse(PRELUDE, |parser| parser.defs()).expect("the tests use the prelude");
    let library = jaq_core::defs().chain(jaq_std::defs()).chain(jaq_json::defs()).chain(prelude);
    let modules = Loader::new(library.collect::<Vec<_>>()).load(&arena, File { code, path: () });
    let modules = modules.map_err(|errors| Mistake::Syntax(errors.iter().map(|(_, error)| syntax(error)).collect()))?;

    let mut functions: Vec<(&str, _, Native<JustLut<Val>>)> =
        jaq_core::funs().chain(jaq_std::base_funs()).chain(jaq_json::funs()).collect::<Vec<_>>();
    for (name, kind) in left_out {
        if let Undefined::Filter(arity) = kind {
            let refuse = Native::new(|_| {
                let reason = "a simulation has no regular expressions, dates, encodings, higher mathematics or output";
                native::bome(Err(jaq_core::Error::str(reason)))
            });
            functions.push((name, native::v(*arity), refuse));
        }
    }
    let compiler = Compiler::default().with_funs(functions).with_global_vars(variables.iter().map(String::as_str));
    compiler.compile(modules).map(Filter).map_err(|errors| {
        let names = errors.into_iter().flat_map(|(_, names)| names);
        Mistake::Undefined(names.map(|(name, kind)| (name.to_owned(), kind)).collect())
    })
}

fn syntax(error: &load::Error<&str>) -> String {
    let first = match error {
        load::Error::Io(_) => None,
        load::Error::Lex(errors) => errors.first().map(|(expected, found)| (expected.as_str(), *found)),
        load::Error::Parse(errors) => errors.first().map(|(expected, found)| (expected.as_str(), *found)),
    };
    match first {
        None => "modules cannot be imported".to_owned(),
        Some((expected, "")) => format!("expected {expected} at the end"),
        Some((expected, found)) => format!("expected {expected} at `{found}`"),
    }
}

fn to_jq(value: &Value) -> Val {
    jaq_json::read::parse_single(value.to_string().as_bytes()).expect("jq reads all JSON")
}
