/** The code of a start that an agent refuses until an operator has acted. Trying again changes nothing. */
export const START_REFUSED = "start-refused";
