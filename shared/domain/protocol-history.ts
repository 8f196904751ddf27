/**
 * What each version of the poll protocol added to version 1, the first release. A `KNOWS_*` constant is the first version
 * with a feature: the coordinator neither sends that feature to an older agent nor expects it from one.
 */

// Version 2
//
// - Polls report more about the server (`ServerHealth`).
// - Replies say which log the other members need (`LogNeed`), how the dataservice sees the member (`OwnDatasource`),
//   and what operators have ordered for the host's connector (`ConnectorOrders`).
// - Agents run the commands `provision`, `restart` and `cancel`.
// - Names may be longer, and may contain dots.

/** Agents take their connector offline, or drain it, when an operator asks for that (`ConnectorOrders`). */
export const KNOWS_ORDERS = 2;
/** Agents run the commands `provision`, `restart` and `cancel`. */
export const KNOWS_NEWER_COMMANDS = 2;
/** Agents are told how much of their server's log the other members need (`LogNeed`). */
export const KNOWS_LOG_NEEDS = 2;
/** Agents are told how the dataservice sees their own member (`OwnDatasource`). */
export const KNOWS_OWN_DATASOURCE = 2;

// Version 3
//
// - A `ProblemReport` can carry its remedy, its facts and the guarantees that it breaks. Polls list what the agent has
//   restored (`Repair`).
// - Replies can request a check of the host (`Reply.check`).
// - Polls and replies name the coordinator's installation (`SignedInstallation`).
// - Replies name the standby coordinator (`Coordinators`), and polls say how long no coordinator has replied
//   (`unansweredMs`).
// - Polls say how long new connections have waited (`acceptWaitMs`), the upstream has been unreachable
//   (`upstreamWaitMs`), and the disk has been full (`noSpaceMs`).
// - Routes carry the age of their target's last poll (`heardMsAgo`).
// - Polls say that the host is stopping or starting the server (`HostOrder`), and replies say when it may stop
//   (`mayStop`).
// - Replies say that a member has diverged (`Divergence`), and its polls list its errant transactions (`Errant`).
// - Routes name the target of a switch and the epoch that it inherits, and polls count the sessions that move
//   (`SessionMoves`).
// - Command results list open transactions (`Transactions`), and `prepare` says what to do about them
//   (`TransactionOrder`).
// - Polls say which rebuilds the host allows and which lost writes it keeps (`RebuildReport`). Commands mark automatic
//   rebuilds (`AutomaticRebuild`).

/** Agents check their host when a reply asks for it. */
export const KNOWS_CHECKS = 3;
/** Agents store the number by which coordinators are ranked after a takeover (`SignedInstallation`). */
export const KNOWS_INSTALLATIONS = 3;
/** Polls say for how long no coordinator has replied (`unansweredMs`). */
export const KNOWS_UNANSWERED = 3;
/** Routes may have the fields `heardMsAgo`, `switchTo` and `inherits`. */
export const KNOWS_AGES = 3;
/** Connectors are told which replicas are only a second choice for readers (`remote`). */
export const KNOWS_SITES = 3;
/** Agents are told that their member has diverged (`Reply.diverged`), and report its errant transactions. */
export const KNOWS_ERRANT = 3;
/** Agents keep their lease firewall working under a short lease. */
export const KNOWS_SHORT_LEASES = 3;
/** Agents check whether their server's settings meet the conditions on which the guarantees depend. */
export const KNOWS_DURABILITY_CONDITIONS = 3;
/** Agents can make MySQL's commits wait for a replica. */
export const KNOWS_MYSQL_WAITS = 3;

// Version 4, since release 0.4.0
//
// - Polls report transactions that a replica cannot get from its primary's log (`unlogged`), and the progress of a
//   server's start (`start`).
// - Polls say that the lease firewall is not yet in MAINTENANCE (`awaitsFirewall`).
// - Polls say which sessions a switch would cut (`CutForecast`).
// - Replies name servers to connect to (`ReachOrder`), and polls report the results (`ReachResult`).
// - Replies list the hosts that are shut out (`barred`).
// - Polls report the highest timeline in the WAL archive (`archivedTimeline`), and which points in time can be
//   recovered (`ArchiveReport`).
// - Replies order checks, backups and verifications as jobs (`JobOrders`), and polls report them with their tools'
//   warnings (`JobRuns`).
// - Each result of a check has the code of its requirement (`CheckResult`).
// - Replies request the server's configuration (`ProfileOrder`), and polls carry its digest or all of it
//   (`ProfileReport`).
// - Replies order a trial or a change of the server's configuration (`ConfigOrder`), and polls report its version
//   (`ConfigReport`).
// - Polls carry the keys that a replacement host inherits (`AgentKeys`), and the tag in the replication stream's name
//   (`streamTag`).
// - Polls name the address at which a replica's upstream does not respond (`unreached`).
// - Replies give a host new secrets (`SecretsOrder`), and polls confirm them (`SecretsReport`).
// - Replies say that the dataservice is only watched (`watched`), and polls say who else manages the host
//   (`WatchReport`).

/** Polls and replies carry checks, backups and verifications in the field `jobs`. */
export const KNOWS_JOBS = 4;
/** Polls and replies carry the server configuration of `rex config` in the field `config`. */
export const KNOWS_CONFIG = 4;
/** Agents accept new secrets in a reply (`Reply.secrets`). */
export const KNOWS_SECRETS = 4;
/** Agents are told which hosts are shut out (`Reply.barred`). */
export const KNOWS_BARS = 4;
/** Agents are told that the dataservice is only watched (`watched`). */
export const KNOWS_WATCH = 4;

