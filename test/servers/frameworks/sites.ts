/** Dataservices whose servers offer TLS and ask for passwords, and whose connector ends its clients' TLS. */
import { appendFileSync, chownSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { createConnection } from "mysql2/promise";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import type { RealCluster } from "../../support/harness/cluster.ts";
import type { Database } from "../../support/harness/database.ts";
import { AGENT, optionFilePath } from "../../support/harness/mariadb.ts";
import type { RealMember } from "../../support/harness/postgres.ts";
import { withSession } from "../../support/harness/session.ts";
import type { Stage } from "../../support/harness/stage.ts";
import { GOOD } from "../../unit/agent/certificates.ts";

const PASSWORD = "Wasser-und-Brot";
const DEADLINE_MS = 60_000;
const PRODUCTS = "CREATE TABLE products (id int PRIMARY KEY, name text); INSERT INTO products VALUES (1, 'book')";

interface Dialect {
  protocol: "postgres" | "mysql";
  setTenant: (user: string) => string;
  /** What a user orders, and counts. */
  itemOf: (user: string) => string;
  /** An expression for a text in JSON. */
  facts: string;
  configure: (member: RealMember) => void;
  /** Makes the tables and the accounts. */
  furnish: (primary: RealMember, users: string[]) => Promise<void>;
  administer: (primary: RealMember, sql: string) => Promise<unknown>;
}

export interface Site {
  cluster: RealCluster;
  dialect: Dialect;
  password: string;
  primary: () => Promise<RealMember>;
}

/** `listed` are those of the users who have a line in `password_file`. Without any there is no such file. */
export async function openSite(stage: Stage, { users, listed }: { users: string[]; listed: string[] }): Promise<Site> {
  const { members, database } = await stage.pristine();
  const dialect = DIALECTS[database.engine];
  for (const member of members) {
    certify(member);
    dialect.configure(member);
  }
  const file = join(stage.tempdir, "passwords");
  writeFileSync(file, listed.map((user) => `*:*:*:${user}:${PASSWORD}\n`).join(""), { mode: 0o600 });
  const connector = { keep_sessions: "true", client_tls: '"terminate"' };
  const cluster = await stage.cluster({
    count: 2,
    connector: { ...connector, ...(listed.length > 0 && { password_file: JSON.stringify(file) }) },
  });
  const primary = async (): Promise<RealMember> => {
    const { server } = cluster.host((await cluster.untilOnline()).primary ?? "").plan;
    if (!server) throw new Error("the primary has no server");
    return server.member;
  };
  await dialect.furnish(await primary(), users);
  return { cluster, dialect, password: PASSWORD, primary };
}

function certify({ dataDirectory }: RealMember): void {
  const { uid, gid } = statSync(dataDirectory);
  for (const [name, text] of Object.entries({ "server.key": GOOD.key, "server.crt": GOOD.cert })) {
    writeFileSync(join(dataDirectory, name), text, { mode: 0o600 });
    chownSync(join(dataDirectory, name), uid, gid);
  }
}

const asPostgres = ({ port }: RealMember, sql: string, database = "app") =>
  withSession({ port, login: { user: "postgres", database }, deadlineMs: DEADLINE_MS }, (client) => client.query(sql));

const POSTGRES: Dialect = {
  protocol: "postgres",
  setTenant: (user) => `SET app.tenant = '${user}'`,
  // Only row-level security tells the tenants' orders apart.
  itemOf: () => "book",
  facts: `json_build_object('port', inet_server_port(), 'tenant', current_setting('app.tenant', true),
    'cipher', (SELECT cipher FROM pg_stat_ssl WHERE pid = pg_backend_pid()),
    'settings', (SELECT string_agg(name || '=' || setting, ' ' ORDER BY name) FROM pg_settings
      WHERE source IN ('client', 'session') AND NOT starts_with(name, 'transaction_')))::text`,
  configure: ({ dataDirectory }) => {
    appendFileSync(join(dataDirectory, "postgresql.conf"), "ssl = on\npassword_encryption = 'scram-sha-256'\n");
    const rules = join(dataDirectory, "pg_hba.conf");
    writeFileSync(rules, `host app postgres all trust\nhost app all all scram-sha-256\n${readFileSync(rules, "utf8")}`);
  },
  furnish: async (primary, users) => {
    await asPostgres(primary, "CREATE DATABASE app", "postgres");
    await asPostgres(
      primary,
      `${PRODUCTS};
      CREATE TABLE orders (id serial PRIMARY KEY, item text, tenant text DEFAULT current_setting('app.tenant'));
      ALTER TABLE orders ENABLE ROW LEVEL SECURITY;
      CREATE POLICY own ON orders USING (tenant = current_setting('app.tenant', true));
      GRANT ALL ON orders, orders_id_seq, products TO PUBLIC;
      ${users.map((user) => `CREATE ROLE ${user} LOGIN PASSWORD '${PASSWORD}';`).join("")}`,
    );
  },
  administer: asPostgres,
};

async function asAgent(primary: RealMember, sql: string): Promise<void> {
  const socketPath = getSocketPath(primary);
  const admin = await createConnection({ socketPath, user: AGENT, database: "app", multipleStatements: true });
  await admin.query(sql);
  await admin.end();
}

function mysqlDialect(own: { statusSchema: string; options: string[] }): Dialect {
  return {
    protocol: "mysql",
    setTenant: (user) => `SET @tenant = '${user}', time_zone = '+02:00'`,
    itemOf: (user) => user,
    facts: `concat(json_object('port', @@port, 'tenant', concat(@tenant),
      'cipher', (SELECT variable_value FROM ${own.statusSchema}.session_status WHERE variable_name = 'Ssl_cipher'),
      'settings', concat_ws(' ', @@time_zone, @@sql_mode, @@autocommit, @@wait_timeout, @@collation_connection)), '')`,
    configure: (member) => {
      const options = ["ssl-cert = server.crt", "ssl-key = server.key", ...own.options];
      appendFileSync(optionFilePath(member), `${options.join("\n")}\n`);
    },
    furnish: async (primary, users) => {
      const accounts = users.flatMap((user) => [
        `CREATE USER ${user} IDENTIFIED BY '${PASSWORD}'`,
        `GRANT ALL ON app.* TO ${user}`,
      ]);
      const orders = "CREATE TABLE orders (id serial PRIMARY KEY, item varchar(64))";
      await asAgent(primary, [PRODUCTS, orders, ...accounts].join(";"));
      // MySQL wants the password itself only at an account's first login, which would spare the connector the asking.
      const login = { socketPath: getSocketPath(primary), password: PASSWORD };
      for (const user of users) await (await createConnection({ ...login, user })).end();
    },
    administer: asAgent,
  };
}

const DIALECTS: Record<Database["engine"], Dialect> = {
  postgres: POSTGRES,
  mariadb: mysqlDialect({ statusSchema: "information_schema", options: [] }),
  mysql: mysqlDialect({ statusSchema: "performance_schema", options: ["performance-schema = 1"] }),
};
