/*
 * Which commits survive a failover with synchronous durability: sync sets, freezes, revocation and the election.
 *
 * A commit is acknowledged when k members of the primary's sync set have it. So any n - k + 1 of its n members, a read
 * quorum, include one that has it. The coordinator stores every set under which a commit may have been acknowledged,
 * reads a quorum of each, and elects the member with the most log. Freezing such a quorum also stops the primary from
 * committing, which ends its reign without a fence (`revoked`).
 *
 *   G1  A primary that has been replaced acknowledges no new commit.
 *   G2  Every acknowledged commit is on the newest primary.
 *   G3  No member obeys a command of an epoch below the highest that it has seen.
 *
 * There is no time here. The proofs `released` and `expired` are taken as true, because lease.pml checks them. A
 * revocation can happen at any moment, while the primary's server runs on, so the results hold for every timing.
 */
#include "common.pml"

/* The bounds of a search. A new primary's first set asks for `firstK` of the other members. */
byte epochs = 2, writes = 1, setChanges = 0, falseAlarms = 0, firstK = 1, hasLatePoll = 0;
byte seekFailover, seekRevocation;

bool needsReadQuorum = true; /* SYNC-1: An election reads n - k + 1 members of each set. */
bool keepsOlderSets = true; /* SYNC-1: Older sets count until k members of the newest have caught up. */
bool coversOnlyWithLog = true; /* SYNC-1: A later set answers for older ones only through a member that has its start. */
bool dropsOnlyOnFreshPoll = true; /* SYNC-1: "I never opened" counts only if it was said after the end of the reign. */
bool storesSetFirst = true; /* SYNC-2: A set is stored before a server gets it. */
bool refusesOlderSet = true; /* SYNC-2: A server never returns to an older set. */
bool opensWithSet = true; /* SYNC-3: A new primary waits for replicas from its first commit. */
bool revokesEverySet = true; /* SYNC-6: `revoked` needs a frozen quorum of every set of the epoch. */
bool needsThisFreeze = true; /* SYNC-6: Only a freeze of the present operation counts. */
bool needsFreshPosition = true; /* FREEZE-1: Without a freeze, only a position from after the end of the reign counts. */
bool electsMostAdvanced = true; /* CHOOSE-4: The winner has everything that the other candidates have. */
bool refusesOldOperation = true; /* ID-6: A member refuses a command of an older operation. */
bool refusesOldEpoch = true; /* ID-6: A member refuses a command of an older epoch. */

/* Each write is one bit, and a log is a set of them. One log is a prefix of another exactly if it is a subset. */
#define COVERS(log, other) (((other) & ~(log)) == 0)

typedef Member {
  byte log, upstream = NOBODY;   /* What its server has flushed, and from whom it receives. */
  /* The epoch in which its server accepts writes, or 0, and the sync set that it uses. */
  byte open, set;
  byte confirmed;                /* The writes that it has confirmed to the primary that made them. */
  byte attempted;                /* The last epoch in which it began to open. */
  byte opSeen, epochSeen, frozenOp
}
/* The extra entry is a poll of `lateFrom` that is delayed, or that a restarted coordinator takes for the newest. */
Member db[N + 1];
byte lateFrom = NOBODY;
bit isLateFresh;                 /* That poll returns the nonce of a reply from after the end of the reign. */
#define REPORT(m, usesLate) db[(usesLate && lateFrom == m -> N : m)]
#define IS_FRESH(m, usesLate) (!usesLate || lateFrom != m || isLateFresh)

/* The index of a set is its version. `start` is the primary's log from when the set was seen in force. */
typedef SyncSet { byte list, k, inEpoch, primary, start; bit isStored, isInForce }
SyncSet sets[6];
byte newestSet;

/* Every command that was ever given stays in the network, and can arrive at any time and any number of times. */
mtype = { FREEZE, REIGN };
typedef Command { mtype kind; byte op, inEpoch, primary, set }
Command commands[8];
byte lastCommand;

