"""Builds the messages of replicas/edge/src/requests.rs, for both forms of the package. It does no I/O."""

from collections.abc import Callable, Mapping, Sequence
from json.encoder import encode_basestring
from typing import TypeAlias, TypeVar

from . import types
from ._arguments import checked_text, encode
from ._error import malformed

T = TypeVar("T")
Request: TypeAlias = tuple[bytes, Callable[[types.Json], T]]
"""A message, and the function that turns its response into the result."""


def unchanged(response: types.Json) -> types.Json:
    return response


def _message(op: str, body: bytes = b"", **fields: object) -> bytes:
    return encode({"op": op, **fields}) + b"\n" + body


STATUS: Request[types.Status] = _message("status"), unchanged
SYNC: Request[types.Status] = _message("sync"), unchanged
STRANDED: Request[list[types.Stranded]] = _message("stranded"), unchanged
ATTACHMENTS: Request[types.AttachmentStatus] = _message("attachments"), unchanged
SUBSCRIPTION: Request[types.Subscription] = _message("subscription"), lambda response: response["subscription"]
_TRANSACT = _message("transact")


def command(op: str, **fields: object) -> Request[object]:
    return _message(op, b"", **fields), unchanged


def token(text: object) -> Request[object]:
    return _message("token", checked_text(text, "a token").encode()), unchanged


def subscribe(to: types.Subscription) -> Request[object]:
    return _message("subscribe", encode({"subscription": to})), unchanged


def batch(
    writes: Sequence[types.BatchWrite], read: Sequence[str], idempotency_key: str | None
) -> Request[types.BatchResult]:
    return _message("transact", encode({"write": writes, "read": read}), id=idempotency_key), _batch_result


class CollectionRequests:
    def __init__(self, name: str) -> None:
        # In "COLLECTION/KEY", the rest of such a name would become a part of the key.
        if "/" in checked_text(name, "the name of a collection"):
            raise malformed(f'the name of a collection cannot contain "/": {name}')
        self._name = name
        # Encoding a whole dictionary for each get would double the wrapper's time.
        self._get = f'{{"op":"get","collection":{encode_basestring(name)},"key":'

    def get(self, key: str) -> Request[types.Doc[types.Json] | None]:
        return f"{self._get}{encode_basestring(checked_text(key, 'a key'))}}}".encode(), unchanged

    def write(self, verb: str, key: str, value: object, options: types.WriteOptions) -> Request[types.Written]:
        write = {verb: self._name + "/" + checked_text(key, "a key"), "value": value}
        head = _TRANSACT
        if options:
            refuse_unknown(options, types.WriteOptions.__optional_keys__)
            write.update(options)
            head = _message("transact", id=write.pop("idempotency_key", None))
        return b'%b{"write":[%b]}' % (head, encode(write)), _written

    def conflicts(self, key: str) -> Request[types.Conflicts]:
        return _message("conflicts", collection=self._name, key=key), _conflicts

    def settlement(
        self, key: str, choices: Mapping[str, types.Choice], if_match: str | None
    ) -> Request[Request[types.Written]]:
        """The result is the request that stores the settlement."""

        def settle(write: object) -> Request[types.Written]:
            return _message("settle", encode(write), collection=self._name, key=key), _written

        return _message(
            "settlement", encode({"settle": choices}), collection=self._name, key=key, etag=if_match
        ), settle

    def find(
        self, where: types.Filter | None, cursor: str | None, query: types.Query
    ) -> Request[types.Page[types.Json]]:
        refuse_unknown(query, types.Query.__optional_keys__)
        return self._query(where=where, cursor=cursor, **query), unchanged

    def count(self, where: types.Filter | None, prefix: str) -> Request[int]:
        return self._query(prefix, where=where, count=True), lambda response: response["count"]

    def group(self, where: types.Filter | None, query: types.GroupQuery) -> Request[types.Groups]:
        refuse_unknown(query, types.GroupQuery.__optional_keys__)
        rest = dict(query)
        group = {name: rest.pop(name) for name in ("by", "values", "offset", "time_zone") if name in rest}
        return self._query(where=where, group=group, **rest), unchanged

    def _query(self, prefix: object = "", **body: object) -> bytes:
        return _message("query", encode(body), collection=self._name, prefix=prefix)


def refuse_unknown(options: Mapping[str, object], known: frozenset[str]) -> None:
    if unknown := options.keys() - known:
        raise TypeError(f"unexpected keyword argument {min(unknown)!r}: use {', '.join(sorted(known))}")


def _written(response: dict[str, dict[str, types.Written]]) -> types.Written:
    (written,) = response["documents"].values()
    return written


def _batch_result(response: types.JsonObject) -> types.BatchResult:
    return {"documents": response["documents"], "complete": response.get("complete", True)}


def _conflicts(response: types.JsonObject) -> types.Conflicts:
    return {
        "etag": response["etag"],
        "conflicts": response["conflicts"],
        "notes": response.get("notes", {}),
        "fallback": response["fallback"],
    }
