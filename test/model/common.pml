/*
 * What the models share. docs/internals/model.md says how to run them, and what they leave out.
 *
 * For readers who are new to Promela: each process is one loop of alternatives, written `:: d_step { guard -> effect }`.
 * An alternative is one indivisible step, which can be taken whenever its guard holds. Spin tries all steps in all
 * orders. No step has to be taken, so any host can pause for any time. `(a -> b : c)` is C's `a ? b : c`.
 *
 * Each `bool` that starts as true is a safety rule, which `npm run model` switches off to see what breaks.
 * After "Spec:" a comment names the rules of the specification, and after "Code:" the functions that implement them.
 */

/* The members are db0, db1 and db2, and db0 is the first primary. A set of members is a bit mask. */
#define N 3
#define NOBODY N
#define BIT(m) (1 << (m))
#define HAS(set, m) (((set) >> (m)) & 1)
#define COUNT(set) (HAS(set, 0) + HAS(set, 1) + HAS(set, 2))
#define EVERYBODY (BIT(members) - 1)
#define MAX(a, b) ((a) > (b) -> (a) : (b))
#define MIN(a, b) ((a) < (b) -> (a) : (b))
#define IF(condition, effect) if :: condition -> effect :: else fi

/* A timer holds the ticks that are left of it, which keeps the number of states finite. */
#define COUNT_DOWN(timer) timer = MAX(timer - 1, 0)

/* The search stops at the first violation of a guarantee. */
#define GUARANTEE(condition, text) IF(!(condition), printf(text); assert(false))
/* It also stops at a state that it was asked to find. That shows that the model is not safe merely by doing nothing. */
#define GOAL(isSought, condition, text) IF(isSought && (condition), printf(text); assert(false))

/* `npm run model` defines this to set the bounds and the switches before the first step. */
#ifndef CONFIGURE
#define CONFIGURE skip
#endif

byte members = N;
/* Every step leaves this loop variable at N, so that it does not multiply the states. */
byte i = N;
#define EACH_MEMBER for (i : 0 .. N - 1)
