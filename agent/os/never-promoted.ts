/** Whether Patroni or repmgr is told never to promote a server. Both read that from a file on its host. Spec: FOUND-14 */

/** The setting that says so, as the manager spells it; null if none does. `text`: its YAML or JSON, or repmgr.conf. */
export function neverPromotedBy(text: string): string | null {
  const code = text.replaceAll(/(?:^|\s)#.*/gm, "");
  const last = (pattern: RegExp): string | undefined => [...code.matchAll(pattern)].at(-1)?.[1];
  const nofailover = last(/\bnofailover["']?[ \t]*:[ \t]*([^\s,}]+)/g);
  // It outweighs the priority. Patroni takes every string for true, also "false" in quotes.
  if (nofailover !== undefined && !/^(?:null|~)$/i.test(nofailover))
    return /^(?:false|no|off|0|""|'')$/i.test(nofailover) ? null : "Patroni's tag nofailover";
  if (Number(last(/\bfailover_priority["']?[ \t]*:[ \t]*["']?(-?\d+)/g)) <= 0) return "Patroni's tag failover_priority";
  return Number(last(/^[ \t]*priority[ \t]*=[ \t]*'?(\d+)/gm)) === 0 ? "repmgr's priority" : null;
}
