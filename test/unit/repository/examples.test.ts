/** Every block of the operators' pages is run by a test, or says why it is not. */
import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { type Block, listOperatorBlocks, ROOT } from "../../support/harness/hosts/page.ts";

/** The tests that follow a page section by section. */
const FOLLOWED: Record<string, string> = {
  "install/ansible.md": "system/hosts/ansible.shard.test.ts",
  "install/cloudflare.md": "system/hosts/{cloudflare-pair,cloudflare.shard.test}.ts",
  "install/containers.md": "system/containers/compose.ts",
  "install/migrating.md": "system/hosts/patroni.shard.test.ts",
  "install/mysql.md": "system/hosts/story.ts",
  "install/pair.md": "system/hosts/{pair,pair-existing,cloudflare.shard.test,pair.shard.test}.ts",
  "install/postgresql.md": "system/hosts/story.ts",
  "operate/disaster-recovery.md": "system/hosts/sites.shard.test.ts",
  "operate/removing.md": "system/hosts/life/remove.ts",
  "operate/replacing-a-host.md": "system/hosts/life/replace.ts",
  "operate/sites.md": "system/hosts/sites.shard.test.ts",
  "operate/upgrades.md": "system/hosts/upgrade.shard.test.ts",
  "operate/virtual-ip.md": "system/hosts/keepalived.shard.test.ts",
  "operate/webhooks.md": "system/hosts/keepalived.shard.test.ts",
};

const BLOCKS = listOperatorBlocks();
const HOST_TESTS = sourceOf("system/hosts/**/*.ts") + sourceOf("servers/backups/s3.shard.test.ts");

function sourceOf(pattern: string): string {
  return globSync(join(ROOT, "test", pattern))
    .map((path) => readFileSync(path, "utf8"))
    .join("\n");
}

function isAccountedFor({ page, heading, marks }: Block): boolean {
  if (marks.test) return HOST_TESTS.includes(`"${marks.test}"`);
  if (marks.file) return sourceOf("servers/applications/drivers.shard.test.ts").includes(marks.file);
  if (!marks.on) return marks.output !== undefined || marks["not-run"]?.includes(" ") === true;
  const source = sourceOf(FOLLOWED[page] ?? "none");
  if (heading.startsWith("# ")) return source.includes(page);
  return heading.split(" ").some((_, last, words) => source.includes(`"${words.slice(0, last + 1).join(" ")}"`));
}

test("every code block of the manual is run by a test, unless it is marked as sample output or with a reason for not running it", () => {
  expect(BLOCKS.length).toBeGreaterThan(100);
  const others = BLOCKS.filter((block) => !isAccountedFor(block));
  expect(others.map(({ page, commands }) => `${page}: ${commands[0]}`)).toEqual([]);
});

test("no two tested code blocks of the manual have the same name", () => {
  const names = BLOCKS.flatMap(({ marks }) => marks.test ?? []);
  expect(names).toEqual([...new Set(names)]);
});
