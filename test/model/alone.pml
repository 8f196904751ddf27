/*
 * Local epochs: the last primary, db0, starts an epoch by itself while the coordinator may be electing another member.
 * Read lease.pml first, which checks the clocks and the ordinary promises that are taken for granted here.
 *
 *   G1  No two servers accept writes at the same time.
 *   G2  No local epoch opens without a commit that another member has.
 *
 * Nobody knows who hears the coordinator, so any member may promise at any time. The coordinator never waits for the
 * promises that members report, and may learn of a local epoch late or never.
 */
#include "common.pml"

/* The bounds of a search. db2 may be outside the electorate, or join later. */
byte epochs = 3, hasOutsider = 0, hasNewcomer = 0, hasOldImage = 0;
byte seekResumption, seekFailoverAfterIt, seekReplacedElection;

bool asksAllMembers = true; /* ALONE-11: Every member must promise, also one that is not on the electorate. */
bool keepsAskingAll = true; /* ALONE-11: In a local epoch the lease is extended only with the promises of them all. */
bool bindsAgainstRelease = true; /* ALONE-11: A promise for a local epoch also binds after the proof `released`. */
bool bindsUntilRecorded = true; /* ALONE-11: It becomes an ordinary one only if the coordinator has recorded that epoch. */
bool electsOnlyKnown = true; /* ALONE-11: A new member is elected only once the last primary has heard of it. */
bool refusesAfterElection = true; /* ALONE-9: A member that has seen a later epoch of the coordinator promises nothing. */
bool comparesLogs = true; /* ALONE-12: The primary's log must cover the log of every other member. */
bool needsWholeLog = true; /* ALONE-12: Only a running server knows where its log ends. */
bool replacesOnlyRenounced = true; /* ALONE-15: A local epoch replaces an election only if its winner will never open. */
bool refusesWitnessedEpoch = true; /* ALONE-15: A member never opens in an epoch that it reports as another's. */

/* A lease lasts two ticks, and its fence another. Whoever waits for its end counts all three. */
#define HELD 2
#define WAIT 3

typedef Member {
  byte open, attempted, released, epochSeen, lease;
  byte promise, promiseEpoch, witnessed;   /* What is left of its promise, and the local epoch that it reports. */
  bit isLocalPromise, hasCommit
}
Member db[N];

/* What db0 knows: the members, the electorate, its last epoch from a coordinator, and the promises that it has heard. */
byte known, list, continues = 1, heard[N], heardEpoch[N];
bit isCovered[N];

/* The coordinator. `joined` are the members, and `winner` holds the present epoch. */
byte epoch = 1, winner, joined, electorate, wait = WAIT;
bit isEnded, isByTimeout, isLocal;

/* The command to promote may be delayed. Its lease runs from when it was given. */
byte promoteTo = NOBODY, promoteEpoch, promoteLeft;
bit promoteAfterTimeout;

inline openServer(m, e, ticks) {
  printf("db%d opens in epoch %d\n", m, e);
  EACH_MEMBER { GUARANTEE(!db[i].open, "G1: two servers accept writes\n") }
  db[m].open = e; db[m].attempted = e; db[m].epochSeen = MAX(db[m].epochSeen, e); db[m].lease = ticks
}

/* Spec: PROOF-2. Code: finishFence. */
inline stopServer(m) {
  printf("db%d has stopped its server, and releases epoch %d\n", m, db[m].open);
  db[m].released = db[m].open; db[m].open = 0; db[m].lease = 0
}

/* ---- The other members ---- */

/* db0 asks for its running epoch, or else for the next. Spec: ALONE-4, ALONE-9. Code: findPromiseRefusal. */
#define ASKED (db[0].open -> db[0].open : db[0].attempted + 1)
#define MAY_PROMISE (HAS(known, me) && ASKED <= epochs && \
  (!refusesAfterElection || (!db[me].attempted && db[me].epochSeen <= continues)))

/* A stopped server may have a commit that its agent has not seen. Spec: ALONE-12, ALONE-15. Code: handlePromiseRequest, compareLog. */
inline givePromise(isRunning) {
  printf("db%d promises for epoch %d\n", me, ASKED);
  db[me].promise = WAIT; db[me].promiseEpoch = ASKED;
  db[me].isLocalPromise = ASKED > continues;
  db[me].witnessed = db[me].isLocalPromise * ASKED;
  heard[me] = HELD; heardEpoch[me] = ASKED;
  isCovered[me] = !comparesLogs || (isRunning -> db[0].hasCommit || !db[me].hasCommit : !needsWholeLog)
}

