/** Selects the options that a second server needs in order to open this host's data. */
import { basename, resolve } from "node:path";

/** The name is spelled with dashes, and without `loose-`. */
export type Option = readonly [name: string, value: string];

/**
 * These options were fixed when the data directory was initialised, so the backup's values take precedence over the
 * host's.
 */
const FORMAT_OPTIONS =
  /^(?:lower-case-table-names|aria-block-size|innodb-(?:page-size|data-file-path|undo-tablespaces))$/;

/** None of these options makes the server write outside its directories, or listen on a port. */
const NEEDED = [
  FORMAT_OPTIONS,
  /^(?:basedir|plugin-(?:dir|maturity|load|load-add)|early-plugin-load|lc-messages-dir|character-sets-dir|thread-stack)$/,
  // Encryption keys.
  /^(?:keyring|file-key-management|hashicorp-key-management|aws-key-management)-/,
  /^(?:innodb-(?:encrypt-(?:tables|log)|default-encryption-key-id|(?:redo|undo)-log-encrypt)|aria-encrypt-tables)$/,
  // The result of a replayed statement depends on these.
  /^(?:character-set-(?:server|collations)|collation-server|default-(?:time-zone|storage-engine|table-encryption))$/,
  /^innodb-(?:strict-mode|file-per-table|default-row-format|compression-(?:algorithm|default)|checksum-algorithm)$/,
  /^(?:explicit-defaults-for-timestamp|old-mode|partial-revokes|max-heap-table-size|mysql56-temporal-format)$/,
  /^(?:ft-(?:min-word-len|max-word-len|stopword-file)|innodb-ft-(?:min|max)-token-size|ngram-token-size)$/,
  /^(?:innodb-ft-(?:enable-stopword|server-stopword-table)|mecab-rc-file|provider-\w+)$/,
];

const KEY_FILE = /^(?:file-key-management-filename|keyring-(?:encrypted-)?file-data)$/;

/** Plugins that connect to other hosts, or write a log. */
const EXTERNAL_PLUGINS =
  /semisync|group_replication|wsrep|audit|errlog|handlersocket|feedback|spider|federated|sphinx|ha_connect|ha_s3/;

/**
 * Merges the options of a backup and of the host. The host determines where programs and keys are, and the backup
 * determines the data's format.
 */
export function selectNeededOptions(
  backupOptions: readonly Option[],
  hostOptions: readonly Option[],
  homeDirectory: string,
): Option[] {
  const all = [...backupOptions, ...hostOptions, ...backupOptions.filter(([name]) => FORMAT_OPTIONS.test(name))].filter(
    ([name]) => NEEDED.some((pattern) => pattern.test(name)),
  );
  const isLoad = ([name]: Option) => name.startsWith("plugin-load");
  const plugins = all.filter(isLoad).flatMap(([, list]) => list.split(";"));
  // Each library is loaded only once, because the server refuses a plugin that is named twice.
  const byLibrary = new Map(plugins.map((plugin) => [basename(plugin.replace(/.*=/, ""), ".so"), plugin]));
  const relocate = ([name, value]: Option): Option => {
    if (name === "innodb-data-file-path") return [name, value.replaceAll(/[^;:]*\//g, "")];
    return [name, KEY_FILE.test(name) ? resolve(homeDirectory, value) : value];
  };
  return [
    ...[...new Map(all.filter((option) => !isLoad(option)))].map(relocate),
    ...[...byLibrary]
      .filter(([library]) => library !== "" && !EXTERNAL_PLUGINS.test(library))
      .map(([, plugin]): Option => ["plugin-load-add", plugin]),
  ];
}
