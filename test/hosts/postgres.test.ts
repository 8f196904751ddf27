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
});
