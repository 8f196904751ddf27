/** The systemd sandboxing options for the units of the coordinator and of a router. */

/**
 * MemoryDenyWriteExecute is absent, because V8 needs memory that is writable and executable. AF_NETLINK is needed to
 * read the host's addresses.
 */
export const SANDBOX = [
  "ProtectHome=read-only",
  "PrivateDevices=yes",
  "ProtectKernelTunables=yes",
  "ProtectKernelModules=yes",
  "ProtectKernelLogs=yes",
  "ProtectControlGroups=yes",
  "ProtectClock=yes",
  "ProtectHostname=yes",
  "ProtectProc=invisible",
  "RestrictNamespaces=yes",
  "RestrictRealtime=yes",
  "RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK",
  "LockPersonality=yes",
  "SystemCallArchitectures=native",
  "SystemCallFilter=~@clock @cpu-emulation @debug @module @mount @obsolete @privileged @raw-io @reboot @swap",
  "SystemCallErrorNumber=EPERM",
  "UMask=0077",
];
