/** Keeps the exemptions from `read_only` revoked on a replica (`exemptions.ts`). Spec: OPEN-13 */
import { Deadline } from "../../os/deadline.ts";
import { buildGrantRemedy, findMissingPrivileges } from "../binlog/check.ts";
import { columnText, getErrorCode, quoteString, type QueryFn } from "../binlog/connection/connection.ts";
import { assertReadOnly, type Control, runQuery } from "../binlog/control.ts";
import type { ReplicaDuty } from "../binlog/dialect.ts";
import { isClientSql } from "../binlog/server/sessions.ts";
import { type CheckFinding, passing, warning } from "../requirements.ts";
import { buildRevocation, formatAdministrators, IS_CHANGED_SQL, IS_EXEMPT_SQL, ROLE_PREFIX } from "./exemptions.ts";

const READ_ONLY = 1_290;
/** Rounds in a row after which a revocation counts as useless, and is repeated only rarely. */
const USELESS = { afterRounds: 40, everyMs: 10_000 };

/** `newest` is read first: every session up to it has logged in under the privileges that the other columns show. */
const STATE_SQL = `SELECT (SELECT MAX(id) FROM information_schema.processlist) AS newest, CONNECTION_ID() AS session,
  (SELECT MAX(role_name) FROM information_schema.applicable_roles WHERE is_default = 'YES') AS own_role,
  EXISTS (SELECT 1 FROM information_schema.user_privileges WHERE privilege_type = 'READ_ONLY ADMIN') AS is_exempt`;
/** `user_privileges` leaves out roles. */
const ROLES_SQL = `SET STATEMENT lock_wait_timeout = 0 FOR SELECT CONVERT(user USING utf8mb4) AS name, ${IS_CHANGED_SQL} AS is_changed
  FROM mysql.global_priv WHERE host = '' AND ${IS_EXEMPT_SQL} OR ${IS_CHANGED_SQL}`;
/** Those who have the privilege. One that comes through a role other than PUBLIC can be taken up in any session. */
const HOLDERS_SQL = `SET STATEMENT lock_wait_timeout = 0 FOR WITH RECURSIVE holders AS (
    SELECT user, host, 0 AS by_role FROM mysql.global_priv WHERE ${IS_EXEMPT_SQL}
    UNION SELECT m.user, m.host, 1 FROM mysql.roles_mapping m JOIN holders h ON h.host = '' AND m.role = h.user)
  SELECT CONVERT(user USING utf8mb4) AS name, by_role FROM holders WHERE host <> '' OR user = 'PUBLIC'`;

/** A replicated `GRANT` or `FLUSH PRIVILEGES` brings the privilege back, and so does a start by hand. */
export const keepExemptionsRevoked: ReplicaDuty = ({ options, query, run }) => {
  let safe = { session: 0, newest: 0 };
  let [rounds, pause] = [0, new Deadline(0)];
  return async () => {
    const [state = {}] = await query(STATE_SQL);
    const [session, newest, ownRole] = [
      Number(state["session"]),
      Number(state["newest"]),
      columnText(state["own_role"]),
    ];
    const isRoleExempt = await hasExemptRole(query, ownRole);
    const mayAgentWrite = ownRole.startsWith(ROLE_PREFIX) || (ownRole !== "" && (await isExemptRole(query, ownRole)));
    if (mayAgentWrite && Number(state["is_exempt"]) === 0 && !isRoleExempt) {
      [safe, rounds] = [{ session, newest }, 0];
      return;
    }
    if (!pause.isExpired) throw new Error("the privilege READ_ONLY ADMIN could not be revoked from all accounts");
    // After a restart the ids of sessions begin anew.
    const isNew = `p.id > ${safe.session === session ? safe.newest : 0}`;
    const holders = (await query(HOLDERS_SQL)).map(({ name, by_role: isByRole }) => {
      const isUser = name === "PUBLIC" ? "TRUE" : `p.user = ${quoteString(columnText(name))}`;
      return isRoleExempt && Number(isByRole) === 1 ? isUser : `${isUser} AND ${isNew}`;
    });
    const sessions = `(${[...holders, "FALSE"].join(" OR ")}) AND ${isClientSql(options.replicationUser)}
      AND NOT (p.host = 'localhost' AND p.user IN (${formatAdministrators(options.user)}))`;
    await run(async (control) => {
      await assertReadOnly(control, "it has been promoted");
      await revokeExemptions(control, { lockWaitS: 0, sessions });
    });
    if ((rounds += 1) >= USELESS.afterRounds) pause = new Deadline(USELESS.everyMs);
  };
};

async function hasExemptRole(query: QueryFn, ownRole: string): Promise<boolean> {
  for (const { name, is_changed: isChanged } of await query(ROLES_SQL))
    if (Number(isChanged) === 1 || (name !== ownRole && (await isExemptRole(query, columnText(name))))) return true;
  return false;
}

/** The role's own grant comes before those of the roles that it has. */
async function isExemptRole(query: QueryFn, role: string): Promise<boolean> {
  const own = (await listGrants(query, `FOR ${quoteString(role)}`)).find((grant) => grant.includes(" ON *.* TO "));
  return /^GRANT [A-Z_, ]*(?:READ_ONLY ADMIN|ALL PRIVILEGES)/.test(own ?? "");
}

async function listGrants(query: QueryFn, whose = ""): Promise<string[]> {
  return (await query(`SHOW GRANTS ${whose}`)).map((row) => columnText(Object.values(row)[0]));
}

export async function revokeExemptions(control: Control, how?: Parameters<typeof buildRevocation>[1]): Promise<void> {
  const sql = buildRevocation(control.options.user, how);
  const revoke = () => control.withExtraConnection((connection) => runQuery({ ...control, connection }, sql));
  await revoke().catch(async (error: unknown) => {
    if (getErrorCode(error) !== READ_ONLY) throw error;
    // A replicated statement has taken the agent's own role away.
    await runQuery(control, "FLUSH LOCAL PRIVILEGES");
    control.connection.discard();
    await revoke();
  });
}

export async function checkWriters(query: QueryFn): Promise<CheckFinding> {
  const needed = ["SELECT", "UPDATE", "DELETE", "LOCK TABLES", "SUPER"];
  const mayGrant = (await listGrants(query)).some((grant) => / ON \*\.\* TO .* WITH .*GRANT OPTION/.test(grant));
  if (mayGrant && (await findMissingPrivileges(query, needed)).length === 0)
    return passing("none but local administrators");
  const remedy = `${await buildGrantRemedy(query, ["ALL PRIVILEGES"])} WITH GRANT OPTION`;
  return warning(
    "the agent may not revoke READ_ONLY ADMIN on a replica, and a switch restarts the old primary",
    remedy,
  );
}
