"""Runs each method in both forms of the package."""

import asyncio
import inspect
from contextlib import ExitStack

import pytest
from support import PACKAGE, fails, keys

import skerry
from skerry import aio, types


class Awaited:
    """Gives an object of `skerry.aio` the blocking interface."""

    def __init__(self, runner, target):
        self.runner = runner
        self.target = target

    def __getattr__(self, method):
        async def call(*arguments, **options):
            result = getattr(self.target, method)(*arguments, **options)
            if inspect.isasyncgen(result):
                return [item async for item in result]
            if inspect.iscoroutine(result):
                result = await result
            return Awaited(self.runner, result) if isinstance(result, aio.Edge | aio.Collection | aio.Live) else result

        return lambda *arguments, **options: self.runner.run(call(*arguments, **options))


@pytest.fixture(params=["blocking", "asyncio"])
def open_edge(request, core, tmp_path_factory):
    with asyncio.Runner() as runner, ExitStack() as edges:
        package = skerry if request.param == "blocking" else Awaited(runner, aio)

        def open_edge(name, **options):
            edge = package.open(tmp_path_factory.mktemp("edge"), cores=[core.url], subscription=[name], **options)
            edges.callback(edge.close)
            edge.ready()
            return edge, edge.collection(name)

        yield open_edge


def check_fields(value, shape):
    assert shape.__required_keys__ <= value.keys() <= shape.__annotations__.keys()


@pytest.mark.parametrize("kind", ["Edge", "Collection", "Live"])
def test_both_forms_have_the_same_methods(kind):
    def methods(package):
        found = inspect.getmembers(getattr(package, kind), inspect.isfunction)
        return {name: str(inspect.signature(method).parameters) for name, method in found if name[0] != "_"}

    assert methods(skerry) == methods(aio)


def test_writes_obey_their_conditions(open_edge, name):
    edge, orders = open_edge(name)
    first = orders.put("17", {"total": 3, "note": "x"}, if_none_match="*", idempotency_key="once")
    assert orders.put("17", {"total": 3, "note": "x"}, if_none_match="*", idempotency_key="once") == first
    assert orders.patch("17", {"note": None}, if_match=first["etag"])["change"] == "updated"
    check_fields(orders.get("17"), types.Doc)
    with fails("precondition-failed"):
        edge.batch([{"put": f"{name}/18", "value": {}}, {"check": f"{name}/17", "if_match": first["etag"]}])
    assert orders.get("18") is None
    assert edge.batch([], read=[f"{name}/17"])["documents"][f"{name}/17"]["value"] == {"total": 3}
    assert orders.delete("17") == {"etag": None, "change": "deleted"}


def test_days_follow_summer_time(open_edge, name):
    _, orders = open_edge(name)
    for key, at in {"a": "2026-03-28T22:30:00Z", "b": "2026-03-29T22:30:00Z"}.items():
        orders.put(key, {"at": at})
    days = orders.group(by=["$day(at)"], time_zone="Europe/Berlin")["groups"]
    assert days == [{"$day(at)": "2026-03-28"}, {"$day(at)": "2026-03-30"}]


def test_queries_and_groups_follow_writes(open_edge, name):
    edge, orders = open_edge(name)
    grouping = {"by": ["odd"], "values": {"sum": {"$sum": "n"}}, "sort": ["sum"]}
    pages, groups = orders.watch({"odd": 1}, sort=["-n"]), orders.watch_groups(**grouping)
    check_fields(pages.next(), types.Page)
    check_fields(groups.next(), types.Groups)
    edge.batch([{"put": f"{name}/k{n}", "value": {"n": n, "odd": n % 2}} for n in range(5)])
    sums = [{"odd": 1, "sum": 4}, {"odd": 0, "sum": 6}]
    pages.until(lambda page: keys(page) == ["k3", "k1"])
    groups.until(lambda result: result["groups"] == sums)
    assert orders.group(**grouping)["groups"] == sums
    assert keys(orders.find(prefix="k2")) == ["k2"]
    assert [found["value"] for found in orders.scan(limit=2, fields=["n"])] == [{"n": n} for n in range(5)]
    assert (orders.count(), orders.count({"odd": 1}), orders.count(prefix="k1")) == (5, 2, 1)


def test_a_new_subscription_brings_another_collection(open_edge, core, name):
    counters = core.new_collection("counter")
    edge, _ = open_edge(name, app="till 2.1", memory_bytes=48 << 20)
    edge.subscribe([counters])
    edge.sync()
    assert edge.subscription() == [counters]
    assert edge.collection(counters).operate("door", {"inc": 2})["change"] == "created"
    check_fields(edge.status(), types.Status)


def test_a_plugin_resolves_a_conflict_and_a_person_settles_it(open_edge, core):
    core.run("plugin", "deploy", "stock", PACKAGE / "../../plugins/prebuilt/stock.wasm")
    name = core.new_collection("plugin:stock")
    core.run("put", name, "lamp", '{"remaining": 10}')
    edge, goods = open_edge(name, interpret_plugins=True)
    edge.set_online(False)
    goods.patch("lamp", {"remaining": 8})
    core.run("put", name, "lamp", '{"remaining": 7}')
    edge.set_online(True)
    edge.sync()
    found = goods.conflicts("lamp")
    (conflict,) = found["conflicts"]
    check_fields(conflict, types.Conflict)
    check_fields(conflict["candidates"][0], types.Candidate)
    assert (conflict["shown"], conflict["by_plugin"]) == (5, True)
    goods.settle("lamp", {"/remaining": {"value": 6}}, if_match=found["etag"])
    assert goods.get("lamp")["value"] == {"remaining": 6}


def test_refused_changes_wait_for_a_decision(open_edge, core, name):
    edge, orders = open_edge(name)
    edge.set_online(False)
    for key in "ab":
        orders.put(key, {"by": "edge"}, if_none_match="*")
        core.run("put", name, key, '{"by": "core"}')
    edge.set_online(True)
    stranded = {change["key"]: change for change in edge.watch_stranded().until(lambda changes: len(changes) == 2)}
    check_fields(stranded["a"], types.Stranded)
    core.run("delete", name, "a")
    edge.sync()
    edge.retry(stranded["a"]["id"])
    edge.discard(stranded["b"]["id"])
    edge.sync()
    assert edge.stranded() == []
    assert [orders.get(key)["value"]["by"] for key in "ab"] == ["edge", "core"]


def test_an_attachment_reaches_an_eager_edge(open_edge, name, tmp_path):
    photo, copy = tmp_path / "photo", tmp_path / "copy"
    size = photo.write_bytes(bytes(range(256)) * 1000)
    writer, orders = open_edge(name)
    with pytest.raises(skerry.SkerryError, match="copy"):
        orders.attach("17", copy)
    attachment = orders.attach("17", photo)
    orders.put("17", {"photo": attachment})
    writer.sync()
    check_fields(writer.attachment_status(), types.AttachmentStatus)
    reader, orders = open_edge(name, eager=[name], cache_bytes=1 << 30)
    reader.watch_attachments().until(lambda status: status["stored_bytes"] >= size and not status["missing"])
    reader.set_online(False)
    orders.save_attachment("17", attachment, copy)
    assert copy.read_bytes() == photo.read_bytes()
