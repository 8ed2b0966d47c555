//! `skerry-ffi-baseline CORE_URL FOLDER`: the work of `tests/bench` in the packages for Python and Kotlin, done in Rust.

use std::error::Error;
use std::hint::black_box;
use std::time::Instant;

use serde_json::{Map, json};
use skerry_edge::blocking::Edge;
use skerry_edge::{Address, CoreTrust, EdgeOptions, Write};

const PUTS: usize = 2_000;
const GETS: usize = 50_000;

type Done<T> = Result<T, Box<dyn Error>>;

#[expect(clippy::print_stdout, reason = "the result")]
fn main() -> Done<()> {
    let arguments: Vec<_> = std::env::args().collect();
    let [_, core, data] = &arguments[..] else { return Err("name the URL of a core, and a folder".into()) };
    let edge = Edge::open(EdgeOptions {
        replica: format!("baseline-{}", std::process::id()).parse()?,
        cores: vec![core.clone()],
        data: data.into(),
        subscription: None,
        trust: CoreTrust::default(),
    })?;
    edge.sync_now()?;
    edge.inner().set_online(false);
    let (at, text) = (|number| Address::new("load", &format!("k{}", number % PUTS)), "x".repeat(180));
    let put = median_micros(PUTS, |number| {
        let document = Map::from_iter([("n".to_owned(), json!(number)), ("v".to_owned(), json!(text))]);
        Ok(edge.write(at(number)?, Write::Put(document))?)
    })?;
    let get = median_micros(GETS, |number| Ok(edge.get(at(number)?)?.view.object()?))?;
    println!("{}", json!({ "put": put, "get": get }));
    Ok(edge.close()?)
}

fn median_micros<T>(count: usize, work: impl Fn(usize) -> Done<T>) -> Done<f64> {
    let mut times = Vec::with_capacity(count);
    for number in 0..count {
        let began = Instant::now();
        black_box(work(number)?);
        times.push(began.elapsed());
    }
    times.sort();
    Ok(times[count / 2].as_secs_f64() * 1e6)
}
