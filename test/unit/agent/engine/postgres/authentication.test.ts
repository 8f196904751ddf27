/** Which way into a server is tried after a refusal. */
import { expect, test } from "vitest";
import { firstLoginMethod, nextLoginMethod } from "../../../../../agent/engine/postgres/connection/authentication.ts";

const refused = Object.assign(new Error("Peer authentication failed"), { code: "28000" });

test("when PostgreSQL refuses several concurrent logins of the agent, each is retried under the server's OS account", () => {
  const account = { uid: 101, isRequired: false };
  const entrance = { host: "/var/run/postgresql", order: ["plain" as const], account };
  const [one, other] = [firstLoginMethod(entrance), firstLoginMethod(entrance)];
  for (const way of [one, other]) expect(nextLoginMethod(entrance, way, refused)).toMatchObject({ account });
  expect(nextLoginMethod(entrance, firstLoginMethod(entrance), refused)).toBeNull();
});
