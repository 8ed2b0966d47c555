"""Prepares text for FTS5 where Skerry's words differ on purpose. Case, Latin accents and separators are left to FTS5."""

import json
import re
import unicodedata
from itertools import pairwise
from typing import Any

TOKENIZER = "unicode61 remove_diacritics 2 categories 'L* N* M*'"
LETTERS = dict(zip("ßøłđðħŧıæœþ", ["ss", "o", "l", "d", "d", "h", "t", "i", "ae", "oe", "th"]))
LETTERS |= dict(zip("\u06a9\u06cc", "\u0643\u064a")) | {chr(0x660 + digit): str(digit) for digit in range(10)}
VARIANTS = re.compile("[\ufb00-\ufb06\ufe70-\ufefc\uff01-\uff9f]+")
GREEK_CYRILLIC_HEBREW_ARABIC = re.compile("[\u0370-\u06ff\u1f00-\u1fff]+")
THAI_KANA_HAN = re.compile("[\u0e01-\u0e4e\u3041-\u30fa\u30fc\u4e00-\u9fff]+")
HANGUL = re.compile("[\uac00-\ud7a3]+")
CHARACTER = re.compile(".[\u0e31\u0e34-\u0e3a\u0e47-\u0e4e\u3099\u309a]*")  # with its marks


def without_marks(text: str) -> str:
    return "".join(c for c in unicodedata.normalize("NFD", text) if unicodedata.category(c) != "Mn")


def respelled(text: str) -> str:
    text = "".join(LETTERS.get(c.lower(), c) for c in text if unicodedata.category(c) != "Cf")
    text = VARIANTS.sub(lambda run: unicodedata.normalize("NFKC", run[0]), unicodedata.normalize("NFC", text))
    text = HANGUL.sub(lambda run: unicodedata.normalize("NFD", run[0]), text)
    return GREEK_CYRILLIC_HEBREW_ARABIC.sub(lambda run: without_marks(run[0]), text)


def is_half_pair(word: str) -> bool:
    return bool(CHARACTER.fullmatch(word) and THAI_KANA_HAN.match(word))


def prepared(text: str, *, stored: bool) -> str:
    def pairs(run: re.Match) -> str:
        characters = CHARACTER.findall(run[0])
        found = [a + b for a, b in pairwise(characters)]
        if stored or not found:
            found.append(characters[-1])
        return f" {' '.join(found)} "

    return re.sub(r"([^\W_]{64})[^\W_]+", r"\1", THAI_KANA_HAN.sub(pairs, respelled(text)))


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
