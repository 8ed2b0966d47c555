"""The documents, their indexes, and the fields that queries may use."""

import csv
import gzip
import unicodedata
from dataclasses import dataclass
from random import Random

SPACED = [
    "Öl Öltank oel Pumpe pump pumps Zähler Straße strasse Ärger Arm prüfen Pum\u00adpen ﬁlter filter Ｐｕｍｐｅ",
    "l'eau été ete cœur façade Łódź smørrebrød Þór İzmir ırmak Việt đường niño Ħamrun æble",
    f"A-17 a17 3.5 3,5mm 5.3 3-5 v1.2.3 ४२ 42 17 170 OR NOT near a ab a_b x2 {'long' * 16}er {'long' * 16}est",
    "αντλία αντλίες οδός οδοστρωτήρας λάδι Ελλάδα προϊόν ἀρχή αρχείο",
    "насос насосы ёлка елка йод Київ масло Москва мой мои",
    "مضخة مِضَخَّة كتاب كِتَاب كتب أحمد احمد زيت ١٢٣ می\u200cروم",
    "שלום שָׁלוֹם של משאבה שמן שֶׁמֶן ספר ספרים",
    "पंप पानी पान किताब कताब कुल कल तेल हिन्दी",
    "펌프 펌프를 기름 기름통 한국 한국어 하나 서울 수리 술 사과 삭 닭 달걀 삼성TV",
]
UNSPACED = [
    "水泵 油箱 检查 更换 北京 京都 大学 水 油 USB 3",
    "ポンプ ﾎﾟﾝﾌﾟ ぽんぷ ホン かき かぎ がき 東京 の を 交換 モーター",
    "ปั๊ม ป่า ปา ข้าว ขาว ไทย ภาษา ตรวจ ถัง",
]
OFFSETS = ["+00:00", "+01:00", "-08:00", "+05:45", "-03:30", "+14:00", "-12:00"]


@dataclass
class Dataset:
    name: str
    policy: str
    share: int  # of the queries; small where a scan is costly
    documents: dict[str, dict]
    indexes: list[list[str]]
    labels: list[str]  # to filter and group by
    numbers: list[str]  # to filter by and add up
    texts: list[str]  # to search in
    lists: list[list[str]]  # for each list, the paths into its elements
    folded: list[str]  # single words to sort by


def respell(random: Random, text: str) -> str:
    return random.choice([text, text, text.upper(), text.lower(), unicodedata.normalize("NFD", text)])


def note(random: Random) -> dict:
    pick = random.choice
    language = pick(SPACED + UNSPACED)
    gaps = [" ", " ", ", ", "-", "\n", " ☂ "] if language in SPACED else ["", "", "", "。"]

    def text(most: int) -> str:
        return "".join(respell(random, pick(language.split())) + pick(gaps) for _ in range(random.randint(0, most)))

    day = pick(["2023-12-31", "2024-01-01", "2024-02-28", "2024-02-29", "2024-03-01", "1969-12-31"])
    time = f"{day}T{pick(['00:00:00', '07:59:59', '18:15:00', '23:00:00', '23:59:59.999'])}"
    fields = {
        "title": text(3),
        "body": pick([text(8), text(8), [text(3), {"more": text(3), "size": pick([17, 3.5, True])}]]),
        "name": respell(random, pick(pick(SPACED[:1] + SPACED[3:5]).split())),
        "owner": pick(["ann", "bob", "Zoë", "eve"]),
        "mixed": pick([None, True, False, 0, 1, -2.5, 12, "12", "", "é", "Z"] * 3 + [{"a": 1}]),
        "amount": pick([0.1, 0.2, -0.3, 0.000123, 123456789012.25, random.randint(-9, 99), random.uniform(-9, 9)]),
        "at": pick([time + "Z", time + pick(OFFSETS), time + pick(OFFSETS), time, pick([day, "soon", 2460000])]),
        "tags": random.choices(["new", "sale", "Öl", 7, None], k=random.randint(0, 3)),
        "parts": [{"sku": pick("abc"), "cost": pick([0.1, 0.7, 3, None, "4"])} for _ in range(random.randint(0, 2))],
    }
    return {name: value for name, value in fields.items() if random.random() < 0.93}


def notes(random: Random) -> Dataset:
    words = ["$words(title)", "$words(body)"]
    return Dataset(
        name="notes",
        policy="json",
        share=30,
        documents={f"n-{number}": note(random) for number in range(200)},
        indexes=[
            [*words, "$words(tags)", "$words($key)"],
            ["owner", *words],
            ["owner", "-amount", "at", "mixed"],
            ["$folded(name)"],
            ["amount"],
        ],
        labels=["owner", "mixed"],
        numbers=["amount", "mixed"],
        texts=["title", "body", "tags", "$key"],
        lists=[["tags[]"], ["parts[].sku", "parts[].cost"]],
        folded=["$folded(name)"],
    )


def retail(path: str) -> list[Dataset]:
    """Rows of the UCI data set Online Retail, as single lines and as invoices."""
    lines: dict[str, dict] = {}
    invoices: dict[str, dict] = {}
    with gzip.open(path, "rt", encoding="utf-8", newline="") as file:
        for number, row in enumerate(csv.DictReader(file)):
            price = float(row["UnitPrice"])
            line = {"sku": row["StockCode"], "text": row["Description"], "quantity": int(row["Quantity"])}
            line["price"] = int(price) if price.is_integer() else price
            head = {"invoice": row["InvoiceNo"], "at": row["InvoiceDate"].replace(" ", "T") + "Z"}
            lines[str(number)] = head | line
            invoice = invoices.setdefault(row["InvoiceNo"], head | {"size": 0, "lines": []})
            invoice["lines"].append(line)
            invoice["size"] += 1
    return [
        Dataset(
            name="lines",
            policy="strict",
            share=2,
            documents=lines,
            indexes=[["$words(text)", "$words(sku)"], ["invoice", "$words(text)"], ["sku", "price", "quantity", "at"]],
            labels=["invoice", "sku"],
            numbers=["price", "quantity"],
            texts=["text", "sku"],
            lists=[],
            folded=["$folded(invoice)"],
        ),
        Dataset(
            name="invoices",
            policy="strict",
            share=2,
            documents=invoices,
            indexes=[["size", "at", "invoice"], ["$words(lines.text)", "$words(lines.sku)"]],
            labels=["size", "invoice"],
            numbers=["size"],
            texts=["lines.text", "lines.sku"],
            lists=[["lines[].sku", "lines[].price", "lines[].quantity"]],
            folded=[],
        ),
    ]


def change(random: Random, documents: dict[str, dict]) -> dict[str, dict | None]:
    """Deletes some documents and gives others the fields of a second one. Returns the writes."""
    writes: dict[str, dict | None] = {}
    donors = list(documents.values())
    for key in random.sample(list(documents), len(documents) // 10):
        old = documents.pop(key)
        if random.random() < 0.7:
            documents[key] = old | {name: new for name, new in random.choice(donors).items() if random.random() < 0.5}
        writes[key] = documents.get(key)
    return writes