mtype = { REIGNING, SUSPECTED, STOPPED, REVOKED };
mtype phase = REIGNING;
byte epoch = 1, op = 1, primary, setChangesMade, falseAlarmsMade;
bit isOpened = 1;
byte stoppedEpoch;               /* No server can open in this epoch or an earlier one any more. */

/* Only the checks read these: the writes of each member as a primary, and those made after it had been replaced. */
byte written, writtenBy[N], writtenTooLate, acknowledged, newest = 1, newestPrimary;

/* Scratch variables, which are 0 between steps. */
byte s, isSafe, reached, ready;
#define EACH_SET for (s : 0 .. 5)

inline command(what) {
  lastCommand++; commands[lastCommand].kind = what; commands[lastCommand].op = op;
  commands[lastCommand].inEpoch = epoch;
  IF(what == REIGN, commands[lastCommand].primary = primary; commands[lastCommand].set = newestSet)
}

/* Spec: SYNC-2. Code: changeSet, storeSet. */
inline assignSet(those, count) {
  newestSet++; sets[newestSet].list = those; sets[newestSet].k = count;
  sets[newestSet].inEpoch = epoch; sets[newestSet].primary = primary; sets[newestSet].isStored = 1
}

inline checkDurability() {
  GUARANTEE(COVERS(db[newestPrimary].log, acknowledged), "G2: the primary lacks an acknowledged commit\n")
}

/* ---- Members ---- */

/*
 * REIGN tells its primary to open, and every other member to follow that one.
 * Spec: ID-6, FREEZE-3, OPEN-2. Code: handleCommand, freeze, follow, promote.
 */
#define MAY_OBEY(c) (c <= lastCommand && !db[me].open && (commands[c].op >= db[me].opSeen || !refusesOldOperation) && \
  (commands[c].inEpoch >= db[me].epochSeen || !refusesOldEpoch))
inline obey(c) {
  GUARANTEE(commands[c].inEpoch >= db[me].epochSeen, "G3: a member obeys a command of an old epoch\n");
  db[me].opSeen = MAX(db[me].opSeen, commands[c].op); db[me].epochSeen = MAX(db[me].epochSeen, commands[c].inEpoch);
  if
  :: commands[c].kind == FREEZE ->
    printf("db%d stops receiving, for operation %d\n", me, commands[c].op); db[me].upstream = NOBODY;
    db[me].frozenOp = commands[c].op
  :: commands[c].kind == REIGN && commands[c].primary != me ->
    printf("db%d follows db%d, for operation %d\n", me, commands[c].primary, commands[c].op);
    db[me].upstream = commands[c].primary; db[me].frozenOp = 0
  :: commands[c].kind == REIGN && commands[c].primary == me &&
    commands[c].inEpoch > MAX(db[me].attempted, stoppedEpoch) ->
    printf("db%d opens in epoch %d\n", me, commands[c].inEpoch);
    db[me].open = commands[c].inEpoch; db[me].attempted = db[me].open; db[me].upstream = NOBODY; db[me].frozenOp = 0;
    /* Set 0 asks for nobody. Spec: SYNC-3. Code: usesAssignedSet. */
    db[me].set = opensWithSet * commands[c].set;
    GOAL(seekFailover, acknowledged && me != newestPrimary, "found: a failover that keeps an acknowledged commit\n");
    GOAL(seekRevocation, db[newestPrimary].open && me != newestPrimary,
      "found: a successor opens beside a revoked primary\n");
    newest = db[me].open; newestPrimary = me; checkDurability()
  :: else
  fi
}

/* The sessions end with the server, so its open commits are never acknowledged. */
inline stopServer(m) {
  IF(db[m].open, printf("the server of db%d stops\n", m)); db[m].open = 0; db[m].set = 0;
  EACH_MEMBER { db[i].confirmed = db[i].confirmed & ~writtenBy[m] }
  writtenBy[m] = 0
}

