import { expect, test } from "vitest";
import { story } from "./story.ts";

story("postgres", (get) => {
  test("systemctl reload reloads", async () => {
    const company = get();
    const { replica } = await company.settled();
    const login = "PGPASSWORD=secret psql -h 127.0.0.1 -U app app -c 'SELECT 1'";
    await replica.type(login);
    await replica.type(
      "sed -i '1i host app app 127.0.0.1/32 reject' /etc/postgresql/17/main/pg_hba.conf; systemctl reload postgresql",
    );
    await company.shows(replica, `! ${login}`, /pg_hba.conf rejects/);
    expect(await replica.type("pg_lsclusters")).toContain("online");
  });

  test("a primary whose host has lost its power is recovered", async () => {
    const company = get();
    await company.rex("set durability sync 1");
    const { primary } = await company.settled();
    await company.losesNothing("power off, with sync 1", async () => {
      await primary.powerOff();
      await company.shows(company.at.mon1, "rex ls", /FAILED-OVER-TO/);
    });
    await primary.powerOn();
    await company.shows(company.at.mon1, `rex members`, new RegExp(`${primary.name}\\(ONLINE`));
    await company.rex(`datasource ${primary.name} recover`);
    await company.settled();
  });
});
