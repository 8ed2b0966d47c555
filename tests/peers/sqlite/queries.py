"""Random queries. Their values come from one document, so that most have an answer."""

from random import Random

from data import OFFSETS, Dataset, respell
from words import CHARACTER, THAI_KANA_HAN, text_of


def some(random: Random, items: list[str], least: int, most: int) -> list[str]:
    items = list(dict.fromkeys(items))
    return random.sample(items, random.randint(least, min(most, len(items))))


def sort(random: Random, fields: list[str]) -> list[str]:
    return [random.choice(["", "-"]) + field for field in some(random, fields, 1, 2)]


def condition(random: Random, data: Dataset, document: dict) -> dict:
    field = random.choice(data.labels[:1] * 2 + data.labels + data.numbers)
    value, other = document.get(field), random.choice(list(data.documents.values())).get(field)
    choices = [{"$eq": value}] * 4 + [{"$in": [value, other]}, {"$ne": other}, {"$exists": field in document}]
    if isinstance(value, (int, float, str)):
        choices += [{operator: value} for operator in ("$gt", "$gte", "$lt", "$lte")]
    return {field: random.choice(choices)}


def excerpt(random: Random, text: str) -> str:
    characters = CHARACTER.findall(text)
    return "".join(characters[random.randrange(len(characters)) :][:4])


def search(random: Random, data: Dataset, document: dict) -> dict:
    fields = some(random, random.choice([data.texts, data.texts[:2]]), 1, 4)
    words = some(random, " ".join(text_of(document, field) for field in fields).split() or ["pump"], 1, 3)
    words = [excerpt(random, word) if THAI_KANA_HAN.match(word) else word for word in words]
    if random.random() < 0.6:
        cut = random.choice([-1, -1, -1, 0])
        words[cut] = words[cut][: random.randint(1, len(words[cut]))]
    form = random.choice(["{}"] * 30 + ["{} ", '"{}"', "-{}*", "{} OR", "{0} {0}", random.choice(["", " ", "*"])])
    text = form.format(respell(random, " ".join(words)))
    return {"$search": {"text": text} | ({"fields": fields} if random.random() < 0.9 else {})}


def group(random: Random, data: Dataset) -> dict:
    elements = random.choice([[], *data.lists])
    period = random.choice(["$day(at)", "$day(at)", "$month(at)", "$year(at)"])
    by = some(random, [*data.labels, *elements, period], 0, 2)
    values: dict = {"n": "$count"}
    for name in some(random, ["sum", "avg", "min", "max"], 0, 3):
        values[name] = {f"${name}": random.choice(data.numbers + elements + ["at"] * (name in ("min", "max")))}
    query: dict = {"group": {"by": by, "values": values}}
    if period in by and random.random() < 0.7:
        query["group"]["offset"] = random.choice(OFFSETS)
    if random.random() < 0.6:
        query["sort"] = sort(random, by + list(values))
    if random.random() < 0.4:
        query["limit"] = random.randint(1, 12)
    return query


def draw(random: Random, data: Dataset, kind: str) -> dict:
    key = random.choice(list(data.documents))
    document = data.documents[key] | {"$key": key}
    where: dict = {}
    for _ in range(random.choice([0, 0, 0, 1, 1, 2])):
        where |= condition(random, data, document)
    if random.random() < {"group": 0.2, "count": 0.6, "search": 1, "sorted": 0.5}[kind]:
        words = search(random, data, document)
        if random.random() < 0.05:
            words = {random.choice(["$or", "$nor"]): [words, condition(random, data, document)]}
        where |= words
    query: dict = {"where": where}
    if kind == "group":
        return query | group(random, data)
    if kind == "count":
        return query | {"count": True}
    if kind == "sorted":
        query["sort"] = sort(random, random.choice([data.folded or data.numbers, data.folded + data.numbers]))
    return query | {"fields": ["at"]}
