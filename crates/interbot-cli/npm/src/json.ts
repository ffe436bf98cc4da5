/** JSON text that holds a value exactly. What it cannot hold is refused. */

import { InvalidArgumentError } from "./errors.js";

/** The bot accepts values of 64 levels, and a request adds up to four. */
const MAX_DEPTH = 68;
/** The parameters that hold an application's value. Elsewhere, `undefined` omits a parameter. */
const REQUIRED_VALUES = ["value", "body"];
const OPTIONAL_VALUES = ["arguments", "result"];

/** No program prints a float with more characters, even without an exponent. */
const MAX_FLOAT_LENGTH = 400;
/** The most significant digits that `toExponential` can print. */
const MAX_PRECISION = 101;
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

/** A number from another bot that neither `number` nor `bigint` can hold, such as `1e999`. */
export class RawNumber {
  /** @internal */
  constructor(text: string) {
    this.text = text;
  }

  /** The number as it was written. */
  readonly text: string;
}

/**
 * Returns the JSON text of a request or a part of one.
 *
 * Throws an `InvalidArgumentError` for anything that {@link parse} would not return unchanged.
 */
export function encode(message: object): string {
  return encodeItem(message, 0, false);
}

function refuse(what: string, hint?: string): never {
  hint ??= "use only null, booleans, numbers, strings, arrays and plain objects";
  throw new InvalidArgumentError(`JSON cannot hold the value: it contains ${what}`, hint);
}

function encodeItem(item: unknown, depth: number, isValue: boolean): string {
  if (item === null || typeof item === "boolean") return String(item);
  if (typeof item === "string") return encodeString(item);
  if (typeof item === "number") return encodeNumber(item);
  if (typeof item === "bigint") {
    if (!Number.isSafeInteger(Number(item))) return String(item);
    refuse(`${item}n, which would come back as a number`, "convert it to a number or a string");
  }
  if (typeof item !== "object") refuse(item === undefined ? "undefined" : `a ${typeof item}`);
  if (depth === MAX_DEPTH) refuse("itself, or more than 64 levels");

  // Names are compared, because a `vm` context has an `Object` and an `Array` of its own.
  const prototype = Object.getPrototypeOf(item);
  const name = prototype === null ? "Object" : prototype.constructor?.name;
  const isDerived = prototype !== null && !Object.hasOwn(prototype, "constructor");
  if (isDerived || name !== (Array.isArray(item) ? "Array" : "Object")) {
    refuse(`an instance of ${(!isDerived && name) || "an unnamed class"}`);
  }
  const isEnumerable = (key: symbol) => Object.prototype.propertyIsEnumerable.call(item, key);
  if (Object.getOwnPropertySymbols(item).some(isEnumerable)) refuse("a symbol as a key");

  if (Array.isArray(item)) {
    if (Object.keys(item).length !== item.length) refuse("an array with holes or properties");
    return `[${Array.from(item, (element) => encodeItem(element, depth + 1, isValue)).join()}]`;
  }
  const members = [];
  for (const [key, member] of Object.entries(item)) {
    const mustBeDefined = isValue || REQUIRED_VALUES.includes(key);
    if (member === undefined && !mustBeDefined) continue;
    const text = encodeItem(member, depth + 1, mustBeDefined || OPTIONAL_VALUES.includes(key));
    members.push(`${encodeString(key)}:${text}`);
  }
  return `{${members.join()}}`;
}

function encodeString(text: string): string {
  if (!text.isWellFormed()) refuse("a lone surrogate", "do not cut a string in an emoji");
  return JSON.stringify(text);
}

function encodeNumber(number: number): string {
  if (!Number.isFinite(number)) refuse(String(number));
  if (Object.is(number, -0)) return "-0.0";
  // `String(2 ** 60)` ends in zeros, and so denotes another integer.
  return Math.abs(number) > Number.MAX_SAFE_INTEGER ? number.toExponential() : String(number);
}

/**
 * Parses JSON without rounding. An integer beyond `Number.MAX_SAFE_INTEGER` becomes a `bigint`, and
 * any other number that `number` cannot hold becomes a {@link RawNumber}.
 */
export function parse(text: string) {
  // A reviver is slow, and few messages need one.
  const tokens = text.match(STRING_OR_NUMBER) ?? [];
  if (tokens.every((token) => token.startsWith('"') || fitsNumber(token))) return JSON.parse(text);
  return JSON.parse(text, (_, item, { source }) => {
    if (typeof item !== "number" || fitsNumber(source!)) return item;
    return isInteger(source!) ? BigInt(source!) : new RawNumber(source!);
  });
}

const isInteger = (literal: string) => /^-?\d+$/.test(literal);

function fitsNumber(literal: string): boolean {
  const number = Number(literal);
  if (isInteger(literal)) return Number.isSafeInteger(number);
  if (!Number.isFinite(number) || literal.length > MAX_FLOAT_LENGTH) return false;
  const digits = significantDigits(literal);
  if (digits === significantDigits(number.toExponential())) return true;
  // Other languages print 0.1 with a fixed precision, as 0.10000000000000001.
  const precision = Math.min(digits.length, MAX_PRECISION);
  return digits === significantDigits(number.toExponential(precision - 1));
}

function significantDigits(literal: string): string {
  return literal.replace(/[-.]|e.*/gi, "").replace(/^0+|0+$/g, "");
}
