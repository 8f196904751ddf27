import { expect, test } from "vitest";
import { story } from "./story.ts";

story("postgres", (get) => {
  test("a start that fails says so, and the service works again once the agent has started the server", async () => {
    const company = get();
    const { replica } = await company.settled();
    const [file, unit] = ["/etc/postgresql/17/main/conf.d/typo.conf", "postgresql@17-main"];
    expect((await replica.run(`echo 'no_such = 1' > ${file}; systemctl restart ${unit}`)).status).toBe(1);
    expect(await replica.type(`journalctl -u ${unit} -o cat`)).toContain(`rex datasource ${replica.name} recover`);
    await replica.type(`rm ${file}`);
    await company.settled();
    await company.shows(replica, `systemctl is-active ${unit}`, /^active/);
  });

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
    // The rule makes this member differ from the others.
    await replica.type(
      "sed -i '/^host app app .* reject$/d' /etc/postgresql/17/main/pg_hba.conf; systemctl reload postgresql@17-main",
    );
  });
});