// Version 5, since release 0.5.0
//
// - Polls identify the host's machine (`machine`), and report what an operator has ordered there without the
//   coordinator (`waived`, `LocalReign`).
// - Polls and replies return long promises (`LongPromiseId`).
// - Polls show that a replica is receiving a large transaction (`streamOffset`), or is delayed (`delay`).
// - Polls list logical replication slots (`logicalSlots`).
// - The commands of a switch can let the old primary continue as a replica (`mayDemote`), or say that there is no time
//   to flush (`isUrgent`).
// - Routes order idle sessions to be saved before a switch holds clients (`prepareFor`), and polls confirm that
//   (`preparedFor`).

/** Agents give, hold and return long promises, which last longer than one lease (`LongPromiseId`). */
export const KNOWS_LONG_PROMISES = 5;
/** A switch may let the old primary continue as a replica (`mayDemote`). */
export const KNOWS_DEMOTION = 5;
/** Connectors save idle sessions before a switch holds their clients (`prepareFor`). */
export const KNOWS_PREPARATION = 5;
/** Agents understand the refusal `host-barred`, which says that their own host is shut out. */
export const KNOWS_OWN_BAR = 5;

// Version 6, since release 0.6.0
//
// - Polls list the collations whose version may differ from the one that built the indexes (`IndexCollation`).
// - A poll that follows an unanswered one says when the server's log last grew (`logGrewMsAgo`).
// - Polls say to which hosts the primary's agent has given routes (`routedHosts`), and no longer whether the upstream
//   refuses connections (`isUpstreamRefused`).
// - Polls say that the server may still be waiting for disk space (`wasDiskFull`).
// - Polls count the primary's sessions by address (`ClientGroup`), and say where a connector's come from
//   (`ConnectorOrigin`).
// - A refusal can order an agent that has lost its state to stop its server (`fenceOrder`).
// - Polls say that a member's name could not be resolved (`isUnresolved`), and which readers a promotion has terminated
//   (`Transactions`).
// - A switch drains in rounds: routes name the round (`DrainRound`), polls confirm it (`RoundReport`), and `shut` can
//   end in a stall (`stallMs`).
// - Polls say which sessions a failover would keep (`FailoverForecast`), and count those that it has moved
//   (`SessionMoves`).

/** Connectors let waiting clients in for a round of a switch, and a primary reports a stalled transaction. */
export const KNOWS_DRAIN_ROUNDS = 6;
/** Connectors with `keep_sessions` count the sessions that they move in a failover. */
export const KNOWS_FAILOVER_MOVES = 6;
/** An agent that has lost its state stops its server when a refusal orders it to (`fenceOrder`). */
export const KNOWS_FENCE_ORDER = 6;
/** Agents find out whether a server that was made writable by hand has written. */
export const KNOWS_OWN_WRITES = 6;

// Version 7, since release 0.7.0
//
// - Polls say how long the primary's commits have waited for an acknowledgement (`ackWaitMs`), and replies say when
//   that wait will be ended (`degradeMs`).
// - Replies list all members (`members`), and confirm a local epoch to those that have promised for it
//   (`knownLocalEpoch`). Polls list another member's local epochs (`WitnessedReigns`), and say what happened without the
//   coordinator (`JournalEntry`).
// - A `ReachOrder` can name the agent's own server, and its result says why a login was refused (`refusal`).
// - Polls say which backup is the newest in the host's storage (`newestBackupWallMs`).
// - `rebuild` and `provision` can overwrite the old data (`InPlace`).
// - A job can be a step of a major upgrade, and a route can say how long clients are to wait (`holdMs`).

/** The last primary resumes by itself, and an operator can release its commits without the coordinator. */
export const KNOWS_RESUMING = 7;
/** A primary's agent measures how long commits wait for replicas (`ackWaitMs`), and is told the limit (`degradeMs`). */
export const KNOWS_ACK_WAITS = 7;
/** An agent tries a new login on its own server when a `ReachOrder` names it. */
export const KNOWS_OWN_REACH = 7;
/** A rebuild can overwrite the old data (`InPlace`). */
export const KNOWS_IN_PLACE = 7;
/** Agents run the jobs of a major upgrade, and connectors let clients wait for as long as a route says (`holdMs`). */
export const KNOWS_UPGRADES = 7;

// Version 8, since release 0.8.0
//
// - Routes say that no commit waits for a replica (`isAsync`). Agents answer each other's questions about a session.
// - Polls name the unlogged tables that have rows (`UnloggedTables`), and report a cancelled wait (`cancelledUntil`).
// - Replies say whether a MariaDB dataservice still has older agents (`hasOldAgents`).
// - Polls report the server's TLS key (`serverKey`), and replies list the members' keys (`serverKeys`).

/** Connectors ask the primary's agent before they send a cancel, unless their route has `isAsync`. */
export const KNOWS_CANCEL_GUARD = 8;
/** A MariaDB replica's agent repeats a lost acknowledgement, so that commits can wait before they are visible. */
export const KNOWS_LOST_ACKS = 8;
/** Agents verify the members' servers by their keys. */
export const KNOWS_SERVER_KEYS = 8;
