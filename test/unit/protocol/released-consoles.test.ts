/** No field of the API gets a value that a released console refuses, or loses one that a released coordinator took. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { type ApiShapes, refusedBy, type Shapes, shapesOf } from "../../fixtures/released/api-shapes.ts";
import { PREVIOUS, releasedPath } from "../../fixtures/released/read.ts";

const ROOT = join(import.meta.dirname, "../../..");

/** Only agents of 0.3.0 have sent this. */
const WITHDRAWN = /^zCheckReport\b/;

const todays = (released: Shapes): Promise<Shapes> =>
  shapesOf(
    ROOT,
    Object.keys(released).filter((path) => /^\w+$/.test(path)),
  );

describe.each(PREVIOUS)("the released version %s", (version) => {
  const { responses, requests } = JSON.parse(readFileSync(releasedPath(version, "shapes.json"), "utf8")) as ApiShapes;

  test("its console accepts every current response", async () => {
    expect(refusedBy(responses, await todays(responses), false)).toEqual([]);
  });

  test("every request that it accepted is still accepted", async () => {
    const kept = Object.fromEntries(Object.entries(requests).filter(([path]) => !WITHDRAWN.test(path)));
    expect(refusedBy(await todays(kept), kept, true)).toEqual([]);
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
