/** No field of the API gets a value that a released console refuses, or loses one that a released coordinator took. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { type ApiShapes, refusedBy, type Shapes, shapesOf } from "../../fixtures/released/api-shapes.ts";
import { RELEASED, releasedPath } from "../../fixtures/released/read.ts";

const ROOT = join(import.meta.dirname, "../../..");

/** What `worker/http/older-consoles.ts` leaves out for the consoles up to `version`. Handle a new value there before you list it. */
const LEFT_OUT = [
  { version: 3, form: /^zStatus\.founding\.obstacle =host-only-watches$/ },
  { version: 4, form: /^zWebhook\w*(?:\.webhooks\[])?\.template =(?:teams|heartbeat)$/ },
];

/** The first console does not name itself, so nothing can be left out for it. It knows only PostgreSQL, and short names. */
const UNKNOWN_TO_THE_FIRST = [
  /\.position\.engine =(?:mariadb|mysql)$/,
  /^zStatus\.founding\.obstacle =(?:commits-would-wait|server-id-reset|not-synchronous)$/,
  / pattern=\^\(\?!constructor/,
];

/** Patterns cannot be compared. Names and labels have got wider ones since these. */
const WIDENED = [/ pattern=\^\(\?!constructor\$\)\[a-z]\[a-z0-9-]\{0,31}\$$/, /^zTokenSpec\.label .*\._@(?:'’)?-]/];

/** The variants of a command are compared as one object. These fields are required only by newer commands. */
const OF_NEWER_COMMANDS = [/^zOperatorCommand\.version absent$/];

const todays = (released: Shapes): Promise<Shapes> =>
  shapesOf(
    ROOT,
    Object.keys(released).filter((path) => /^\w+$/.test(path)),
  );

const without = (patterns: RegExp[], forms: string[]): string[] =>
  forms.filter((form) => !patterns.some((pattern) => pattern.test(form)));

describe.each(RELEASED)("the released version %s", (version) => {
  const { responses, requests } = JSON.parse(readFileSync(releasedPath(version, "shapes.json"), "utf8")) as ApiShapes;

  test("its console accepts every current response", async () => {
    const handled = LEFT_OUT.filter((each) => Number(version) <= each.version).map(({ form }) => form);
    const known = version === "1" ? [...handled, ...UNKNOWN_TO_THE_FIRST] : handled;
    expect(without(known, refusedBy(responses, await todays(responses), false))).toEqual([]);
  });

  test("every request that it accepted is still accepted", async () => {
    expect(without([...WIDENED, ...OF_NEWER_COMMANDS], refusedBy(await todays(requests), requests, true))).toEqual([]);
  });
});

test.each<[string, Shapes, string[]]>([
  ["a new value", { "z.a": ["=on", "=off"] }, ["z.a =off"]],
  ["null", { "z.a": ["=on", "null"] }, ["z.a null"]],
  ["a field that has gone", {}, ["z.a absent"]],
  ["a longer text", { "z.a": ["=on"], "z.b": ["string maxLength=11"] }, ["z.b string maxLength=11"]],
  ["a shorter text and a new field", { "z.a": ["=on"], "z.b": ["string maxLength=9"], "z.c": ["number"] }, []],
])(
  "the comparison with a released API schema decides whether this change is incompatible: %s",
  (_, fields, refused) => {
    const released = { z: ["object"], "z.a": ["=on"], "z.b": ["string maxLength=10", "absent"] };
    expect(refusedBy(released, { z: ["object"], ...fields }, false)).toEqual(refused);
  },
);
