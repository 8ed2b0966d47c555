//! Random queries over awkward documents give the answers of a real MongoDB, with and without indexes.
//!
//! The queries avoid the differences that docs/develop/queries.md lists: paths have no digits, objects have their fields in one
//! order, ranges have scalar operands, and only the fields `s` and `t`, which hold no arrays or objects, are sorted by.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use skerry_model::document::View;
use skerry_model::index::IndexDefinition;
use skerry_query::testing::MemoryCollection;
use skerry_query::{Find, FoundPage, Index};
use skerry_tests::mongodb::{self, MongoDb};
use skerry_tests::processes::{Binaries, Cluster, Edge, http, until};

const QUERIES: usize = 10_000;
/// Each query runs in the query crate, and one in so many also at a core node and at an edge.
const SERVED_EVERY: usize = 25;
const DOCUMENTS: usize = 150;
const INDEXES: [&[&str]; 6] = [&["a[]"], &["a.x[]", "s"], &["a.x.y"], &["b", "-s"], &["s", "-t"], &["-t"]];

struct Generator(StdRng);

impl Generator {
    fn below(&mut self, bound: usize) -> usize {
        self.0.random_range(0..bound)
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    fn list(&mut self, least: usize, item: impl Fn(&mut Self) -> Value) -> Value {
        (0..least + self.below(3)).map(|_| item(self)).collect()
    }

    fn scalar(&mut self) -> Value {
        match self.below(8) {
            0 => json!(self.pick(&[true, false])),
            1 => json!(self.pick(&[-0.0, 1.0, 2.5, -1e300, 5e-324])),
            2..=4 => json!(self.pick(&[-1, 0, 1, 9, (1_i64 << 53) - 1])),
            _ => json!(self.pick(&["", "a", "a\0", "ab", "B", "é", "\"\\", "b\na", "\u{ffff}", "😀"])),
        }
    }

    fn value(&mut self, depth: usize) -> Value {
        match self.below(if depth == 0 { 7 } else { 19 }) {
            0 => Value::Null,
            1..=6 => self.scalar(),
            7..=12 => self.list(0, |random| random.value(depth - 1)),
            _ => self.object(&[("x", depth - 1), ("y", depth - 1)]),
        }
    }

    fn object(&mut self, depths: &[(&str, usize)]) -> Value {
        let present: Vec<_> = depths.iter().filter(|_| self.below(5) > 0).collect();
        present.into_iter().map(|(name, depth)| (*name, self.value(*depth))).collect()
    }

    fn operand(&mut self) -> Value {
        let depth = self.pick(&[0, 0, 1]);
        self.value(depth)
    }

    fn operators(&mut self, depth: usize) -> Value {
        match self.below(if depth == 0 { 10 } else { 13 }) {
            0 | 1 => json!({ self.pick(&["$eq", "$ne"]): self.operand() }),
            2 | 3 => json!({ self.pick(&["$gt", "$gte", "$lt", "$lte"]): self.scalar() }),
            4 => json!({ "$gte": self.scalar(), "$lt": self.scalar() }),
            5 | 6 => json!({ self.pick(&["$in", "$nin", "$all"]): self.list(0, Self::operand) }),
            7 => json!({ "$exists": self.pick(&[true, false]) }),
            8 => json!({ "$size": self.below(3) }),
            9 => {
                json!({ "$regex": self.pick(&["^a", "^ab?", "b$", "^.$", "^a|é", "b.a"]), "$options": self.pick(&["", "", "i", "ms"]) })
            }
            10 => json!({ "$not": self.operators(depth - 1) }),
            11 => json!({ "$elemMatch": self.operators(depth - 1) }),
            _ => json!({ "$elemMatch": self.filter(&["x", "y", "x.y"], depth - 1) }),
        }
    }

    fn filter(&mut self, paths: &[&str], depth: usize) -> Value {
        match self.below(if depth == 0 { 5 } else { 7 }) {
            0 => json!({ self.pick(paths): self.operand() }),
            1..=3 => json!({ self.pick(paths): self.operators(depth) }),
            4 => json!({ self.pick(paths): self.operators(depth), self.pick(paths): self.operators(depth) }),
            _ => json!({ self.pick(&["$and", "$or", "$nor"]): self.list(1, |random| random.filter(paths, depth - 1)) }),
        }
    }

    /// The same query for Skerry and for MongoDB.
    fn query(&mut self) -> (Find, Value) {
        let filter = self.filter(&["a", "a", "a.x", "a.x.y", "b", "s", "t"], 2);
        let sort = self
            .pick::<&[&str]>(&[&[], &[], &["s"], &["-s"], &["t"], &["s", "-t"], &["-s", "t"], &["t", "s"]])
            .to_vec();
        let field = self.pick(&["none", "none", "none", "b", "a.x", "a.x.y"]);
        let key = if sort.last().is_some_and(|last| last.starts_with('-')) { "-_id" } else { "_id" };
        let order = mongodb::order(sort.iter().copied().chain([key]));
        let theirs = json!({ "filter": filter, "sort": order, "projection": { field: 1 }, "batchSize": DOCUMENTS + 1 });
        (Find::matching(filter).sort(sort).fields([field]).limit(self.pick(&[40, 1_000])), theirs)
    }
}

fn view(document: &Value) -> View {
    View::of(document.as_object().unwrap()).unwrap()
}

fn ask(url: &str, method: &str, path: &str, body: Option<&Value>) -> Value {
    let (status, answer) = http(&format!("{url}/v1/collections/orders{path}"), method, body).unwrap();
    assert!(status < 300, "{answer}");
    answer
}

fn served_pages(url: &str, find: &Find) -> Vec<FoundPage> {
    let page =
        |find: &Find| serde_json::from_value::<FoundPage>(ask(url, "POST", "/query", Some(&json!(find)))).unwrap();
    std::iter::successors(Some(page(find)), |last| Some(page(&find.clone().after(last.cursor.clone()?)))).collect()
}

#[test]
#[ignore = "needs mongod, on the PATH or as SKERRY_MONGOD"]
fn random_queries_agree_with_mongodb() {
    let seed = std::env::var("SKERRY_SEED").map_or(1, |seed| seed.parse().unwrap());
    let (mut random, mongo) = (Generator(StdRng::seed_from_u64(seed)), MongoDb::start());
    let (skerry, edge) = (env!("CARGO_BIN_EXE_skerry-under-test"), env!("CARGO_BIN_EXE_skerry-edge-under-test"));
    let cluster = Cluster::start(Binaries { skerry, edge }, 1, 3);
    let core = cluster.url(0);
    ask(&core, "PUT", "", Some(&json!({ "policy": "strict" })));
    let indexes = INDEXES.iter().enumerate().map(|(name, fields)| {
        ask(&core, "PUT", &format!("/indexes/{name}"), Some(&json!({ "fields": fields })));
        let fields = fields.iter().map(ToString::to_string).collect();
        Index::new(&IndexDefinition { name: name.to_string().parse().unwrap(), fields }).unwrap()
    });
    let (mut plain, mut indexed) = (MemoryCollection::new(Vec::new(), 1), MemoryCollection::new(indexes.collect(), 3));
    let mut documents = json!({});
    for key in (0..DOCUMENTS).map(|number| number.to_string()) {
        let mut document = random.object(&[("a", 3), ("b", 1), ("s", 0), ("t", 0)]);
        plain.set(&key.parse().unwrap(), Some(&view(&document)));
        indexed.set(&key.parse().unwrap(), Some(&view(&document)));
        ask(&core, "PUT", &format!("/documents/{key}"), Some(&document));
        document["_id"] = json!(key);
        mongo.run("insert", &json!({ "documents": [document] }));
        documents[key] = document;
    }
    let edge = Edge::start(&cluster, "shop");
    edge.synced();
    for url in [&core, &edge.url()] {
        until("the indexes", || {
            (ask(url, "GET", "/indexes", None).to_string().matches("ready").count() == INDEXES.len()).then_some(())
        });
    }

    let (mut selective, mut differences) = (0, 0);
    for number in 0..QUERIES {
        let (find, theirs) = random.query();
        let expected: Vec<_> = mongo.find(&theirs).into_iter().map(|(key, document)| (key, view(&document))).collect();
        selective += usize::from((1..DOCUMENTS).contains(&expected.len()));
        let mut answers = vec![("scan", plain.pages(&find).unwrap()), ("index", indexed.pages(&find).unwrap())];
        if number.is_multiple_of(SERVED_EVERY) {
            answers.extend([("core", served_pages(&core, &find)), ("edge", served_pages(&edge.url(), &find))]);
        }
        for (place, pages) in answers {
            let found = pages.into_iter().flat_map(|page| page.documents);
            let found: Vec<_> = found.map(|found| (String::from(found.key), found.view)).collect();
            if found != expected {
                let odd = found.iter().chain(&expected).find(|one| found.contains(one) != expected.contains(one));
                let odd = odd.map_or(&Value::Null, |(key, _)| &documents[key]);
                println!("{place}: {} finds {}, MongoDB {}; see {odd}", json!(find), found.len(), expected.len());
                differences += 1;
            }
        }
    }
    println!("{selective} of {QUERIES} filters match some documents but not all");
    assert_eq!(differences, 0, "SKERRY_SEED={seed}");
    assert!(selective > QUERIES / 2);
}
