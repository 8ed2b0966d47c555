//! Slots that limit how many tasks use the same thing at once. Each document has one slot: its holder has the only
//! proposal in flight until the record is applied. Each plugin has a few, so that a slow plugin leaves threads to
//! others. A slot takes memory only while somebody holds it or waits for it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The slots of a node, the same number for each place.
pub struct Slots<P: Ord> {
    each: usize,
    places: Arc<Mutex<BTreeMap<P, Slot>>>,
}

struct Slot {
    turns: Arc<Semaphore>,
    users: usize,
}

/// A slot that is held or waited for. Dropping it frees the slot.
pub struct HeldSlot<P: Ord> {
    slots: Slots<P>,
    place: P,
    permit: Option<OwnedSemaphorePermit>,
}

impl<P: Ord> Clone for Slots<P> {
    fn clone(&self) -> Self {
        Self { each: self.each, places: Arc::clone(&self.places) }
    }
}

impl<P: Ord + Clone> Slots<P> {
    /// Creates `each` slots for every place.
    pub fn new(each: usize) -> Self {
        Self { each, places: Arc::default() }
    }

    /// Waits for a slot. Waiting tasks get it in the order in which they came.
    pub async fn hold(&self, place: P) -> HeldSlot<P> {
        let turns = {
            let mut places = self.places.lock();
            let new = || Slot { turns: Arc::new(Semaphore::new(self.each)), users: 0 };
            let slot = places.entry(place.clone()).or_insert_with(new);
            slot.users += 1;
            Arc::clone(&slot.turns)
        };
        // Created before the wait, so that its drop also counts down if the caller stops waiting.
        let mut held = HeldSlot { slots: self.clone(), place, permit: None };
        held.permit = Some(turns.acquire_owned().await.expect("the semaphore is never closed"));
        held
    }

    /// A slot, if one is free.
    pub fn try_hold(&self, place: P) -> Option<HeldSlot<P>> {
        let mut places = self.places.lock();
        let new = || Slot { turns: Arc::new(Semaphore::new(self.each)), users: 0 };
        let slot = places.entry(place.clone()).or_insert_with(new);
        let permit = Arc::clone(&slot.turns).try_acquire_owned().ok();
        if permit.is_some() {
            slot.users += 1;
        }
        // Without a free slot others still use the place, so its entry stays.
        permit.map(|permit| HeldSlot { slots: self.clone(), place, permit: Some(permit) })
    }

    /// Waits for the slots of several places. They are taken in the order of the places, so that no two tasks wait for
    /// each other.
    pub async fn hold_all(&self, places: &BTreeSet<P>) -> Vec<HeldSlot<P>> {
        let mut held = Vec::with_capacity(places.len());
        for place in places {
            held.push(self.hold(place.clone()).await);
        }
        held
    }
}

impl<P: Ord> Drop for HeldSlot<P> {
    fn drop(&mut self) {
        self.permit = None;
        let mut places = self.slots.places.lock();
        if let Some(slot) = places.get_mut(&self.place) {
            slot.users -= 1;
            if slot.users == 0 {
                places.remove(&self.place);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn place(key: &str) -> String {
        key.to_owned()
    }

    #[tokio::test]
    async fn a_slot_has_one_holder_at_a_time_and_frees_its_memory() {
        let slots = Slots::new(1);
        let first = slots.hold(place("a")).await;
        let waiting = tokio::spawn({
            let slots = slots.clone();
            async move { drop(slots.hold(place("a")).await) }
        });
        let given_up = tokio::spawn({
            let slots = slots.clone();
            async move { drop(slots.hold(place("a")).await) }
        });
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        given_up.abort();
        assert!(given_up.await.unwrap_err().is_cancelled());
        drop(first);
        waiting.await.unwrap();
        assert!(slots.places.lock().is_empty());
    }

    #[tokio::test]
    async fn a_place_has_as_many_holders_as_slots_and_leaves_the_others_alone() {
        let slots = Slots::new(2);
        let held = [slots.hold("slow").await, slots.hold("slow").await];
        assert!(slots.hold("slow").now_or_never().is_none());
        assert!(slots.try_hold("slow").is_none());
        drop(slots.try_hold("another").unwrap());
        assert!(slots.hold("another").now_or_never().is_some());
        drop(held);
        assert!(slots.hold("slow").now_or_never().is_some());
        assert!(slots.places.lock().is_empty());
    }
}
