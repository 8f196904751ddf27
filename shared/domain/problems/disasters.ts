/** Problems that would make a disaster worse: hosts that are badly distributed over sites, and missing backups. */
import { formatDuration } from "../durations.ts";
import { joinWithAnd, rex, defineRows, advise } from "./declare.ts";

const siteRow = defineRows({ site: "east" });
const TO_THIRD_PLACE = "Move the coordinator to a third place, such as Cloudflare";

export const SITE_PROBLEMS = {
  "site-missing": defineRows({ members: ["db4"] as readonly string[] })({
    detail: ({ members }) =>
      `No site is set for ${joinWithAnd(members)}, so a failover may go there from any site, and from there to any.`,
    remedy: ({ members }) => `Run \`site set SITE ${members.join(",")}\`.`,
    severity: "warning",
    note: "Such a member never counts as remote.",
  }),
  "site-without-members": siteRow({
    detail: ({ site }) => `Site ${site} has only routers, so their readers prefer no replica.`,
    remedy: () => advise`If the name is mistyped, ${rex("site ls")} shows the others.`,
    severity: "info",
    note: "Advisory.",
  }),
  "sync-site-unmet": defineRows({ primary: "db3", syncSite: "remote", members: ["db4"] as readonly string[] })({
    detail: ({ primary, syncSite, members }) =>
      `sync_site is ${syncSite}, but ${joinWithAnd(members)} may acknowledge the commits of ${primary}${syncSite === "remote" ? ": they may be lost with its site" : ", across the link"}.`,
    remedy: ({ syncSite }) =>
      `It ends when enough replicas in ${syncSite === "remote" ? "another" : "the same"} site are ONLINE and have caught up. If there are too few, recover or add them.`,
    severity: "warning",
    note: "After a failover to another site, with `degrade`, or if the sites have too few members.",
  }),
  "sync-site-unused": defineRows({ syncSite: "remote" })({
    detail: ({ syncSite }) => `sync_site is ${syncSite}, but commits are asynchronous, and wait for no site.`,
    remedy: () => advise`Run ${rex("set durability sync")}, or ${rex("set sync_site any")}.`,
    severity: "warning",
    note: "The loss of the active site can lose acknowledged writes.",
  }),
  "sync-in-one-site": defineRows<{ site: string; isChosen: boolean }>({ site: "east", isChosen: false })({
    detail: ({ site }) =>
      `A commit can be acknowledged within site ${site}, and be lost with it. A failover to another site then needs an operator.`,
    remedy: ({ isChosen }) =>
      advise`To have commits wait for another site, run ${rex("set sync_site remote")}.${isChosen ? "" : advise` To accept the risk, run ${rex("set sync_site local")}.`}`,
    severity: "warning",
    note: "Advisory with `sync_site local` and `site_failover manual`.",
  }),
  "too-few-outside-site": defineRows({ site: "east", k: 1 })({
    detail: ({ site, k }) =>
      `If site ${site} is lost, the next primary has too few replicas for sync ${k}, and its commits wait.`,
    remedy: ({ site }) =>
      `Add a member outside ${site}, or be ready to run \`set durability async\` after the failover.`,
    severity: "warning",
    note: "Advisory with `site_failover manual`.",
  }),
  "coordinator-in-passive-site": siteRow(
    {
      detail: ({ site }) =>
        `The coordinator is in site ${site}, and the primary is not. If that site or the link to it fails, the primary stops writing.`,
      remedy: () => `${TO_THIRD_PLACE}, or let a standby in the active site take over.`,
      severity: "warning",
      note: "Advisory with `site_failover automatic`.",
    },
    { site: "west" },
  ),
  "coordinator-in-active-site": siteRow({
    detail: ({ site }) =>
      `The coordinator is in the active site, ${site}. If that site is lost, an operator must confirm that it is down before a failover.`,
    remedy: () => `${TO_THIRD_PLACE}, or keep a standby in another site.`,
    severity: "warning",
    note: "Advisory with `site_failover manual`.",
  }),
  "coordinator-site-unknown": defineRows({})({
    detail: () => "The coordinator's site is unknown, so its placement was not checked.",
    remedy: () =>
      "Run `rex coordinator setup --site NAME --apply` on its host. For a third place give a name that no member has.",
    severity: "info",
    note: "Advisory, and only for a self-hosted coordinator.",
  }),
};

const BACKUP = rex("backup");
const VERIFY = rex("backup verify");

