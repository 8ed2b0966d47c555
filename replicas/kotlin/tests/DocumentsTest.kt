import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.flow.first
import kotlinx.coroutines.joinAll
import kotlinx.coroutines.launch
import org.junit.ClassRule
import org.junit.Test
import skerry.Absent
import skerry.Change
import skerry.Choice
import skerry.Codec
import skerry.Conditions
import skerry.Edge
import skerry.GroupQuery
import skerry.Groups
import skerry.Options
import skerry.Query
import skerry.SkerryException
import skerry.Wanted
import skerry.Written
import java.io.File
import kotlin.test.assertEquals
import kotlin.test.assertFailsWith
import kotlin.test.assertNull

class DocumentsTest {
    data class Note(val text: String, val count: Long)

    object NoteCodec : Codec<Note> {
        override fun encode(value: Note): String = gson.toJson(value)

        override fun decode(json: String): Note = gson.fromJson(json, Note::class.java)
    }

    @Test
    fun `values come back unchanged`() = core.offline { _, notes ->
        val values =
            listOf<Any?>(9007199254740991L, -1L, 0.1, 1e-300, null, true, "\u0000\n\"é🦭", listOf(mapOf("" to 1L)))
        for (value in values + "é".repeat(100_000) + "short again") {
            notes.put("a/é 🦭", mapOf("value" to value))
            assertEquals(mapOf("value" to value), notes.get("a/é 🦭")?.value)
        }
        assertEquals(Written(null, Change.DELETED), notes.delete("a/é 🦭"))
        assertNull(notes.get("a/é 🦭"))
    }

    @Test
    fun `values that JSON cannot hold are refused`() = core.offline { edge, notes ->
        val cycle = mutableListOf<Any>().apply { add(this) }
        val numbers = listOf<Any>(Double.NaN, Float.POSITIVE_INFINITY, Long.MAX_VALUE, "0.1".toBigDecimal())
        for (value in numbers + listOf(cycle, "\ud800", mapOf(1 to 2), byteArrayOf(1), Absent)) {
            fails("malformed") { notes.put("bad", mapOf("value" to value)) }
        }
        val twoWrites = """{}}, {"put": "notes/other", "value": {}"""
        for (text in listOf("", "{", "{a: 1}", "{} {}", twoWrites, """{"n": 123456789012345678901234567890}""")) {
            fails("malformed") { edge.collection("notes", Codec.Text).put("bad", text) }
        }
        assertEquals(0L, edge.status.first().unsent)
    }

    @Test
    fun `bad arguments are exceptions`() = core.offline { edge, notes ->
        fails("malformed") { edge.collection("notes/a") }
        fails("malformed") { notes.get("") }
        fails("malformed") { notes.attach("\ud800", core.newFile()) }
        fails("malformed") { notes.find(Query(limit = -1)) }
        fails("malformed") { notes.watch(Query(mapOf("\$unknown" to 1))).first() }
        fails("malformed") { Edge.open(core.newFolder()) }
        fails("malformed") { Edge.open(core.newFolder(), Options(listOf(core.url), cacheBytes = -1)) }
        fails("collection-not-found") { edge.collection("unknown").get("a") }
    }

    @Test
    fun `a codec serves batches, queries and flows`() = core.offline { edge, _ ->
        val notes = edge.collection("notes", NoteCodec)
        val note = Note("tide", 9007199254740991)
        repeat(2) { assertEquals(Change.CREATED, notes.put("n1", note, idempotencyKey = "once").change) }
        fails("precondition-failed") { notes.put("n1", note, Conditions(ifNoneMatch = "*")) }
        val result = edge.batch {
            put(notes, "n2", Note("ebb", 1))
            read(notes, "n1")
        }
        assertEquals(note, result.value(notes, "n1"))
        val query = Query(prefix = "n", limit = 1)
        assertEquals(note, notes.watch(query).first().documents.single().value)
        assertEquals("n2", notes.find(query.copy(cursor = notes.find(query).cursor)).documents.single().key)
        assertEquals(1L, notes.count(mapOf("text" to "ebb")))
        val counting = GroupQuery(values = mapOf("all" to "\$count"), prefix = "n")
        assertEquals(Groups(listOf(mapOf("all" to 2L)), false, emptyMap(), true), notes.group(counting))
        assertEquals(notes.group(counting), notes.watchGroups(counting).first())
    }

    @Test
    fun `days follow summer time`() = core.offline { _, notes ->
        notes.put("zone-a", mapOf("at" to "2026-03-28T22:30:00Z"))
        notes.put("zone-b", mapOf("at" to "2026-03-29T22:30:00Z"))
        val days = notes.group(GroupQuery(by = listOf("\$day(at)"), prefix = "zone-", timeZone = "Europe/Berlin"))
        assertEquals(listOf("2026-03-28", "2026-03-30"), days.groups.map { it["\$day(at)"] })
    }

    @Test
    fun `a conflict tells null from absent, and a refused write is stranded`() = core.offline { edge, notes ->
        notes.put("both", mapOf("a" to null))
        edge.setOnline(true)
        edge.sync()
        edge.setOnline(false)
        notes.patch("both", mapOf("a" to 1, "b" to 1))
        notes.put("taken", mapOf("a" to 1), Conditions(ifNoneMatch = "*"))
        for (key in listOf("both", "taken")) core.command("""put notes $key {"a":2,"b":2}""")
        edge.setOnline(true)
        edge.sync()
        val open = notes.conflicts("both")
        assertEquals(listOf(null, Absent), open.conflicts.map { it.ancestor })
        notes.settle("both", mapOf("/a" to Choice.Value(null), "/b" to Choice.Remove), open.etag)
        assertEquals(mapOf("a" to null), notes.get("both")?.value)
        val refused = edge.stranded.first().single()
        assertEquals(Wanted(Wanted.Action.PUT, mapOf("a" to 1L)), refused.wanted)
        edge.discard(refused.id)
        edge.stranded.first { it.isEmpty() }
    }

    @Test
    fun `attachments are files`() = core.offline { edge, notes ->
        val name = notes.attach("photo", core.newFile().apply { writeText("roof") })
        notes.put("photo", mapOf("file" to name))
        edge.attachments.first { it.unsent == 1L }
        val copy = core.newFile()
        notes.saveAttachment("photo", name, copy)
        assertEquals("roof", copy.readText())
        assertFailsWith<SkerryException> { notes.attach("photo", File(core.root, "missing")) }
    }

    @Test
    fun `threads do not mix their messages`() = core.offline { _, notes ->
        List(100) { index ->
            launch(Dispatchers.Default) {
                val value = mapOf("text" to "$index".repeat(index * 60))
                notes.put("t$index", value)
                assertEquals(value, notes.get("t$index")?.value)
            }
        }.joinAll()
    }

    companion object {
        @ClassRule @JvmField
        val core = Core()
    }
}
