// Prints the public interface of a jar on the class path, one fact in each line.
//
// `.ci/kotlin released` checks that the facts of each list in tests/released still hold. A function is named together
// with its required parameters, so a new required parameter changes all its lines. A new optional one at the end only
// adds a line.

import java.util.jar.JarFile
import kotlin.reflect.KCallable
import kotlin.reflect.KClass
import kotlin.reflect.KFunction
import kotlin.reflect.KMutableProperty
import kotlin.reflect.KParameter
import kotlin.reflect.KProperty
import kotlin.reflect.KTypeParameter
import kotlin.reflect.KVisibility
import kotlin.reflect.full.declaredMemberProperties
import kotlin.reflect.full.declaredMembers
import kotlin.reflect.full.extensionReceiverParameter
import kotlin.reflect.full.isSubclassOf
import kotlin.reflect.full.primaryConstructor
import kotlin.reflect.full.valueParameters
import kotlin.reflect.jvm.kotlinFunction
import kotlin.reflect.jvm.kotlinProperty

/** The values of [Metadata.kind]. */
private const val CLASS = 1
private const val FILE = 2

fun main(arguments: Array<String>) {
    val files = JarFile(arguments.single()).use { jar -> jar.entries().toList().map { it.name } }
    val names = files.filter { it.endsWith(".class") && it.startsWith("skerry/") && !it.startsWith("skerry/ffi/") }
    val facts = names.flatMap { name ->
        val loaded = Class.forName(
            name.removeSuffix(".class").replace('/', '.'),
            false,
            ClassLoader.getSystemClassLoader(),
        )
        when (loaded.getAnnotation(Metadata::class.java)?.kind) {
            CLASS -> if (isPublic(loaded)) classFacts(loaded.kotlin) else emptyList()
            FILE -> fileFacts(loaded)
            else -> emptyList()
        }
    }
    facts.toSortedSet().forEach(::println)
}

private fun isPublic(type: Class<*>): Boolean = type.canonicalName != null &&
    type.kotlin.visibility == KVisibility.PUBLIC &&
    type.declaringClass?.let(::isPublic) != false

private fun fileFacts(file: Class<*>): List<String> {
    val functions = file.declaredMethods.filterNot { it.isSynthetic }.mapNotNull { it.kotlinFunction }
    val properties = file.declaredFields.mapNotNull { it.kotlinProperty }
    return (functions + properties).flatMap { memberFacts(file.packageName, it) }
}

private fun classFacts(type: KClass<*>): List<String> = buildList {
    val name = checkNotNull(type.qualifiedName)
    add("$name is ${kind(type)}${typeParameters(type.typeParameters)}")
    if (type.isData) add("$name is data")
    if (type.isOpen) add("$name is open")
    type.supertypes.filter { it.classifier != Any::class }.forEach { add("$name extends $it") }
    // A program may have a `when` over all cases, or implement all abstract members. So these lists cannot grow.
    if (type.java.isEnum) add("$name has the entries ${type.java.enumConstants.toList()}")
    if (type.isSealed) add("$name has the subclasses ${type.sealedSubclasses.mapNotNull { it.simpleName }.sorted()}")
    if (type.isAbstract) {
        add("$name has the abstract members ${type.members.filter { it.isAbstract }.map { it.name }.sorted()}")
    }
    (type.constructors + type.declaredMembers).forEach { addAll(memberFacts(name, it)) }
    addAll(defaults(type))
}

private fun kind(type: KClass<*>): String = when {
    type.java.isEnum -> "an enum"
    type.java.isInterface -> "an interface"
    type.isCompanion -> "a companion object"
    type.constructors.isEmpty() -> "an object"
    else -> "a class"
}

private fun memberFacts(owner: String, member: KCallable<*>): List<String> {
    if (member.visibility != KVisibility.PUBLIC && member.visibility != KVisibility.PROTECTED) return emptyList()
    val receiver = member.extensionReceiverParameter?.let { "(${it.type})." }.orEmpty()
    val name = "$owner.$receiver${member.name}"
    return when (member) {
        is KFunction<*> -> functionFacts(name, member)

        is KMutableProperty<*> -> listOf(
            "$name: ${member.returnType}",
            "$name has a ${member.setter.visibility} setter",
        )

        else -> listOf("$name: ${member.returnType}")
    }
}

private fun functionFacts(path: String, function: KFunction<*>): List<String> = buildList {
    val parameters = function.valueParameters
    val required = parameters.filterNot { it.isOptional }.map { it.name }
    val name = "$path${typeParameters(function.typeParameters)}(${required.joinToString()})"
    add("$name ${if (function.isSuspend) "suspends and " else ""}returns ${function.returnType}")
    if (function.isOperator) add("$name is an operator")
    if (function.isInfix) add("$name is infix")
    parameters.forEachIndexed { index, parameter -> add("$name parameter ${index + 1} ${describe(parameter)}") }
    // A caller may write this argument after the parentheses, so it must stay the last one.
    val lambda = parameters.lastOrNull()?.takeIf {
        (it.type.classifier as? KClass<*>)?.isSubclassOf(Function::class) ==
            true
    }
    if (lambda != null) add("$name ends with the lambda ${lambda.name}")
}

private fun describe(parameter: KParameter): String {
    val vararg = if (parameter.isVararg) "vararg " else ""
    val optional = if (parameter.isOptional) ", optional" else ""
    return "$vararg${parameter.name}: ${parameter.type}$optional"
}

private fun typeParameters(all: List<KTypeParameter>): String = if (all.isEmpty()) {
    ""
} else {
    all.joinToString(prefix = "<", postfix = ">") {
        "$it : ${it.upperBounds.joinToString(" & ")}"
    }
}

/** A jar has default values only as code. They can be read if a class needs no arguments, as the options do. */
private fun defaults(type: KClass<*>): List<String> {
    val constructor = type.primaryConstructor?.takeIf { it.visibility == KVisibility.PUBLIC } ?: return emptyList()
    if (constructor.parameters.isEmpty() || constructor.parameters.any { !it.isOptional }) return emptyList()
    val instance = constructor.callBy(emptyMap())
    val properties: List<KProperty<*>> = type.declaredMemberProperties.filter { it.visibility == KVisibility.PUBLIC }
    return properties.map { "${type.qualifiedName}.${it.name} is ${it.call(instance)} by default" }
}
