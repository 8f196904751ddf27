/**
 * The names of dataservices, hosts and sites. They look like lower-case host names, so they are safe in a URL, a file
 * name, a token and a quoted SQL identifier, and PostgreSQL never truncates them.
 */

/**
 * The valid names of a dataservice, member or router host. `constructor` is excluded because every object has that
 * property.
 */
export const NAME_PATTERN = /^(?!constructor$)(?=.{1,63}$)[a-z][a-z0-9-]*(?:\.[a-z0-9-]+)*$/;

/** The remedy shown with a refused name. */
export const NAME_RULE = "a lower-case letter, then up to 62 of a-z, 0-9, - and single dots between them";

export type DataserviceName = string;
/** A host of a dataservice that runs a database server. */
export type MemberName = string;
/** Any host with an agent: a member, or a router host, which runs only a connector. */
export type HostName = string;
/** A data centre, region or availability zone. */
export type SiteName = string;

/** Spec: HOSTS-2 */
export function isValidName(text: string): boolean {
  return NAME_PATTERN.test(text);
}

/** `db1:5432`, and `[::1]:5432` for an IPv6 address. */
export function hostAndPort(host: string, port: number): string {
  return `${host.includes(":") ? `[${host}]` : host}:${port}`;
}
