import { expect, test } from "vitest";
import { story } from "./story.ts";

story("mariadb", (get) => {
  test("the server's log stays in the journal of its service", async () => {
    const company = get();
    const { replica } = await company.settled();
    await company.rex(`datasource ${replica.name} restart`);
    const pid = (await replica.type("pgrep -ox mariadbd")).trim();
    expect(await replica.type(`journalctl -t mariadbd _PID=${pid} -o cat`)).toContain("ready for connections");
    await company.rex(`switch to ${replica.name}`);
    await company.shows(replica, `journalctl -u mariadb -o short | grep -F '[${pid}]'`, /mariadbd/);
  });

  test("`provision` clones a replica again without ssh, and no write is lost", async () => {
    const company = get();
    const { replica } = await company.settled();
    await company.losesNothing("provision", () => company.rex(`datasource ${replica.name} provision`));
    expect((await company.settled()).primary.name).not.toBe(replica.name);
  });
});
