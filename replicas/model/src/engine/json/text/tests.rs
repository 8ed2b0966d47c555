use proptest::prelude::*;

use super::*;

/// Both orders of the sides give `expected`, without a collision.
#[track_caller]
fn check(base: &str, one: &str, other: &str, expected: &str) {
    for merged in [merge(base, one, other), merge(base, other, one)] {
        assert_eq!((&*merged.text, merged.collisions.len()), (expected, 0));
    }
}

#[track_caller]
fn collides(base: &str, earlier: &str, later: &str, expected: &str, lost: &str) {
    let merged = merge(base, earlier, later);
    let found: Vec<_> = merged.collisions.iter().map(|collision| &*collision.lost).collect();
    assert_eq!((&*merged.text, found), (expected, vec![lost]));
}

#[test]
fn a_tick_stays_with_its_line() {
    let (base, ticked) = ("- [ ] milk\n- [ ] tea\n- [ ] jam\n", "- [x] milk\n- [ ] tea\n- [ ] jam\n");
    check(base, ticked, &format!("- [ ] egg\n{base}"), &format!("- [ ] egg\n{ticked}"));
    check(base, ticked, "- [ ] jam\n", "- [x] milk\n- [ ] jam\n");
    check(base, ticked, "- [ ] tea\n- [ ] jam\n- [ ] milk\n", "- [ ] tea\n- [ ] jam\n- [x] milk\n");
    check(base, ticked, "- [ ] tea\n- [ ] jam\n- [ ] oat milk\n", "- [ ] tea\n- [ ] jam\n- [x] oat milk\n");
    check("- [ ] milk", "- [x] milk", "- [ ] tea\n- [ ] milk 2l", "- [ ] tea\n- [x] milk 2l");
    check("- [ ] milk\n", "- [x] milk\n", "- [ ] tea\n", "- [x] milk\n- [ ] tea\n");
    collides("- [ ] mlik\n", "- [x] mlik\n", "- [ ] milk\n", "- [ ] milk\n", "- [x] mlik");
    collides("- [ ] milk", "- [x] milk", "- [ ] tea", "- [ ] tea", "- [x] milk");
}

#[test]
fn a_repeated_line_belongs_to_its_section() {
    let days = |days: &str| {
        days.split(' ')
            .map(|day| format!("{}\n- [{}] run\n", &day[..3], day[3..].replace('_', " ")))
            .collect::<String>()
    };
    let check = |texts: [&str; 4]| check(&days(texts[0]), &days(texts[1]), &days(texts[2]), &days(texts[3]));
    check(["Mon_ Tue_", "Tue_ Wed_", "Mon_ Tuex", "Tuex Wed_"]);
    check(["Mon_ Tue_", "Tue_ Mon_", "Monx Tue_", "Tue_ Monx"]);
    check(["Mon_", "Monx Tue_", "Monx", "Monx Tue_"]);
}

#[test]
fn a_new_line_moves_with_its_section() {
    check(
        "# A\na1\n# B\nb1\nb2\n",
        "# B\nb1\nb2\n# A\na1\n",
        "# A\na0\na1\na2\n# B\nb1\nb2\n",
        "# B\nb1\nb2\n# A\na0\na1\na2\n",
    );
}

#[test]
fn a_similar_line_elsewhere_takes_no_edits() {
    let (may, june) = ("- [x] pay the rent for May", "- [ ] tea\n- [ ] pay the rent for June");
    collides("- [ ] pay the rent for May\n- [ ] tea", &format!("{may}\n- [ ] tea"), june, june, may);
}

#[test]
fn different_words_of_a_line_merge() {
    check("Paint the attic", "Please paint the attic", "Paint the cellar", "Please paint the cellar");
    check("Hello world", "Goodbye world", "Hello moon", "Goodbye moon");
    check("we need milk", "we need milk!", "  we need tea", "  we need tea!");
    check("one two\r\n", "two\r\n", "one two three\r\n", "two three\r\n");
    check("明天去北京开会", "后天去北京开会", "明天去上海开会", "后天去上海开会");
    check("我去北京", "我要去北京", "我去了北京", "我要去了北京");
}

#[test]
fn no_word_or_number_is_spliced() {
    collides("pay 100 now", "pay 200 now", "please pay 150 now", "please pay 150 now", "please pay 200 now");
    collides("at 10:30", "at 11:30", "at 10:45", "at 10:45", "at 11:30");
    collides("Sum\n10\n", "Sum\n25\n", "Sum\n47\n", "Sum\n47\n", "25");
    collides("Total: \n", "Total: 12\n", "Total: 15\n", "Total: 15\n", "Total: 12");
    collides("# Draft\n", "# Plan\n", "# Budget\n", "# Budget\n", "# Plan");
    collides("三十五元", "四十五元", "三十八元", "三十八元", "四十五元");
    collides("the red door", "the blue door", "the green gate", "the green gate", "the blue gate");
    collides("cat", "cart", "cats", "cats", "cart");
    assert_eq!(merge("", "tea", "jam").text, "tea\njam");
    assert_eq!(merge("buy", "buy tea", "buy jam").text, "buy tea jam");
}

#[test]
fn the_same_edit_counts_once() {
    check("teh tide is low", "the tide is high", "the tide is low", "the tide is high");
    check("one\ntwo\nsix", "six\none\ntwo", "six\none\ntwo\nten", "six\none\ntwo\nten");
    check("one\n", "one\ntwo\n", "one\ntwo\nsix\n", "one\ntwo\nsix\n");
    check("", "# Work\n- [x] run\n# Home\n", "# Work\n- [ ] run\n# Home\ntea\n", "# Work\n- [x] run\n# Home\ntea\n");
    assert_eq!(merge("", "# List\ntea\n", "# List\njam\n").text, "# List\ntea\njam\n");
}

#[test]
fn edits_survive_new_line_breaks() {
    check("It rains. We stay in.", "It rains.\n\nWe stay in.", "It rains. We go in.", "It rains.\n\nWe go in.");
    check("one two\nsix ten\nend", "one two six\nten end", "one two\nsix nine\nend", "one two six\nnine end");
}

proptest! {
    #[test]
    fn every_word_of_a_merge_was_written_and_no_new_word_is_lost(texts in proptest::array::uniform3("(([a-d]{1,2}|語)[ .\n]{0,2}){0,12}")) {
        let merged = merge(&texts[0], &texts[1], &texts[2]);
        let all = merged.collisions.iter().fold(merged.text, |all, collision| all + "\n" + &collision.lost);
        let set = |text| words::words(text).into_iter().map(|word| word.text).collect::<BTreeSet<_>>();
        let written = &set(&texts[1]) | &set(&texts[2]);
        prop_assert!(set(&all).is_subset(&written) && (&written - &set(&texts[0])).is_subset(&set(&all)), "{all:?}");
    }
}
