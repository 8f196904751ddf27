/**
 * What operators do in the life of a dataservice, on one installation and under a writing client. Each step begins with all
 * members ONLINE, and leaves them so.
 *
 * LIFE_ENGINE: postgres, mariadb or mysql. LIFE_STEPS: the names of some steps, between commas.
 * LIFE_HOLD: a file. The hosts stay up at the end, for trials by hand, until it is deleted. It says how to enter them.
 */
import { existsSync, writeFileSync } from "node:fs";
import { afterAll, expect, test } from "vitest";
import { until } from "../../support/harness/until.ts";
import type { Company, Engine } from "./company.ts";
import { changeAddresses, moveCoordinator } from "./life/address.ts";
import { removeInterrex } from "./life/remove.ts";
import { replaceLostPrimary } from "./life/replace.ts";
import { install } from "./life/install.ts";
import { confineRouter, rotateSecrets } from "./life/secrets.ts";
import { onHosts } from "./story.ts";

/** In their order. The removal is the last. */
const STEPS: [name: string, title: string, step: (company: Company) => Promise<void>][] = [
  ["router", "a router's agent runs without root", confineRouter],
  ["rotate", "a stolen host's secrets are refused after a rotation, and the host joins again", rotateSecrets],
  ["replace", "the primary's host is lost, replaced under its name, and comes back", replaceLostPrimary],
  ["address", "replicas and the primary change their addresses", changeAddresses],
  ["coordinator", "the coordinator changes its address", moveCoordinator],
  ["remove", "removing Interrex leaves plain servers", removeInterrex],
];

const { LIFE_ENGINE: engine = "postgres", LIFE_STEPS: chosen, LIFE_HOLD: hold } = process.env;
const STEP_MS = 900_000;

async function holdHosts({ hosts }: Company, file: string): Promise<void> {
  const ways = hosts.all.map((host) => `${host.name}() { nsenter -a -t ${host.pathOf("").split("/")[2]} "$@"; }\n`);
  writeFileSync(file, `share=${hosts.share}\n${ways.join("")}`);
  await until(`the deletion of ${file}`, { deadlineMs: STEP_MS, everyMs: 500 }, () => !existsSync(file));
}

onHosts(`the life of a dataservice of ${engine}`, engine as Engine, (get) => {
  if (hold) afterAll(() => holdHosts(get(), hold), STEP_MS);

  test(
    "a fresh installation comes ONLINE with db1 as the primary",
    async () => {
      await install(get());
      expect((await get().settled()).primary.name).toBe("db1");
    },
    STEP_MS,
  );

  for (const [name, title, step] of STEPS)
    test.skipIf(chosen?.split(",").includes(name) === false)(
      `${name}: ${title}`,
      async () => {
        await expect(step(get())).resolves.toBeUndefined();
      },
      STEP_MS,
    );
});
