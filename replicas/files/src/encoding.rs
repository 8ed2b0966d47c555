//! Recognizes the encoding of a text, and converts it to UTF-8.

use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader, Cursor, Read};
use std::str::FromStr;

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::{DecoderResult, MACINTOSH, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1250, WINDOWS_1251, WINDOWS_1252};

use crate::error::{Error, shown};
use crate::limits::{CODE_PAGE_BYTES_MIN, EAST_ASIAN_BYTES_MIN, READ_BYTES, SAMPLE_BYTES_MAX, WESTERN_BYTES_MIN};
use crate::scanner::{Scanner, is_line_end};

/// An encoding of the WHATWG Encoding Standard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Encoding(&'static encoding_rs::Encoding);

impl Default for Encoding {
    fn default() -> Self {
        Self(UTF_8)
    }
}

impl FromStr for Encoding {
    type Err = &'static str;

    fn from_str(label: &str) -> Result<Self, Self::Err> {
        let known = encoding_rs::Encoding::for_label_no_replacement(label.as_bytes());
        known.map(Self).ok_or("give a name such as utf-8, utf-16le, windows-1252, macintosh, shift_jis, gbk or euc-kr")
    }
}

impl Encoding {
    pub(crate) fn name(self) -> &'static str {
        self.0.name()
    }

    /// Converts to UTF-8. Invalid bytes become invalid UTF-8, because a replacement character could also be data.
    pub(crate) fn decoding<'a>(self, from: Box<dyn Read + 'a>) -> Box<dyn Read + 'a> {
        if self.0 == UTF_8 {
            return from;
        }
        let decoder = Some(self.0.new_decoder_without_bom_handling());
        Box::new(Decoding { from: BufReader::new(from), decoder, decoded: Cursor::default() })
    }
}

struct Decoding<'a> {
    from: BufReader<Box<dyn Read + 'a>>,
    /// `None` after the end.
    decoder: Option<encoding_rs::Decoder>,
    decoded: Cursor<Vec<u8>>,
}

impl Read for Decoding<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.decoded.fill_buf()?.is_empty()
            && let Some(decoder) = &mut self.decoder
        {
            let bytes = self.from.fill_buf()?;
            let (is_last, mut text) = (bytes.is_empty(), vec![0; READ_BYTES / 8]);
            let (result, read, written) = decoder.decode_to_utf8_without_replacement(bytes, &mut text, is_last);
            self.from.consume(read);
            text.truncate(written);
            match result {
                DecoderResult::Malformed(..) => text.push(0xff),
                DecoderResult::InputEmpty if is_last => self.decoder = None,
                DecoderResult::InputEmpty | DecoderResult::OutputFull => {}
            }
            self.decoded = Cursor::new(text);
        }
        self.decoded.read(buffer)
    }
}

/// The encoding that the first four bytes show: by a byte order mark, or by the zeros of ASCII in UTF-16.
pub(crate) fn of_start(bytes: &[u8]) -> Option<Encoding> {
    match bytes {
        [1..=127, 0, 1..=255, 0, ..] => Some(Encoding(UTF_16LE)),
        [0, 1..=127, 0, 1..=255, ..] => Some(Encoding(UTF_16BE)),
        _ => encoding_rs::Encoding::for_bom(bytes).map(|(encoding, _)| Encoding(encoding)),
    }
}

/// The text of a small file in UTF-8 or UTF-16, without its byte order mark.
///
/// # Errors
/// Names the first line that has another encoding.
pub fn unicode_text(bytes: &[u8]) -> io::Result<String> {
    let (encoding, mut text) = (of_start(bytes).unwrap_or_default(), Vec::new());
    encoding.decoding(Box::new(bytes)).read_to_end(&mut text)?;
    let reason = match str::from_utf8(&text) {
        Ok(text) => return Ok(text.trim_start_matches('\u{feff}').to_owned()),
        Err(_) if bytes.starts_with(&[0x1f, 0x8b]) => "it is compressed with gzip: unpack it".to_owned(),
        Err(error) => {
            let line = text[..error.valid_up_to()].split(|byte| *byte == b'\n').count();
            format!("line {line} is not valid {}: save the file as UTF-8", encoding.name())
        }
    };
    Err(io::Error::new(io::ErrorKind::InvalidData, reason))
}

