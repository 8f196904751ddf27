/** The manual's examples for what connects to a dataservice of PostgreSQL: applications, load balancers and Prometheus. */
import { parse } from "smol-toml";
import { expect, test } from "vitest";
import {
  configure,
  editAgentToml,
  expectSample,
  feed,
  issueCertificate,
  psql,
  returnToDb1,
  run,
  textOf,
} from "./examples.ts";
import { installOnly } from "./life/install.ts";
import { onInstalledHosts } from "./story.ts";

const WHERE = { input: "SELECT inet_server_addr()" };
/** A load balancer before the connector, and a proxy beside the server. */
const PROXIES = `listen balancer
  bind 127.0.0.1:5002
  server connector 127.0.0.1:6432 send-proxy-v2
listen beside
  bind :6434 accept-proxy
  server own 127.0.0.1:5432
`;

onInstalledHosts("the examples for clients", (get) => {
  test("a client that verifies the servers' certificate connects to the primary", async () => {
    const company = get();
    const { app1, db1, db2, db3 } = company.at;
    await installOnly(company);
    await issueCertificate(company, [app1, db1, db2, db3], "/etc/ssl/db");
    for (const host of [db1, db2, db3])
      await host.type(`cd /etc/ssl; cat db/fullchain.pem > certs/ssl-cert-snakeoil.pem
        cat db/key.pem > private/ssl-cert-snakeoil.key; systemctl reload postgresql@17-main`);
    await app1.type("cp /etc/ssl/db/ca.pem servers-ca.pem; cp servers-ca.pem /etc/interrex/");
    await feed(company, "password-file", "cat | install -m 600 /dev/stdin .pgpass");
    expect(await run(company, "verify-server", WHERE)).toContain(db1.address);
  }, 900_000);

  test("a session keeps a setting through a switch, even if it computed the setting's name in set_config()", async () => {
    const company = get();
    const { app1, db2 } = company.at;
    for (const name of ["keep-sessions", "keep-settings", "connector-tls"]) await configure(company, name);
    await feed(company, "password-file", "cat | install -m 600 -o interrex /dev/stdin /etc/interrex/pgpass");
    await editAgentToml(app1, '[connector]\npassword_file = "/etc/interrex/pgpass"');
    await company.settled();
    await app1.type("cat | install -m 600 /dev/stdin token", await company.rex("token create operator 2>/dev/null"));
    const session = `SELECT set_config('app.' || 'tenant', 'seven', false);
      \\! rex --url https://10.77.0.10:8787 --ca-file /etc/interrex/ca.pem --token-file token switch to db2 < /dev/null
      SELECT current_setting('app.' || 'tenant'), inet_server_addr();`;
    expect(await psql(company, session)).toContain(`seven|${db2.address}`);
    await returnToDb1(company);
  });

  test("a client can verify the connector's certificate with the dataservice's CA, with a rotated CA, and with the company's CA", async () => {
    const company = get();
    const { mon1, app1, db1 } = company.at;
    const expectLogin = async (ca: string) => {
      await app1.type("cat > alpha-ca.pem", ca);
      expect(await run(company, "verify-psql", WHERE)).toContain(db1.address);
    };
    await run(company, "connector-ca");
    await expectLogin(await mon1.type("cat alpha-ca.pem"));
    await run(company, "rotate-connector-ca", { fill: { "rex rotate": "rex --yes rotate" } });
    await expect(run(company, "verify-psql")).rejects.toThrow("certificate verify failed");
    await expectLogin(await mon1.type("cat ca.pem"));
    await run(company, "connector-certificate");
    await expectLogin(await app1.type("cat /etc/ssl/db/ca.pem"));
  });

  test("HAProxy finds the primary, and passes on the client's address", async () => {
    const company = get();
    const { mon1, db1 } = company.at;
    await Promise.all([mon1.type("apt-get install curl"), db1.type("apt-get install haproxy")]);
    await run(company, "monitoring-port");
    expect(parse(await db1.type("cat /etc/interrex/agent.toml"))).toMatchObject(parse(textOf("monitoring-table")));
    expectSample(await run(company, "health-check"), "health");
    await configure(company, "proxy-protocol");
    const defaults = await db1.type("sed '/^listen/,$d' /usr/lib/interrex/monitoring/haproxy.cfg");
    await db1.type("cat > /etc/haproxy/haproxy.cfg; systemctl restart haproxy", defaults + textOf("haproxy") + PROXIES);
    for (const port of [5000, 5002])
      await company.shows(
        db1,
        `for i in 1 2 3; do psql postgres://app:secret@127.0.0.1:${port} -Atc 'SELECT pg_is_in_recovery()'; done`,
        /^f\nf\nf\n$/,
      );
  });

  test("Prometheus, set up by the manual's steps, scrapes the coordinator and the agents, and loads the alert rules", async () => {
    const company = get();
    const { mon1, db1 } = company.at;
    await mon1.type("apt-get install prometheus curl");
    await run(company, "prometheus-files");
    await mon1.type(
      "cat > /etc/prometheus/prometheus.yml; systemctl restart prometheus",
      `global: { scrape_interval: 2s }\n${textOf("prometheus")}`,
    );
    await db1.type("systemd-run sh -c 'sleep 300 | psql postgres://app:secret@127.0.0.1:5002'");
    const query = (text: string) => `promtool query instant http://127.0.0.1:9090 '${text}'`;
    await company.shows(mon1, query("sum(up)"), /=> 4 /);
    await company.shows(mon1, query(textOf("would-cut")), /reason="not-kept"\} => 1 /);
    expect(await mon1.type("curl -s http://127.0.0.1:9090/api/v1/rules")).toContain("InterrexNoPrimary");
  });

  test("the manual's command lists differences between members' settings and pg_hba.conf that clients would notice", async () => {
    const company = get();
    const { mon1, db1, db2, db3 } = company.at;
    await run(company, "diff");
    const edit = (lines: string) => `cd /etc/postgresql/17/main; ${lines}; systemctl reload postgresql@17-main`;
    await db2.type(edit("echo timezone = UTC >> postgresql.conf"));
    for (const host of [db1, db3])
      await host.type(
        edit(`printf "timezone = 'Europe/Berlin'\\nwork_mem = 64MB\\n" >> postgresql.conf
        echo host shop app 10.0.0.0/24 scram-sha-256 >> pg_hba.conf`),
      );
    const { status, output } = await mon1.run(textOf("diff"));
    expect(status).toBe(1);
    expectSample(output, "differences");
    await run(company, "allow-difference");
    expect(await company.rex("settings | grep ^.*allowed_differences")).toMatch(/^(?!.*work_mem).*statement_timeout/);
  });
});
