/** Problems with the configuration that `rex config` manages. */
import { defineRows, withFullStop } from "./declare.ts";

export const CONFIG_PROBLEMS = {
  "config-not-applied": defineRows<{ member: string; number: number; said: string }>({
    member: "db3",
    number: 4,
    said: 'could not access file "pg_cron": No such file or directory',
  })({
    detail: ({ member, number, said }) =>
      withFullStop(`${member} lacks version ${number} of the configuration: ${said}`),
    remedy: () => "Remove the cause on its host. Its agent tries again every minute.",
    severity: "warning",
    note: "The member was away or had not joined when the configuration was changed, and cannot apply it. After a failover to it, the earlier settings and rules would be in force.",
  }),
};
