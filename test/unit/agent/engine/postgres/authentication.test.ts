/** Which way into a server is tried after a refusal. */
import { expect, test } from "vitest";
import { firstWay, nextWay } from "../../../../../agent/engine/postgres/connection/authentication.ts";

const refused = Object.assign(new Error("Peer authentication failed"), { code: "28000" });

test("each of several connections that were begun at once comes as the server's account next", () => {
  const account = { uid: 101, isWanted: false };
  const entrance = { host: "/var/run/postgresql", order: ["plain" as const], account };
  const [one, other] = [firstWay(entrance), firstWay(entrance)];
  for (const way of [one, other]) expect(nextWay(entrance, way, refused)).toMatchObject({ account });
  expect(nextWay(entrance, firstWay(entrance), refused)).toBeNull();
});
