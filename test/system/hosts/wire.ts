/** What a new installation shows to the network, which the test records at the hosts' bridge. Spec: TLS-8, TLS-9, FOUND-16 */
import { expect, test } from "vitest";
import { installMysql, installMysqlClients } from "../../support/harness/hosts/mysql.ts";
import type { Machine } from "../../support/harness/hosts/machine.ts";
import { MARKER } from "../../support/harness/marker.ts";
import type { Engine } from "./company.ts";
import { onHosts } from "./story.ts";

const SECOND_ADDRESS = "10.77.0.91";
const NEW_ADDRESS = "10.77.0.22";
const ACCOUNT = "CREATE DATABASE app; CREATE USER app@'%' IDENTIFIED BY 'secret'; GRANT ALL ON app.* TO app@'%'";
const INSTALL: Record<Engine, string> = {
  postgres: `apt-get install interrex postgresql; cd /etc/postgresql/17/main
    sed -i 's/^ssl = on/ssl = off/' postgresql.conf; echo 'host app app samenet scram-sha-256' >> pg_hba.conf
    systemctl reload postgresql`,
  mariadb: "apt-get install interrex mariadb-server mariadb-backup",
  mysql: "apt-get install interrex",
};

export function testWire(engine: Engine): void {
  const isPostgres = engine === "postgres";
  const port = isPostgres ? 5432 : 3306;
  const asRoot = isPostgres ? "cd /; runuser -u postgres -- psql -At -d app -c" : `${engine} -BN app -e`;
  const insert = (id: number) => `"INSERT INTO secrets VALUES (${id}, '${MARKER}')"`;
  const declare: Parameters<typeof onHosts>[2] = (get) => {
    let readCapture: () => string;

    test("a pair is installed with no option for TLS", { timeout: 1_200_000 }, async () => {
      const company = get();
      const { mon1, db1, db2, app1 } = company.at;
      readCapture = await company.hosts.network.capture();
      if (engine === "mysql") await Promise.all([installMysql(company.hosts), installMysqlClients(company.hosts)]);
      const client = { postgres: "postgresql-client", mariadb: "mariadb-client", mysql: "" }[engine];
      await Promise.all([
        mon1.type(
          `apt-get install interrex interrex-coordinator; rex coordinator setup --host ${mon1.address} --apply`,
        ),
        app1.type(`apt-get install interrex ${client}`),
        ...[db1, db2].map((host) => host.type(INSTALL[engine])),
      ]);
      await db1.type(
        isPostgres
          ? `cd /; runuser -u postgres -- psql -c "CREATE ROLE app LOGIN PASSWORD 'secret'" -c "CREATE DATABASE app OWNER app"`
          : `${engine} -e "${ACCOUNT}"`,
      );
      const grant = isPostgres ? "; GRANT ALL ON secrets TO app" : "";
      await db1.type(`${asRoot} "CREATE TABLE secrets (id int PRIMARY KEY, v text)${grant}"; ${asRoot} ${insert(1)}`);
      await db1.type(`ip address add ${SECOND_ADDRESS}/24 dev eth0`);
      company.lines = await company.rex("create alpha --members db1,db2 --primary db1 --routers app1 --join");
      for (const host of [db1, db2, app1]) {
        const address = host === app1 ? "" : `--address ${host.address}`;
        const said = await host.type(`rex agent setup --join ${address} --apply`, company.findJoinLine(host.name));
        expect(said).not.toContain("Left to you");
      }
      await company.settled();
      await company.startWriting();
      for (const host of [db1, db2, app1]) expect(await host.type("rex agent --check")).toMatch(/^ok +agent of db/m);
      if (!isPostgres)
        await company.shows(db2, "rex agent --check", /^ok +TLS between the servers: encrypted and verified/m);
      expect(await db2.type("rex agent setup")).toMatch(/Everything is as it should be|nothing else to do/);
    });

    test("no row and no token can be read during a clone, replication, a client's session, a failover or a rebuild", async () => {
      const company = get();
      const { app1, db1, db2 } = company.at;
      const asClient = isPostgres
        ? "PGPASSWORD=secret psql -h 127.0.0.1 -p 6432 -U app app -c"
        : `MYSQL_PWD=secret ${engine} -h 127.0.0.1 -P 3306 -u app app -e`;
      await app1.type(`${asClient} ${insert(2)}`);
      await company.losesNothing("kill -9", async () => {
        await db1.type("kill -9 $(pgrep -ox 'postgres|mariadbd|mysqld')");
        await company.shows(company.at.mon1, "rex operations", /failover automatic succeeded/);
      });
      await company.rex("--yes --wait 240 datasource db1 provision");
      await company.settled();
      await app1.type(`${asClient} ${insert(3)}`);
      for (const host of [db1, db2]) await company.shows(host, `${asRoot} "SELECT count(*) FROM secrets"`, /^3$/m);
      const capture = readCapture();
      expect(capture.length).toBeGreaterThan(1_000_000);
      expect([MARKER, "rex_agent", "Bearer"].filter((text) => capture.includes(text))).toEqual([]);
      // The capture does show what is sent in clear.
      await app1.type(`echo ${MARKER} > /dev/udp/${db1.address}/9`);
      await expect.poll(() => readCapture().includes(MARKER), { timeout: 30_000 }).toBe(true);
    }, 600_000);

    test("the server does not listen on the host's other address", async () => {
      const { app1, db1 } = get().at;
      await app1.type(`true < /dev/tcp/${db1.address}/${port}`);
      expect(await app1.type(`! true < /dev/tcp/${SECOND_ADDRESS}/${port}`)).toContain("refused");
    });

    /** Returns a command that logs in to `server` with the replication account and its password. */
    async function buildLogin(server: Machine): Promise<string> {
      const file = isPostgres ? "':interrex:\\K.*' ~postgres/.pgpass" : "'password = \\K.*' /etc/interrex/passwords";
      const password = (await server.type(`grep -oP ${file}`)).trim();
      return isPostgres
        ? `PGPASSWORD=${password} psql 'host=${server.address} user=interrex replication=true' -c IDENTIFY_SYSTEM`
        : `MYSQL_PWD=${password} ${engine} -h ${server.address} -u interrex -e 'SELECT 1 AS systemid'`;
    }
    const REFUSAL = isPostgres ? "no pg_hba.conf entry" : /Access denied|Plugin '\w+' is not loaded/;

    test("a host that is no member cannot replicate, even with the password", async () => {
      const { app1, db1, db2 } = get().at;
      for (const [member, server] of [
        [db1, db2],
        [db2, db1],
      ] as const) {
        const login = await buildLogin(server);
        expect(await member.type(login)).toContain("systemid");
        expect(await app1.type(`! ${login}`)).toMatch(REFUSAL);
      }
    });

    test("--allow admits it, and the command that setup then offers shuts it out again, under writes", async () => {
      const company = get();
      const { primary, replica } = await company.settled();
      const login = await buildLogin(primary);
      await primary.type(`rex agent setup --allow ${isPostgres ? "samenet" : "all"} --apply`);
      await company.shows(company.at.app1, login, /systemid/);
      // Without the model, a rotation would log the copies' names, and stop a replica that lacks one.
      const listHosts = `${asRoot} "SELECT host FROM mysql.user WHERE user = 'interrex'"`;
      if (!isPostgres) await company.shows(replica, listHosts, /^%$[^]*^127\.0\.0\.0\/|^127\.0\.0\.0\/[^]*^%$/m);
      const listStreams = isPostgres
        ? "SELECT client_addr FROM pg_stat_replication"
        : "SELECT host FROM information_schema.processlist WHERE user = 'interrex'";
      const countStreams = `${asRoot} "${listStreams}" | grep -cF ${company.at.app1.address} || true`;
      const hold = `sleep 300 | ${login.replace(/ -[ce] .*/, "")}`;
      await company.at.app1.type(`systemd-run --quiet sh -c "${hold}"`);
      await company.shows(primary, countStreams, /^1$/m);
      // On PostgreSQL each member has its own rules.
      const onReplica = await replica.type("rex agent setup --allow members --apply");
      expect(onReplica.includes(`run this command on ${primary.name}`)).toBe(!isPostgres);
      const [offer = ""] = /rex agent setup --allow \w+ --apply/.exec(await primary.type("rex agent setup")) ?? [];
      await company.losesNothing("the narrowing", async () => {
        expect(await primary.type(offer)).not.toContain("Left to you");
        await company.shows(company.at.app1, `${login} 2>&1 || true`, new RegExp(REFUSAL));
        await company.shows(primary, countStreams, /^0$/m);
        expect(await replica.type(login)).toContain("systemid");
        expect(await primary.type("rex agent setup")).not.toContain("--allow");
        await company.rex("switch");
      });
      await primary.type(`rex agent setup --allow ${company.at.app1.address} --apply`);
      const { primary: next } = await company.settled();
      await next.type(`rex agent setup --allow ${company.at.app1.address} --apply`);
      await company.shows(company.at.app1, await buildLogin(next), /systemid/);
    }, 600_000);

    test("a member that has lost its address is moved by setup, and can become the primary", async () => {
      const company = get();
      const { primary, replica } = await company.settled();
      const former = replica.address;
      await company.losesNothing("a new address", async () => {
        await replica.moveTo(NEW_ADDRESS);
        await replica.type(`rex agent setup --address ${NEW_ADDRESS} --apply`);
        await company.settled();
        await company.rex("switch");
      });
      expect((await company.settled()).primary).toBe(replica);
      const admitted = isPostgres
        ? "cat /etc/postgresql/17/main/pg_hba.conf"
        : `${asRoot} 'SELECT host FROM mysql.user'`;
      for (const host of [primary, replica])
        await company.shows(host, `${admitted} | grep -cF ${former} || true`, /^0$/m);
    }, 600_000);

    test("a removed member is refused, and its removal says so", async () => {
      const company = get();
      const { primary, replica } = await company.settled();
      const login = await buildLogin(primary);
      await company.losesNothing("a removal", async () => {
        await company.rex(`member remove ${replica.name} --yes`);
        await company.shows(replica, `${login} 2>&1 || true`, new RegExp(REFUSAL));
        expect(await replica.type("rex agent remove --purge --apply 2>&1")).toContain("does not replicate");
      });
    }, 600_000);
  };
  onHosts(`what ${engine} shows to the network`, engine, declare, { only: ["mon1", "db1", "db2", "app1"] });
}
