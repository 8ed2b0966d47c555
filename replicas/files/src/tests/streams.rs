//! Compression, encodings, pipes, other formats, and generated keys.

use std::io::{self, Read, Write};

use super::*;

const TABLE: &str = "id,town,n\r\nx,Münster,1\r\ny,Oslo,2\r\n";

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    packed.write_all(bytes).unwrap();
    packed.finish().unwrap()
}

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

struct ByteByByte(Cursor<Vec<u8>>);

impl Read for ByteByByte {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        (&mut self.0).take(1).read(buffer)
    }
}

#[test]
fn each_format_may_be_in_utf16_and_in_gzip() {
    for text in [TABLE.to_owned(), two().to_string(), format!("\u{feff}{TABLE}")] {
        for file in [utf16(&text, u16::to_le_bytes), utf16(&text, u16::to_be_bytes), text.into_bytes()] {
            for file in [[gzip(&file[..9]), gzip(&file[9..])].concat(), file] {
                let whole = check(&file, &by("id"), &two());
                assert_eq!(outcome(Input::pipe(ByteByByte(Cursor::new(file))), &by("id")).documents, whole.documents);
            }
        }
    }
}

#[test]
fn a_cut_archive_yields_nothing() {
    let file = gzip(b"{\"id\":1}\n{\"id\":2}\n");
    (2..file.len()).for_each(|end| check_refused(&file[..end], &by("id"), "gzip archive is cut off", &[]));
}

#[test]
fn lines_of_a_pipe_arrive_before_the_next_read() {
    struct Failing;
    impl Read for Failing {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(io::Error::other("the next read"))
        }
    }
    let outcome = outcome(Input::pipe(b"{\"l\":[{}],\"id\":1}\n".chain(Failing)), &by("id"));
    assert_eq!((outcome.keys(), &*outcome.errors), (vec!["1"], "the next read"));
}

#[test]
fn a_code_page_is_recognized_or_asked_for() {
    use encoding_rs::{MACINTOSH, WINDOWS_1250, WINDOWS_1251, WINDOWS_1252};
    let long = "Большой склад на берегу реки закрыт до следующего понедельника";
    for (encoding, text, is_certain) in [
        (WINDOWS_1252, "Münster", true),
        (WINDOWS_1252, "a voucher of £20", true),
        (WINDOWS_1251, long, true),
        (WINDOWS_1251, "Чай", false),
        (WINDOWS_1250, "Łódź", false),
        (MACINTOSH, "Münster", false),
        (WINDOWS_1250, "Gdańsk", false),
        (WINDOWS_1252, "crème brûlée à l’été", true),
        (MACINTOSH, "año", false),
        (MACINTOSH, "Köln", false),
    ] {
        let (table, expected) = (
            format!("id;a\n{}", format!("x;{text}\n").repeat(50)),
            Value::from(vec![json!({"id": "x", "a": text}); 50]),
        );
        let file = encoding.encode(&table).0;
        check(&file, &Options { encoding: encoding.name().parse().ok(), ..by("id") }, &expected);
        if is_certain {
            check(&file, &by("id"), &expected);
        } else {
            check_refused(&file, &by("id"), &format!("for {text:?}"), &[]);
        }
    }
}

#[test]
fn invalid_bytes_never_become_text() {
    check_refused([TABLE.as_bytes(), b"z,K\xf6ln,3"].concat(), &by("id"), "line 4: not valid UTF-8", &["x", "y"]);
    let file = [utf16("id,a\nx,\u{fffd}\ny,", u16::to_le_bytes), vec![0, 0xd8]].concat();
    check_refused(file, &by("id"), "line 3: not valid UTF-16LE", &["x"]);
    assert_eq!(unicode_text(&utf16("\u{feff}ü", u16::to_be_bytes)).unwrap(), "ü");
    assert!(unicode_text(b"a\n\xfc").unwrap_err().to_string().starts_with("line 2 is not valid UTF-8"));
}

#[test]
fn other_formats_get_advice() {
    check_refused(b"PK\x03\x04\x14\0", &generated(), "save it as CSV", &[]);
    check_refused(gzip(b"\xd0\xcf\x11\xe0\xa1"), &generated(), "save it as CSV", &[]);
    check_refused("<?xml version=\"1.0\"?>\n<a>b,c</a>", &generated(), "XML", &[]);
    check_refused(b"\x0c\0\0\0\x10a\0\x01\0\0\0\0", &generated(), "not text", &[]);
    check_refused("Dear Ann,\nhow are you?\nBob", &generated(), "neither JSON nor a table", &[]);
}

#[test]
fn generated_keys_keep_the_order_and_belong_to_the_content() {
    let file = format!("a,b\n{}", "same,1\n".repeat(120));
    let [first, again, other] = [file.clone().into(), gzip(file.as_bytes()), format!("{file}more,2").into()]
        .map(|file: Vec<u8>| imported(file, &generated()));
    assert!(first.keys().len() == 120 && first.keys().is_sorted_by(|one, next| one < next));
    assert_eq!(first.keys(), again.keys());
    assert!(other.keys().len() == 121 && other.keys().iter().all(|key| !first.keys().contains(key)));

    let ragged = "a,b\nx,1,2\ny,1\n";
    check_refused(ragged, &generated(), "--generate-keys=NAME", &[]);
    let named = Options { keys: Keys::Generated(Some("may".into())), key_prefix: "s/".into(), ..Options::default() };
    check_refused(ragged, &named, "line 2", &["s/may-0000000002"]);
}
