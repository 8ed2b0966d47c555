package skerry

public data class Query(
    /** A subset of MongoDB's filters, such as `mapOf("total" to mapOf("\$gte" to 10))`. */
    val where: JsonObject? = null,
    /** `-total` is descending. The default is by best match, then by key. */
    val sort: List<String>? = null,
    /** The paths to return. The codec must accept documents without the other fields. */
    val fields: List<String>? = null,
    /** Up to 1,000; the default is 100. */
    val limit: Int? = null,
    /** Only keys that begin with this text. */
    val prefix: String? = null,
    /** The cursor of the previous page. */
    val cursor: String? = null,
) {
    internal fun body() =
        objectOf("where" to where, "sort" to sort, "fields" to fields, "limit" to limit, "cursor" to cursor)
}

public data class Page<out T>(
    val documents: List<Document<T>>,
    /** Null on the last page. */
    val cursor: String?,
    /** False while the edge is copying, or if its subscription does not cover the query. */
    val complete: Boolean,
)

public data class GroupQuery(
    /** Without it, there is exactly one group. */
    val by: List<String>? = null,
    /** Aggregates by the name of their result, such as `mapOf("sales" to mapOf("\$sum" to "total"))`. */
    val values: JsonObject? = null,
    val where: JsonObject? = null,
    /** The offset from UTC at which days begin, such as `+01:00`. */
    val offset: String? = null,
    /** Items of [by] and names of [values]. */
    val sort: List<String>? = null,
    /** 10,000 by default and at most. */
    val limit: Int? = null,
    /** Only keys that begin with this text. */
    val prefix: String? = null,
    /** The zone in which days and hours are counted, such as `Europe/Berlin`. It takes the place of [offset]. */
    val timeZone: String? = null,
) {
    internal fun body() = objectOf(
        "group" to objectOf("by" to by, "values" to values, "offset" to offset, "time_zone" to timeZone),
        "where" to where,
        "sort" to sort,
        "limit" to limit,
    )
}

public data class Groups(
    /** Each has one field for each item of `by`, and one for each of the `values`. */
    val groups: List<JsonObject>,
    /** There are further groups beyond the limit. */
    val more: Boolean,
    /** By the name of a value: how many inputs were left out, such as strings in a sum. */
    val skipped: Map<String, Long>,
    /** As in [Page]. */
    val complete: Boolean,
)