/* Confirmations may be slow, so a commit can complete at any time after the replicas have flushed it. */
#define HOLDERS(w) (HAS(db[0].confirmed, w) | HAS(db[1].confirmed, w) << 1 | HAS(db[2].confirmed, w) << 2)
#define COMMITTING(w) :: d_step { db[me].open && HAS(writtenBy[me] & ~acknowledged, w) && \
    COUNT(HOLDERS(w) & sets[db[me].set].list) >= sets[db[me].set].k -> \
  printf("db%d acknowledges write %d\n", me, w); acknowledged = acknowledged | BIT(w); \
  GUARANTEE(!HAS(writtenTooLate, w), "G1: a replaced primary acknowledges a new commit\n"); checkDurability() }

#define OBEYING(c) :: d_step { MAY_OBEY(c) -> obey(c) }

/* Spec: SYNC-2. Code: recordSyncSet. */
#define APPLYING(v) :: d_step { db[me].open && sets[v].inEpoch == db[me].open && \
  (v > db[me].set || !refusesOlderSet) -> \
  printf("db%d uses sync set %d\n", me, v); db[me].set = v }

#define MISSING (db[db[me].upstream].log & ~db[me].log)

proctype member(byte me) {
  do
  /* The last epoch has no successor, so its writes cannot be lost. */
  :: d_step { db[me].open && db[me].open < epochs && written < writes -> printf("db%d makes write %d\n", me, written);
       db[me].log = db[me].log | BIT(written); writtenBy[me] = writtenBy[me] | BIT(written);
       IF(db[me].open < newest, writtenTooLate = writtenTooLate | BIT(written)); written++ }
  /* A replica receives the next write, unless its log has diverged. The upstream's server may be read-only. */
  :: d_step { db[me].upstream != NOBODY && COVERS(db[db[me].upstream].log, db[me].log) && MISSING ->
       printf("db%d receives the next write of db%d\n", me, db[me].upstream);
       db[me].log = db[me].log | (MISSING & -MISSING);
       db[me].confirmed = db[me].confirmed | (db[me].log & writtenBy[db[me].upstream]) }
  COMMITTING(0) COMMITTING(1) COMMITTING(2)
  OBEYING(1) OBEYING(2) OBEYING(3) OBEYING(4) OBEYING(5) OBEYING(6) OBEYING(7)
  APPLYING(1) APPLYING(2) APPLYING(3) APPLYING(4) APPLYING(5)
  /* A revoked primary stops whenever it likes. Spec: PROOF-6. Code: fenceEndedReign. */
  :: d_step { db[me].open && (db[me].open < epoch || phase == REVOKED) -> stopServer(me) }
  /* Spec: POLL-2. Code: buildMemberPoll. */
  :: d_step { hasLatePoll && lateFrom == NOBODY && !db[me].open && epoch < epochs ->
       printf("db%d sends a poll that is delayed\n", me);
       lateFrom = me; isLateFresh = phase == STOPPED;
       db[N].log = db[me].log; db[N].attempted = db[me].attempted; db[N].frozenOp = db[me].frozenOp }
  od
}

/* ---- The coordinator ---- */

inline forgetLatePoll() { lateFrom = NOBODY; isLateFresh = 0; db[N].log = 0; db[N].attempted = 0; db[N].frozenOp = 0 }

#define IS_FROZEN(m, usesLate) (needsThisFreeze -> \
  REPORT(m, usesLate).frozenOp == op : REPORT(m, usesLate).frozenOp > 0)
/* Spec: SYNC-1. Code: readQuorum. */
#define HAS_QUORUM(those) (COUNT(those & sets[s].list) >= (needsReadQuorum -> COUNT(sets[s].list) - sets[s].k + 1 : 1))