export const BACKUP_WARNINGS = {
  "archive-unavailable": defineRows({ member: "db2", said: "No space left on device" })({
    detail: ({ member, said }) => `${member} cannot use the archive: ${said.replace(/\.$/, "")}.`,
    remedy: () =>
      "Check that the archive's storage is mounted there, has room, and belongs to the server's account. Its agent keeps trying.",
    severity: "warning",
    note: "Reported after 15 s. While the member is the primary, the newest writes may be in no archive.",
  }),
  "archive-gap": defineRows<{ said: string; isAutomatic: boolean }>({
    said: "000000020000000000000007 is missing",
    isAutomatic: false,
  })({
    detail: ({ said }) => `No backup can be recovered up to the present: ${said.replace(/\.$/, "")}.`,
    remedy: ({ isAutomatic }) =>
      isAutomatic
        ? advise`Start any member that is down: it may have what is missing. Otherwise a new backup follows, as ${rex("backups")} shows.`
        : advise`Start any member that is down: it may have what is missing. Otherwise run ${BACKUP}.`,
    severity: "warning",
    note: "Reported after 20 s. A new backup ends it, but the moments in the gap stay lost.",
  }),
  "backup-missing": defineRows({ lacking: ["db2"] as readonly string[], having: ["db1"] as readonly string[] })({
    detail: ({ lacking, having }) =>
      having.length === 0
        ? `There is nothing to recover from: the storage of ${joinWithAnd(lacking)} has no backup any more.`
        : `The members do not share their backups: the newest is in the storage of ${joinWithAnd(having)}, but not in that of ${joinWithAnd(lacking)}.`,
    remedy: () => advise`Mount the same storage on every member, or name the same bucket. Then run ${BACKUP}.`,
    severity: "warning",
    note: "Reported about 90 s after the backup. A recovery needs the backup and the log of all primaries in one place.",
  }),
  "backup-unscheduled": defineRows({})({
    detail: () => "No backup is scheduled: interrex-backup.timer runs on no member.",
    remedy: () => "Run `systemctl enable --now interrex-backup.timer` on every member.",
    severity: "warning",
    note: "Reported unless cron asks for backups, or `backup` is run regularly. `set max_backup_age_ms 0` switches it off.",
  }),
  "backup-old": defineRows<{ ageMs: number | null; maxAgeMs: number }>({ ageMs: 180_000_000, maxAgeMs: 93_600_000 })({
    detail: ({ ageMs, maxAgeMs }) =>
      ageMs === null
        ? "There is no good backup yet."
        : `The last good backup is ${formatDuration(ageMs)} old, and max_backup_age allows ${formatDuration(maxAgeMs)}.`,
    remedy: () => advise`Run ${BACKUP}, and check that interrex-backup.timer is enabled on the members.`,
    severity: "warning",
    note: "Reported once a host names a backup tool. `set max_backup_age_ms 0` switches it off.",
  }),
  "backup-tool-missing": defineRows({ members: ["db2"] as readonly string[] })({
    detail: ({ members }) =>
      `No backup tool is configured on ${joinWithAnd(members)}: while the primary is there, no backup is taken.`,
    remedy: () => "Give every member the same backup keys in agent.toml, and the same archiving.",
    severity: "warning",
    note: "Reported if the tool backs up only the primary.",
  }),
  "backup-failed": defineRows({ member: "db2", said: "No space left on device" })({
    detail: ({ member, said }) => `The last backup, on ${member}, has failed: ${said.replace(/\.$/, "")}.`,
    remedy: () => advise`Fix the cause, and run ${BACKUP}.`,
    severity: "warning",
    note: "It lasts until a backup succeeds.",
  }),
  "coordinator-backup-outdated": defineRows({})({
    detail: () =>
      "Hosts or tokens have changed since the last coordinator backup. A coordinator that is restored from it refuses every agent that has joined, or got a new token, since then.",
    remedy: () => "Run `rex coordinator backup FILE`.",
    severity: "warning",
    note: "Reported once a coordinator backup was taken.",
  }),
  "verification-failed": defineRows<{ member: string; said: string; backup: string | null }>({
    member: "db2",
    said: "table shop.orders is damaged",
    backup: "20260314-020412F",
  })({
    detail: ({ member, said, backup }) =>
      backup === null
        ? `No backup could be verified on ${member}: ${said.replace(/\.$/, "")}.`
        : `Backup ${backup} has failed its verification on ${member}, and does not count as good: ${said.replace(/\.$/, "")}.`,
    remedy: ({ backup }) =>
      backup === null
        ? advise`Fix the cause, and run ${VERIFY}.`
        : advise`Keep the older backups, and check any damaged table on every member. Fix the cause, and run ${BACKUP} and ${VERIFY}.`,
    severity: "warning",
    note: "It lasts until a verification passes.",
  }),
  "verification-overdue": defineRows<{ ageMs: number | null; everyMs: number }>({
    ageMs: 93_600_000,
    everyMs: 86_400_000,
  })({
    detail: ({ ageMs, everyMs }) =>
      `${ageMs === null ? "No backup has been verified yet" : `A backup was last verified ${formatDuration(ageMs)} ago`}, and verify_backup_every is ${formatDuration(everyMs)}.`,
    remedy: () => advise`Run ${VERIFY}: it says why if no member can do it.`,
    severity: "warning",
    note: "Reported from an hour after a verification was due, while none is under way.",
  }),
};
