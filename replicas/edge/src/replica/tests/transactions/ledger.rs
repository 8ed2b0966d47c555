//! Three tills sell under random faults. After each step, the counters of the core must match the orders that it has. At the
//! end it must have each order once.

use std::sync::Arc;

use skerry_channel::push::verdicts::CHECK_BEFORE_RETRY;
use skerry_model::testing::CountingRandom;

use super::*;
use crate::replica::tests::random::Walk;

struct Shop {
    seed: u64,
    walk: Walk,
    core: Core,
    backup: Core,
    tills: Vec<Machine>,
    /// Each order with its articles.
    ledger: Vec<(String, Vec<&'static str>)>,
    /// The orders in the folder of each till.
    receipts: Vec<(usize, String, Receipt)>,
}

impl Shop {
    fn step(&mut self, number: u8) {
        let Self { seed, walk, core, backup, tills, ledger, receipts } = self;
        let chosen = walk.below(tills.len());
        let (till, bytes) = (&mut tills[chosen], [1, 2_000, PUSH_BYTES_TARGET][walk.below(3)]);
        connect(till, core).unwrap();
        till.replica().commit().unwrap();
        let action = walk.below(20);
        println!("step {number}: action {action} at till {chosen}, {:?}", till.replica().counts());
        match action {
            0..=3 => till.push_joint(core, bytes),
            4 | 5 => {
                till.push_joint(core, bytes);
                till.crash();
            }
            6 | 7 => drop(till.push(core)),
            8 | 9 => drop(till.pull(core)),
            10 => *backup = core.restored(0, false),
            11 if *seed % 3 == 1 => *core = backup.restored(number + 3, walk.below(2) == 0),
            11 if *seed % 3 == 2 => {
                let mut copy = Machine::new(till.name);
                (copy.disk, copy.random) = (till.disk.copy(), Arc::new(CountingRandom::new(u64::from(number) << 50)));
                copy.start();
                if walk.below(2) == 0 {
                    copy.enrol_as(format!("copy-{number}").leak());
                }
                let held: Vec<_> = receipts.iter().filter(|(holder, ..)| *holder == chosen).cloned().collect();
                receipts.extend(held.into_iter().map(|(_, name, receipt)| (tills.len(), name, receipt)));
                tills.push(copy);
            }
            _ => {
                let name = format!("{}-{number}", if walk.below(5) == 0 { "bad" } else { "good" });
                let articles: Vec<_> = STOCK.into_iter().filter(|_| walk.below(3) == 0).collect();
                let sale = |key| (at(key), Action::Write(Write::Operation(json!({"inc": 1})).into()));
                let receipt = till.transact(articles.iter().copied().chain([name.as_str()]).map(sale).collect());
                receipts.push((chosen, name.clone(), receipt));
                ledger.push((name, articles));
            }
        }
        tills[chosen].replica().commit().unwrap();
    }

    fn count(&self, key: &str) -> u64 {
        self.core.view(key).map_or(0, |view| view["value"].as_u64().unwrap())
    }

    fn check_whole(&self) {
        for article in STOCK {
            let orders = self.ledger.iter().filter(|(_, articles)| articles.contains(&article));
            assert_eq!(
                self.count(article),
                orders.map(|(name, _)| self.count(name)).sum::<u64>(),
                "{article}, seed {}",
                self.seed
            );
        }
    }

    fn sync(&mut self) {
        self.tills.iter_mut().for_each(|till| till.sync_transactions(&mut self.core));
        self.check_whole();
    }

    /// No copy of a folder calls an order accepted that the core lacks, or lists one that it has without a warning.
    fn check_verdicts(&mut self) {
        for (till, name, receipt) in &self.receipts {
            let is_in_core = self.count(name) == 1;
            match self.tills[*till].replica().verdict(receipt).unwrap() {
                CoreVerdict::Stranded { refusal, .. } => {
                    let is_warned = refusal.detail.contains(CHECK_BEFORE_RETRY);
                    assert!(!is_in_core || is_warned, "{name} at till {till}: {refusal:?}");
                }
                verdict => assert!(is_in_core, "{name} at till {till}: {verdict:?}"),
            }
        }
    }

    /// Copies of a folder can list the same order. So only those are retried that the core lacks, as a person would.
    fn retry_missing(&mut self, till: usize) {
        self.tills[till].pull(&mut self.core);
        for listed in self.tills[till].replica().stranded(None, usize::MAX).unwrap() {
            let (id, members) = (listed.id, self.tills[till].replica().stranded_transaction(listed.id).unwrap());
            let order = members.into_iter().chain([listed]).find(|change| change.key.as_str().contains('-'));
            println!("till {till} has stranded {order:?}");
            if self.count(order.expect("the order is stranded with its lines").key.as_str()) == 0 {
                self.tills[till].replica().retry_stranded(id).unwrap();
            }
        }
    }
}

#[test]
fn the_core_never_has_half_an_order() {
    // `SKERRY_SEED=17` replays one.
    let only = std::env::var("SKERRY_SEED").ok().map(|seed| seed.parse::<u64>().unwrap());
    for seed in only.map_or(0..30, |seed| seed..seed + 1) {
        println!("seed {seed}");
        let mut walk = Walk(seed);
        let mut core = Core::new([1, 2, 4][walk.below(3)]);
        core.set_collection(1, "items", Policy::Counter, None);
        core.refuses = Some("bad");
        let tills = ["a", "b", "c"].map(|name| enrolled(name, &mut core)).into();
        let mut shop =
            Shop { seed, walk, backup: core.restored(0, false), core, tills, ledger: Vec::new(), receipts: Vec::new() };
        for number in 0..60 {
            shop.step(number);
            shop.check_whole();
        }
        shop.sync();
        shop.check_verdicts();
        shop.core.refuses = None;
        for till in 0..shop.tills.len() {
            shop.retry_missing(till);
            shop.sync();
        }
        shop.ledger.iter().for_each(|(name, _)| assert_eq!(shop.count(name), 1, "{name}"));
    }
}
