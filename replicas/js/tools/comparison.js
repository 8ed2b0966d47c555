// Compares a type of a release with its present form, member by member.
//
// Assignability alone is too lax: it misses a removed optional member, and lets the parameter of a method get narrower.
// The rules depend on the flow of a value. Programs construct an input, so it must get no new required member.
// They switch over an output, so its unions must get no new member. Nothing may be removed from either.

import ts from "typescript";

/** @typedef {"input" | "output"} Flow */

export class Comparison {
  /**
   * The flows in which each named type of the release has appeared so far.
   * @type {Map<string, Set<Flow>>}
   */
  flows = new Map();
  /**
   * The comparisons in progress. A recursive type meets its own again.
   * @type {{ old: ts.Type, now: ts.Type, flow: Flow }[]}
   */
  #stack = [];
  #program;
  #checker;

  /** @param {ts.Program} program */
  constructor(program) {
    this.#program = program;
    this.#checker = program.getTypeChecker();
  }

  /**
   * Returns a sentence for each change that breaks programs.
   * @param {ts.Type} old
   * @param {ts.Type} now
   * @param {Flow} flow
   * @param {string} place
   * @returns {string[]}
   */
  types(old, now, flow, place) {
    if (old === now || this.#stack.some((it) => it.old === old && it.now === now && it.flow === flow)) return [];
    const symbol = old.aliasSymbol ?? old.getSymbol();
    if (symbol) this.flows.set(symbol.name, new Set(this.flows.get(symbol.name)).add(flow));
    if (isOpen(old) && isOpen(now)) return [];
    this.#stack.push({ old, now, flow });
    const breaks = this.#shapes(old, now, flow, place);
    this.#stack.pop();
    return breaks;
  }

  /** @type {Comparison["types"]} */
  #shapes(old, now, flow, place) {
    if (old.isUnion() || now.isUnion()) return this.#unions(old, now, flow, place);
    const [oldBuiltIn, nowBuiltIn] = [this.#builtIn(old), this.#builtIn(now)];
    if (oldBuiltIn && oldBuiltIn.target === nowBuiltIn?.target) {
      const items = this.#checker.getTypeArguments(nowBuiltIn);
      return this.#checker
        .getTypeArguments(oldBuiltIn)
        .flatMap((it, at) => this.types(it, items[at] ?? it, flow, place));
    }
    if (isObject(old) && isObject(now) && !oldBuiltIn && !nowBuiltIn) {
      // Several functions can reach a named type. With its name as the place, they all report the same sentence.
      const name = old.aliasSymbol?.name ?? (old.symbol?.flags & ts.SymbolFlags.Interface ? old.symbol.name : place);
      return [...this.#members(old, now, flow, name), ...this.#calls(old, now, flow, name)];
    }
    const [source, target] = flow === "input" ? [old, now] : [now, old];
    if (this.#checker.isTypeAssignableTo(source, target)) return [];
    return [`${place} was ${this.#checker.typeToString(old)}, and is ${this.#checker.typeToString(now)}`];
  }

  /** @type {Comparison["types"]} */
  #unions(old, now, flow, place) {
    const [olds, nows] = [old.isUnion() ? old.types : [old], now.isUnion() ? now.types : [now]];
    /** @type {(one: ts.Type, other: ts.Type) => boolean} */
    const fits = (one, other) => this.types(one, other, flow, place).length === 0;
    const lost = olds.filter((one) => !nows.some((other) => fits(one, other)));
    const added = nows.filter((other) => !olds.some((one) => fits(one, other)));
    if (lost[0] && added[0] && lost.length + added.length === 2) return this.types(lost[0], added[0], flow, place);
    return [
      ...lost.map((type) => `${place} has lost the member ${this.#checker.typeToString(type)}`),
      ...(flow === "output" ? added : []).map(
        (type) => `${place} has the new member ${this.#checker.typeToString(type)}`,
      ),
    ];
  }

  /** @type {Comparison["types"]} */
  #members(old, now, flow, place) {
    const breaks = old.getProperties().flatMap((member) => {
      const [kept, path] = [counterpart(member, now), `${place}.${member.name}`];
      return kept ? this.#symbols(member, kept, flow, path) : [`${path} is removed`];
    });
    for (const member of flow === "input" ? now.getProperties() : []) {
      if (isRequired(member) && !isRequired(counterpart(member, old))) {
        breaks.push(`${place}.${member.name} is now required`);
      }
    }
    for (const { keyType, type } of this.#checker.getIndexInfosOfType(old)) {
      const kept = this.#checker
        .getIndexInfosOfType(now)
        .find((index) => this.#checker.isTypeAssignableTo(keyType, index.keyType));
      breaks.push(...(kept ? this.types(type, kept.type, flow, `${place}[key]`) : [`${place}[key] is removed`]));
    }
    return breaks;
  }

  /** @type {Comparison["types"]} */
  #calls(old, now, flow, place) {
    return [ts.SignatureKind.Call, ts.SignatureKind.Construct].flatMap((kind) =>
      this.#checker.getSignaturesOfType(old, kind).flatMap((signature) => {
        const overloads = this.#checker.getSignaturesOfType(now, kind);
        const results = overloads.map((overload) => this.#signatures(signature, overload, flow, place));
        return results.find((breaks) => breaks.length === 0) ?? results[0] ?? [`${place} cannot be called`];
      }),
    );
  }

