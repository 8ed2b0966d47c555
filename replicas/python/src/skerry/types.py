"""The types of arguments and results. At run time all are plain dictionaries and lists."""

from collections.abc import Mapping, Sequence
from os import PathLike
from typing import Any, Generic, Literal, NotRequired, TypeAlias, TypedDict, TypeVar

_T = TypeVar("_T")

Json: TypeAlias = Any
JsonObject: TypeAlias = dict[str, Json]
FilePath: TypeAlias = str | PathLike[str]
Change: TypeAlias = Literal["created", "updated", "unchanged", "deleted"]
Filter: TypeAlias = Mapping[str, Json]
"""A subset of MongoDB's filters, such as `{"shop": "north", "total": {"$gte": 10}}`."""
Subscription: TypeAlias = Literal["all"] | list[str]
"""An entry is `"COLLECTION"`, `"COLLECTION/KEY-PREFIX"` or `"COLLECTION:FIELD=VALUE"`."""


class OpenOptions(TypedDict, total=False):
    cores: list[str]
    """The URLs of the core nodes. An enrolled edge knows them."""
    replica: str | None
    """The name at the core. By default a new folder gets a random one."""
    app: str | None
    """The name and version of the application, for `skerry replica list`."""
    subscription: Subscription | None
    """Replaces the stored subscription. A new folder holds all documents by default."""
    online: bool
    enrol: str | None
    """An enrolment token. A folder that is enrolled already ignores it."""
    authority: FilePath | None
    """The PEM file of the authority that signs the core's certificates."""
    eager: list[str]
    """The collections whose attachments are downloaded in the background."""
    cache_bytes: int
    """The disk space for downloaded attachments; 1 GiB by default."""
    memory_bytes: int
    """The memory budget; 64 MiB by default, and at least 48 MiB."""
    interpret_plugins: bool
    """For systems that forbid a program to generate machine code."""


class Doc(TypedDict, Generic[_T]):
    key: str
    value: _T
    etag: str
    """The version. It is valid only at this edge."""
    conflicts: int
    state: Literal["committed", "provisional"]
    """`"provisional"` while the core has not judged all changes in the document."""


class Conditions(TypedDict, total=False):
    if_match: str | None
    """The ETag that the document must have, or `"*"` if it only must exist."""
    if_none_match: Literal["*"] | None
    """The document must not exist. The core checks this again."""
    base: str | None
    """The ETag of the version that the writer saw. The write is merged with all changes since."""


class WriteOptions(Conditions, total=False):
    idempotency_key: str | None
    """For 24 hours, the same write with the same key gets the first result and has no second effect."""


class Written(TypedDict):
    etag: str | None
    """`None` if the document does not exist afterwards."""
    change: Change


class BatchWrite(Conditions, total=False):
    """Exactly one of the five verbs names the document, as `"COLLECTION/KEY"`."""

    put: str
    patch: str
    operate: str
    delete: str
    check: str
    """Writes nothing, but the conditions must hold."""
    value: Json


class BatchDocument(TypedDict):
    etag: str | None
    change: NotRequired[Change]
    value: NotRequired[JsonObject]
    """Only for existing documents in `read`."""


class BatchResult(TypedDict):
    documents: dict[str, BatchDocument]
    complete: bool
    """`False` if the documents in `read` may be of several moments of the core."""


class _Range(TypedDict, total=False):
    sort: Sequence[str]
    """`"-total"` is descending."""
    limit: int
    """A page has 100 documents by default, and at most 1,000. There are at most 10,000 groups."""
    prefix: str
    """Only keys that begin with this text."""


class Query(_Range, total=False):
    fields: Sequence[str]
    """The paths to return. Other fields are then missing."""


class GroupQuery(_Range, total=False):
    by: Sequence[str]
    """Paths, or parts of a time such as `"$day(at)"`. Without it, there is exactly one group."""
    values: Mapping[str, str | Mapping[str, str]]
    """Such as `{"orders": "$count", "total": {"$sum": "price"}}`."""
    offset: str
    """The offset from UTC at which days begin, such as `"+01:00"`."""
    time_zone: str
    """The zone in which days and hours are counted, such as `"Europe/Berlin"`. It takes the place of `offset`."""


class Page(TypedDict, Generic[_T]):
    documents: list[Doc[_T]]
    cursor: str | None
    """`None` on the last page."""
    complete: bool
    """`False` while the edge is copying, or if its subscription does not cover the query."""


class Groups(TypedDict):
    groups: list[JsonObject]
    more: bool
    """There are further groups beyond `limit`."""
    skipped: dict[str, int]
    """By the name of a value: how many inputs were left out, such as strings in a sum."""
    complete: bool


class Candidate(TypedDict):
    value: Json
    origin: str
    sequence: int
    time: int
    """Milliseconds since 1970."""


class Conflict(TypedDict):
    path: str
    """A JSON Pointer (RFC 6901); `""` is the whole document."""
    ancestor: NotRequired[Json]
    candidates: list[Candidate]
    shown: NotRequired[Json]
    """The value that readers see; missing if the document leaves the field out."""
    by_plugin: bool
    waiting: NotRequired[bool]
    """Whether a person has to decide."""
    question: NotRequired[str]


class Conflicts(TypedDict):
    etag: str
    conflicts: list[Conflict]
    notes: JsonObject
    """The fields that the resolver adds to the document."""
    fallback: str | None
    """Why the plugin did not decide the conflicts. The built-in order decided instead."""


class CandidateChoice(TypedDict):
    candidate: int
    """An index into the `candidates` of the conflict."""


class ValueChoice(TypedDict):
    value: Json


Choice: TypeAlias = CandidateChoice | ValueChoice | Literal["remove"]


class StrandedChange(TypedDict):
    id: str
    collection: str | None
    """`None` if the name of the collection is no longer known."""
    key: str
    time: int
    """When it was written, in milliseconds since 1970."""
    wanted: dict[Literal["put", "patch", "operation", "settle"], Json] | Literal["delete"]
    kind: str
    """The reason for the refusal, for programs. `detail` is for people."""
    detail: str


class Stranded(StrandedChange):
    transaction: NotRequired[list[StrandedChange]]
    """All changes of a batch. They are retried or discarded together."""


class Status(TypedDict):
    replica: str
    incarnation: int
    core: str
    connected: bool
    """Whether the last exchange with the core worked. If not, `error` says why."""
    error: str | None
    documents: int
    unsent: int
    """The number of changes that the core has not judged yet."""
    stranded: int
    copied: bool
    """Whether the whole subscription is copied. If not, about `to_copy` documents are missing."""
    to_copy: int
    divergences: int
    """How many results of plugins differed from those of the core. More than 0 is an alarm."""
    withheld: int
    """The number of documents that can be read here, but not written."""
    ready: bool
    """Whether `Edge.ready` returns at once."""
    needs_token: bool
    """The sync pauses until the edge has a token that the core accepts."""


class AttachmentStatus(TypedDict):
    unsent: int
    unsent_bytes: int
    missing: int
    """The number of files in eager collections that this edge lacks."""
    stored_bytes: int
    error: str | None
    """Why a transfer in the background has failed. The edge tries it again."""