/// Guesses the code page of a whole text, and returns it with a word by which the user can check it. `None` for UTF-8,
/// also with some invalid lines: no code page would read the other lines correctly.
pub(crate) fn guess(mut text: Scanner<'_>) -> Result<Option<(Encoding, String)>, Error> {
    let (mut sample, mut valid, mut invalid) = (Vec::new(), 0_u64, 0_u64);
    while text.skip(is_line_end)?.is_some() {
        let length = text.find(0, is_line_end)?;
        match &text.ahead()[..length] {
            line if line.is_ascii() => {}
            line if str::from_utf8(line).is_ok() => valid += 1,
            line => {
                invalid += 1;
                if sample.len() < SAMPLE_BYTES_MAX {
                    sample.extend(line.iter().chain(b"\n"));
                }
            }
        }
        text.advance(length);
    }
    if invalid <= valid {
        return Ok(None);
    }
    let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
    detector.feed(&sample, true);
    let guessed = detector.guess(None, Utf8Detection::Deny);
    // In the encodings of East Asia, a short line can be valid UTF-8 by chance.
    if valid > 0 && (guessed.is_single_byte() || valid * 10 > invalid) {
        return Ok(None);
    }
    confirm(guessed, &sample).map(Some)
}

/// The detector always has a guess, even from one letter. A word that is repeated adds no evidence.
fn confirm(guessed: &'static encoding_rs::Encoding, sample: &[u8]) -> Result<(Encoding, String), Error> {
    let decode = |encoding: &'static encoding_rs::Encoding| encoding.decode_without_bom_handling(sample).0;
    let (western, text) = (decode(WINDOWS_1252), decode(guessed));
    let foreign = || sample.iter().filter(|byte| !byte.is_ascii());
    let different = foreign().collect::<BTreeSet<_>>().len();
    let is_rare = |count: usize| count * 20 < foreign().count();
    // The detector may take a pound sign for a letter. These letters have the same bytes in most Latin code pages.
    let is_plain = western.chars().all(|c| c.is_ascii() || "£€°§©®™–—‘’“”…\u{a0}äöüÄÖÜßéÉçó".contains(c));
    let (chosen, is_certain) = if text == western || is_plain {
        // These letters are rare in the West, but have the bytes of the Mac's ö and é.
        let odd = oddities(&western) + western.matches(['š', 'Ž']).count();
        // Another alphabet gives runs of accents.
        let runs = western.split(|c: char| c.is_ascii() || !c.is_alphabetic()).filter(|run| run.chars().count() > 2);
        (WINDOWS_1252, (is_plain || different >= WESTERN_BYTES_MIN) && is_rare(odd + runs.count()))
    } else if guessed.is_single_byte() {
        (guessed, different >= CODE_PAGE_BYTES_MIN && is_rare(oddities(&text)))
    } else {
        (guessed, different >= EAST_ASIAN_BYTES_MIN)
    };
    if is_certain {
        return Ok((Encoding(chosen), example(&decode(chosen))));
    }
    let others = [WINDOWS_1252, WINDOWS_1250, WINDOWS_1251, MACINTOSH].into_iter().filter(|other| *other != guessed);
    let readings = [guessed].into_iter().chain(others);
    let readings: Vec<_> =
        readings.map(|one| format!("--encoding {} for {}", one.name(), example(&decode(one)))).collect();
    Err(Error::UncertainEncoding { readings: readings.join(", ") })
}

/// Counts signs and capitals inside words. They betray the code pages of DOS and the Mac, which the detector lacks.
fn oddities(text: &str) -> usize {
    let characters: Vec<char> = " ".chars().chain(text.chars()).collect();
    let is_odd = |three: &&[char]| match **three {
        [before, '–', after] => before.is_lowercase() && after.is_lowercase(),
        [_, c, _] if c.is_ascii() || "’‘´–—…·°®™×\u{a0}\u{ad}".contains(c) => false,
        [_, c, _] if c.is_control() => true,
        [before, c, after] if c.is_uppercase() => {
            before.is_lowercase() || (before.is_alphabetic() && after.is_lowercase())
        }
        [before, '‚' | '„' | '†' | '‡', _] => before.is_alphabetic(),
        [_, '£', after] => after.is_alphabetic(),
        [before, c, after] => !c.is_alphabetic() && before.is_alphabetic() && after.is_alphabetic(),
        _ => false,
    };
    characters.windows(3).filter(is_odd).count()
}

fn example(text: &str) -> String {
    let mut words = text.split(|c: char| c.is_ascii() && !c.is_ascii_alphanumeric());
    shown(words.find(|word| !word.is_ascii()).unwrap_or_default())
}
