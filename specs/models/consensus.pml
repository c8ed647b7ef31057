/* Agreement (I1) under the voting rules V1, V3, V11 and V12 of ordering.md. README.md states the bounds.

   Three validators are correct. The fourth signs everything, so two correct votes make a certificate. The rules let a
   vote depend only on certificates of its own view and earlier ones, so the model runs the views in turn. A validator
   may omit any vote, which stands for lost and late messages. Only the correct validators' votes are counted. */

#define VIEWS 4
#define CORRECT 3
#define NEEDED 2
#define BLOCKS (2 * VIEWS + 2)

/* Each leader proposes two blocks. Block 0 is the genesis, and block 1 is unused. */
#define FIRST (2 * view)
#define SECOND (2 * view + 1)
#define NOTARIZED(b) (b == 0 || notarizes[b] >= NEEDED)
#define CANDIDATE (notarizes[FIRST] >= NEEDED -> FIRST : SECOND)

byte parent[BLOCKS], notarizes[BLOCKS], nullifies[VIEWS + 1], finalizes;
byte view, block, validator, cursor, finalized;
bit is_justified[2];

/* V3: The leader picks any parents. A parent is justified if it is notarized and all views since are nullified. */
inline propose() {
  for (block : FIRST .. SECOND) {
    select (cursor : 0 .. FIRST - 1);
    parent[block] = cursor;
    is_justified[block % 2] = NOTARIZED(cursor);
    for (cursor : parent[block] / 2 + 1 .. view - 1) {
      is_justified[block % 2] = is_justified[block % 2] && nullifies[cursor] >= NEEDED
    }
  }
}

/* V1: A validator votes to notarize at most one block. */
inline notarize() {
  if
  :: is_justified[0] -> notarizes[FIRST]++
  :: is_justified[1] -> notarizes[SECOND]++
  :: skip
  fi
}

/* V11, V12: A validator votes to nullify the view or to finalize its notarized block, but not both. */
inline nullify_or_finalize() {
  if
  :: nullifies[view]++
  :: notarizes[CANDIDATE] >= NEEDED -> finalizes++
  :: skip
  fi
}

/* I1: A view has at most one notarized block, and each finalized block descends from the previous one. */
inline check_agreement() {
  assert(notarizes[FIRST] < NEEDED || notarizes[SECOND] < NEEDED);
  if
  :: finalizes >= NEEDED ->
     cursor = CANDIDATE;
     do
     :: cursor > finalized -> cursor = parent[cursor]
     :: else -> break
     od;
     assert(cursor == finalized);
     finalized = CANDIDATE
  :: else
  fi
}

/* Clear what no later view reads, so that Spin visits equivalent states only once. */
inline leave_view() {
  for (block : FIRST .. SECOND) {
    notarizes[block] = (notarizes[block] >= NEEDED -> NEEDED : 0);
    parent[block] = (NOTARIZED(block) -> parent[block] : 0);
    is_justified[block % 2] = 0
  }
  nullifies[view] = (nullifies[view] >= NEEDED -> NEEDED : 0);
  finalizes = 0;
  cursor = 0
}

active proctype network() {
  for (view : 1 .. VIEWS) {
    atomic { propose() }
    for (validator : 1 .. CORRECT) { notarize() }
    for (validator : 1 .. CORRECT) { nullify_or_finalize() }
    atomic { check_agreement(); leave_view() }
  }
}