  /** @type {(old: ts.Signature, now: ts.Signature, flow: Flow, place: string) => string[]} */
  #signatures(old, now, flow, place) {
    const breaks = old.parameters.flatMap((parameter, at) => {
      const [kept, path] = [now.parameters[at], `${place}(${parameter.name})`];
      return kept
        ? this.#symbols(parameter, kept, flow === "input" ? "output" : "input", path)
        : [`${path} is removed`];
    });
    now.parameters.forEach((parameter, at) => {
      // A callback, which is an input, can ignore further arguments.
      if (flow === "output" && isRequired(parameter) && !isRequired(old.parameters[at])) {
        breaks.push(`${place}(${parameter.name}) is now required`);
      }
    });
    const unknown = this.#checker.getUnknownType();
    old.typeParameters?.forEach((parameter, at) => {
      const [kept, path] = [now.typeParameters?.[at], `${place}<${parameter.symbol.name}>`];
      if (!kept) breaks.push(`${path} is removed`);
      else
        breaks.push(
          ...this.types(parameter.getConstraint() ?? unknown, kept.getConstraint() ?? unknown, "input", path),
        );
    });
    return [...breaks, ...this.types(old.getReturnType(), now.getReturnType(), flow, `${place}()`)];
  }

  /** @type {(old: ts.Symbol, now: ts.Symbol, flow: Flow, place: string) => string[]} */
  #symbols(old, now, flow, place) {
    return this.types(this.#checker.getTypeOfSymbol(old), this.#checker.getTypeOfSymbol(now), flow, place);
  }

  /**
   * Returns the type if it is an array, a promise or another generic type of JavaScript itself.
   * @param {ts.Type} type
   * @returns {ts.TypeReference | undefined}
   */
  #builtIn(type) {
    const reference = /** @type {ts.TypeReference} */ (type);
    const file = type.symbol?.declarations?.[0]?.getSourceFile();
    const isBuiltIn = file ? this.#program.isSourceFileDefaultLibrary(file) : this.#checker.isTupleType(type);
    return isBuiltIn && reference.objectFlags & ts.ObjectFlags.Reference ? reference : undefined;
  }
}

/**
 * Finds a member in another type. `getProperty` misses a member whose key is a symbol, as in the `Ref` of Vue.
 * @type {(member: ts.Symbol, type: ts.Type) => ts.Symbol | undefined}
 */
function counterpart(member, type) {
  return type.getProperty(member.name) ?? type.getProperties().find((it) => it.escapedName === member.escapedName);
}

/**
 * Whether a type has no shape until it gets a type argument, such as `T` or `keyof T`.
 * @type {(type: ts.Type) => boolean}
 */
function isOpen(type) {
  if (type.flags & ts.TypeFlags.TemplateLiteral) return /** @type {ts.TemplateLiteralType} */ (type).types.some(isOpen);
  const flags = ts.TypeFlags.InstantiableNonPrimitive | ts.TypeFlags.Index;
  return type.isIntersection() ? type.types.some(isOpen) : (type.flags & flags) !== 0;
}

/** @type {(type: ts.Type) => boolean} */
function isObject(type) {
  return type.isIntersection() ? type.types.every(isObject) : (type.flags & ts.TypeFlags.Object) !== 0;
}

/** @type {(memberOrParameter: ts.Symbol | undefined) => boolean} */
function isRequired(symbol) {
  const node = symbol?.valueDeclaration;
  if (node && ts.isParameter(node)) return !node.questionToken && !node.dotDotDotToken;
  return symbol !== undefined && (symbol.flags & ts.SymbolFlags.Optional) === 0;
}
