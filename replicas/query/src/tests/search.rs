//! Words, relevance, the cost of a search, and letters beyond ASCII.

use std::hash::Hasher as _;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use serde_json::json;
use siphasher::sip::SipHasher24;
use skerry_model::problem::ProblemKind;

use super::{collection, index, key, page, query, view};
use crate::limits::EXAMINED_ROWS_MAX;
use crate::testing::MemoryCollection;
use crate::words::compounds;
use crate::{Execution, Find, Index, compat};

const WORDS: &str = "$words(b),$words(a)";

fn numbers(collection: &mut MemoryCollection, find: &Find) -> Vec<usize> {
    page(collection, find).documents.iter().map(|found| found.key.as_str().parse().unwrap()).collect()
}

#[test]
fn a_text_is_found_as_people_type_it() {
    for (stored, finding, missing) in [
        ("ÖLTANK-Straße", &["öltank", "o\u{308}l", "strasse oltank", " "][..], &["tank", "ol strasse", "*"][..]),
        ("Łódź İstanbul l’eau", &["lodz", "ıstanbul", "eau", "\"l'e*"], &["lodz OR"]),
        ("ΟΔΌΣ Ёлка", &["οδος елка"], &["οδα"]),
        ("مُحَمَّد שָׁלוֹם", &["محمد שלום"], &["احمد"]),
        ("किताब 한국어", &["किता", "하", "한국"], &["कताब", "국어"]),
        ("東京都のｶﾞｽpump", &["京都", "都 pump", "ガス", "ス"], &["東都", "カス", "のカ"]),
        ("ปั๊มน้ำเสีย", &["น้ำ", "เสีย"], &["นำ"]),
        ("Acme™ ﬁl\u{ad}ter", &["acme filter"], &["acmet"]),
        ("1½ 20℃ ℹ️Info Hawaiʻi", &["1 1/2", "20°C", "info hawaii"], &["11"]),
        ("oil\u{200b}pump น้ำ\u{200b}เสีย", &["pump oil", "น้ำเสีย"], &["oilp"]),
        ("τῷ λόγῳ کتاب ١٢٣", &["τω λογω", "كتاب 123"], &["124"]),
        ("वडा ४२, ৭ ๓ 𑛜", &["42", "४२", "৪২ 7 3 2"], &["24"]),
        (
            "보일러를 교체했습니다",
            &["보일러 교체", "보일러를", "ㅂ", "봉", "보이", "보일", "보일ㄹ"],
            &["봉 교체", "보이 교체", "일러"],
        ),
        ("삼성TV 사과 달걀", &["TV", "삼성 tv", "삼성TV", "삭", "사고", "닭"], &["사가", "닭 사과"]),
        (
            "山田 太郎、ヤマダ・コーヒー",
            &["山田太郎", "山田 太郎", "やまだ", "こーひー", "ヤマダコーヒー"],
            &["山太", "郎や", "やまた"],
        ),
        ("Drill 5.3 mm, 3-5 pcs", &["5.3", "5,3 mm", "5.", "3-5 pcs"], &["3.5", "53", "35"]),
        ("3.5mm jack M8x1.25", &["3.5 jack", "3.5 mm", "3.5mm jack", "1.25", "m8x1.25 jack"], &["5.3", "25.1"]),
        ("1,000 kg for 12.500,75", &["1000 kg", "1.000 kg", "12500.75 kg", "12,500.75 kg"], &["100 kg", "1250075"]),
        ("1000 kg of 0.125 mm", &["1,000 kg", "1.000"], &["0125", "10.00 kg"]),
        ("due 3.4.2026", &["3.4.2026", "3.4", "2026 due"], &["4.3"]),
        (
            "AB-1234 O’Brien 555-0100",
            &["ab1234", "ab-12", "1234 ab", "obrien o'brien", "5550100"],
            &["ab1235", "ab12 o"],
        ),
        ("AB-1234-X pump", &["ab1234 pump", "ab1234x pump"], &["ab123 pump"]),
        ("AB1234 OBrien", &["AB-1234 obrien", "ab-12", "o'bri"], &["ab-13", "ab-12 obrien"]),
        (&format!("skerry-file:{}:4", "a".repeat(64)), &[], &["fil", "skerry", "4", "a"]),
        ("skerry-file: a manual", &["fil", "manual"], &[]),
    ] {
        for indexes in [&[][..], &[WORDS]] {
            let mut one = collection(indexes, [json!({"a": [stored]})]);
            for text in finding.iter().chain(missing) {
                assert_eq!(
                    numbers(&mut one, &Find::all().search(text, ["a"])).is_empty(),
                    missing.contains(text),
                    "{text}"
                );
            }
        }
    }
}

/// Stored entries depend on this.
#[test]
fn the_words_of_each_character_never_change() {
    type Split = fn(&str, &mut dyn FnMut(&str));
    let digest = |split: Split, [before, behind]: [&str; 2]| {
        let mut all = SipHasher24::new();
        for character in ('\0'..'\u{32400}').chain('\u{e0000}'..'\u{e0200}') {
            split(&format!("{before}{character}{behind}"), &mut |word| all.write(&[word.as_bytes(), b" "].concat()));
        }
        all.finish()
    };
    assert_eq!(digest(compat::for_each_word, ["a", "b"]), 17_515_119_729_141_854_230);
    assert_eq!(digest(compounds::for_each_word, ["a", "b"]), 4_948_644_272_300_546_513);
    assert_eq!(digest(compounds::for_each_word, ["東 京123", "4"]), 13_857_044_429_844_192_841);
    assert_eq!(index(WORDS).unwrap().entries(&key("k"), &view(&json!({"a": "Ä a"}))), [b"\x01\x032b\0\x03l\0"]);
}

