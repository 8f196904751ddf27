/**
 * Makes `read_only` apply to every application. An account with READ_ONLY ADMIN is exempt from it, and so is a routine,
 * trigger or event that such an account has defined, whoever calls it.
 *
 * A replica loses that privilege only in memory: it is revoked, and the grant tables are put back at once. So replicated
 * statements on accounts find the primary's rows, and every copy has them. `FLUSH PRIVILEGES` gives it back.
 *
 * The agent and the local administrators get the privilege back through a default role. That applies to their logins,
 * and not to what they have defined. Spec: OPEN-13
 */
import { quoteString } from "../binlog/connection/connection.ts";

/** The accounts at `localhost` with which packages and administrators work. */
const ADMINISTRATORS = ["root", "mysql", "debian-sys-maint"];
export const ROLE_PREFIX = "interrex_exempt_";

/** Bit 33 is READ_ONLY ADMIN. Bit 15 is SUPER, which includes it if it was granted before version 10.11. */
export const IS_EXEMPT_SQL = `CAST(JSON_VALUE(priv, '$.access') AS UNSIGNED)
  & IF(IFNULL(JSON_VALUE(priv, '$.version_id'), 0) < 101100, 1 << 33 | 1 << 15, 1 << 33)`;
/** While a row is changed, it holds a copy of itself, so that it can be put back after a crash too. */
export const IS_CHANGED_SQL = "JSON_EXISTS(priv, '$.interrex_saved')";
const DEFAULT_ROLE = "NULLIF(JSON_VALUE(priv, '$.default_role'), '')";

const IS_OWN_ROLE = `host = '' AND LOCATE('${ROLE_PREFIX}', user) = 1`;

/** The roles stay in the tables, without a privilege. Otherwise a replicated `REVOKE ALL` would fail to remove them. */
const PUT_BACK = `UPDATE mysql.global_priv
  SET priv = IF(${IS_OWN_ROLE}, JSON_SET(priv, '$.access', 0), UNHEX(JSON_VALUE(priv, '$.interrex_saved')))
  WHERE ${IS_CHANGED_SQL} OR ${IS_OWN_ROLE};`;

const GRANT_TABLES = [
  "global_priv",
  "db",
  "tables_priv",
  "columns_priv",
  "procs_priv",
  "proxies_priv",
  "roles_mapping",
];
/** A row that the server has not loaded, and a session that has ended. */
const IGNORED_ERRORS = "1133, 1094";
const ACCESS_DENIED_TO_TABLE = 1_142;

export function formatAdministrators(agent: string): string {
  return [agent, ...ADMINISTRATORS].map(quoteString).join(", ");
}

/**
 * Returns the statement that revokes the privilege, on one line. It is a single statement, so that the server finishes it
 * even if the agent dies, and its lock keeps replicated statements out meanwhile.
 *
 * A session keeps the privileges of its login, so those that match the condition `sessions` are terminated. Close the
 * connection afterwards: it logs nothing any more, and after an error it still has the lock.
 */
export function buildRevocation(agent: string, { lockWaitS = 1, sessions = "FALSE" } = {}): string {
  const isAgent = `user = ${quoteString(agent)} AND host = agent_host`;
  // An account has only one default role. The agent's may give it other privileges, so that one gets this too.
  const isKeeper = `(${isAgent} OR user IN (${formatAdministrators(agent)}) AND host = 'localhost'
    AND ${IS_EXEMPT_SQL} AND ${DEFAULT_ROLE} IS NULL)`;
  const isKeepersRole = `(${IS_OWN_ROLE} OR host = '' AND user <=> agent_role)`;
  const account = "CONCAT(QUOTE(user), IF(host = '', '', CONCAT('@', QUOTE(host)))) AS account";
  return `BEGIN NOT ATOMIC
    DECLARE agent_host, agent_role TEXT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin;
    DECLARE CONTINUE HANDLER FOR ${IGNORED_ERRORS} BEGIN END;
    SET SESSION sql_log_bin = 0, lock_wait_timeout = ${lockWaitS};
    EXECUTE IMMEDIATE 'LOCK TABLES ${GRANT_TABLES.map((table) => `mysql.${table} WRITE`).join(", ")}';
    BEGIN
      DECLARE CONTINUE HANDLER FOR ${IGNORED_ERRORS} BEGIN END;
      DECLARE EXIT HANDLER FOR SQLEXCEPTION BEGIN ${PUT_BACK} RESIGNAL; END;
      ${PUT_BACK}
      FOR old IN (SELECT ${account} FROM mysql.global_priv WHERE ${IS_OWN_ROLE}) DO
        EXECUTE IMMEDIATE CONCAT('DROP ROLE ', old.account);
      END FOR;
      SELECT host, ${DEFAULT_ROLE} INTO agent_host, agent_role FROM mysql.global_priv
        WHERE user = ${quoteString(agent)} AND 'localhost' LIKE host ORDER BY LENGTH(host) DESC LIMIT 1;
      UPDATE mysql.global_priv SET priv = JSON_SET(priv, '$.interrex_saved', HEX(priv))
        WHERE ${IS_EXEMPT_SQL} OR ${isKeeper} OR ${isKeepersRole};
      FOR keeper IN (SELECT ${account}, QUOTE(IFNULL(${DEFAULT_ROLE}, CONCAT('${ROLE_PREFIX}', user))) AS role,
          ${DEFAULT_ROLE} IS NULL AS is_new FROM mysql.global_priv WHERE ${isKeeper}) DO
        IF keeper.is_new THEN
          EXECUTE IMMEDIATE CONCAT('CREATE OR REPLACE ROLE ', keeper.role, ' WITH ADMIN ', keeper.account);
          EXECUTE IMMEDIATE CONCAT('SET DEFAULT ROLE ', keeper.role, ' FOR ', keeper.account);
        END IF;
        EXECUTE IMMEDIATE CONCAT('GRANT READ_ONLY ADMIN ON *.* TO ', keeper.role);
      END FOR;
      FOR holder IN (SELECT ${account} FROM mysql.global_priv WHERE ${IS_EXEMPT_SQL} AND NOT ${isKeepersRole}) DO
        EXECUTE IMMEDIATE CONCAT('REVOKE READ_ONLY ADMIN ON *.* FROM ', holder.account);
      END FOR;
      ${PUT_BACK}
    END;
    EXECUTE IMMEDIATE 'UNLOCK TABLES';
    FOR client IN (SELECT p.id FROM information_schema.processlist p WHERE ${sessions}) DO
      KILL CONNECTION client.id;
    END FOR;
  END`.replaceAll(/\n\s*/g, " ");
}

/** Gives every account the privileges that the grant tables say. Sessions get them when they log in again. */
export const RESTORATION_SQL = `BEGIN NOT ATOMIC
  DECLARE CONTINUE HANDLER FOR ${ACCESS_DENIED_TO_TABLE} BEGIN END;
  SET SESSION sql_log_bin = 0;
  ${PUT_BACK}
  DELETE FROM mysql.roles_mapping WHERE LOCATE('${ROLE_PREFIX}', role) = 1;
  DELETE FROM mysql.global_priv WHERE ${IS_OWN_ROLE};
  SET SESSION sql_log_bin = 1;
  FLUSH LOCAL PRIVILEGES;
END`;
