//! The components of the standard plugins, so that users can deploy these plugins without a compiler. `cargo xtask
//! prebuilt` builds them from plugins/standard.

/// A standard plugin.
#[derive(Debug, Clone, Copy)]
pub struct Bundled {
    /// The name under which it is deployed.
    pub name: &'static str,
    pub component: &'static [u8],
}

macro_rules! bundled {
    ($constant:ident, $name:literal, $about:literal) => {
        #[doc = $about]
        pub const $constant: Bundled =
            Bundled { name: $name, component: include_bytes!(concat!("../prebuilt/", $name, ".wasm")) };
    };
}

bundled!(
    BOUNDED_COUNTER,
    "bounded-counter",
    "A counter that never goes below zero (plugins/standard/bounded-counter)."
);
bundled!(
    CALENDAR_BOOKING,
    "calendar-booking",
    "The first booking of a slot wins, and the others stay visible (plugins/standard/calendar-booking)."
);
bundled!(MAX_REGISTER, "max-register", "Keeps the largest number that was ever set (plugins/standard/max-register).");
bundled!(MULTI_VALUE, "multi-value", "Shows every value that was written (plugins/standard/multi-value).");
bundled!(ORDERED_LIST, "ordered-list", "A list that merges insertions and removals (plugins/standard/ordered-list).");
bundled!(STOCK, "stock", "Subtracts every concurrent sale from a stock count (plugins/standard/stock).");

/// All standard plugins, sorted by name.
pub const ALL: [Bundled; 6] = [BOUNDED_COUNTER, CALENDAR_BOOKING, MAX_REGISTER, MULTI_VALUE, ORDERED_LIST, STOCK];
