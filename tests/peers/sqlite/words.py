"""Prepares text for FTS5 where Skerry's words differ on purpose. Case and Latin accents are left to FTS5."""

import json
import re
import unicodedata
from collections.abc import Callable
from itertools import pairwise
from typing import Any

TOKENIZER = "unicode61 remove_diacritics 2 categories 'L* N* M*' tokenchars '.'"
LETTERS = dict(zip("ßøłđðħŧıæœþ", ["ss", "o", "l", "d", "d", "h", "t", "i", "ae", "oe", "th"]))
LETTERS |= dict(zip("\u06a9\u06cc", "\u0643\u064a")) | {chr(code): chr(code - 0x60) for code in range(0x30A1, 0x30F7)}
VARIANTS = re.compile("[\ufb00-\ufb06\ufe70-\ufefc\uff01-\uff9f]+")
GREEK_CYRILLIC_HEBREW_ARABIC = re.compile("[\u0370-\u06ff\u1f00-\u1fff]+")
THAI_KANA_HAN = re.compile("[\u0e01-\u0e4e\u3041-\u30fa\u30fc\u4e00-\u9fff]+")
HANGUL = re.compile("[\u1100-\u11ff\uac00-\ud7a3]+")
SYLLABLE_GLOB = "[\u1100-\u1112][\u1161-\u1175]*"
DIPHTHONGS = {"WA": "O-A", "WAE": "O-AE", "OE": "O-I", "WEO": "U-EO", "WE": "U-E", "WI": "U-I", "YI": "EU-I"}
MARKS = dict.fromkeys("-\u2010'\u2019", "-") | dict.fromkeys(".,", ".")
WORD_CHARS_MAX = 64
CHARACTER = re.compile(".[\u0e31\u0e34-\u0e3a\u0e47-\u0e4e\u3099\u309a]*")  # with its marks


def without_marks(text: str) -> str:
    return "".join(c for c in unicodedata.normalize("NFD", text) if unicodedata.category(c) != "Mn")


def keys(jamo: str) -> str:
    """The keys that type a Korean letter."""
    _, position, name = unicodedata.name(jamo).replace("JONGSEONG", "CHOSEONG").split()
    return "".join(unicodedata.lookup(f"HANGUL {position} {part}") for part in DIPHTHONGS.get(name, name).split("-"))


def respelled(text: str) -> str:
    text = VARIANTS.sub(lambda run: unicodedata.normalize("NFKC", run[0]), unicodedata.normalize("NFC", text))
    text = "".join(
        LETTERS.get(c.lower(), str(unicodedata.decimal(c, c))) for c in text if unicodedata.category(c) != "Cf"
    )
    text = HANGUL.sub(lambda run: f" {''.join(map(keys, unicodedata.normalize('NFD', run[0])))} ", text)
    return GREEK_CYRILLIC_HEBREW_ARABIC.sub(lambda run: without_marks(run[0]), text)


def is_half_pair(word: str) -> bool:
    return bool(CHARACTER.fullmatch(word) and THAI_KANA_HAN.match(word))


def compounds(text: str, *, stored: bool) -> list[list[str]]:
    """The words of a text. Those with a hyphen or an apostrophe between them are in one list."""

    def pairs(run: re.Match) -> str:
        characters = CHARACTER.findall(run[0])
        found = [a + b for a, b in pairwise(characters)]
        if stored or not found:
            found.append(characters[-1])
        return f" {' '.join(found)} "

    text = THAI_KANA_HAN.sub(pairs, respelled(text))
    text = "".join(c if unicodedata.category(c)[0] in "LNM" else MARKS.get(c, " ") for c in text)
    text = re.sub(r"(?<![0-9])\.|\.(?![0-9])|-{2,}", " ", text)
    return [words for chunk in text.split() if (words := list(filter(None, chunk.split("-"))))]


def joined(words: list[str]) -> list[str]:
    is_range = re.fullmatch(r"([0-9]{1,2}|[0-9]+(\.[0-9]+)+)-[0-9][^-]*", "-".join(words))
    return [] if len(words) == 1 or is_range else ["".join(words)]


def stored_words(text: str) -> str:
    found = []
    for words in compounds(text, stored=True):
        found += words + joined(words)
        for number in (word for word in words if "." in word):
            found += number.split(".") + re.findall(r"[0-9.]+|[^0-9.]+", number)
    return " ".join(word[:WORD_CHARS_MAX] for word in found)


def terms(text: str, fold: Callable[[str], str]) -> list[list[str]]:
    """For each word of a search, the patterns for GLOB of which a document must match one."""
    found = []
    typed = [[fold(word) for word in words] for words in compounds(text, stored=False)]
    for words in typed:
        is_last = words is typed[-1]
        for at, word in enumerate(words, 1):
            word = word[:WORD_CHARS_MAX]
            if is_half_pair(word) or (is_last and at == len(words)):
                patterns = [word + "*"]
            else:
                patterns = [word, word + SYLLABLE_GLOB] if HANGUL.match(word) else [word]
            found.append(patterns + [whole[:WORD_CHARS_MAX] + "*" * is_last for whole in joined(words)])
    return found


def text_of(value: Any, path: str = "") -> str:
    """All strings and numbers at a path."""
    if isinstance(value, list):
        return " ".join(text_of(item, path) for item in value)
    if isinstance(value, dict):
        name, _, rest = path.partition(".")
        return text_of(value.get(name) if path else list(value.values()), rest)
    if path or value is None or isinstance(value, bool):
        return ""
    return value if isinstance(value, str) else json.dumps(value)
