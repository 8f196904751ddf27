/** The manual's examples for MySQL, beginning with its installation page. */
import { expect, test } from "vitest";
import { installMysql, installMysqlClients } from "../../support/harness/hosts/mysql.ts";
import { readSectionBlocks } from "../../support/harness/hosts/page.ts";
import { feed, run } from "./examples.ts";
import { onHosts } from "./story.ts";

const PASSWORD = "Secret-123";

onHosts("the examples for MySQL", "mysql", (get) => {
  test("Interrex is installed on servers whose root has a password, and fails over", async () => {
    const company = get();
    const { mon1, app1, db1, db2, db3 } = company.at;
    await Promise.all([
      run(company, "mysql-coordinator"),
      installMysql(company.hosts),
      installMysqlClients(company.hosts),
    ]);
    await Promise.all([app1, db1, db2, db3].map((host) => host.type("apt-get install interrex nftables")));
    for (const host of [db1, db2, db3])
      await host.type(
        `mysql -e "ALTER USER root@localhost IDENTIFIED BY 'secret'"; printf '[client]\\npassword=secret\\n' > .my.cnf`,
      );
    for (const name of ["root-password", "mysql-setup"]) await run(company, name);
    await company.settled();
    await run(company, "mysql-account");
    expect(await run(company, "mysql-login", { input: PASSWORD })).toContain("db1");
    await run(company, "mysql-kill");
    await company.shows(mon1, "rex operations", /failover automatic succeeded/);
    expect(await run(company, "mysql-login", { input: PASSWORD })).toMatch(/db[23]/);
    // The block for mon1 serves both engines, while the one for db1 kills MariaDB.
    const recovery = readSectionBlocks("install/mysql.md", "4.").filter(({ hosts }) => hosts.includes("mon1"));
    expect(recovery).toHaveLength(1);
    for (const command of recovery.flatMap(({ commands }) => commands)) await mon1.type(command);
    expect((await company.settled()).primary.name).toBe("db1");
  }, 900_000);

  test("a client that verifies the connector's certificate connects, and the manual's grant lets it read user variables", async () => {
    const company = get();
    const { mon1, app1 } = company.at;
    await app1.type("rex agent setup --keep-sessions --apply");
    await run(company, "connector-ca");
    await app1.type("cat > alpha-ca.pem", await mon1.type("cat alpha-ca.pem"));
    await feed(company, "grant-variables", "mysql");
    const fill = { " -p ": " -p -e 'SET @tenant = 7; TABLE performance_schema.user_variables_by_thread' " };
    expect(await run(company, "verify-mysql", { fill, input: PASSWORD })).toContain("tenant\t7");
  });
});
