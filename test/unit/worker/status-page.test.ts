/** How the status page is served: one document that runs nothing but its own script. */
import { createHash } from "node:crypto";
import { expect } from "vitest";
import { zStatus } from "#shared/protocol/api.ts";
import { it } from "./fixtures.ts";
import { ask, round, status } from "./service.ts";

it("the status page is served without a token, and its content security policy allows only its own script and style", async () => {
  const response = await ask("/", { token: null });
  const page = await response.text();
  expect(response.headers.get("Content-Type")).toMatch(/^text\/html/);
  const policy = new Map(
    response.headers
      .get("Content-Security-Policy")
      ?.split("; ")
      .map((rule): [string, string] => [rule.split(" ")[0] ?? "", rule.slice(rule.indexOf(" ") + 1)]),
  );
  const hashOf = (element: string): string => {
    const text = page.slice(page.indexOf(`<${element}>`) + element.length + 2, page.lastIndexOf(`</${element}>`));
    return `'sha256-${createHash("sha256").update(text).digest("base64")}'`;
  };
  expect(policy).toEqual(
    new Map([
      ["default-src", "'none'"],
      ["script-src", hashOf("script")],
      ["style-src", hashOf("style")],
      ["img-src", "data:"],
      ["connect-src", "'self'"],
      ["base-uri", "'none'"],
      ["form-action", "'none'"],
      ["frame-ancestors", "'none'"],
    ]),
  );
  expect(page.match(/(?:src|href)="[^"]*"/g)).toEqual(['href="data:,"']);
});

it("the status page can ask which commands would be accepted, and asking changes nothing", async ({ service }) => {
  await round(service);
  const events = async () => (await ask("/v1/dataservices/alpha/events")).json();
  const before = await events();
  const { accepts } = zStatus.parse(await (await ask("/v1/dataservices/alpha?accepts=true")).json());
  expect(accepts).toEqual(expect.arrayContaining(["switch to db2", "datasource db2 shun", "set policy manual"]));
  expect(accepts).not.toContain("failover");
  expect(await events()).toEqual(before);
  expect(await status()).toMatchObject({ primary: "db1", policy: "automatic", operation: null });
  expect(await status()).not.toHaveProperty("accepts");
});