/* Spec: ALONE-4, ALONE-11, ALONE-15. Code: isBoundByPromise. */
#define IS_BOUND ((refusesWitnessedEpoch && db[me].witnessed >= promoteEpoch) || (db[me].promise && \
  (promoteAfterTimeout || db[me].promiseEpoch >= promoteEpoch || (bindsAgainstRelease && db[me].isLocalPromise))))

proctype replica(byte me) {
  do
  :: d_step { MAY_PROMISE -> givePromise(true) }
  :: d_step { MAY_PROMISE && hasOldImage -> givePromise(false) }
  :: d_step { db[0].open && db[0].hasCommit && !db[me].hasCommit -> printf("db%d receives the commit\n", me);
       db[me].hasCommit = 1 }
  /* Spec: OPEN-1, OPEN-3. Code: promote, refuseOpening. */
  :: d_step { promoteTo == me && promoteEpoch > MAX(db[me].attempted, db[me].released) && !db[me].open ->
       db[me].epochSeen = promoteEpoch;
       if
       :: IS_BOUND || !promoteLeft ->
         printf("db%d refuses to open, and releases epoch %d\n", me, promoteEpoch); db[me].released = promoteEpoch
       :: else -> GOAL(seekFailoverAfterIt, db[0].attempted > 1, "found: a failover after a local epoch\n");
         openServer(me, promoteEpoch, promoteLeft)
       fi }
  /* A reply that arrives drops the commands of earlier ones. Spec: ALONE-11, POLL-3. Code: recordKnownLocalEpoch. */
  :: d_step { db[me].witnessed || db[me].isLocalPromise -> printf("db%d gets a reply\n", me);
       db[me].witnessed = 0;
       IF(promoteTo == me && promoteEpoch == epoch && winner != me, promoteTo = NOBODY; promoteLeft = 0);
       IF(!bindsUntilRecorded || (isLocal && epoch == db[me].promiseEpoch), db[me].isLocalPromise = 0) }
  od
}

/* ---- The last primary ---- */

#define HAS_PROMISED(those, m, e) (!HAS(those, m) || (heard[m] && heardEpoch[m] == e))
#define HAVE_PROMISED(those, e) (HAS_PROMISED(those, 1, e) && HAS_PROMISED(those, 2, e))
#define PROMISED(those) MIN((HAS(those, 1) -> heard[1] : HELD), (HAS(those, 2) -> heard[2] : HELD))
#define NEEDED (asksAllMembers -> known : list)
#define ARE_COVERED ((!HAS(NEEDED, 1) || isCovered[1]) && (!HAS(NEEDED, 2) || isCovered[2]))

proctype primary() {
  do
  :: d_step { db[0].open -> stopServer(0) }
  :: d_step { hasOldImage && db[0].open == 1 && !db[0].hasCommit -> printf("db0 makes a commit\n"); db[0].hasCommit = 1 }
  /* Its agent's state is put back too, so it does not notice. It asks anew after its start. */
  :: d_step { hasOldImage && !db[0].open && db[0].hasCommit -> printf("the disk of db0 is put back\n");
       db[0].hasCommit = 0; heard[1] = 0; heard[2] = 0 }
  /* Spec: ALONE-11, ALONE-12. Code: advanceResuming, openLocalEpoch. */
  :: d_step { !db[0].open && ASKED <= epochs && HAVE_PROMISED(NEEDED, ASKED) && ARE_COVERED ->
       GUARANTEE(db[0].hasCommit || !(db[1].hasCommit || db[2].hasCommit), "G2: a local epoch lacks a commit\n");
       openServer(0, db[0].released + 1, 0); db[0].lease = PROMISED(NEEDED);
       IF(keepsAskingAll, list = NEEDED);
       GOAL(seekResumption, isEnded, "found: db0 resumes although the coordinator has ended its reign\n") }
  /* Spec: ALONE-4. Code: extendLeaseByPromises. */
  :: d_step { db[0].open && HAVE_PROMISED(list, db[0].open) && PROMISED(list) > db[0].lease ->
       db[0].lease = PROMISED(list) }
  /* Spec: ALONE-11. Code: recordPolicy. */
  :: d_step { known != joined && !db[0].open -> printf("db0 hears of db2\n"); known = joined; heard[1] = 0 }
  /* Spec: LEASE-7. Code: grantLease, endContinuing. */
  :: d_step { !isEnded && winner == 0 && db[0].open == epoch -> printf("db0 gets a lease for epoch %d\n", epoch);
       wait = WAIT; db[0].lease = HELD; continues = epoch; list = electorate; known = joined }
  od
}