#[test]
fn earlier_fields_and_whole_words_come_first() {
    let texts = [("", "oil pumps"), ("pump", "oil"), ("oil pumps", ""), ("pump oil", ""), ("pump", "")];
    let mut all = collection(&[WORDS], texts.map(|(a, b)| json!({"a": a, "b": b})));
    assert_eq!(numbers(&mut all, &Find::all().search("oil pump", ["a", "b"])), [3, 2, 1, 0]);
}

#[test]
fn a_search_reads_few_documents() {
    let mut all =
        collection(&[WORDS], (0..6_000).map(|n| json!({"a": format!("all both x{}x y{}y r{n}r", n % 30, n % 31)})));
    for (text, found, rows_max) in
        [("r17r", 1, 1), ("a", 10, 11), ("all both", 10, 11), ("r17r all", 1, 1), ("x1x y1y", 7, 7)]
    {
        let (answer, examined) = all.find(&Find::all().search(text, ["a", "b"]).limit(10)).unwrap();
        assert_eq!(answer.into_page().unwrap().documents.len(), found);
        assert!(examined <= rows_max, "{examined} rows for {text}");
    }
}

#[test]
fn a_search_whose_index_is_not_ready_reads_any_number_of_documents() {
    let mut all = collection(&[], (0..=EXAMINED_ROWS_MAX + 1).map(|n| json!({"a": format!("AB-{n}")})));
    let search = query(&Find::all().search("ab100001", ["a"])).unwrap();
    let mut run = |awaited: &str| {
        let mut execution = Execution::new(&search, &[], 2).awaiting(vec![index(awaited).unwrap()]);
        while !execution.step(&mut all)? {}
        execution.finish(true, None).into_page().map(|page| page.documents.len())
    };
    assert_eq!(run(WORDS), Ok(1));
    assert_eq!(run("$words(b)").unwrap_err().kind, ProblemKind::QueryTooCostly);
}

#[test]
fn ten_thousand_words_do_not_overflow() {
    let text = view(&json!({"a": Vec::from_iter((0..10_000).map(|n| format!("w{n}"))).join(" ")}));
    assert_eq!(index(WORDS).unwrap().entries(&key(&"k".repeat(100)), &text).len(), 10_000);
    assert!(Index::is_overflow(&index(WORDS).unwrap().entries(&key(&"k".repeat(250)), &text)[0]));
}

#[test]
fn folded_names_sort_as_people_expect() {
    for indexes in [&[][..], &["-$folded(a)"]] {
        let mut names = collection(indexes, ["Zorn", "Arm", "Ärger", "abel"].map(|a| json!({"a": a})));
        assert_eq!(numbers(&mut names, &Find::all().sort(["$folded(a)"])), [3, 2, 1, 0]);
        assert_eq!(numbers(&mut names, &Find::matching(json!({"a": "Ärger"}))), [2]);
    }
}

#[test]
fn a_regular_expression_ignores_the_case_of_all_letters() {
    for (pattern, options, text, expected) in [
        ("^öl+tank", "i", "ÖLTANK", true),
        ("öl", "", "Öl", false),
        ("(?i)οδος", "", "ΟΔΟΣ", true),
        ("^[а-я-]+$", "i", "Улан-Удэ", true),
        ("[^ä]", "i", "Ä", false),
        (r"\xe4\u{f6}\[ü]", "i", "ÄÖ[Ü]", true),
        ("(?i:ä)ö", "", "ÄÖ", false),
        ("(?<größe>ä)(?-i)ö", "i", "Äö", true),
        ("# [\n ä [[:digit:]é]", "ix", "ÄÉ", true),
    ] {
        let query = query(&Find::matching(json!({"a": {"$regex": pattern, "$options": options}}))).unwrap();
        assert_eq!(query.matches(&key("k"), &view(&json!({"a": text}))), expected, "{pattern}");
    }
}

fn text() -> impl Strategy<Value = String> {
    vec(select(vec!["a", "ab", "Äc", "b", "ba", "東", "東京", "a-b", "b'a-b", "1.2", "2", "보", "봉", "보일"]), 0..4)
        .prop_map(|words| words.join(" "))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// With many copies, the plan in the order of relevance ends before the intersection.
    #[test]
    fn a_word_index_never_changes_an_answer(
        texts in vec((text(), text(), select(vec![json!(0), json!(1), json!([1])])), 1..40),
        count in prop_oneof![23 => Just(40), 1 => Just(6_000)],
        fields in select(vec![WORDS, "c,$words(a),$words(b)"]),
        searches in vec((text(), subsequence(vec!["a", "b"], 1..3).prop_shuffle(), select(vec![None, None, Some("-$key")])), 6),
    ) {
        let documents = || texts.iter().cycle().take(count).map(|(a, b, c)| json!({"a": a, "b": b, "c": c}));
        let (mut plain, mut indexed) = (collection(&[], documents()), collection(&[fields], documents()));
        for (text, fields, sort) in searches {
            let mut find = Find::matching(json!({"c": {"$in": [1, 2]}})).search(&text, fields).sort(sort).limit(3);
            prop_assert_eq!(indexed.find(&find.clone().count()).unwrap().0, plain.find(&find.clone().count()).unwrap().0);
            for _ in 0..4 {
                let expected = page(&mut plain, &find);
                prop_assert_eq!(&page(&mut indexed, &find), &expected);
                find.cursor = expected.cursor;
            }
        }
    }
}
