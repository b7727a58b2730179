package dirstate

// KeepFile is a file that keeps the stray partition directory that holds it from being deleted. An
// import writes the file into the stray directories that it finds, because each may be the only
// copy of a topic.
const KeepFile = "karst.keep"
