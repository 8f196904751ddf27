import { spawn } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { json } from "node:stream/consumers";
import { expect, onTestFinished, test } from "vitest";
import { story } from "./story.ts";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import { setTimeout as pause } from "node:timers/promises";

story("postgres", (get) => {
  test("a failed start of the server's systemd unit is reported, and the unit is active again once the agent has started the server", async () => {
    const company = get();
    const { replica } = await company.settled();
    const [file, unit] = ["/etc/postgresql/17/main/conf.d/typo.conf", "postgresql@17-main"];
    expect((await replica.run(`echo 'no_such = 1' > ${file}; systemctl restart ${unit}`)).status).toBe(1);
    expect(await replica.type(`journalctl -u ${unit} -o cat`)).toContain(`rex datasource ${replica.name} recover`);
    await replica.type(`rm ${file}`);
    await company.settled();
    await company.shows(replica, `systemctl is-active ${unit}`, /^active/);
  });

  test("a server that the agent has started is moved to its own unit, even if systemd does not answer at first", async () => {
    const company = get();
    const { replica } = await company.settled();
    const [failing, group] = ["/usr/local/bin/busctl", "cat /proc/$(pgrep -ox postgres)/cgroup"];
    const pid = (await replica.type("pgrep -ox postgres")).trim();
    await replica.type(`ln -s /bin/false ${failing}; kill -QUIT ${pid}`);
    try {
      await company.shows(replica, group, /interrex-agent/);
      await company.settled();
      expect(await replica.type(group)).toContain("interrex-agent");
    } finally {
      await replica.type(`rm ${failing}`);
    }
    await company.shows(replica, group, /postgresql@17-main/);
  });

  // Spec: PROC-3, PROC-4
  test("pooled clients get no error when all hosts are upgraded or their agents crash", async () => {
    const company = get();
    const { mon1, db1, db2, db3, app1 } = company.at;
    await db3.type("rex agent setup --connector-port 6432 --apply");
    const moves = await company.moves();
    const pools = [];
    for (const { namespace } of [app1, db3]) {
      const pool = spawn("nsenter", [
        `--net=/run/netns/${namespace}`,
        process.execPath,
        join(import.meta.dirname, "pool.ts"),
      ]);
      onTestFinished(() => void pool.kill());
      expect(String(await once(pool.stderr, "data"))).toBe("ready\n");
      pools.push(pool);
    }
    for (const host of [mon1, db1, db2, db3, app1]) {
      await company.update(host);
      await host.type(`apt-get install --reinstall interrex ${host === mon1 ? "interrex-coordinator" : ""}`);
      // The revisions have the same program.
      await host.type("echo // >> /usr/lib/interrex/dist/agent/connector.cjs");
      expect(await host.type(`rex ${host === mon1 ? "coordinator" : "agent"} setup --apply`)).not.toContain("are cut");
    }
    for (const host of [app1, db3]) {
      await company.shows(host, "ps -o user= -p $(pgrep -d, -f 'connector[.]cjs$')", /^interrex\ninterrex\n$/);
      await host.type("systemctl kill --kill-whom=main -s KILL interrex-agent");
    }
    await company.losesNothing("the crash of two agents", () => pause(DEFAULT_SETTINGS.ttlMs));
    for (const pool of pools) {
      pool.stdin.end();
      const seen = await json(pool.stdout);
      console.log(seen);
      expect(seen).toMatchObject({ errors: [] });
    }
    expect(await company.moves()).toEqual(moves);
  }, 600_000);

  test("`systemctl reload` reloads the server's configuration", async () => {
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
