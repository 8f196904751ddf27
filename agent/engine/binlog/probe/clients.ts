/** Runs the query for ClientWatch. */
import { LASTING } from "#shared/domain/direct-sessions.ts";
import { quoteString, type Row } from "../connection/connection.ts";
import type { BinlogOptions } from "../options.ts";
import { isClientSql } from "../server/sessions.ts";

export class ClientCounter {
  /** The server shows no session's age. But ids only grow, so those up to this one existed at the previous count. */
  #previous = { life: 0, newest: 0 };

  /**
   * Only a TCP session has a port in its host. Events have none either, and are left out by their command. On the Unix
   * socket, the accounts of the agent and of clones are left out, which backup tools and administrators use too.
   */
  async count(
    probe: { life: number; query: (sql: string) => Promise<Row[]> },
    { user, replicationUser }: BinlogOptions,
  ): Promise<Row[]> {
    const { life } = probe;
    const known = this.#previous.life === life ? this.#previous.newest : 0;
    const rows = await probe.query(`
      SELECT IF(p.host = 'localhost', '', LEFT(p.host, CHAR_LENGTH(p.host) - LOCATE(':', REVERSE(p.host)))) AS address,
        GROUP_CONCAT(DISTINCT p.user) AS users, COUNT(*) AS count, MAX(p.id) AS newest,
        SUM(p.id <= ${known} AND p.time < ${LASTING.maxIdleMs / 1_000}) AS lasting
      FROM information_schema.processlist p
      WHERE ${isClientSql(replicationUser)} AND p.command NOT IN ('Connect', 'Killed') AND p.user <> 'unauthenticated user'
        AND (p.host LIKE '_%:%' OR p.host = 'localhost' AND p.user NOT IN (${quoteString(user)}, 'mysql'))
      GROUP BY 1`);
    this.#previous = { life, newest: rows.reduce((most, { newest }) => Math.max(most, Number(newest)), 0) };
    return rows;
  }
}
