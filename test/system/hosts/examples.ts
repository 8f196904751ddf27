/** Does with a named block of the manual what its reader would do, on the hosts that the block names. */
import { parse, stringify, type TomlTable } from "smol-toml";
import { expect } from "vitest";
import type { HostName } from "../../support/harness/hosts/hosts.ts";
import type { Machine } from "../../support/harness/hosts/machine.ts";
import { example } from "../../support/harness/hosts/page.ts";
import type { Company } from "./company.ts";

const AGENT_TOML = "/etc/interrex/agent.toml";

interface Choices {
  /** The reader's own values for placeholders. */
  fill?: Record<string, string>;
  /** What is typed at a prompt. By default the host's join line. */
  input?: string;
  /** An account other than root. */
  user?: string;
}

export function textOf(name: string, fill: Choices["fill"] = {}): string {
  let { text } = example(name);
  for (const [placeholder, value] of Object.entries(fill)) {
    expect(text).toContain(placeholder);
    text = text.replaceAll(placeholder, () => value);
  }
  return text;
}

/** In one shell on each host in turn. If lines have comments like `# on db2`, each line is run alone, on its host. */
export async function run(company: Company, name: string, { fill, input, user }: Choices = {}): Promise<string> {
  const text = textOf(name, fill);
  let output = "";
  for (const part of text.includes("# on ") ? text.trim().split("\n") : [text]) {
    const named = /# on (\w+)/.exec(part)?.[1] as HostName | undefined;
    for (const host of named ? [named] : example(name).hosts) {
      const said = await (user
        ? company.at[host].type(`runuser -l ${user} -c 'bash -e'`, part)
        : company.at[host].type(`set -o pipefail\n${part}`, input ?? company.findJoinLine(host)));
      if (part.includes("rex create")) company.lines = said;
      output += said;
    }
  }
  return output;
}

/** Gives the block to a command, as its standard input. */
export async function feed({ at }: Company, name: string, command: string): Promise<void> {
  for (const host of example(name).hosts) await at[host].type(command, textOf(name));
}

/** Puts the block's keys into agent.toml, where those without a table belong to `[server]`, and applies them. */
export async function configure({ at }: Company, name: string): Promise<void> {
  const text = textOf(name);
  for (const host of example(name).hosts)
    await editAgentToml(at[host], text.startsWith("[") ? text : `[server]\n${text}`);
}

export async function editAgentToml(host: Machine, text: string): Promise<void> {
  const config = parse(await host.type(`cat ${AGENT_TOML}`));
  for (const [table, keys] of Object.entries(parse(text)))
    config[table] = { ...(config[table] as TomlTable), ...(keys as TomlTable) };
  await host.type(`cat > ${AGENT_TOML}; rex agent setup --apply`, `${stringify(config)}\n`);
}

/** Expects each line of a sample in the output, with any numbers, sizes and durations. */
export function expectSample(output: string, name: string): void {
  const shapeOf = (text: string): string => text.replaceAll(/\d[\d.]*(?: (?:[kMG]B|min|m?s)\b)?/g, "0");
  for (const line of example(name).commands) expect(shapeOf(output)).toContain(shapeOf(line));
}

/** The examples assume that db1 is the primary. */
export async function returnToDb1(company: Company): Promise<void> {
  if ((await company.settled()).primary.name === "db1") return;
  await company.rex("switch to db1");
  await company.settled();
}

/** Makes `ca.pem`, `fullchain.pem` and `key.pem` in that directory of the hosts. The certificate is valid for every host. */
export async function issueCertificate(company: Company, hosts: Machine[], directory: string): Promise<void> {
  const addresses = company.hosts.all.map(({ address }) => `IP:${address}`).join();
  const request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90";
  const files = await company.at.mon1.type(`cd $(mktemp -d); exec 2>/dev/null
    ${request} -subj /CN=Company -keyout ca-key.pem -out ca.pem
    ${request} -subj /CN=alpha.example.com -CA ca.pem -CAkey ca-key.pem -keyout key.pem -out fullchain.pem \\
      -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:alpha.example.com,IP:127.0.0.1,${addresses}
    cat ca.pem >> fullchain.pem; tar -c ca.pem fullchain.pem key.pem | base64`);
  for (const host of hosts) await host.type(`mkdir -p ${directory}; base64 -d | tar -C ${directory} -x`, files);
}

/** What the application gets from PostgreSQL through its connector. */
export async function psql({ at }: Company, sql: string): Promise<string> {
  return (
    await at.app1.type("PGPASSWORD=secret psql -h 127.0.0.1 -p 6432 -U app app -qAtv ON_ERROR_STOP=1", sql)
  ).trim();
}
