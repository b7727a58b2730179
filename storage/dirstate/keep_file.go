package dirstate

// KeepFile is a file that keeps the stray partition directory that holds it from being deleted,
// because it may be the last copy of its records. An import writes it, and so does a loss.
const KeepFile = "karst.keep"