/* The primary can commit nothing once a read quorum is frozen. Spec: SYNC-6. Code: isRevoked, areReadQuorumsFrozen. */
inline revokeIfFrozen(usesLate) {
  EACH_MEMBER { IF(IS_FROZEN(i, usesLate), reached = reached | BIT(i)) }
  isSafe = 1;
  EACH_SET {
    IF(sets[s].isStored && sets[s].inEpoch == epoch && (revokesEverySet || s == newestSet) && !HAS_QUORUM(reached),
      isSafe = 0)
  }
  IF(isSafe, printf("the coordinator ends epoch %d: revoked\n", epoch); phase = REVOKED);
  s = 0; isSafe = 0; reached = 0
}

/*
 * The candidates are any members whose positions are final, because the others may be silent. After a stop, no freeze
 * is needed. Spec: FREEZE-1, CHOOSE-3. Code: whyNotFinal.
 */
#define IS_FINAL(m, usesLate) (phase == STOPPED -> \
  (usesLate && lateFrom == m -> isLateFresh || !needsFreshPosition : !db[m].open) : IS_FROZEN(m, usesLate))

/*
 * Elects `winner` among the candidates `ready`, if it is certain to have every acknowledged commit.
 * Spec: SYNC-1, CHOOSE-4. Code: missingQuorums, isCoveredByLaterSet, chooseMostAdvanced, recordOpeningSet.
 */
inline electIfSafe(usesLate) {
  isSafe = 1;
  EACH_MEMBER {
    IF(HAS(ready, i) && !IS_FINAL(i, usesLate), isSafe = 0);
    IF(HAS(ready, i) && electsMostAdvanced && !COVERS(REPORT(winner, usesLate).log, REPORT(i, usesLate).log), isSafe = 0)
  }
  /*
   * The sets are visited from the newest. Each needs a read quorum, until `reached` says that a candidate has all of its
   * commits anyway. That is so if it is the last primary, or has the log from which a later set was in force.
   */
  s = newestSet;
  do :: s > 0 && !sets[s].isStored -> s-- :: else -> break od;
  reached = HAS(ready, sets[s].primary) && REPORT(sets[s].primary, usesLate).attempted == sets[s].inEpoch;
  do
  :: s > 0 ->
    IF(sets[s].isStored && !reached && !HAS_QUORUM(ready), isSafe = 0);
    IF(sets[s].isStored && sets[s].isInForce &&
      (COVERS(REPORT(winner, usesLate).log, sets[s].start) || !coversOnlyWithLog), reached = 1);
    s--
  :: else -> break
  od;
  IF(isSafe,
    epoch++; primary = winner; phase = REIGNING; isOpened = 0; isLateFresh = 0;
    printf("the coordinator elects db%d for epoch %d\n", primary, epoch);
    assignSet(EVERYBODY & ~BIT(primary), firstK); command(REIGN);
    IF(epoch == epochs, forgetLatePoll()));
  isSafe = 0; reached = 0; ready = 0
}

#define OTHER(n) BIT((primary + n) % N)
/* The primary may be given any other set at any time. Spec: SYNC-2, SYNC-5. Code: updatePrimarySet. */
#define CHANGING(those, count) :: d_step { phase == REIGNING && isOpened && epoch < epochs && \
  setChangesMade < setChanges && COVERS(EVERYBODY, those) -> \
  setChangesMade++; assignSet(those, count); sets[newestSet].isStored = storesSetFirst; \
  printf("sync set %d asks for %d of the members with the mask %d\n", newestSet, count, sets[newestSet].list) }

#define IS_CAUGHT_UP(m) (HAS(sets[newestSet].list, m) && db[m].upstream == primary && \
  COVERS(db[m].log, sets[newestSet].start))

