package dirstate

// KeepFile in a stray partition's directory keeps it from being deleted. An import writes it into
// the strays that it finds, which may be the only copy of a topic.
const KeepFile = "karst.keep"
