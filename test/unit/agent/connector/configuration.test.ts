/** What an agent's configuration may say about the listeners of its connector. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { readConfig } from "../../../../agent/config/config.ts";

const GOOD = `
dataservice = "alpha"
host = "app1"
coordinator = "http://127.0.0.1:8790"
token = "secret"
state_directory = "state"

[connector]
port = 6432
`;

let directory: string;
beforeAll(() => {
  directory = mkdtempSync(join(tmpdir(), "interrex-connector-"));
});
afterAll(() => rmSync(directory, { recursive: true, force: true }));

function connectorOf(more: string) {
  const path = join(directory, "agent.toml");
  writeFileSync(path, GOOD + more);
  return readConfig(path).connector;
}

test("the connector's read_only_port is unset by default, and may be a port number or 0", () => {
  expect(connectorOf("")?.read_only_port).toBe(undefined);
  expect(connectorOf("read_only_port = 6433")?.read_only_port).toBe(6_433);
  expect(connectorOf("read_only_port = 0")?.read_only_port).toBe(0);
});

test("one port cannot serve both writers and readers", () => {
  expect(() => connectorOf("read_only_port = 6432")).toThrow(
    /connector\.read_only_port = 6432: is the port of the writers already: choose another/,
  );
});

test("readers fall back to the primary only if that is configured, which requires a port for readers", () => {
  expect(connectorOf("read_only_port = 6433")?.read_only_fallback).toBe(false);
  expect(connectorOf("read_only_port = 6433\nread_only_fallback = true")?.read_only_fallback).toBe(true);
  expect(() => connectorOf("read_only_fallback = true")).toThrow(
    /connector\.read_only_fallback = true: is about the port for readers, and there is none: add read_only_port/,
  );
});

test("a misspelt key is reported with the closest valid key", () => {
  expect(() => connectorOf("read_only_prot = 6433")).toThrow(
    /connector\.read_only_prot is no key .* did you mean read_only_port\?/,
  );
});

test("the PROXY protocol is off by default, and can be sent to a separate port", () => {
  expect(connectorOf("")).toMatchObject({ accept_proxy: false, send_proxy: false });
  expect(connectorOf("accept_proxy = true\nsend_proxy = true")).toMatchObject({ accept_proxy: true, send_proxy: true });
  expect(connectorOf("send_proxy = 6434")?.send_proxy).toBe(6_434);
  expect(() => connectorOf('send_proxy = "v2"')).toThrow(/connector\.send_proxy = "v2": is neither true nor a port/);
});