proctype coordinator() {
  do
  /* Spec: OPEN-8, SYNC-1. Code: completeOpening, recordSetInForce. */
  :: d_step { phase == REIGNING && db[primary].open == epoch && !isOpened && epoch < epochs ->
       printf("the coordinator sees db%d open\n", primary); isOpened = 1 }
  :: d_step { phase == REIGNING && db[primary].open == epoch && isOpened && !sets[db[primary].set].isInForce ->
       printf("the coordinator sees sync set %d in force\n", db[primary].set);
       sets[db[primary].set].isInForce = 1; sets[db[primary].set].isStored = 1;
       sets[db[primary].set].start = db[primary].log }
  CHANGING(OTHER(1), 1) CHANGING(OTHER(2), 1) CHANGING(OTHER(1) | OTHER(2), 1) CHANGING(OTHER(1) | OTHER(2), 2)
  /* The newest set replaces the others once k of its members have its start. Spec: SYNC-1. Code: retireCovered. */
  :: d_step { (phase == REIGNING || phase == SUSPECTED) && sets[newestSet].isInForce &&
       (IS_CAUGHT_UP(0) + IS_CAUGHT_UP(1) + IS_CAUGHT_UP(2) >= sets[newestSet].k || !keepsOlderSets) ->
       printf("the coordinator drops the sets before %d\n", newestSet);
       EACH_SET { sets[s].isStored = s == newestSet } s = 0 }

  /*
   * The primary is silent, so its replicas are frozen. If it is heard again, they follow it again.
   * Spec: SYNC-6. Code: updateSuspicion.
   */
  :: d_step { phase == REIGNING && isOpened && epoch < epochs ->
       op++; printf("the coordinator suspects db%d, in operation %d\n", primary, op); phase = SUSPECTED;
       command(FREEZE) }
  :: d_step { phase == SUSPECTED && falseAlarmsMade < falseAlarms ->
       op++; printf("the suspicion is over, in operation %d\n", op); falseAlarmsMade++; phase = REIGNING;
       command(REIGN) }
  :: d_step { phase == SUSPECTED -> revokeIfFrozen(false) }
  :: d_step { phase == SUSPECTED && lateFrom != NOBODY -> revokeIfFrozen(true) }

  /* The primary has released its epoch, or its lease has expired. Spec: PROOF-1. Code: endReign. */
  :: d_step { phase == REIGNING && epoch < epochs -> stopServer(primary);
       op++; printf("the coordinator ends epoch %d: released or expired\n", epoch);
       phase = STOPPED; stoppedEpoch = epoch }
  /*
   * No commit was acknowledged in an epoch whose primary never began to open.
   * Spec: SYNC-1. Code: dropUnattemptedSets.
   */
  :: d_step { phase == STOPPED && (db[primary].attempted < epoch ||
         (lateFrom == primary && db[N].attempted < epoch && (isLateFresh || !dropsOnlyOnFreshPoll))) ->
       printf("a poll says that db%d has not opened, so the sets of epoch %d are dropped\n", primary, epoch);
       EACH_SET { IF(sets[s].inEpoch == epoch, sets[s].isStored = 0) } s = 0 }
  :: d_step { lateFrom != NOBODY -> forgetLatePoll() }
  od
}

#define ELECTING(others) \
  :: d_step { (phase == STOPPED || phase == REVOKED) && COVERS(EVERYBODY, others) -> \
       ready = BIT(winner) | others; electIfSafe(false) } \
  :: d_step { (phase == STOPPED || phase == REVOKED) && COVERS(EVERYBODY, others) && \
       HAS(BIT(winner) | others, lateFrom) -> \
       ready = BIT(winner) | others; electIfSafe(true) }

/* The coordinator tries to elect `winner`, with any of the other members as further candidates. */
proctype election(byte winner) {
  do
  ELECTING(0) ELECTING(BIT((winner + 1) % N)) ELECTING(BIT((winner + 2) % N)) ELECTING(EVERYBODY)
  od
}

init {
  atomic {
    CONFIGURE;
    assignSet(EVERYBODY & ~BIT(0), firstK); command(REIGN);
    db[0].open = 1; db[0].attempted = 1; db[0].set = 1; db[1].upstream = 0; db[2].upstream = 0; sets[1].isInForce = 1;
    EACH_MEMBER { db[i].opSeen = 1; db[i].epochSeen = 1 }
    run coordinator(); EACH_MEMBER { IF(i < members, run member(i); run election(i)) }
  }
}