/* ---- The coordinator ---- */

/* Spec: ALONE-15. Code: isRenounced. */
#define IS_RENOUNCED (db[winner].attempted < epoch && (db[winner].released >= epoch || db[winner].witnessed >= epoch))
#define MAY_RECORD(e) (e > continues && (winner == 0 -> e > epoch : e == epoch && (IS_RENOUNCED || !replacesOnlyRenounced)))

/* Spec: ALONE-9, ALONE-15. Code: recordLocalDecisions, mayContinue. */
inline recordLocalEpoch(e) {
  printf("the coordinator records the local epoch %d\n", e);
  GOAL(seekReplacedElection, winner != 0, "found: a local epoch replaces an election\n");
  epoch = e; winner = 0; isLocal = 1; isEnded = 0; isByTimeout = 0; wait = WAIT
}

/* Spec: ALONE-6, ALONE-11. Code: updateElectorate, isKnownTo, startEpoch. */
#define ELECTING(m) :: d_step { isEnded && epoch < epochs && HAS(joined, m) && \
    (HAS(electorate, m) || (!isByTimeout && (HAS(known, m) || !electsOnlyKnown))) -> \
  epoch++; printf("the coordinator elects db%d for epoch %d\n", m, epoch); \
  winner = m; electorate = electorate | BIT(m); isEnded = 0; isLocal = 0; wait = WAIT; \
  promoteTo = m; promoteEpoch = epoch; promoteLeft = HELD; promoteAfterTimeout = isByTimeout }

proctype coordinator() {
  do
  /* If the epoch never opened, the proof that began it stays. Spec: PROOF-1. Code: endReign, effectiveProof. */
  :: d_step { !isEnded && db[winner].released >= epoch -> printf("the coordinator knows that epoch %d is released\n", epoch);
       isEnded = 1; isByTimeout = isByTimeout && db[winner].attempted < epoch }
  /* Spec: LEASE-4. Code: hasTimedOut. */
  :: d_step { !isEnded && !wait -> printf("the coordinator ends epoch %d: expired\n", epoch); isEnded = 1; isByTimeout = 1 }
  ELECTING(1) ELECTING(2)
  /* Spec: POLL-6. Code: commandsFor. */
  :: d_step { !isEnded && winner != 0 && promoteLeft < HELD -> printf("the command is repeated, with a new lease\n");
       promoteLeft = HELD; wait = WAIT }
  :: d_step { hasNewcomer && joined != EVERYBODY -> printf("db2 joins\n"); joined = EVERYBODY }
  :: d_step { MAY_RECORD(db[0].attempted) -> recordLocalEpoch(db[0].attempted) }
  :: d_step { MAY_RECORD(db[1].witnessed) -> recordLocalEpoch(db[1].witnessed) }
  od
}

init {
  atomic {
    CONFIGURE;
    joined = EVERYBODY & ~(hasNewcomer * BIT(2)); known = joined;
    electorate = joined & ~(hasOutsider * BIT(2)); list = electorate;
    db[0].open = 1; db[0].attempted = 1; db[0].lease = HELD; EACH_MEMBER { db[i].epochSeen = 1 }
    run coordinator(); run primary(); run replica(1); IF(members > 2, run replica(2))
  }
  /* Time passes, and a server stops when its lease ends. Spec: LEASE-1. Code: enforceDeadlines. */
  do
  :: d_step {
       printf("-- a tick passes\n"); COUNT_DOWN(wait); COUNT_DOWN(promoteLeft);
       EACH_MEMBER {
         COUNT_DOWN(db[i].promise); COUNT_DOWN(heard[i]);
         IF(!db[i].promise, db[i].promiseEpoch = 0; db[i].isLocalPromise = 0);
         IF(!heard[i], heardEpoch[i] = 0; isCovered[i] = 0);
         IF(db[i].open && !db[i].lease, stopServer(i));
         COUNT_DOWN(db[i].lease)
       } }
  od
}
