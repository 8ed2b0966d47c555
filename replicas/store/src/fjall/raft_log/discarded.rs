//! The discarded keys of a log, and the compaction filter that drops them.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use ::fjall::compaction::filter::{CompactionFilter, CompactionFilterResult, Context, Factory, ItemAccessor, Verdict};
use bytes::Bytes;
use parking_lot::Mutex;

/// The end of each range by its start. Clones share the ranges.
#[derive(Clone, Default)]
pub(super) struct Discarded(Arc<AssertUnwindSafe<Mutex<BTreeMap<Bytes, Bytes>>>>);

impl Discarded {
    pub(super) fn add(&self, Range { start, end }: Range<Bytes>) {
        if start < end {
            let mut ranges = self.0.lock();
            let known = ranges.entry(start).or_default();
            *known = end.max(known.clone());
        }
    }

    pub(super) fn ranges(&self) -> BTreeMap<Bytes, Bytes> {
        self.0.lock().clone()
    }
}

impl Factory for Discarded {
    fn name(&self) -> &'static str {
        "discarded"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        Box::new(Filter(self.ranges()))
    }
}

struct Filter(BTreeMap<Bytes, Bytes>);

impl CompactionFilter for Filter {
    fn filter_item(&mut self, item: ItemAccessor<'_>, _: &Context) -> CompactionFilterResult {
        let key: &[u8] = item.key();
        let nearest = self.0.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back();
        if nearest.is_some_and(|(_, end)| key < &end[..]) {
            Ok(Verdict::Destroy)
        } else {
            crate::fjall::scrub::keep(&item)
        }
    }
}
