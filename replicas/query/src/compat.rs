//! The words of release 0.4. A cluster goes on storing them in its indexes until all its nodes are upgraded.

use crate::words::{fold, shortened, split};

pub(crate) fn for_each_word(text: &str, visit: &mut dyn FnMut(&str)) {
    let folded = fold(text);
    split(&folded, &mut |range, _| visit(shortened(&folded[range])));
}
