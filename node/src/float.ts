// JavaScript has one type for the integer 12 and the float 12.0, which documents distinguish.

/** A stored float with a whole value, which is written as a float again. Callers never get one. */
export class Float extends Number {}
