/**
 * What each version of the poll protocol added to version 1, the first release. A `KNOWS_*` constant is the first version
 * with a feature: the coordinator neither sends that feature to an older agent nor expects it from one.
 */

// Version 2
//
// A poll says more about its server (`ServerHealth`), and a reply what the others need of the log (`LogNeed`), how
// the dataservice sees the member (`OwnDatasource`) and what operators have ordered for the host's connector
// (`ConnectorOrders`). Agents know the commands `provision`, `restart` and `cancel`. Names may be longer, and have dots.

/** Agents accept an operator's orders for their connector (`ConnectorOrders`). */
export const KNOWS_ORDERS = 2;
/** Agents run the commands `provision`, `restart` and `cancel`. */
export const KNOWS_NEWER_COMMANDS = 2;
/** Agents are told how much of their server's log the other members need (`LogNeed`). */
export const KNOWS_LOG_NEEDS = 2;
/** Agents are told how the dataservice sees their own member (`OwnDatasource`). */
export const KNOWS_OWN_DATASOURCE = 2;

// Version 3
//
// A `ProblemReport` can bring its remedy and its facts, and name the guarantees that it breaks, and a poll says what the agent has
// restored (`Repair`).
// A reply can ask for a check of the host (`Reply.check`).
// Polls and replies name the coordinator's installation (`SignedInstallation`).
// A reply names the standby coordinator (`Coordinators`), and a poll for how long none has replied (`unansweredMs`).
// A poll says how long new connections have waited (`acceptWaitMs`), and a route how old its news is (`heardMsAgo`).
// A poll says how long its upstream has been unreachable (`upstreamWaitMs`), and its disk full (`noSpaceMs`).
// A poll says that its host stops or starts the server (`HostOrder`), and the reply when it may stop (`mayStop`).
// A reply says that a member has diverged (`Divergence`), and its polls name its errant transactions (`Errant`).
// A route names the target of a switch and the epoch that it inherits, and a poll the sessions that move (`SessionMoves`).
// A result names open transactions (`Transactions`), and `prepare` says what to do about them (`TransactionOrder`).
// A poll says which rebuilds its host allows and what it holds (`RebuildReport`), and a command that no operator asked for one (`AutomaticRebuild`).

/** Agents check their host when a reply asks for it. */
export const KNOWS_CHECKS = 3;
/** Agents store the number of the coordinator's installation (`SignedInstallation`). */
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
/** Agents compare their server's settings with the conditions of the guarantees. */
export const KNOWS_DURABILITY_CONDITIONS = 3;
/** Agents can make MySQL's commits wait for a replica. */
export const KNOWS_MYSQL_WAITS = 3;

// Version 4, since release 0.4.0
//
// A poll says what a replica cannot get from its primary's log (`unlogged`), and how far a server's start is (`start`).
// A poll says that MAINTENANCE has not reached the lease firewall yet (`awaitsFirewall`).
// A poll says which sessions a switch would cut (`CutForecast`).
// A reply names servers to connect to (`ReachOrder`) and hosts that are shut out (`barred`), and a poll what has answered (`Reach`).
// A poll names the highest timeline in the WAL archive (`archivedTimeline`).
// A poll says which moments can be recovered from the backups and the archive (`ArchiveReport`).
// A reply orders checks, backups and verifications as jobs (`JobOrders`), and a poll reports them, with their tools' warnings (`JobRuns`).
// Each result of a check has the code of its requirement (`CheckResult`).
// A reply asks for the server's configuration (`ProfileOrder`), and a poll has its digest, or all of it (`ProfileReport`).
// A reply orders a trial or a change of the server's configuration (`ConfigOrder`), and a poll names its version (`ConfigReport`).
// A poll says what a host that replaces its own takes over (`AgentKeys`), and the tag of its stream's name (`streamTag`).
// A poll names the address at which a replica's upstream does not answer (`unreached`).
// A reply gives a host new secrets (`SecretsOrder`), and a poll confirms them (`SecretsReport`).
// A reply says that the dataservice is only watched (`watched`), and a poll who manages its host (`WatchReport`).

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
// A poll names its host's machine (`machine`), and what an operator has ordered there without the coordinator (`waived`, `LocalReign`).
// Polls and replies return long promises (`LongPromiseId`).
// A poll shows that a replica is receiving a large transaction (`streamOffset`), or is delayed (`delay`).
// A poll names logical replication slots (`logicalSlots`).
// The commands of a switch permit the old primary to continue as a replica (`mayDemote`), or leave no time to flush (`isUrgent`).
// A route has idle sessions saved before a switch holds clients (`prepareFor`), and a poll says when they are (`preparedFor`).

/** Agents give, hold and return long promises (`LongPromiseId`). */
export const KNOWS_LONG_PROMISES = 5;
/** A switch may let the old primary continue as a replica (`mayDemote`). */
export const KNOWS_DEMOTION = 5;
/** Connectors save idle sessions before a switch holds their clients (`prepareFor`). */
export const KNOWS_PREPARATION = 5;
/** Agents understand the refusal `host-barred`, which says that their own host is shut out. */
export const KNOWS_OWN_BAR = 5;

// Version 6, since release 0.6.0
//
// A poll names the collations whose version may not be the one that built the indexes (`IndexCollation`).
// A poll after an unanswered one says when its server's log last grew (`logGrewMsAgo`).
// A poll says that its server may still be waiting for disk space (`wasDiskFull`).
// A refusal can order an agent that has lost its state to stop its server (`fenceOrder`).
// A poll says that a member's name was not resolved (`isUnresolved`), and which readers a promotion has terminated (`Transactions`).

/** An agent that has lost its state stops its server when a refusal orders it to (`fenceOrder`). */
export const KNOWS_FENCE_ORDER = 6;
/** Agents find out whether a server that was made writable by hand has written. */
export const KNOWS_OWN_WRITES = 6;
